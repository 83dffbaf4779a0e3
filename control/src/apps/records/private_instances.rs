//! Keeps visitors from the private instances that a rollback starts, or that an undone deploy has left behind.

use super::undone_rules::{outgoing, runs_any};
use crate::apps::public_ports::{Ports, Side};
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, DeployKey, RevisionKey};
use crate::state::store::objects::{App, Deploy, DeployState, Placement, Revision, Service};
use atoll_model::route::{DirectResponse, RouteSpec};
use atoll_model::{ClusterName, HostSpec, RevisionId, ServiceName, ServiceSpec};
use std::collections::BTreeSet;

/// The instances that undone deploys have left behind. Visitors get only to the ports that those deploys made public.
#[derive(Debug, Default)]
pub(super) struct PrivateInstances(Vec<Leftover>);

/// The instances of a service that one undone deploy has started.
#[derive(Debug)]
struct Leftover {
    service: ServiceName,
    spec: ServiceSpec,
    public_ports: Ports,
}

impl PrivateInstances {
    /// The private instances of all services. `latest` is the app's present deploy.
    pub(super) fn of(change: &Change<'_>, latest: &Deploy) -> Self {
        Self::among(change, latest, &outgoing(change, &format!("{}/{}/", latest.org, latest.app)))
    }

    /// Looks at the deploys since the last one that has replaced the service of each outgoing instance.
    fn among(change: &Change<'_>, latest: &Deploy, instances: &[Placement]) -> Self {
        let mut found = Self::default();
        let mut services = BTreeSet::from_iter(instances.iter().map(|one| &one.cluster.service));
        if services.is_empty() {
            return found;
        }
        let past =
            change.get::<App>(AppKey(&latest.org, &latest.app)).map(|app| app.past).unwrap_or_default();
        let earlier = past.iter().rev().filter_map(|id| change.get::<Deploy>(DeployKey(&latest.org, id)));
        for deploy in [latest.clone()].into_iter().chain(earlier) {
            match deploy.state {
                DeployState::Running => {}
                DeployState::Serving | DeployState::Done => {
                    services.retain(|name| !has_replaced(change, &deploy, name));
                }
                DeployState::RolledBack | DeployState::Failed => {
                    found.0.extend(
                        services.iter().filter_map(|name| left_behind(change, &deploy, name, instances)),
                    );
                }
            }
            if services.is_empty() {
                break;
            }
        }
        found
    }

    /// Whether the service has no host name meanwhile.
    pub(super) fn withholds(&self, service: &ServiceName) -> bool {
        self.0.iter().any(|one| one.service == *service && !one.spec.public)
    }

    /// Whether the route would lead to a port of the service that is private for such an instance. One that selects
    /// other revisions stays open: should it fall back to the instance, [its sidecar refuses](super::private_ports).
    fn closes(&self, route: &RouteSpec, service: &ServiceName) -> bool {
        let is_private = |one: &Leftover| {
            Side { spec: &one.spec, hosts: &[] }.has(route.port.as_ref())
                && !one.public_ports.contains(&route.port)
        };
        let is_reached = |one: &Leftover| {
            let mut targets = route.targets().filter(|(target, _)| *target == service);
            targets.any(|(_, select)| select.is_none_or(|select| select.selects(&one.spec.labels)))
        };
        self.0.iter().any(|one| one.service == *service && is_private(one) && is_reached(one))
    }

    /// Changes the routes that would lead to a private instance. `wanted` are the hosts after the deploy.
    pub(super) fn divert(&self, deploy: &Deploy, routing: &mut [HostSpec], wanted: &[HostSpec]) {
        let is_running = deploy.state == DeployState::Running;
        let is_withdrawn = |route: &RouteSpec| {
            is_running && route.targets().any(|(service, _)| deploy.withdraws(service, route.port.as_ref()))
        };
        let is_closed = |route: &RouteSpec| route.targets().any(|(service, _)| self.closes(route, service));
        for host in routing {
            let alike = wanted.iter().filter(|other| other.domains == host.domains);
            let successors = Vec::from_iter(alike.flat_map(|other| &other.routes));
            host.routes.retain_mut(|route| {
                if is_withdrawn(route) && !successors.contains(&&*route) {
                    let Some(next) = successors.iter().find(|next| next.matched == route.matched) else {
                        return false;
                    };
                    let is_ready = next.targets().all(|(service, _)| deploy.leaves_alone(service));
                    *route = if is_ready { (*next).clone() } else { unavailable(route) };
                }
                if is_closed(route) {
                    *route = unavailable(route);
                }
                true
            });
        }
    }
}

/// The warning for a service that should be public, and that visitors can't reach yet. `latest` is the app's present deploy.
pub(in crate::apps) fn warning(change: &Change<'_>, latest: &Deploy, service: &Service) -> Option<String> {
    let Service { cluster, target, release, .. } = service;
    let name = &cluster.service;
    let private = PrivateInstances::among(change, latest, &outgoing(change, &format!("{cluster}/")));
    private.0.first()?;
    let Revision { spec, number, .. } = change.get(RevisionKey(cluster, target.as_ref()?))?;
    let hosts = change.get::<App>(AppKey(&latest.org, &latest.app))?.hosts;
    let is_closed = |route: &RouteSpec| private.closes(route, name);
    let is_missed =
        (private.withholds(name) && spec.public) || hosts.iter().flat_map(|host| &host.routes).any(is_closed);
    let remedy = match release {
        Some(_) => format!(
            ", and so does its release: if that revision can't start, run `atoll release promote {}/{name}`",
            latest.app
        ),
        None => String::new(),
    };
    is_missed.then(|| {
        format!(
            "`{name}` stays closed to visitors until revision {number} has replaced its private instances{remedy}"
        )
    })
}

/// Whether a deploy that has served has waited for a service's instances. The start of a release leaves the present ones.
fn has_replaced(change: &Change<'_>, deploy: &Deploy, name: &ServiceName) -> bool {
    let Some(revisions) = deploy.services.get(name) else { return false };
    let revision = revisions.to.as_ref().and_then(|id| revision_of(change, deploy, name, id));
    let may_release = deploy.rollback.is_none() && deploy.promotes.is_none() && revisions.from.is_some();
    (revisions.from != revisions.to || deploy.repairs.contains(name))
        && !(may_release && revision.is_some_and(|it| it.spec.release.is_side_by_side()))
}

/// What a deploy has started for a service, if that still runs although it is no longer wanted.
///
/// COMPAT(3a0bc0ae): before `manifest = 2`, an undone deploy opens at once what it has closed.
fn left_behind(
    change: &Change<'_>,
    deploy: &Deploy,
    name: &ServiceName,
    outgoing: &[Placement],
) -> Option<Leftover> {
    let revisions = deploy.services.get(name).filter(|one| one.from != one.to)?;
    let [from, to] =
        [&revisions.from, &revisions.to].map(|id| revision_of(change, deploy, name, id.as_ref()?));
    let started =
        to.filter(|to| to.spec.is_manifest_2() && from.is_some_and(|from| !from.spec.runs_like(&to.spec)))?;
    let serves = |one: &Placement| one.cluster.service == *name && runs_any(change, one, &revisions.to);
    let public_ports = started.public_ports.unwrap_or_default();
    let leftover = Leftover { service: name.clone(), spec: started.spec, public_ports };
    outgoing.iter().any(serves).then_some(leftover)
}

fn revision_of(
    change: &Change<'_>,
    deploy: &Deploy,
    name: &ServiceName,
    id: &RevisionId,
) -> Option<Revision> {
    let cluster = ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: name.clone() };
    change.get(RevisionKey(&cluster, id))
}

/// A route that holds the place of another, whose requests would otherwise go to a service that they are not meant for.
fn unavailable(route: &RouteSpec) -> RouteSpec {
    let body = "This service is being deployed.\n".to_owned();
    let respond = Some(DirectResponse { status: 503, body, content_type: None });
    RouteSpec { name: route.name.clone(), matched: route.matched.clone(), respond, ..RouteSpec::default() }
}
