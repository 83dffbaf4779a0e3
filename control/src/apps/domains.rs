//! Domains of an app: those in the platform's zone, which come with its services, and the organization's custom ones.

use super::domain_ownership::{forget, is_claimed, of_app};
use super::{Context, host_names, records, routes};
use crate::apps::quotas::{self, OverQuota};
use crate::domains::certificates::upload::UploadedCertificate;
use crate::state::caller::Caller;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, CertificateOrder, Domain, DomainClaim, PublicName, RetainedCertificate, Revision, Service,
};
use crate::state::store::{Change, Store, StoreError};
use atoll_acme::ChallengeKind;
use atoll_model::{AppName, ClusterName, Kind, OrgName, ServiceName};
use atoll_routing::hosts::wildcard_of;
use atoll_wire::record::CertificateVersion;

/// Maximum custom domains of an app. A change of the app looks at all of them.
pub(crate) const OWN_DOMAINS_MAX: usize = 5_000;

/// Warns if one of an app's names in the zone still has its stand-in certificate, because an order has failed.
pub(crate) fn certificate_warning(store: &Store, org: &OrgName, app: &AppName) -> Option<String> {
    store.filed_tails::<Domain>(&format!("{org}/{app}/")).into_iter().find_map(|tail| {
        let error = store.get::<CertificateOrder>(&tail)?.error?;
        let domain =
            store.get::<Domain>(&tail).filter(|domain| !domain.own && domain.certificate.issuer.is_none())?;
        Some(format!(
            "browsers refuse {} until it has its certificate: {error}; see `atoll domains`",
            domain.domain
        ))
    })
}

/// Why a domain was not taken, or not found.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DomainRefusal {
    #[error("there is no app `{0}`")]
    NoApp(AppName),
    /// The app has no service that could serve the domain.
    #[error("{0}")]
    NoService(String),
    /// Another app or organization has the domain, or one that overlaps with it.
    #[error("{0}")]
    Taken(String),
    /// Another organization has the domain. Its owner can still give it to this one.
    #[error("`{0}` is taken")]
    Foreign(String),
    #[error(
        "an app has at most {OWN_DOMAINS_MAX} domains of its own: a wildcard such as `*.example.com` covers many names"
    )]
    TooMany,
    #[error("there is no own domain `{0}`; `atoll domains list` shows them")]
    Missing(String),
    /// The domain can't be removed by itself.
    #[error("`{0}` comes with its app and goes with it")]
    OfPlatform(String),
    #[error(transparent)]
    Quota(#[from] OverQuota),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The names at which an app answers. A wildcard is none that can be opened.
#[must_use]
pub(crate) fn names(store: &Store, org: &OrgName, app: &AppName) -> Vec<String> {
    // A custom domain stays with its app while its service is private, but edges then get no certificate for it.
    let is_published = |domain: &Domain| {
        store.desired_body::<CertificateVersion>(Kind::CERTIFICATE, "", &domain.domain).is_some()
    };
    let answers = |domain: &Domain| {
        domain.has_certificate()
            && !domain.domain.starts_with("*.")
            && is_claimed(domain, |tail| store.get(tail))
            && (!domain.own || is_published(domain))
    };
    let all = store.filed::<Domain>(&format!("{org}/{app}/")).into_iter();
    all.filter(answers).map(|domain| domain.domain).collect()
}

/// What the caller has to serve a domain with.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Certificate<'c> {
    /// A certificate of its own.
    Uploaded(&'c UploadedCertificate),
    /// The ACME CA is to issue one. The owner may have chosen how it validates the domain.
    Managed(Option<ChallengeKind>),
}

/// Why an organization may serve a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DomainAuthorization {
    /// Its DNS names the organization.
    Proven,
    /// An operator says so.
    Vouched,
    /// Neither: the domain waits for its proof.
    None,
}

/// A domain that was added.
#[derive(Debug)]
pub(crate) struct AddedDomain {
    pub domain: Domain,
    /// Whether the domain existed already and only got a new certificate.
    pub replaced: bool,
    /// The version of the desired state that edges must have.
    pub version: u64,
}

/// Adds a domain to a service, or changes its certificate. Without a right to it, it waits for its proof.
pub(crate) fn add(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    (domain, app, service): (&str, &AppName, Option<&ServiceName>),
    certificate: Certificate<'_>,
    right: DomainAuthorization,
) -> Result<AddedDomain, DomainRefusal> {
    let org = &caller.org;
    if change.get::<App>(AppKey(org, app)).is_none() {
        return Err(DomainRefusal::NoApp(app.clone()));
    }
    let cluster = serving(change, org, app, service)?;
    let tail = DomainClaim::tail(domain);
    let before = change.get::<DomainClaim>(&tail);
    refuse_taken(change, org, app, domain, before.as_ref(), right)?;
    let present = of_app(change, org, app);
    let others = present.iter().filter(|other| other.own && other.domain != domain).count();
    if others >= OWN_DOMAINS_MAX {
        return Err(DomainRefusal::TooMany);
    }
    quotas::check_domain(change, org, domain)?;
    let known = change.get::<Domain>(&format!("{org}/{domain}"));
    let replaced = known.is_some();
    let stored = match certificate {
        Certificate::Uploaded(uploaded) => {
            change.remove::<CertificateOrder>(&format!("{org}/{domain}"));
            let taken = context.certificates.take(&cluster, domain, uploaded);
            let taken = taken.map_err(|error| StoreError::Broken(error.to_string()))?;
            Domain { sites: known.map(|known| known.sites).unwrap_or_default(), ..taken }
        }
        Certificate::Managed(way) => {
            let known = known.unwrap_or_else(|| Domain::without_certificate(&cluster, domain));
            // Whoever adds it again has mended something. How often a CA may be asked is limited elsewhere.
            if let Some(order) = change.get::<CertificateOrder>(&known.tail()) {
                change.put(&CertificateOrder { failures: 0, next_ms: 0, error: None, ..order })?;
            }
            // An uploaded certificate stays until the CA has issued another one.
            Domain { managed: true, cluster: cluster.clone(), first_primary: None, way, ..known }
        }
    };
    change.put(&stored)?;
    let holds = before.as_ref().is_some_and(|claim| claim.org == *org && claim.app == *app);
    if right != DomainAuthorization::None || holds {
        claim(change, context, &stored)?;
    }
    let version = records::publish(change, context, org, app)?.global;
    tracing::info!(domain, %cluster, by = caller.name, replaced, ?right, "custom domain added");
    Ok(AddedDomain { domain: stored, replaced, version })
}

/// Gives a domain to its app. Whoever had it before loses it.
pub(crate) fn claim(change: &mut Change<'_>, context: &Context, domain: &Domain) -> Result<(), StoreError> {
    let before = change.get::<DomainClaim>(&DomainClaim::tail(&domain.domain));
    let app = domain.cluster.app.clone();
    change.put(&DomainClaim { domain: domain.domain.clone(), org: domain.org.clone(), app })?;
    if let Some(before) = before.filter(|before| before.org != domain.org) {
        let (name, org) = (&domain.domain, &domain.org);
        tracing::warn!(domain = %name, from = %before.org, to = %org, "a domain's owner names another organization");
        records::publish(change, context, &before.org, &before.app)?;
    }
    Ok(())
}

/// Removes a custom domain.
pub(crate) fn remove(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    domain: &str,
) -> Result<(), DomainRefusal> {
    let org = &caller.org;
    let stored = change.get::<Domain>(&format!("{org}/{domain}"));
    let stored = stored.ok_or_else(|| DomainRefusal::Missing(domain.to_owned()))?;
    if !stored.own {
        return Err(DomainRefusal::OfPlatform(domain.to_owned()));
    }
    let app = &stored.cluster.app;
    // Nothing is retained: this is how an owner gets rid of a key.
    change.remove::<RetainedCertificate>(&stored.tail());
    forget(change, &stored);
    records::publish(change, context, org, app)?;
    tracing::info!(domain, %app, by = caller.name, "own domain removed");
    Ok(())
}

/// Rejects a domain that another organization or app has, or that overlaps with another organization's: a wildcard
/// would receive the other's requests, or lose some of its own.
fn refuse_taken(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    domain: &str,
    same: Option<&DomainClaim>,
    right: DomainAuthorization,
) -> Result<(), DomainRefusal> {
    let taken = |text: String| Err(DomainRefusal::Taken(text));
    if change.get::<PublicName>(PublicName::TAIL).is_some_and(|public| public.name == domain) {
        return taken(format!("`{domain}` is the name of the platform's API"));
    }
    if let Some(claim) = same {
        if claim.org != *org {
            return match right {
                DomainAuthorization::Proven => Ok(()),
                _ => Err(DomainRefusal::Foreign(domain.to_owned())),
            };
        }
        if claim.app != *app {
            let of = &claim.app;
            return taken(format!(
                "`{domain}` belongs to app {of}: `atoll domains remove {domain}` takes it from there"
            ));
        }
    }
    let overlaps = match domain.strip_prefix("*.") {
        Some(parent) => {
            let below = change.list::<DomainClaim>(&format!("{}.", DomainClaim::tail(parent)));
            below
                .into_iter()
                .find(|claim| claim.org != *org && wildcard_of(&claim.domain).as_deref() == Some(domain))
        }
        None => wildcard_of(domain)
            .and_then(|wildcard| change.get::<DomainClaim>(&DomainClaim::tail(&wildcard)))
            .filter(|claim| claim.org != *org),
    };
    match overlaps {
        Some(_) => taken(format!("`{domain}` overlaps with a domain that is taken")),
        None => Ok(()),
    }
}

/// The public service that a domain leads to: the given one, or else the app's main service.
fn serving(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    wanted: Option<&ServiceName>,
) -> Result<ClusterName, DomainRefusal> {
    let published = routes::hosts_of(change, org, app).published();
    let is_public = |service: &Service| {
        let id = service.target.as_ref();
        let revision = id.and_then(|id| change.get::<Revision>(RevisionKey(&service.cluster, id)));
        revision.is_some_and(|revision| {
            let is_public = revision.spec.public || published.contains(&service.cluster.service);
            // A domain that clients ask for in TLS leads to a service without HTTP, if that is named.
            let is_asked_for =
                wanted == Some(&service.cluster.service) && !revision.spec.listeners.is_empty();
            is_asked_for || (is_public && revision.spec.protocol.is_http())
        })
    };
    let mut public = change.list::<Service>(&format!("{org}/{app}/"));
    public.retain(is_public);
    let found = match wanted {
        Some(name) => public.iter().find(|service| service.cluster.service == *name),
        None => match public.as_slice() {
            [only] => Some(only),
            several => {
                let named = |name: &str| several.iter().find(|one| one.cluster.service.as_str() == name);
                let marked = host_names::wanted_primary(change, org, app).filter(|(_, spec)| spec.primary);
                marked.and_then(|(name, _)| named(name.as_str())).or_else(|| named("web"))
            }
        },
    };
    if let Some(service) = found {
        return Ok(service.cluster.clone());
    }
    let names: Vec<&str> = public.iter().map(|service| service.cluster.service.as_str()).collect();
    Err(DomainRefusal::NoService(match (wanted, names.as_slice()) {
        (_, []) => format!("app {app} has no public service: set `public = true` in its manifest and deploy"),
        (Some(name), names) => {
            format!("app {app} has no public service `{name}`; it has {}", names.join(", "))
        }
        (None, names) => format!("say which service of {app} the domain leads to: {}", names.join(", ")),
    }))
}
