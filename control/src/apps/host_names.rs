//! The host names of public services in the platform's zone, and how they pass from one service to another.

pub(super) mod changes;
pub(super) mod custom_domains;
pub(super) mod detours;
pub(super) mod protections;

use super::fault::Fault;
use super::pending::latest_deploy;
use super::plan::PlannedChange;
use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Deploy, DeployState, Revision, Service};
use atoll_model::app::{CompiledApp, host_labels, primary_service};
use atoll_model::{AppName, OrgName, RevisionId, ServiceName, ServiceSpec};
use std::collections::BTreeMap;

pub(super) type Specs = BTreeMap<ServiceName, ServiceSpec>;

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

fn wanted_specs(change: &Change<'_>, org: &OrgName, app: &AppName) -> Specs {
    let deploy = latest_deploy(change, org, app).filter(|deploy| !deploy.state.is_final());
    specs_after(change, org, app, deploy.as_ref())
}

/// A service that a deploy removes keeps its target until the others serve, and is left out here.
pub(super) fn specs_after(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    deploy: Option<&Deploy>,
) -> Specs {
    specs_of(change, org, app, |service| {
        let changed = deploy.and_then(|deploy| deploy.services.get(&service.cluster.service));
        service.target.clone().filter(|_| changed.is_none_or(|changed| changed.to.is_some()))
    })
}

/// The services as they were before a deploy.
pub(super) fn previous_specs(change: &Change<'_>, org: &OrgName, app: &AppName, deploy: &Deploy) -> Specs {
    specs_of(change, org, app, |service| {
        deploy.services.get(&service.cluster.service).map_or(&service.target, |changed| &changed.from).clone()
    })
}

fn specs_of(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    revision: impl Fn(&Service) -> Option<RevisionId>,
) -> Specs {
    let spec = |service: Service| {
        let revision = change.get::<Revision>(RevisionKey(&service.cluster, &revision(&service)?))?;
        Some((service.cluster.service, revision.spec))
    };
    change.list::<Service>(&format!("{org}/{app}/")).into_iter().filter_map(spec).collect()
}

/// The services whose names are served, also while a deploy runs.
fn standing_specs(change: &Change<'_>, org: &OrgName, app: &AppName) -> Specs {
    match latest_deploy(change, org, app).filter(is_running) {
        Some(deploy) => previous_specs(change, org, app, &deploy),
        None => wanted_specs(change, org, app),
    }
}

fn is_running(deploy: &Deploy) -> bool {
    deploy.state == DeployState::Running
}

/// The service that each host name leads to.
#[derive(Debug)]
pub(super) struct HostNames(BTreeMap<String, ServiceName>);

impl HostNames {
    /// The names while no deploy runs.
    fn settled(app: &AppName, specs: &Specs, zone: &str) -> Self {
        Self(domain_of(app, specs, zone).into_iter().map(|(service, domain)| (domain, service)).collect())
    }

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
        let by_name = |specs: &Specs| Self::settled(app, specs, zone).0;
        let Some(deploy) = deploy.filter(|deploy| !deploy.state.is_final()) else {
            return Self(by_name(specs));
        };
        let wanted = by_name(&specs_after(change, org, app, Some(deploy)));
        let is_public = |(_, service): &(String, ServiceName)| specs.get(service).is_some_and(|it| it.public);
        if !is_running(deploy) {
            return Self(wanted.into_iter().filter(is_public).collect());
        }
        let mut previous = by_name(&previous_specs(change, org, app, deploy));
        previous.retain(|domain, service| {
            let has_successor =
                wanted.get(domain).is_some_and(|next| next != service) && !deploy.withdraws(service, None);
            specs.get(service).is_some_and(|spec| spec.public || (has_successor && spec.protocol.is_http()))
        });
        Self(wanted.into_iter().filter(is_public).chain(previous).collect())
    }

    /// Drops the names of closed services. Those pass to no other service, which would get requests not meant for it.
    pub(super) fn without(mut self, is_closed: impl Fn(&ServiceName) -> bool) -> Self {
        self.0.retain(|_, service| !is_closed(service));
        self
    }

    /// The names of a service: two while a deploy changes its name.
    pub(super) fn of<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |(_, owner)| *owner == service).map(|(domain, _)| domain)
    }

    pub(super) fn service_of(&self, domain: &str) -> Option<&ServiceName> {
        self.0.get(domain)
    }
}

/// The service that passes the app's name on, and is no longer public. It keeps serving until all edges know that.
pub(super) fn former_primary(change: &Change<'_>, deploy: &Deploy) -> Option<ServiceName> {
    let (org, app) = (&deploy.org, &deploy.app);
    let (previous, wanted) =
        (previous_specs(change, org, app, deploy), specs_after(change, org, app, Some(deploy)));
    let is_private = |name: &&ServiceName| wanted.get(*name).is_none_or(|spec| !spec.public);
    primary_service(&wanted)?;
    primary_service(&previous).filter(is_private).cloned()
}

/// Chooses the primary service if the app would otherwise lose its own name, although it has public services: the one
/// that has the name, or else the only one that becomes public.
///
/// COMPAT(3a0bc0ae): before `manifest = 2` the name is lost, and a warning says so.
pub(super) fn keep_primary(
    change: &Change<'_>,
    org: &OrgName,
    mut app: CompiledApp,
) -> Result<CompiledApp, DeployRejection> {
    let standing = standing_specs(change, org, &app.app);
    let public = Vec::from_iter(app.services.iter().filter(|(_, spec)| spec.public).map(|(name, _)| name));
    let is_needed =
        is_manifest_2(&app.services) && primary_service(&app.services).is_none() && !public.is_empty();
    let Some(former) = primary_service(&standing).filter(|_| is_needed) else { return Ok(app) };
    let new =
        Vec::from_iter(public.iter().filter(|name| standing.get(**name).is_none_or(|spec| !spec.public)));
    let chosen = match new[..] {
        _ if public.contains(&former) => former.clone(),
        [only] => (*only).clone(),
        _ => {
            let names = Vec::from_iter(public.iter().map(|name| name.as_str())).join(", ");
            let message = format!(
                "the app would lose its address, which `{former}` has now: choose one of {names} with `primary = true`, \
                 or in a Compose file with `x-atoll-primary: true`"
            );
            return Err(DeployRejection::Invalid(vec![Fault { field: "services".to_owned(), message }]));
        }
    };
    app.services.entry(chosen).and_modify(|spec| spec.primary = true);
    Ok(app)
}

/// Refuses a deploy that would move a service away from its protections.
///
/// COMPAT(3a0bc0ae): before `manifest = 2`, [`warnings`] has these.
pub(super) fn faults(change: &Change<'_>, zone: &str, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let moves = protections::left_behind(change, zone, org, app).into_iter();
    let refused = moves.filter(|_| is_manifest_2(&app.services));
    refused.map(|renaming| Fault { field: "hosts".to_owned(), message: renaming.advice() }).collect()
}

/// Warns of what an accepted deploy with this plan does to the app's domains.
pub(crate) fn warnings(
    change: &Change<'_>,
    zone: &str,
    (org, app): (&OrgName, &CompiledApp),
    plan: &[PlannedChange],
) -> Vec<String> {
    let moves = protections::left_behind(change, zone, org, app);
    moves.iter().map(protections::HostNameChange::advice).chain(changes::warnings(plan)).collect()
}

/// Whether a deploy is the first with `manifest = 2` of an app that ran before.
pub(super) fn converts_to_manifest_2(change: &Change<'_>, deploy: &Deploy) -> bool {
    let previous = previous_specs(change, &deploy.org, &deploy.app, deploy);
    !previous.is_empty()
        && !is_manifest_2(&previous)
        && is_manifest_2(&specs_after(change, &deploy.org, &deploy.app, Some(deploy)))
}

pub(crate) fn is_manifest_2(specs: &Specs) -> bool {
    specs.values().any(ServiceSpec::is_manifest_2)
}

#[cfg(test)]
mod tests;
