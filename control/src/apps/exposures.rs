//! Keeps visitors from a revision's ports that its manifest keeps private, in deploys and in rollbacks.

mod transition;

use super::effect::starts_release;
use super::history;
use super::records::target_of;
use super::routes::hosts_of;
use crate::state::store::Change;
use crate::state::store::objects::{Checkpoint, Revision, Service};
use atoll_model::app::{CompiledApp, host_labels};
use atoll_model::{ClusterName, HostSpec, OrgName, PortName, ServiceName, ServiceSpec};
use std::collections::BTreeMap;
use transition::{Side, Transition, describe};

/// Describes each exposure that a deploy would cause, and how to avoid it. With `only`, just that service is deployed.
pub(crate) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    let exposures = transitions(change, org, app, |service, transition| {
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
    let ports = transitions(change, org, app, |_, transition| {
        Vec::from_iter(transition.late_ports().into_iter().map(|port| (transition.name.clone(), port)))
    });
    ports.concat()
}

/// Describes the exposures that a rollback of the whole app has left after [`withdrawn_ports`].
pub(super) fn of_rollback(change: &Change<'_>, org: &OrgName, app: &CompiledApp) -> Vec<String> {
    transitions(change, org, app, |_, transition| transition.crossed_port()).into_iter().flatten().collect()
}

/// Describes a port that edges lead to by `spec` and `hosts`, although it was private whenever `revision` ran. A revision
/// that the app's history does not have is not judged.
pub(super) fn never_public(
    change: &Change<'_>,
    revision: &Revision,
    (spec, hosts): (&ServiceSpec, &[HostSpec]),
) -> Option<String> {
    let ClusterName { org, app, service: name } = &revision.cluster;
    let mut alike = change.list::<Revision>(&format!("{}/", revision.cluster));
    alike.retain(|other| other.spec.runs_like(&revision.spec));
    let public_ports = |checkpoint: &Checkpoint| {
        let ran = alike.iter().find(|one| checkpoint.services.get(name) == Some(&one.id))?;
        Some(Side { spec: &ran.spec, hosts: &checkpoint.hosts }.public_ports(name))
    };
    let former = Vec::from_iter(history::checkpoints(change, org, app).iter().filter_map(public_ports));
    let is_private = |port: &Option<PortName>| {
        Side { spec: &revision.spec, hosts }.has(port.as_ref())
            && former.iter().all(|ports| !ports.contains(port))
    };
    let port = Side { spec, hosts }
        .public_ports(name)
        .into_iter()
        .filter(|_| !former.is_empty())
        .find(is_private)?;
    Some(describe(name, port.as_ref()))
}

/// Judges each service that gets other instances on the way to `app`.
fn transitions<T>(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    judge: impl Fn(&Service, Transition<'_>) -> T,
) -> Vec<T> {
    let services = change.list::<Service>(&format!("{org}/{}/", app.app));
    let spec = |service: &Service| Some((service.cluster.service.clone(), target_of(change, service)?.spec));
    let present = BTreeMap::from_iter(services.iter().filter_map(spec));
    let hosts = hosts_of(change, org, &app.app).routing;
    let (labels, next_labels) = (host_labels(&app.app, &present), host_labels(&app.app, &app.services));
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
