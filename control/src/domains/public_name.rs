//! The API's public name: reserves it, has edges pass its connections on, and keeps its certificate (decision 80).

use super::certificates::{Certificates, overdue_ms};
use crate::config::Config;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{
    App, CertificateOrder, Domain, DomainClaim, Org, PublicName, ZoneCertificate,
};
use crate::state::store::{Change, Store, StoreError};
use atoll_model::{AppName, Kind, OrgName};
use atoll_process::clock::unix_ms;
use atoll_wire::record::VirtualHost;

/// The key of its virtual host. Those of services are ids.
const RECORD_KEY: &str = "control-api";

/// The name that is in use.
pub(crate) fn current(store: &Store) -> Option<String> {
    store.get::<PublicName>(PublicName::TAIL).map(|public| public.name)
}

/// Makes the store follow `control.public_name`, and renews a certificate that no ACME CA does.
pub(crate) async fn apply(
    store: &Store,
    config: &Config,
    certificates: &Certificates,
) -> Result<(), StoreError> {
    let wanted = config.public_name.clone().map(|name| {
        let app =
            name.strip_suffix(config.zone.trim_end_matches('.')).and_then(|label| label.strip_suffix('.'));
        PublicName { app: app.and_then(|label| label.parse().ok()), name }
    });
    if wanted.is_none() && current(store).is_none() {
        return Ok(());
    }
    let certificates = certificates.clone();
    let applied = store.change(move |change| {
        let wanted = wanted.filter(|wanted| is_free(change, wanted));
        let before = change.get::<PublicName>(PublicName::TAIL);
        if wanted != before {
            before.inspect(|before| withdraw(change, before));
            wanted.iter().try_for_each(|wanted| publish(change, wanted))?;
        }
        wanted.map_or(Ok(()), |wanted| keep_certified(change, &certificates, wanted.name, unix_ms()))
    });
    applied.await.map(|_| ())
}

/// An app keeps what it has. Its pages may also have left a service worker at that origin, so the operator has to decide.
fn is_free(change: &Change<'_>, PublicName { name, app }: &PublicName) -> bool {
    let has_app = |app: &AppName| {
        Org::names(change.list("")).iter().any(|org| change.get::<App>(AppKey(org, app)).is_some())
    };
    let claim = change.get::<DomainClaim>(&DomainClaim::tail(name));
    let owner = claim.map(|claim| claim.app).or_else(|| app.clone().filter(has_app));
    if let Some(app) = &owner {
        tracing::error!(name, %app, "`control.public_name` is not served, because an app has it: choose another name");
    }
    owner.is_none()
}

fn publish(change: &mut Change<'_>, public: &PublicName) -> Result<(), StoreError> {
    for org in Org::names(change.list("")) {
        // A custom domain that still waits for its proof.
        forget_order(change, &format!("{org}/{}", public.name));
        change.remove::<Domain>(&format!("{org}/{}", public.name));
    }
    // It has no routes, so an edge of an earlier version sends nothing to an app with a wildcard.
    let host = VirtualHost {
        org: OrgName::default_org().to_string(),
        app: "atoll-api".to_owned(),
        domains: vec![public.name.clone()],
        without_http3: vec![public.name.clone()],
        is_of_control: true,
        ..VirtualHost::default()
    };
    change.desire(Kind::VIRTUAL_HOST, "", RECORD_KEY, &host);
    change.put(public)
}

fn withdraw(change: &mut Change<'_>, public: &PublicName) {
    change.undesire(Kind::VIRTUAL_HOST, "", RECORD_KEY);
    forget_order(change, &order_tail(&public.name));
    change.remove::<ZoneCertificate>(&public.name);
    change.remove::<PublicName>(PublicName::TAIL);
}

fn forget_order(change: &mut Change<'_>, tail: &str) {
    change.undesire(Kind::CHALLENGE, "", tail);
    change.remove::<CertificateOrder>(tail);
}

/// The key of the name's order at the ACME CA.
pub(crate) fn order_tail(name: &str) -> String {
    format!("{}/{name}", OrgName::default_org())
}

/// As for apps, the built-in CA stands in until the ACME CA has issued.
fn keep_certified(
    change: &mut Change<'_>,
    certificates: &Certificates,
    domain: String,
    now_ms: u64,
) -> Result<(), StoreError> {
    let lasts = |known: ZoneCertificate| match known.certificate.issuer {
        Some(_) => now_ms < known.certificate.not_after_ms,
        None => now_ms < overdue_ms(&known.certificate),
    };
    if change.get::<ZoneCertificate>(&domain).is_some_and(lasts) {
        return Ok(());
    }
    let certificate =
        certificates.issue_for(&domain, now_ms).map_err(|error| StoreError::Broken(error.to_string()))?;
    change.put(&ZoneCertificate { domain, certificate })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::{Platform, shop};
    use http::Method;

    async fn name_it(platform: &Platform, name: Option<&str>) -> Option<String> {
        let config = Config { public_name: name.map(str::to_owned), ..(*platform.parts.config).clone() };
        apply(&platform.store, &config, &platform.parts.context.certificates).await.unwrap();
        current(&platform.store)
    }

    #[tokio::test]
    async fn an_app_and_the_api_never_have_the_same_name() {
        let platform = Platform::start().await;
        let deploy = || platform.call(Method::PUT, "/v1/apps/shop", None, shop(&[("fra", 1)]));
        assert!(name_it(&platform, Some("shop.localhost")).await.is_some());
        assert_eq!(deploy().await.1["code"], "name-taken");
        assert_eq!(platform.store.tails::<ZoneCertificate>(""), ["shop.localhost"]);

        assert_eq!(name_it(&platform, None).await, None);
        assert!(
            platform.store.desired().is_empty() && platform.store.tails::<ZoneCertificate>("").is_empty()
        );
        assert_eq!(deploy().await.0, 202);
        assert_eq!(name_it(&platform, Some("shop.localhost")).await, None);
        assert_eq!(platform.store.tails::<Domain>(""), ["default/shop.localhost"]);
    }
}
