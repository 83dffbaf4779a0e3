//! Judges a deploy: whether it failed and why, has settled, or how far it is.

use super::lost_regions;
use super::plan::{DesiredService, PlacedInstance, Situation, stops_first};
use crate::apps::fencing;
use crate::scheduler::Load;
use crate::state::store::objects::{
    Cause, Deploy, Placement, PlacementState, SeededVolumes, Seeding, VolumeSet,
};
use crate::state::world::{InstanceState, ObservedInstance, failure_code};
use atoll_api_types::deploys::FailureCode;
pub(crate) use atoll_api_types::deploys::{AwaitedInstance, Counts};
use atoll_api_types::states;
use atoll_model::{InstanceId, NodeName, RegionName, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// Lines of output that a failed deploy shows.
pub(super) const OUTPUT_LINES_MAX: usize = 20;
/// Failed starts that fail the deploy. One more is allowed if the program was healthy in between.
const FAILED_STARTS: u32 = 2;

/// The state of a running deploy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The deploy can't succeed.
    Failed(Cause),
    /// All instances are as wanted, and old ones are out of use.
    Settled,
    Underway,
}

/// Instance counts by region and service.
pub(crate) type Regions = BTreeMap<RegionName, BTreeMap<ServiceName, Counts>>;

/// Judges a deploy. `wanted` holds at least the services that it changes.
#[must_use]
pub(crate) fn judge(deploy: &Deploy, wanted: &[&DesiredService], situation: &Situation<'_>) -> Verdict {
    if deploy.delete {
        return judge_removal(deploy, wanted, situation);
    }
    let judged =
        || changed(deploy, wanted).filter(move |service| !deploy.leaves_alone(&service.cluster.service));
    // A service that shares volumes can't start before their owner, whose own deadline bounds that wait.
    let waits_for_owner = |service: &DesiredService, cause: &Cause| {
        let is_starting_owner = |other: &DesiredService| {
            other.target.as_ref().is_some_and(|target| target.has_volumes)
                && !is_settled(other, deploy, situation)
        };
        cause.code == FailureCode::Unknown
            && service.target.as_ref().is_some_and(|target| target.requirements.shares_volumes)
            && judged().any(is_starting_owner)
    };
    for service in judged() {
        if let Some(cause) =
            failure(deploy, service, situation).filter(|cause| !waits_for_owner(service, cause))
        {
            let is_fenced = |one: &DesiredService| {
                one.placed.iter().any(|placed| situation.is_fenced(one, &placed.placement))
            };
            let stopped = judged().filter(|service| has_stopped_old(deploy, service) && !is_fenced(service));
            let stopped = stopped.map(|service| service.cluster.service.clone()).collect();
            return Verdict::Failed(Cause { stopped, ..cause });
        }
    }
    match judged().all(|service| is_settled(service, deploy, situation)) {
        true => Verdict::Settled,
        false => Verdict::Underway,
    }
}

/// Names the regions without which a deploy has settled.
pub(crate) fn warnings(
    deploy: &Deploy,
    wanted: &[&DesiredService],
    situation: &Situation<'_>,
) -> Vec<String> {
    let judged = changed(deploy, wanted).filter(|service| !deploy.leaves_alone(&service.cluster.service));
    let of_service = |service| {
        lost_regions::skipped(deploy, service, situation)
            .into_iter()
            .map(move |region| lost_regions::warning(service, region))
    };
    judged.flat_map(of_service).collect()
}

/// Why a preview's backups will not be restored.
#[must_use]
pub(crate) fn restore_failure(
    deploy: &Deploy,
    seeding: &Seeding,
    situation: &Situation<'_>,
) -> Option<Cause> {
    let waited_ms = situation.memory.watched_for(deploy.started_ms, situation.now_ms);
    let is_late = waited_ms > situation.timing.healthy_deadline_ms;
    seeding.restores.iter().find_map(|SeededVolumes { id, service, region, host }| {
        let why = match &seeding.failure {
            Some((failed, why)) if failed == id => why.clone(),
            _ if is_late && !situation.world.is_alive(host) => {
                format!("control has lost contact with host {host}")
            }
            _ => return None,
        };
        let message = format!("its backup was not restored: {why}");
        Some(Cause {
            code: FailureCode::Restore,
            message,
            service: Some(service.clone()),
            region: Some(region.clone()),
            ..Cause::default()
        })
    })
}

/// Counts instances by region and service, for display.
#[must_use]
pub(crate) fn progress(deploy: &Deploy, wanted: &[&DesiredService], situation: &Situation<'_>) -> Regions {
    let mut regions = Regions::new();
    for service in changed(deploy, wanted) {
        let name = &service.cluster.service;
        for (region, want) in service.target.iter().flat_map(|target| &target.regions) {
            regions
                .entry(region.clone())
                .or_default()
                .insert(name.clone(), Counts { wanted: *want, ..Counts::default() });
        }
        if deploy.delete {
            for Program { id, region, host } in programs(service) {
                let counts = regions.entry(region.clone()).or_default().entry(name.clone()).or_default();
                counts.old += 1;
                if situation.is_unreachable(host) {
                    let why = fencing::unconfirmed_stop(host);
                    counts.waits_for = Some(AwaitedInstance { instance: id.to_string(), why });
                }
            }
            continue;
        }
        for placed in &service.placed {
            let placement = &placed.placement;
            let region = regions.entry(placement.region.clone()).or_default();
            count(region.entry(name.clone()).or_default(), service, placement, situation);
        }
        for (region, services) in &mut regions {
            let here = |placed: &&PlacedInstance| placed.placement.region == *region;
            let Some(counts) = services.get_mut(name).filter(|counts| counts.healthy > 0) else { continue };
            let mut here = service.placed.iter().filter(here).map(|placed| &placed.placement);
            let shown = |placement: &Placement| {
                was_there(deploy, service, placement) || situation.is_proven(service, placement)
            };
            counts.watched = !here.any(|placement| of_target(service, placement) && shown(placement));
        }
    }
    regions
}

/// An instance or a job on a host.
struct Program<'a> {
    id: &'a InstanceId,
    region: &'a RegionName,
    host: &'a NodeName,
}

/// The remaining instances and jobs of a service that is being removed.
fn programs(service: &DesiredService) -> impl Iterator<Item = Program<'_>> {
    let instances = service.placed.iter().map(|PlacedInstance { placement, .. }| Program {
        id: &placement.instance,
        region: &placement.region,
        host: &placement.host,
    });
    instances.chain(service.jobs.iter().filter_map(|job| {
        job.place.as_ref().map(|place| Program { id: &job.id, region: &place.region, host: &place.host })
    }))
}

/// Judges the removal of an app. If a host can't confirm it, it fails, and finishes later by itself.
fn judge_removal(deploy: &Deploy, wanted: &[&DesiredService], situation: &Situation<'_>) -> Verdict {
    let all = || changed(deploy, wanted).flat_map(|service| programs(service).map(move |one| (service, one)));
    let is_late =
        situation.memory.watched_for(deploy.started_ms, situation.now_ms) > situation.timing.host_gone_ms;
    match all().find(|(_, program)| is_late && situation.is_unreachable(program.host)) {
        Some((service, Program { id, region, host })) => Verdict::Failed(Cause {
            code: FailureCode::NodeUnavailable,
            message: fencing::unconfirmed_stop(host),
            service: Some(service.cluster.service.clone()),
            region: Some(region.clone()),
            instance: Some(id.clone()),
            ..Cause::default()
        }),
        None if changed(deploy, wanted).all(|one| one.placed.is_empty() && one.jobs.is_empty()) => {
            Verdict::Settled
        }
        None => Verdict::Underway,
    }
}

fn of_target(service: &DesiredService, placement: &Placement) -> bool {
    service.target.as_ref().is_some_and(|target| target.is_run_by(placement))
}

fn count(counts: &mut Counts, service: &DesiredService, placement: &Placement, situation: &Situation<'_>) {
    if situation.is_fenced(service, placement) {
        let why = fencing::singleton(&placement.host);
        counts.waits_for = Some(AwaitedInstance { instance: placement.instance.to_string(), why });
    }
    if placement.state == PlacementState::Drain {
        return;
    }
    if !of_target(service, placement) {
        counts.old += 1;
        return;
    }
    counts.placed += 1;
    if situation.memory.is_healthy(&placement.instance) {
        counts.healthy += 1;
        return;
    }
    let seen = situation.world.instances.get(&placement.instance);
    counts.starting += u32::from(seen.is_some());
    let why = match seen {
        _ if !situation.world.hears_from(&placement.host) => host_is_lost(placement),
        None => format!("host {} has not reported it", placement.host),
        Some(seen) => seen.facts.detail.clone(),
    };
    counts.waits_for.get_or_insert_with(|| AwaitedInstance { instance: placement.instance.to_string(), why });
}

fn changed<'a>(
    deploy: &'a Deploy,
    wanted: &[&'a DesiredService],
) -> impl Iterator<Item = &'a DesiredService> {
    wanted.iter().copied().filter(|service| {
        service.cluster.org == deploy.org
            && service.cluster.app == deploy.app
            // What a deploy leaves out stays as it is until the rest has settled.
            && deploy.services.get(&service.cluster.service).is_some_and(|to| to.to.is_some() || deploy.delete)
    })
}

/// Whether the deploy keeps the service's revision and only changes how many instances there are.
fn only_scales(deploy: &Deploy, service: &DesiredService) -> bool {
    let change = deploy.services.get(&service.cluster.service);
    change.is_some_and(|change| change.to.is_some() && change.from == change.to)
}

/// Whether the instance was there before the deploy and goes on running.
fn was_there(deploy: &Deploy, service: &DesiredService, placement: &Placement) -> bool {
    let change = deploy.services.get(&service.cluster.service);
    change.is_some_and(|change| change.from.is_some()) && placement.placed_ms < deploy.started_ms
}

/// Whether the deploy has stopped instances before their replacements served.
fn has_stopped_old(deploy: &Deploy, service: &DesiredService) -> bool {
    let name = &service.cluster.service;
    let replaces = deploy.services.get(name).is_some_and(|change| change.from.is_some())
        && (!only_scales(deploy, service) || deploy.restart_before.contains_key(name));
    let Some(target) = service.target.as_ref().filter(|_| replaces) else { return false };
    let runs = |placement: &Placement| placement.state == PlacementState::Run;
    let placed = service.placed.iter().map(|placed| &placed.placement);
    let has_old = placed.clone().any(|placement| runs(placement) && was_there(deploy, service, placement));
    if target.stops_first {
        return !has_old;
    }
    placed.filter(|placement| !was_there(deploy, service, placement)).any(|placement| {
        let set = service.volumes.iter().find(|set| Some(&set.id) == placement.volumes.as_ref());
        // New volumes may have waited for the files of the previous instance.
        set.is_some_and(|set| set.created_ms < deploy.started_ms || !has_old)
            && !service.predecessors(placement).any(runs)
    })
}

fn is_settled(service: &DesiredService, deploy: &Deploy, situation: &Situation<'_>) -> bool {
    let settle_ms = situation.timing.settle_ms;
    let target = service.target.as_ref();
    let skipped = lost_regions::skipped(deploy, service, situation);
    let out_of_use = |placement: &Placement| {
        let age = situation.now_ms.saturating_sub(placement.state_ms);
        placement.state == PlacementState::Drain && age >= settle_ms
    };
    let surplus = service.surplus_volumes();
    let others_out = service.placed.iter().map(|placed| &placed.placement).all(|placement| {
        let is_new = placement.state == PlacementState::Run
            && placement.volumes.as_ref().is_none_or(|id| !surplus.contains(id))
            && target.is_some_and(|target| {
                target.is_run_by(placement) && target.regions.contains_key(&placement.region)
            });
        is_new || out_of_use(placement) || skipped.contains(&placement.region)
    });
    let enough = target.is_none_or(|target| {
        target.regions.iter().filter(|(region, _)| !skipped.contains(region)).all(|(region, want)| {
            let here = || {
                service.placed.iter().map(|placed| &placed.placement).filter(|placement| {
                    placement.region == *region
                        && target.is_run_by(placement)
                        && placement.state == PlacementState::Run
                })
            };
            let settled = here().filter(|placement| {
                situation.memory.is_settled(&placement.instance, situation.now_ms, settle_ms)
                    // The deploy need not repair what was unhealthy before it.
                    || was_there(deploy, service, placement)
            });
            let too_many = here().count() > *want as usize;
            let proven = |placement: &Placement| {
                was_there(deploy, service, placement) || situation.is_proven(service, placement)
            };
            let proven = *want == 0 || here().any(proven);
            settled.count() >= *want as usize && !too_many && proven
        })
    });
    others_out && enough
}

fn failure(deploy: &Deploy, service: &DesiredService, situation: &Situation<'_>) -> Option<Cause> {
    let target = service.target.as_ref()?;
    let placements = service.placed.iter().map(|placed| &placed.placement);
    let skipped = lost_regions::skipped(deploy, service, situation);
    // An instance from before the deploy need not be healthy, unless the deploy waits for it to take another one's place.
    let is_late = situation.memory.watched_for(deploy.started_ms, situation.now_ms)
        > situation.timing.healthy_deadline_ms;
    let outgoing = placements
        .clone()
        .filter(|old| is_late && old.state == PlacementState::Run && !target.is_run_by(old));
    let waiting = BTreeSet::from_iter(outgoing.map(|old| &old.region));
    let of_target = placements.filter(|placement| {
        target.is_run_by(placement)
            && !skipped.contains(&placement.region)
            && placement.state == PlacementState::Run
            && (!was_there(deploy, service, placement) || waiting.contains(&placement.region))
    });
    for placement in of_target {
        if let Some((code, message)) = instance_failure(service, placement, situation) {
            let host = &placement.host;
            let message = match placement
                .volumes
                .as_ref()
                .filter(|_| situation.world.is_unfit(host, target.has_image()))
            {
                Some(set) => format!(
                    "{message}; its volumes are on host {host}, which runs no containers: move them with `atoll volumes move \
                     {set}`, or, if they have no data yet, discard them with `atoll volumes remove {set}`"
                ),
                None => message,
            };
            return Some(Cause { code, ..cause(message, service, placement, situation) });
        }
    }
    volume_choice(service)
        .or_else(|| without_engine(service, situation))
        .or_else(|| blocked_scale_down(deploy, service, situation))
        .or_else(|| homeless(deploy, service, situation))
}

/// Fails a scale-down that would stop a region's healthy instances, and keep only others.
fn blocked_scale_down(deploy: &Deploy, service: &DesiredService, situation: &Situation<'_>) -> Option<Cause> {
    let waited_ms = situation.memory.watched_for(deploy.started_ms, situation.now_ms);
    let target = service.target.as_ref().filter(|_| waited_ms > situation.timing.healthy_deadline_ms)?;
    let surplus = service.surplus_volumes();
    let healthy = service.placed.iter().map(|placed| &placed.placement).filter(|placement| {
        placement.state == PlacementState::Run
            && target.is_run_by(placement)
            && situation.memory.is_healthy(&placement.instance)
    });
    let (leaving, staying): (Vec<_>, Vec<_>) =
        healthy.partition(|one| one.volumes.as_ref().is_some_and(|id| surplus.contains(id)));
    let is_blocked = |region: &RegionName| {
        leaving.iter().any(|one| one.region == *region) && staying.iter().all(|one| one.region != *region)
    };
    let set = service.volumes.iter().find(|set| !surplus.contains(&set.id) && is_blocked(&set.region))?;
    Some(Cause {
        code: FailureCode::Unhealthy,
        message: format!(
            "with fewer instances it would keep the volumes {} on {}, whose instance is not healthy: repair that one, or \
             restore its backup",
            set.id, set.host
        ),
        service: Some(service.cluster.service.clone()),
        region: Some(set.region.clone()),
        ..Cause::default()
    })
}

/// Fails a container whose old instances are not stopped, because no new one could start.
fn without_engine(service: &DesiredService, situation: &Situation<'_>) -> Option<Cause> {
    let target = service.target.as_ref().filter(|target| target.has_image() && stops_first(service))?;
    let mut placements = service.placed.iter().map(|placed| &placed.placement);
    placements.find(|old| old.state == PlacementState::Run && !target.is_run_by(old))?;
    let (region, _) = target
        .regions
        .iter()
        .find(|(region, want)| **want > 0 && situation.world.region_lacks_engine(region))?;
    Some(Cause {
        code: FailureCode::ContainerEngine,
        message: format!(
            "no host in {region} has a working container engine; the operator's `atoll doctor` says why"
        ),
        service: Some(service.cluster.service.clone()),
        region: Some(region.clone()),
        ..Cause::default()
    })
}

/// Fails a service whose instance would wait until somebody chooses its volumes.
pub(super) fn volume_choice(service: &DesiredService) -> Option<Cause> {
    let target = service.target.as_ref().filter(|target| target.has_volumes)?;
    let surplus = service.surplus_volumes();
    let is_asleep = target.regions.values().all(|want| *want == 0);
    let lost = service
        .lost_volumes
        .iter()
        .find(|lost| lost.needs_choice() && (is_asleep || !surplus.contains(&lost.set)))?;
    Some(Cause {
        message: lost.describe(),
        service: Some(service.cluster.service.clone()),
        ..Cause::default()
    })
}

fn instance_failure(
    service: &DesiredService,
    placement: &Placement,
    situation: &Situation<'_>,
) -> Option<(FailureCode, String)> {
    let healthy = situation.memory.is_healthy(&placement.instance);
    if healthy && situation.is_proven(service, placement) {
        return None;
    }
    let seen = situation.world.instances.get(&placement.instance);
    if let Some(seen) = seen.filter(|seen| seen.lacks_volumes()) {
        return Some((FailureCode::Unknown, format!("host {}: {}", placement.host, seen.facts.detail)));
    }
    let exit = seen.and_then(|seen| seen.facts.last_exit.as_ref());
    if let Some(exit) = exit.filter(|exit| !exit.start_error.is_empty()) {
        return Some((failure_code(exit), format!("the program could not be started: {}", exit.start_error)));
    }
    if let (Some(seen), Some(exit)) = (seen, exit)
        && !seen.is_completed()
        && (seen.has_failed_permanently()
            || failed_starts(placement, seen, situation) >= FAILED_STARTS + u32::from(healthy))
    {
        return Some((
            failure_code(exit),
            match exit.signal {
                0 => format!("the instance exited with status {}", exit.status),
                signal => format!("the instance was ended by signal {signal}"),
            },
        ));
    }
    // The time that the previous instance takes to drain and stop has a limit of its own.
    if healthy || service.predecessors(placement).any(|old| old.state == PlacementState::Drain) {
        return None;
    }
    let set = service.volumes.iter().find(|set| Some(&set.id) == placement.volumes.as_ref());
    let since_release_ms = situation.memory.watched_for(set.map_or(0, |set| set.used_ms), situation.now_ms);
    let waited_ms = situation.memory.waited_for(placement, situation.now_ms).min(since_release_ms);
    let grace_ms = service.target.as_ref().map_or(0, |target| target.grace_ms);
    let deadline_ms = situation.timing.healthy_deadline_ms.max(grace_ms);
    let is_reached =
        situation.world.hears_from(&placement.host) && !situation.world.detached.contains(&placement.host);
    let code = match seen.filter(|_| is_reached) {
        None => FailureCode::NodeUnavailable,
        // Its program has not run yet.
        Some(seen) if seen.facts.pid == 0 && exit.is_none() => FailureCode::Unknown,
        Some(_) => FailureCode::Unhealthy,
    };
    (waited_ms > deadline_ms).then(|| (code, unhealthy(seen, placement, waited_ms, situation)))
}

/// Exits that control observed or that the host counted: an exit between two looks shows only in the host's count.
fn failed_starts(placement: &Placement, seen: &ObservedInstance, situation: &Situation<'_>) -> u32 {
    let last = u32::from(seen.state == InstanceState::Exited);
    situation.memory.exits(&placement.instance).max(seen.facts.restarts.saturating_add(last))
}

/// Takes the place of a lost host's last report, which is outdated and would blame the program.
fn host_is_lost(placement: &Placement) -> String {
    format!("control has lost contact with host {}; `atoll doctor` says more", placement.host)
}

fn unhealthy(
    seen: Option<&ObservedInstance>,
    placement: &Placement,
    waited_ms: u64,
    situation: &Situation<'_>,
) -> String {
    let detail = match seen {
        _ if !situation.world.hears_from(&placement.host) => host_is_lost(placement),
        None => format!("host {} has not reported it", placement.host),
        Some(seen) if seen.facts.detail.is_empty() => {
            format!("it is {}", states::InstanceState::from(seen.state))
        }
        Some(seen) => seen.facts.detail.clone(),
    };
    format!("the instance was not healthy after {} s: {detail}", waited_ms / 1000)
}

/// Fails a region that still has no host to run an instance on when the deadline passes.
fn homeless(deploy: &Deploy, service: &DesiredService, situation: &Situation<'_>) -> Option<Cause> {
    let waited_ms = situation.memory.watched_for(deploy.started_ms, situation.now_ms);
    if waited_ms <= situation.timing.healthy_deadline_ms {
        return None;
    }
    let target = service.target.as_ref()?;
    let placements = service.placed.iter().map(|placed| &placed.placement);
    let instances =
        placements.filter(|old| old.state == PlacementState::Drain && situation.is_fenced(service, old));
    let jobs = service
        .jobs
        .iter()
        .filter_map(|job| job.place.as_ref())
        .filter(|job| situation.is_unreachable(&job.host));
    let mut fenced =
        instances.map(|old| (&old.region, &old.host)).chain(jobs.map(|job| (&job.region, &job.host)));
    if let Some((region, host)) = fenced.next() {
        return Some(Cause {
            code: FailureCode::NodeUnavailable,
            message: fencing::singleton(host),
            service: Some(service.cluster.service.clone()),
            region: Some(region.clone()),
            ..Cause::default()
        });
    }
    let skipped = lost_regions::skipped(deploy, service, situation);
    let is_away = |set: &&VolumeSet| {
        !skipped.contains(&set.region) && !situation.hosts(&set.region).any(|host| *host == set.host)
    };
    let is_missing = |set: &&VolumeSet| {
        let mut placed = service.placed.iter().map(|placed| &placed.placement);
        !placed.any(|placement| placement.volumes.as_ref() == Some(&set.id) && target.is_run_by(placement))
    };
    if let Some(set) = service.volumes.iter().filter(is_away).find(is_missing).filter(|_| target.has_volumes)
    {
        return Some(Cause {
            code: FailureCode::NodeUnavailable,
            message: match situation.removed_nodes.contains(&set.host) {
                true => format!(
                    "host {}, which had the data of an instance, was removed: `atoll status` says more",
                    set.host
                ),
                false => format!(
                    "host {} has the data of an instance, and takes no instances now: it is drained or unreachable",
                    set.host
                ),
            },
            service: Some(service.cluster.service.clone()),
            region: Some(set.region.clone()),
            ..Cause::default()
        });
    }
    let region = target.regions.iter().find_map(|(region, want)| {
        let of_target = |placement: &&Placement| placement.region == *region && target.is_run_by(placement);
        let placed = service.placed.iter().map(|placed| &placed.placement).filter(of_target).count();
        let needed =
            if only_scales(deploy, service) { *want as usize } else { want.min(&1).to_owned() as usize };
        // With a host, an instance is being placed: a restart may have been asked for in the midst of the deploy.
        (placed < needed && !skipped.contains(region) && !situation.can_start(service, region))
            .then_some(region)
    })?;
    if let Some(host) = situation.hosts_for(service, region).next() {
        return Some(Cause {
            code: FailureCode::NodeUnavailable,
            message: format!(
                "host {host} is not connected to control, so it could not fetch secrets or files"
            ),
            service: Some(service.cluster.service.clone()),
            region: Some(region.clone()),
            ..Cause::default()
        });
    }
    if let Some(host) = &target.volume_host {
        return Some(Cause {
            code: FailureCode::NoHost,
            message: format!(
                "host {host} has the volumes that it shares, and can't run it now: see `atoll nodes`"
            ),
            service: Some(service.cluster.service.clone()),
            region: Some(region.clone()),
            ..Cause::default()
        });
    }
    let drained: Vec<&str> = situation.drained_hosts(region).map(NodeName::as_str).collect();
    let why = match drained.as_slice() {
        [] => String::new(),
        names => format!(" ({}: drained; `atoll drain NAME --off` ends that)", names.join(", ")),
    };
    let scheduler = situation.scheduler(region, &Load::default());
    let what = if target.has_image() && !scheduler.is_empty() { "a container" } else { "an instance" };
    let why = if scheduler.is_empty() {
        why
    } else {
        format!("{why}: {}", scheduler.rejections(&target.requirements))
    };
    Some(Cause {
        code: FailureCode::NoHost,
        message: format!("region {region} has no live host to run {what}{why}"),
        service: Some(service.cluster.service.clone()),
        region: Some(region.clone()),
        ..Cause::default()
    })
}

fn cause(
    message: String,
    service: &DesiredService,
    placement: &Placement,
    situation: &Situation<'_>,
) -> Cause {
    let seen = situation.world.instances.get(&placement.instance);
    let exit = seen.and_then(|seen| seen.facts.last_exit.as_ref());
    let lines: Vec<&str> = exit.map_or("", |exit| exit.output_tail.as_str()).lines().collect();
    Cause {
        message,
        service: Some(service.cluster.service.clone()),
        region: Some(placement.region.clone()),
        instance: Some(placement.instance.clone()),
        exit_status: exit
            .filter(|exit| exit.signal == 0 && exit.start_error.is_empty())
            .map(|exit| exit.status),
        signal: exit.map(|exit| exit.signal).filter(|signal| *signal != 0),
        output: lines[lines.len().saturating_sub(OUTPUT_LINES_MAX)..]
            .iter()
            .map(|&line| line.to_owned())
            .collect(),
        ..Cause::default()
    }
}
