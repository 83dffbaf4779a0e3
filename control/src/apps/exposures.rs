//! Keeps visitors from a revision's ports that its manifest keeps private, in deploys and in rollbacks.

mod transition;

use super::effect::{DeployRequest, standing, starts_release};
use super::pending::gives_way;
use super::public_ports::Side;
use super::routes::hosts_of;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Service};
use atoll_model::app::{CompiledApp, host_labels};
use atoll_model::{OrgName, PortName, ServiceName};
use std::collections::BTreeMap;
use transition::Transition;

/// Describes each exposure that a deploy would cause, and how to avoid it.
pub(super) fn of_deploy(change: &Change<'_>, org: &OrgName, request: DeployRequest<'_>) -> Vec<String> {
    let DeployRequest { manifest, only, deployed, .. } = request;
    let exposures = transitions(change, org, (manifest, deployed), |service, transition| {
        if only.is_some_and(|only| only != transition.name) {
            return None;
        }
        if only.is_some()
            && let Some(exposure) = transition.kept_route()
        {
            return Some(exposure);
        }
        let next = Side {
            hosts: if only.is_some() { transition.present } else { transition.next }.hosts,
            ..transition.next
        };
        let is_release = starts_release(service, next.spec);
        let exposure = Transition { next, is_release, ..transition }.exposure()?;
        Some(match service.release {
            Some(_) => {
                format!("{exposure}. First promote or abort the present release of `{}`", transition.name)
            }
            None => exposure,
        })
    });
    exposures.into_iter().flatten().collect()
}

/// The ports that a rollback of the whole app closes at once, because the revisions that it starts had them private.
pub(super) fn withdrawn_ports(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
) -> Vec<(ServiceName, Option<PortName>)> {
    let ports = transitions(change, org, (app, app), |_, transition| {
        Vec::from_iter(transition.late_ports().into_iter().map(|port| (transition.name.clone(), port)))
    });
    ports.concat()
}

/// Describes the [`withdrawn_ports`] of a rollback of the whole app, and the exposures that it has left after those.
pub(super) fn of_rollback(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    let found = transitions(change, org, (app, app), |_, transition| {
        Vec::from_iter(transition.withdrawal().into_iter().chain(transition.crossed_port()))
    });
    found.concat()
}

/// Judges each service that gets other instances on the way to `app`. The host names are then those of `named`.
fn transitions<T>(
    change: &Change<'_>,
    org: &OrgName,
    (app, named): (&CompiledApp, &CompiledApp),
    judge: impl Fn(&Service, Transition<'_>) -> T,
) -> Vec<T> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let undone = change.get::<App>(AppKey(org, &app.app)).and_then(|stored| gives_way(change, org, &stored));
    let spec = |service: &Service| {
        Some((service.cluster.service.clone(), standing(change, service, undone.as_ref())?.spec))
    };
    let present = BTreeMap::from_iter(services.iter().filter_map(spec));
    let hosts = hosts_of(change, org, &app.app).routing;
    let (labels, next_labels) = (host_labels(&app.app, &present), named.host_labels());
    let verdict = |service: &Service| {
        let name = &service.cluster.service;
        let (spec, next) =
            present.get(name).zip(app.services.get(name)).filter(|(old, new)| !old.runs_like(new))?;
        let passes_to = |(other, label)| other != name && Some(label) == labels.get(name);
        let transition = Transition {
            name,
            present: Side { spec, hosts: &hosts },
            next: Side { spec: next, hosts: &app.hosts },
            is_release: false,
            passes_host_name: next_labels.iter().any(passes_to),
        };
        Some(judge(service, transition))
    };
    services.iter().filter_map(verdict).collect()
}
