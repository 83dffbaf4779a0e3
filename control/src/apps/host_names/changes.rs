//! Lists what a deploy does to an app's domains.

use super::custom_domains::PublicServices;
use super::{HostNames, standing_specs};
use crate::apps::plan::PlannedChange;
use crate::apps::{domain_ownership, routes};
use crate::state::store::Change;
use crate::state::store::objects::Domain;
use atoll_model::app::{CompiledApp, primary_service};
use atoll_model::{OrgName, ServiceName};

const DOMAIN: &str = "domain";
/// Maximum domains that are named in warnings; an app can have thousands.
const WARNINGS_MAX: usize = 10;

fn planned(action: &str, name: &str, detail: String) -> PlannedChange {
    PlannedChange { action: action.to_owned(), object: DOMAIN.to_owned(), name: name.to_owned(), detail }
}

fn moved(domain: &str, from: &ServiceName, to: &ServiceName) -> PlannedChange {
    planned("update", domain, format!("moves from service {from} to {to}"))
}

/// Lists the domains that a deploy creates, leads to another service, or does not serve.
pub(in crate::apps) fn plan(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<PlannedChange> {
    let (standing, mut plan) = (standing_specs(change, org, &app.app), Vec::new());
    let [before, after] = [&standing, &app.services].map(|specs| HostNames::settled(&app.app, specs, zone));
    for (domain, name) in &after.0 {
        match before.service_of(domain) {
            Some(former) => plan.extend((former != name).then(|| moved(domain, former, name))),
            None if change.get::<Domain>(&format!("{org}/{domain}")).is_some() => {}
            None => plan.push(planned("create", domain, format!("for service {name}"))),
        }
    }
    for (domain, name) in before.0.iter().filter(|(domain, _)| after.service_of(domain).is_none()) {
        let detail = match after.of(name).next() {
            Some(new) if primary_service(&standing) == Some(name) => {
                format!("service {name} moves to {new}; with `primary = true`, it keeps its name")
            }
            Some(new) => format!("service {name} moves to {new}"),
            None => format!("service {name} is no longer public"),
        };
        plan.push(planned("remove", domain, detail));
    }
    let (address, hosts) = (format!("{}.{zone}", app.app), routes::hosts_of(change, org, &app.app).routing);
    let public = |names, specs, hosts| PublicServices {
        address: address.clone(),
        names,
        specs,
        hosts,
        is_starting: false,
    };
    let before = public(&before, &standing, hosts.iter().collect());
    let after = public(&after, &app.services, app.hosts.iter().collect());
    for domain in domain_ownership::of_app(change, org, &app.app).into_iter().filter(|domain| domain.own) {
        let (name, old) = (domain.domain.clone(), domain.cluster.service.clone());
        let new = after.assign(before.assign(domain)).cluster.service;
        if new != old {
            plan.push(moved(&name, &old, &new));
        } else if !after.contains(&old) && (before.contains(&old) || !after.names.0.is_empty()) {
            let detail =
                format!("service {old} is not public; `atoll domains add` leads the domain to another one");
            plan.push(planned(if before.contains(&old) { "remove" } else { "keep" }, &name, detail));
        }
    }
    plan
}

/// Names the domains of a plan that move, or that don't answer afterwards.
pub(super) fn warnings(plan: &[PlannedChange]) -> Vec<String> {
    let domains = plan.iter().filter(|one| one.object == DOMAIN);
    let mut all = domains.filter_map(|PlannedChange { action, name, detail, .. }| match action.as_str() {
        "remove" => Some(format!("{name} stops answering: {detail}")),
        "keep" => Some(format!("{name} does not answer: {detail}")),
        "update" => Some(format!("{name} {detail}")),
        _ => None,
    });
    let mut warnings = Vec::from_iter(all.by_ref().take(WARNINGS_MAX));
    let more = all.count();
    warnings.extend((more > 0).then(|| format!("{more} more domains are affected; `atoll plan` lists them")));
    warnings
}
