//! Decides what a deploy does to the instances of each service. The plan and the deploy both use this.

use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Deploy, Placement, PlacementState, Revision, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{ClusterName, HostSpec, Kind, OrgName, Protocol, ServiceName, ServiceSpec};
use atoll_wire::record;

/// A deploy request: its manifest, its scope, and the resulting app.
#[derive(Debug, Clone, Copy)]
pub(super) struct DeployRequest<'a> {
    pub manifest: &'a CompiledApp,
    /// The service that is deployed alone.
    pub only: Option<&'a ServiceName>,
    /// The whole app afterwards, with control's choice of primary.
    pub deployed: &'a CompiledApp,
    /// Whether it only prepares the deploy of the whole manifest.
    pub is_intermediate: bool,
}

impl<'a> DeployRequest<'a> {
    /// The request for a whole app whose primary service is chosen already, as in a rollback.
    pub(super) const fn whole(app: &'a CompiledApp) -> Self {
        Self { manifest: app, only: None, deployed: app, is_intermediate: false }
    }
}

/// What happens to a service's instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The service is new.
    Create,
    /// Nothing differs: the instances keep running.
    Keep,
    /// The differences don't affect the instances: they keep running.
    Adjust,
    /// The specification is the same, but the instances need a restart. Holds the reason.
    Restart(String),
    /// Instances of the new revision replace them.
    Replace,
}

/// Returns what a deploy of `app` does to the instances of a service that runs `before` now.
#[must_use]
pub(crate) fn effect(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    (name, spec): (&ServiceName, &ServiceSpec),
    before: Option<&ServiceSpec>,
) -> Effect {
    let Some(before) = before else { return Effect::Create };
    if !spec.runs_like(before) {
        return Effect::Replace;
    }
    let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
    match speaks_otherwise(change, app, &cluster) {
        Some(why) => Effect::Restart(why),
        None if spec == before => Effect::Keep,
        None => Effect::Adjust,
    }
}

/// Finds a called service whose protocol has changed since the caller was placed: instances learn it only then.
fn speaks_otherwise(change: &Change<'_>, app: &CompiledApp, caller: &ClusterName) -> Option<String> {
    let mut placed = change.list::<Placement>(&format!("{caller}/"));
    placed.retain(|placement| placement.state == PlacementState::Run);
    let record = |placement: Placement| {
        let (scope, key) = (placement.region.as_str(), placement.record_key());
        change.desired::<record::Placement>(Kind::PLACEMENT, scope, &key)
    };
    let mut calls = placed.into_iter().filter_map(record).filter_map(|placed| placed.spec);
    calls.find_map(|spec| {
        spec.calls.into_iter().find_map(|call| {
            let called: ClusterName = call.cluster.parse().ok()?;
            let speaks = protocol(change, app, caller, &called)?.as_str();
            (speaks != call.protocol)
                .then(|| format!("it calls {}, which speaks {speaks} now", called.service))
        })
    })
}

/// The protocol of a service after the deploy of `app`; `None` if there is no such service.
fn protocol(
    change: &Change<'_>,
    app: &CompiledApp,
    caller: &ClusterName,
    called: &ClusterName,
) -> Option<Protocol> {
    if (&called.org, &called.app) == (&caller.org, &caller.app) {
        return app.services.get(&called.service).map(|spec| spec.protocol);
    }
    let service = change.get::<Service>(called)?;
    let revision = change.get::<Revision>(RevisionKey(called, service.target.as_ref()?))?;
    Some(revision.spec.protocol)
}

/// What a service runs now, or returns to when the deploy in `gives_way` is undone.
#[must_use]
pub(crate) fn standing(
    change: &Change<'_>,
    service: &Service,
    gives_way: Option<&Deploy>,
) -> Option<Revision> {
    let changed = gives_way.and_then(|deploy| deploy.services.get(&service.cluster.service));
    let id = changed.map_or(service.target.as_ref(), |change| change.from.as_ref())?;
    change.get::<Revision>(RevisionKey(&service.cluster, id))
}

/// The app as it is now, with one service taken from `request`.
pub(crate) fn only(
    change: &Change<'_>,
    org: &OrgName,
    request: &CompiledApp,
    name: &ServiceName,
) -> Result<CompiledApp, DeployRejection> {
    let spec = request.services.get(name).cloned().ok_or_else(|| DeployRejection::NoService {
        app: request.app.clone(),
        service: name.clone(),
        known: request.services.keys().map(ToString::to_string).collect(),
    })?;
    let Some(stored) = change.get::<App>(AppKey(org, &request.app)) else {
        return Ok(CompiledApp { services: [(name.clone(), spec)].into(), ..request.clone() });
    };
    let gives_way = super::pending::gives_way(change, org, &stored);
    let mut services: std::collections::BTreeMap<ServiceName, ServiceSpec> = change
        .list::<Service>(&format!("{org}/{}/", request.app))
        .into_iter()
        .filter_map(|service| {
            // A release goes on, unless the deploy that is undone has begun it.
            let began = gives_way
                .as_ref()
                .and_then(|deploy| deploy.services.get(&service.cluster.service)?.to.clone());
            let released = service
                .release
                .as_ref()
                .map(|release| &release.revision)
                .filter(|id| began.as_ref() != Some(*id));
            let released = released.and_then(|id| change.get::<Revision>(RevisionKey(&service.cluster, id)));
            let revision = released.or_else(|| standing(change, &service, gives_way.as_ref()))?;
            Some((service.cluster.service, revision.spec))
        })
        .collect();
    services.insert(name.clone(), spec);
    let hosts = standing_hosts(change, org, &stored);
    let generated_secrets = request.generated_secrets.clone();
    Ok(CompiledApp { app: request.app.clone(), services, hosts, generated_secrets })
}

/// The hosts that the deploy of one service leaves: without those of a deploy that it undoes.
pub(super) fn standing_hosts(change: &Change<'_>, org: &OrgName, stored: &App) -> Vec<HostSpec> {
    let undone = super::pending::gives_way(change, org, stored);
    undone.and_then(|deploy| deploy.hosts_before).unwrap_or_else(|| stored.hosts.clone())
}

/// Whether the deploy of one service leaves out changes of the manifest's hosts, which no release applies either.
pub(super) fn omits_hosts(change: &Change<'_>, org: &OrgName, manifest: &CompiledApp) -> bool {
    change.get::<App>(AppKey(org, &manifest.app)).is_some_and(|stored| {
        standing_hosts(change, org, &stored) != manifest.hosts
            && stored.hosts_after_release.as_ref() != Some(&manifest.hosts)
    })
}

/// Whether a revision that replaces a service's instances runs beside them at first.
pub(super) fn starts_release(service: &Service, spec: &ServiceSpec) -> bool {
    // Without instances, there is nothing to judge.
    spec.release.is_side_by_side() && spec.regions.keys().any(|region| service.wanted(region, spec) > 0)
}

/// Whether a deploy starts a release for a service that runs `present`.
pub(super) fn is_released(service: &Service, present: &ServiceSpec, next: &ServiceSpec) -> bool {
    !present.runs_like(next) && starts_release(service, next)
}
