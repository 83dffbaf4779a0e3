//! The host names of public services in the platform's zone, and how they pass from one service to another.

use super::plan::PlannedChange;
use super::{domain_ownership, records, routes};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Deploy, DeployState, Domain, Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_model::app::{CompiledApp, host_labels, primary_service};
use atoll_model::{AppName, ClusterName, OrgName, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};

type Specs = BTreeMap<ServiceName, ServiceSpec>;

/// The host name of each public service.
#[must_use]
pub(crate) fn domain_of(app: &AppName, services: &Specs, zone: &str) -> BTreeMap<ServiceName, String> {
    host_labels(app, services).into_iter().map(|(name, label)| (name, format!("{label}.{zone}"))).collect()
}

/// The host names that the app's services have once its deploy is done.
#[must_use]
pub(crate) fn wanted_domains(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &AppName,
) -> BTreeMap<ServiceName, String> {
    domain_of(app, &wanted_specs(change, org, app), zone)
}

/// The primary service once the app's deploy is done.
pub(super) fn wanted_primary(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> Option<(ServiceName, ServiceSpec)> {
    let mut specs = wanted_specs(change, org, app);
    specs.remove_entry(&primary_service(&specs)?.clone())
}

/// A service that a deploy removes keeps its target until the others serve, and is left out here.
fn wanted_specs(change: &Change<'_>, org: &OrgName, app: &AppName) -> Specs {
    let deploy = records::latest_deploy(change, org, app).filter(is_running);
    let is_removed = |name| deploy.iter().any(|it| it.services.get(name).is_some_and(|one| one.to.is_none()));
    let services = change.list::<Service>(&format!("{org}/{app}/"));
    let kept = services.iter().filter(|service| !is_removed(&service.cluster.service));
    kept.filter_map(|one| Some((one.cluster.service.clone(), records::target_of(change, one)?.spec)))
        .collect()
}

/// The services as they were before a deploy; without one, as they are wanted.
fn previous_specs(change: &Change<'_>, org: &OrgName, app: &AppName, deploy: Option<&Deploy>) -> Specs {
    let spec = |service: Service| {
        let changed = deploy.and_then(|deploy| deploy.services.get(&service.cluster.service));
        let id = changed.map_or(service.target.as_ref(), |changed| changed.from.as_ref())?;
        let revision = change.get::<Revision>(RevisionKey(&service.cluster, id))?;
        Some((service.cluster.service, revision.spec))
    };
    change.list::<Service>(&format!("{org}/{app}/")).into_iter().filter_map(spec).collect()
}

/// The services whose names are served, also while a deploy runs.
fn standing_specs(change: &Change<'_>, org: &OrgName, app: &AppName) -> Specs {
    previous_specs(change, org, app, records::latest_deploy(change, org, app).filter(is_running).as_ref())
}

fn is_running(deploy: &Deploy) -> bool {
    deploy.state == DeployState::Running
}

/// The service that each host name leads to.
#[derive(Debug)]
pub(super) struct HostNames(BTreeMap<String, ServiceName>);

impl HostNames {
    /// The names that edges serve now. `specs` are the services as they are published.
    ///
    /// A name stays with its service until a deploy's instances serve, so that no request goes to a service that is
    /// still starting. Only a service that turns private without a successor loses its name at once.
    pub(super) fn served(
        change: &Change<'_>,
        zone: &str,
        (org, app): (&OrgName, &AppName),
        deploy: Option<&Deploy>,
        specs: &Specs,
    ) -> Self {
        let by_name = |specs: &Specs| -> BTreeMap<String, ServiceName> {
            domain_of(app, specs, zone).into_iter().map(|(service, domain)| (domain, service)).collect()
        };
        let Some(deploy) = deploy.filter(|deploy| is_running(deploy)) else { return Self(by_name(specs)) };
        let wanted = by_name(&wanted_specs(change, org, app));
        let mut previous = by_name(&previous_specs(change, org, app, Some(deploy)));
        previous.retain(|domain, service| {
            let has_successor = wanted.contains_key(domain);
            specs.get(service).is_some_and(|spec| spec.public || (has_successor && spec.protocol.is_http()))
        });
        let is_public = |(_, service): &(String, ServiceName)| specs.get(service).is_some_and(|it| it.public);
        Self(wanted.into_iter().filter(is_public).chain(previous).collect())
    }

    /// The names of a service: two while a deploy changes its name.
    pub(super) fn of<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |(_, owner)| *owner == service).map(|(domain, _)| domain)
    }

    pub(super) fn contains(&self, domain: &str) -> bool {
        self.0.contains_key(domain)
    }
}

/// The service that has just passed the app's name on. It stays open to edges until all of them know that.
pub(super) fn former_primary(change: &Change<'_>, deploy: &Deploy) -> Option<ServiceName> {
    let (org, app) = (&deploy.org, &deploy.app);
    let (previous, wanted) = (previous_specs(change, org, app, Some(deploy)), wanted_specs(change, org, app));
    succession(&previous, &wanted, &BTreeSet::new()).map(|(former, _)| former.clone())
}

/// Leaves the app's own name with its service if a further public service would take it away from both.
///
/// COMPAT(3a0bc0ae): before `manifest = 2` the service is renamed, and [`warnings`] says so.
pub(crate) fn keep_primary(change: &Change<'_>, org: &OrgName, mut app: CompiledApp) -> CompiledApp {
    let is_manifest_2 = app.services.values().any(|spec| spec.network_identity);
    if is_manifest_2 && primary_service(&app.services).is_none() {
        let standing = standing_specs(change, org, &app.app);
        let spec = primary_service(&standing).and_then(|name| app.services.get_mut(name));
        if let Some(spec) = spec.filter(|spec| spec.public) {
            spec.primary = true;
        }
    }
    app
}

/// The primary service that edges no longer serve after a deploy, and the one that takes its place.
fn succession<'s>(
    previous: &'s Specs,
    wanted: &'s Specs,
    routed: &BTreeSet<ServiceName>,
) -> Option<(&'s ServiceName, &'s ServiceName)> {
    let former = primary_service(previous).filter(|name| !is_served(name, wanted, routed))?;
    Some((former, primary_service(wanted)?))
}

fn is_served(name: &ServiceName, specs: &Specs, routed: &BTreeSet<ServiceName>) -> bool {
    specs.get(name).is_some_and(|spec| spec.public || !spec.listeners.is_empty() || routed.contains(name))
}

/// Lets custom domains follow the app's own name, if their service no longer answers for them.
pub(super) fn move_custom_domains(change: &mut Change<'_>, deploy: &Deploy) -> Result<(), StoreError> {
    let (org, app) = (&deploy.org, &deploy.app);
    let (previous, wanted) = (previous_specs(change, org, app, Some(deploy)), wanted_specs(change, org, app));
    let routed = routes::hosts_of(change, org, app).published();
    let Some((former, successor)) = succession(&previous, &wanted, &routed) else { return Ok(()) };
    for domain in domain_ownership::of_app(change, org, app) {
        if domain.own && domain.cluster.service == *former {
            let cluster = ClusterName { service: successor.clone(), ..domain.cluster.clone() };
            change.put(&Domain { cluster, ..domain })?;
        }
    }
    Ok(())
}

/// Lists the domains that a deploy creates, leads to another service, or no longer serves.
pub(super) fn changes(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<PlannedChange> {
    let planned = |action: &str, name: &str, detail: String| PlannedChange {
        action: action.to_owned(),
        object: DOMAIN.to_owned(),
        name: name.to_owned(),
        detail,
    };
    let moved = |domain: &str, from: &ServiceName, to: &ServiceName| {
        planned("update", domain, format!("moves from service {from} to {to}"))
    };
    let (standing, mut plan) = (standing_specs(change, org, &app.app), Vec::new());
    let (before, after) = (domain_of(&app.app, &standing, zone), domain_of(&app.app, &app.services, zone));
    for (name, domain) in &after {
        match before.iter().find(|(_, known)| *known == domain) {
            Some((former, _)) => plan.extend((former != name).then(|| moved(domain, former, name))),
            None if change.get::<Domain>(&format!("{org}/{domain}")).is_some() => {}
            None => plan.push(planned("create", domain, format!("for service {name}"))),
        }
    }
    for (name, domain) in before.iter().filter(|(_, domain)| after.values().all(|kept| kept != *domain)) {
        let detail = match after.get(name) {
            Some(new) if primary_service(&standing) == Some(name) => {
                format!("service {name} moves to {new}; with `primary = true`, it keeps its name")
            }
            Some(new) => format!("service {name} moves to {new}"),
            None => format!("service {name} is no longer public"),
        };
        plan.push(planned(REMOVE, domain, detail));
    }
    let routes = app.hosts.iter().flat_map(|host| &host.routes);
    let routed = routes.flat_map(|route| route.targets()).map(|(service, _)| service.clone()).collect();
    let routed_before = routes::hosts_of(change, org, &app.app).published();
    let succession = succession(&standing, &app.services, &routed);
    for domain in domain_ownership::of_app(change, org, &app.app).iter().filter(|domain| domain.own) {
        let name = &domain.cluster.service;
        if let Some((_, successor)) = succession.filter(|(former, _)| *former == name) {
            plan.push(moved(&domain.domain, name, successor));
        } else if is_served(name, &standing, &routed_before) && !is_served(name, &app.services, &routed) {
            let detail = format!(
                "service {name} is no longer public; `atoll domains add` leads the domain to another one"
            );
            plan.push(planned(REMOVE, &domain.domain, detail));
        }
    }
    plan
}

const DOMAIN: &str = "domain";
const REMOVE: &str = "remove";
/// Maximum domains that are named in warnings; an app can have thousands.
const WARNINGS_MAX: usize = 10;

/// Names the domains of a plan that stop answering.
pub(crate) fn warnings(plan: &[PlannedChange]) -> Vec<String> {
    let mut removed = plan.iter().filter(|one| one.object == DOMAIN && one.action == REMOVE);
    let named = removed.by_ref().take(WARNINGS_MAX);
    let mut warnings =
        Vec::from_iter(named.map(|one| format!("{} stops answering: {}", one.name, one.detail)));
    let more = removed.count();
    warnings
        .extend((more > 0).then(|| format!("{more} more domains stop answering; `atoll plan` lists them")));
    warnings
}

#[cfg(test)]
mod tests;
