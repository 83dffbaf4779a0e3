//! Keeps a service from answering without its protections: when its name in the platform's zone changes, or when it is
//! deployed alone.

use super::{domain_of, standing_specs};
use crate::apps::effect::{DeployRequest, omits_hosts};
use crate::apps::public_ports::Side;
use crate::apps::{guards, routes};
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::route::RouteSpec;
use atoll_model::{HostSpec, OrgName, ServiceName};

/// Whether a host may keep some clients out, or limit them: by rules, by the edges that serve it, or by routes.
pub(super) fn is_protected(host: &HostSpec) -> bool {
    !host.protection.is_empty()
        || host.tls.iter().any(|tls| tls.client.is_some())
        || host.advertise.is_some()
        || host.routes.iter().any(refuses)
}

fn refuses(route: &RouteSpec) -> bool {
    !route.matched.clients.is_empty() || route.respond.as_ref().is_some_and(|response| response.status >= 400)
}

/// Whether `after` may let clients in that `before` keeps out: by a guard, by the edges that serve it, or by a route.
pub(in crate::apps) fn may_admit_more(after: &[HostSpec], before: &[HostSpec]) -> bool {
    let is_opened = |old: &HostSpec| {
        let new = || after.iter().filter(|new| new.domains == old.domains);
        let is_removed = |route| new().all(|new| !new.routes.contains(route));
        old.routes.iter().filter(|route| refuses(route)).any(is_removed)
            || (old.advertise.is_some() && new().all(|new| new.advertise != old.advertise))
    };
    guards::lacks_any(after, before) || before.iter().any(is_opened)
}

fn names(host: &HostSpec, domain: &str) -> bool {
    host.domains.iter().any(|own| routes::without_port(own) == domain)
}

/// Describes the deploy of one service that leaves out changes of the manifest's hosts. Any of those can be what keeps
/// the new code private, even a cache rule, and visitors reach a private service through its callers.
pub(in crate::apps) fn omitted(
    change: &Change<'_>,
    org: &OrgName,
    DeployRequest { manifest, deployed, is_intermediate, .. }: DeployRequest<'_>,
    name: &ServiceName,
) -> Option<String> {
    let side = Side { spec: deployed.services.get(name)?, hosts: &deployed.hosts };
    let is_new = !standing_specs(change, org, &deployed.app).contains_key(name);
    let is_unused = (is_new || is_intermediate) && side.reachable_ports(name).is_empty();
    (!is_unused && omits_hosts(change, org, manifest)).then(|| {
        format!(
            "`{name}` would be deployed without the manifest's changes of `[[host]]`, such as routes and protections. \
             Deploy the whole app"
        )
    })
}

/// Describes a service whose new instances would answer at its former name during a deploy, although only its new name
/// has rules.
pub(in crate::apps) fn outrun(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &CompiledApp,
) -> Option<String> {
    let (present, next) = (standing_specs(change, org, &app.app), &app.services);
    let (before, standing) =
        (domain_of(&app.app, &present, zone), routes::hosts_of(change, org, &app.app).routing);
    let is_guarded =
        |hosts: &[HostSpec], domain: &str| hosts.iter().any(|host| is_protected(host) && names(host, domain));
    domain_of(&app.app, next, zone).into_iter().find_map(|(service, new)| {
        let old = before.get(&service)?;
        let is_exposed = is_guarded(&app.hosts, &new) && !is_guarded(&app.hosts, old) && !is_guarded(&standing, old);
        (is_exposed && !present.get(&service)?.runs_like(next.get(&service)?)).then(|| {
            format!(
                "the new instances of `{service}` would answer at {old} until the deploy ends, without the protections of \
                 {new}. Move it there first, and change it in the next deploy"
            )
        })
    })
}

/// A service's move away from a name with protections.
#[derive(Debug)]
pub(in crate::apps) struct HostNameChange {
    service: ServiceName,
    old: String,
    new: String,
}

impl HostNameChange {
    /// The move, and the change of the manifest that makes it safe.
    pub(in crate::apps) fn advice(&self) -> String {
        let Self { service, old, new } = self;
        format!(
            "service {service} moves from {old} to {new}, where the protections of {old} do not apply: add {new} to the \
             `domains` of a `[[host]]`, with those rules or on purpose without"
        )
    }
}

/// Finds each service whose present name has rules of its own, and whose new name is in no `[[host]]`.
pub(in crate::apps) fn left_behind(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<HostNameChange> {
    let before = domain_of(&app.app, &standing_specs(change, org, &app.app), zone);
    let standing = routes::hosts_of(change, org, &app.app).routing;
    let moves = domain_of(&app.app, &app.services, zone).into_iter().filter_map(|(service, new)| {
        let old = before.get(&service).filter(|old| **old != new)?;
        let had_rules = standing.iter().any(|host| is_protected(host) && names(host, old));
        let is_covered = |host: &HostSpec| {
            names(host, &new) || (host.domains.is_empty() && is_protected(host) && !standing.contains(host))
        };
        (had_rules && !app.hosts.iter().any(is_covered)).then(|| HostNameChange {
            service,
            old: old.clone(),
            new,
        })
    });
    moves.collect()
}
