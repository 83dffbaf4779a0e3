//! Keeps a service from losing its protections when its name in the platform's zone changes.

use super::detours::deployed_app;
use super::{domain_of, standing_specs};
use crate::apps::routes;
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::{HostSpec, OrgName};

/// Whether a host keeps some clients out, or limits them.
pub(super) fn is_protected(host: &HostSpec) -> bool {
    !host.protection.is_empty() || host.tls.iter().any(|tls| tls.client.is_some())
}

fn names(host: &HostSpec, domain: &str) -> bool {
    host.domains.iter().any(|own| routes::without_port(own) == domain)
}

/// Describes a service whose new instances would answer at its former name during a deploy, although only its new name
/// has rules.
pub(crate) fn outrun(change: &Change<'_>, zone: &str, org: &OrgName, app: &CompiledApp) -> Option<String> {
    let (present, next) =
        (standing_specs(change, org, &app.app), deployed_app(change, org, app, None).services);
    let (before, standing) =
        (domain_of(&app.app, &present, zone), routes::hosts_of(change, org, &app.app).routing);
    let is_guarded =
        |hosts: &[HostSpec], domain: &str| hosts.iter().any(|host| is_protected(host) && names(host, domain));
    domain_of(&app.app, &next, zone).into_iter().find_map(|(service, new)| {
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

/// Describes each service whose present name has rules of its own, and whose new name is in no `[[host]]`.
pub(super) fn left_behind(change: &Change<'_>, zone: &str, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let before = domain_of(&app.app, &standing_specs(change, org, &app.app), zone);
    let standing = routes::hosts_of(change, org, &app.app).routing;
    let moves = domain_of(&app.app, &app.services, zone).into_iter().filter_map(|(service, new)| {
        let old = before.get(&service).filter(|old| **old != new)?;
        let had_rules = standing.iter().any(|host| is_protected(host) && names(host, old));
        let is_covered = |host: &HostSpec| {
            names(host, &new) || (host.domains.is_empty() && is_protected(host) && !standing.contains(host))
        };
        (had_rules && !app.hosts.iter().any(is_covered)).then(|| {
            format!(
                "service {service} moves from {old} to {new}, where the protections of {old} do not apply: add {new} \
                 to the `domains` of a `[[host]]`, with those rules or on purpose without"
            )
        })
    });
    moves.collect()
}
