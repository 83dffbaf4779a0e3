//! The records of placements: they tell a host what to run.

use super::target_of;
use crate::apps::Context;
use crate::apps::host_names::wanted_domains;
use crate::config::https_url;
use crate::state::store::objects::{Placement, PlacementState, PlatformDefaults, Service, VolumeSet};
use crate::state::store::{Change, StoreError};
use atoll_model::build::BuildOrder;
use atoll_model::{CallTarget, ClusterName, Kind, ServiceSpec};
use atoll_wire::record::{self, placement::VolumesOrigin};
use std::borrow::Cow;

/// Stores a placement and publishes it to its host.
pub(crate) fn place(
    change: &mut Change<'_>,
    context: &Context,
    placement: &Placement,
    spec: &ServiceSpec,
) -> Result<(), StoreError> {
    let has_service_address = spec.has_service_address();
    let mut body = record::Placement {
        has_service_address,
        adopts_files: !spec.volumes.is_empty(),
        ..placement_body(change, placement, spec)
    };
    add_url(change, context, placement, &mut body);
    body.set_state(wire_state(placement.state));
    change.put(placement)?;
    change.desire(Kind::PLACEMENT, placement.region.as_str(), &placement.record_key(), &body);
    Ok(())
}

/// Tells an instance's host to drain it. Needs no revision: a restored store may lack that.
pub(crate) fn drain(change: &mut Change<'_>, placement: Placement, now_ms: u64) -> Result<(), StoreError> {
    let placement = Placement { state: PlacementState::Drain, state_ms: now_ms, ..placement };
    change.put(&placement)?;
    republish(change, &placement);
    Ok(())
}

/// Updates what can change in a placement's record: its state, and whether its volumes exist.
pub(crate) fn republish(change: &mut Change<'_>, placement: &Placement) {
    let (scope, key) = (placement.region.as_str(), placement.record_key());
    let Some(mut body) = change.desired::<record::Placement>(Kind::PLACEMENT, scope, &key) else { return };
    body.set_state(wire_state(placement.state));
    body.set_volumes_origin(volumes_origin(change, placement));
    change.desire(Kind::PLACEMENT, scope, &key, &body);
}

const fn wire_state(state: PlacementState) -> record::placement::State {
    match state {
        PlacementState::Run => record::placement::State::Run,
        PlacementState::Drain => record::placement::State::Drain,
    }
}

fn volumes_origin(change: &Change<'_>, placement: &Placement) -> VolumesOrigin {
    let Some(id) = &placement.volumes else { return VolumesOrigin::Unspecified };
    match change.get::<VolumeSet>(&VolumeSet::tail(&placement.cluster, id)) {
        Some(set) if set.is_new => VolumesOrigin::New,
        _ => VolumesOrigin::Existing,
    }
}

fn placement_body(change: &Change<'_>, placement: &Placement, spec: &ServiceSpec) -> record::Placement {
    let named_after = hostname_volumes(change, placement, spec);
    record::Placement {
        instance: placement.instance.to_string(),
        host: placement.host.to_string(),
        cluster: placement.cluster.to_string(),
        revision: placement.revision.to_string(),
        state: record::placement::State::Run.into(),
        volumes_origin: volumes_origin(change, placement).into(),
        isolate_by_default: change
            .get::<PlatformDefaults>(PlatformDefaults::TAIL)
            .unwrap_or_default()
            .isolate_networks,
        has_service_address: false,
        adopts_files: false,
        hostname: named_after
            .as_ref()
            .and_then(|set| set.restored_of.as_ref())
            .map(ToString::to_string)
            .unwrap_or_default(),
        hostname_region: named_after
            .and_then(|set| set.first_region_at(&placement.region))
            .map(|region| region.to_string())
            .unwrap_or_default(),
        build: String::new(),
        spec: Some(record::Spec {
            calls: calls_of(change, placement, spec),
            volume_set: placement.volumes.as_ref().map(ToString::to_string).unwrap_or_default(),
            ..with_hostname(placement, spec).as_ref().into()
        }),
    }
}

/// The volumes whose past decides an instance's hostname. A member of a cluster keeps that through a restore and a move,
/// because its peers and its own data know it by it.
///
/// COMPAT(3a0bc0ae): its nodes ignore the fields, and run no instance with a network identity.
fn hostname_volumes(change: &Change<'_>, placement: &Placement, spec: &ServiceSpec) -> Option<VolumeSet> {
    let id = placement.volumes.as_ref().filter(|_| spec.network_identity)?;
    change.get::<VolumeSet>(&VolumeSet::tail(&placement.cluster, id))
}

/// Sets `ATOLL_URL`, unless the service has a variable of that name.
fn add_url(change: &Change<'_>, context: &Context, placement: &Placement, body: &mut record::Placement) {
    const VARIABLE: &str = "ATOLL_URL";
    let Some(spec) = body.spec.as_mut().filter(|spec| !spec.secrets.contains_key(VARIABLE)) else { return };
    let ClusterName { org, app, service } = &placement.cluster;
    let own = spec.public.then(|| wanted_domains(change, &context.zone, org, app).remove(service)).flatten();
    let domain = own.unwrap_or_else(|| format!("{app}.{}", context.zone));
    spec.env.entry(VARIABLE.to_owned()).or_insert_with(|| https_url(&domain, context.https_port));
}

/// A shared volume's only writer may keep its data by hostname, as an owner does, and a hostname must resolve to the
/// instance's address. Hosts don't know the instance counts.
fn with_hostname<'a>(placement: &Placement, spec: &'a ServiceSpec) -> Cow<'a, ServiceSpec> {
    let mut result = Cow::Borrowed(spec);
    if spec.has_service_address() || (spec.network_identity && spec.sole_writes().next().is_some()) {
        result.to_mut().hostname.get_or_insert_with(|| placement.cluster.service.to_string());
    }
    result
}

/// Publishes a job to its host.
pub(crate) fn place_job(
    change: &mut Change<'_>,
    context: &Context,
    job: &Placement,
    spec: &ServiceSpec,
    build: Option<&BuildOrder>,
) {
    let build = build.and_then(|order| serde_json::to_string(order).ok()).unwrap_or_default();
    let mut body = record::Placement { build, ..placement_body(change, job, spec) };
    // A build's result is reused for the same inputs, of which the URL is none.
    if body.build.is_empty() {
        add_url(change, context, job, &mut body);
    }
    change.desire(Kind::JOB, job.region.as_str(), &job.record_key(), &body);
}

/// Tells a job's host to stop the program and to report its end.
pub(crate) fn drain_job(change: &mut Change<'_>, job: &Placement) {
    let (scope, key) = (job.region.as_str(), job.record_key());
    let Some(mut body) = change.desired::<record::Placement>(Kind::JOB, scope, &key) else { return };
    body.set_state(wire_state(PlacementState::Drain));
    change.desire(Kind::JOB, scope, &key, &body);
}

/// Removes a job from its host.
pub(crate) fn displace_job(change: &mut Change<'_>, job: &Placement) {
    change.undesire(Kind::JOB, job.region.as_str(), &job.record_key());
}

/// The services that this one calls, with their protocols where known: a service may be deployed after its callers.
fn calls_of(change: &Change<'_>, placement: &Placement, spec: &ServiceSpec) -> Vec<record::Call> {
    let caller = &placement.cluster;
    let call = |target: &CallTarget| {
        let cluster = target.cluster(&caller.org, &caller.app);
        let called = change.get::<Service>(&cluster);
        let revision = called.and_then(|service| target_of(change, &service));
        let protocol = revision.map(|revision| revision.spec.protocol).unwrap_or_default();
        record::Call {
            variable: target.variable(),
            cluster: cluster.to_string(),
            protocol: protocol.as_str().to_owned(),
        }
    };
    spec.calls.iter().map(call).collect()
}

/// Removes a placement from the store and from its host.
pub(crate) fn displace(change: &mut Change<'_>, placement: &Placement) {
    change.remove::<Placement>(&placement.tail());
    change.undesire(Kind::PLACEMENT, placement.region.as_str(), &placement.record_key());
}
