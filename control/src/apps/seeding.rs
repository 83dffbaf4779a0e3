//! Gives a new preview the data of another app: restores that app's latest backups, then runs the scrub commands.
//!
//! The other app's objects are only read. Until the last command has succeeded, edges get no virtual host of the preview.
//! If its deploy fails, the preview is removed with its volumes, as after any first deploy.

mod scrubs;

use super::fault::Fault;
use super::jobs::{self, JobParameters, JobRefusal};
use super::rejection::DeployRejection;
use super::volume_order::VolumeOrder;
use super::{Context, object_id, records};
use crate::scheduler::{Load, Requirements, Reservation, Scheduler, Workload};
use crate::state::caller::Caller;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Backups, Cause, Deploy, RestoreInProgress, Revision, Scrub, SeededVolumes, Seeding, SeedingPhase,
    VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::world::World;
use atoll_api_types::deploys::FailureCode;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, NodeName, ObjectId, OrgName, RegionName, ServiceSpec};

/// What a deploy with `from_backup` does about the data.
#[derive(Debug, Default)]
pub(crate) struct SeedingPlan {
    /// `None`: the preview has the data already.
    pub seeding: Option<Seeding>,
    /// The backups that are restored; `kept` has only that one.
    pub backups: Vec<Backups>,
    pub warnings: Vec<String>,
}

/// Chooses the backups of the app `from`, and creates the preview's volumes that get them.
pub(crate) fn plan(
    change: &mut Change<'_>,
    (world, now_ms): (&World, u64),
    (org, from): (&OrgName, &AppName),
    preview: &CompiledApp,
) -> Result<SeedingPlan, DeployRejection> {
    let mut plan = SeedingPlan::default();
    if has_data_of(change, org, from, &preview.app)? {
        let name = &preview.app;
        plan.warnings.push(format!(
            "{name} keeps the data that it has: nothing is restored or scrubbed again. For the latest backups, run \
             `atoll delete {name}` first"
        ));
        return Ok(plan);
    }
    let mut load = Load::read(change, |_| true);
    let (mut restores, mut faults) = (Vec::new(), Vec::new());
    for (service, spec) in preview.services.iter().filter(|(_, spec)| !spec.volumes.is_empty()) {
        if spec.backup.off {
            plan.warnings.push(format!("`{service}` has `backup = false`, so it starts with empty volumes"));
            continue;
        }
        let source = ClusterName { org: org.clone(), app: from.clone(), service: service.clone() };
        for (region, scale) in &spec.regions {
            if spec.bounds(*scale).0 > 1 {
                plan.warnings.push(format!(
                    "only the first instance of `{service}` in {region} gets a backup; the others start with empty volumes"
                ));
            }
            let chosen = latest(change, &source, region, spec).and_then(|backups| {
                Ok((volumes_for(&backups, (&preview.app, region), spec, (world, &load), now_ms)?, backups))
            });
            match chosen {
                Ok((set, backups)) => {
                    load.add(&set.cluster, &set.host, Reservation::of(spec));
                    change.put(&set)?;
                    restores.push(SeededVolumes {
                        id: set.id,
                        service: service.clone(),
                        region: set.region,
                        host: set.host,
                    });
                    let inconsistency =
                        backups.kept.last().and_then(|backup| backups.inconsistency(&backup.id));
                    plan.warnings.extend(inconsistency.map(|warning| format!("`{service}`: {warning}")));
                    plan.backups.push(backups);
                }
                Err(message) => faults.push(Fault { field: format!("services.{service}.volumes"), message }),
            }
        }
    }
    if restores.is_empty() && faults.is_empty() {
        let message = "no service has volumes that are backed up, so there is nothing to restore".to_owned();
        faults.push(Fault { field: "from_backup".to_owned(), message });
    }
    let scrubs = scrubs::plan(org, preview, &restores);
    faults.extend(scrubs::faults(org, preview, &scrubs));
    if !faults.is_empty() {
        return Err(DeployRejection::Invalid(faults));
    }
    plan.warnings.extend(scrubs::warnings(preview, from, &scrubs));
    let seeding =
        Seeding { from: from.clone(), phase: SeedingPhase::Restore, restores, failure: None, scrubs };
    Ok(SeedingPlan { seeding: Some(seeding), ..plan })
}

/// Whether the preview exists with the data of `from`. Refuses a name that has other data.
fn has_data_of(
    change: &Change<'_>,
    org: &OrgName,
    from: &AppName,
    name: &AppName,
) -> Result<bool, DeployRejection> {
    let refuse = |text| Err(DeployRejection::HasOtherData(text));
    match change.get::<App>(AppKey(org, name)) {
        Some(stored) if stored.data.as_ref().is_some_and(|data| data.from == *from) => Ok(true),
        Some(_) => {
            refuse(format!("{name} exists without the data of {from}: run `atoll delete {name}` first"))
        }
        None => Ok(false),
    }
}

/// The backups of a service's first instance in a region, with only the newest in `kept`. The error is for the user.
fn latest(
    change: &Change<'_>,
    source: &ClusterName,
    region: &RegionName,
    spec: &ServiceSpec,
) -> Result<Backups, String> {
    let name = format!("{}/{}", source.app, source.service);
    let fix = format!(
        "make one with `atoll backups create {name}`, or give the service `backup = false` to start empty"
    );
    let order = VolumeOrder::read(change, source);
    let mut all = change.list::<Backups>(&format!("{source}/"));
    // Volumes that were moved still stand for the manifest's region.
    let is_of_region = |backups: &Backups| {
        backups.manifest_region.as_ref().unwrap_or(&backups.region) == region || backups.region == *region
    };
    all.retain(|backups| is_of_region(backups) && !backups.removing && !order.is_surplus(&backups.set));
    let of_instance = order.active().find_map(|set| super::volumes::newest_backup(set, &all));
    let others = all.iter().filter_map(|backups| Some((backups, backups.kept.last()?)));
    let (newest, backup) = of_instance
        .or_else(|| others.max_by_key(|(_, backup)| backup.at_ms))
        .ok_or_else(|| format!("{name} has no backup in {region}: {fix}"))?;
    if let Some(volume) = spec.volumes.iter().find(|volume| !newest.names.contains(&volume.name)) {
        return Err(format!("{name} has no backup of the volume `{}` in {region}: {fix}", volume.name));
    }
    Ok(Backups { kept: vec![backup.clone()], ..newest.clone() })
}

/// New volumes of the preview that get the backup. If there is a choice, they don't share the original's disk.
pub(crate) fn volumes_for(
    backups: &Backups,
    (preview, region): (&AppName, &RegionName),
    spec: &ServiceSpec,
    (world, load): (&World, &Load),
    now_ms: u64,
) -> Result<VolumeSet, String> {
    let (requirements, rank) = (Requirements::of(spec), |host: &NodeName| u64::from(*host == backups.host));
    let host = Scheduler::new(world, load, |_, node| node.region == *region)
        .place(Workload { affinity: Some(&rank), ..Workload::new(&requirements) })
        .map_err(|why| format!("region {region} has no live host that could take the data: {why}"))?
        .host;
    let cluster = ClusterName { app: preview.clone(), ..backups.cluster.clone() };
    let restoring = backups.kept.last().map(|backup| RestoreInProgress {
        of: backups.set.clone(),
        source: Some(backups.cluster.clone()),
        backup: backup.id.clone(),
        until_ms: None,
        failure: String::new(),
    });
    let set = VolumeSet::existing(object_id(now_ms), (&cluster, region, host), backups.names.clone(), now_ms);
    Ok(VolumeSet { restoring, ..set })
}

/// Whether the restore of these volumes leaves out their dump, which would keep the real data in a scrubbed preview. A
/// command that gets the volumes may load the dump, and so may a program whose backups exclude its own files.
pub(crate) fn discards_dump(change: &Change<'_>, set: &VolumeSet) -> bool {
    let ClusterName { org, app, service } = &set.cluster;
    let decide = || {
        let deploy = super::running(change, org, &change.get::<App>(AppKey(org, app))?.deploy)?;
        let revision =
            change.get::<Revision>(RevisionKey(&set.cluster, deploy.services.get(service)?.to.as_ref()?))?;
        let scrubs = deploy.seeding?.scrubs;
        let has_own_scrub =
            scrubs.iter().flat_map(|scrub| &scrub.volumes).any(|volumes| volumes.id == set.id);
        Some(!scrubs.is_empty() && !has_own_scrub && revision.spec.backup.exclude.is_empty())
    };
    decide().unwrap_or(false)
}

/// Tells the preview's deploy how the restore of some volumes ended.
pub(crate) fn note_restore(
    change: &mut Change<'_>,
    set: VolumeSet,
    result: Result<(), String>,
) -> Result<(), StoreError> {
    let ClusterName { org, app, .. } = &set.cluster;
    let deploy = change.get::<App>(AppKey(org, app)).and_then(|app| super::running(change, org, &app.deploy));
    let Some(mut deploy) = deploy else { return Ok(()) };
    let Some(seeding) = &mut deploy.seeding else { return Ok(()) };
    match result {
        Ok(()) => {
            seeding.restores.retain(|volumes| volumes.id != set.id);
            change.put(&VolumeSet { restoring: None, ..set })?;
        }
        Err(why) => seeding.failure = Some((set.id, why)),
    }
    change.put(&deploy)
}

/// Goes on once the restores or the present commands have ended.
pub(crate) fn advance(
    change: &mut Change<'_>,
    context: &Context,
    org: &OrgName,
    id: &ObjectId,
) -> Result<(), StoreError> {
    let Some(mut deploy) = super::running(change, org, id).filter(Deploy::can_advance_seeding) else {
        return Ok(());
    };
    let Some(mut seeding) = deploy.seeding.take() else { return Ok(()) };
    if seeding.phase == SeedingPhase::Restore {
        deploy.seeding = Some(Seeding { phase: SeedingPhase::Release, ..seeding });
    } else if let Some(scrub) = seeding.scrubs.pop_front() {
        deploy.seeding = Some(Seeding { phase: SeedingPhase::Scrub, ..seeding });
        let service = Some(scrub.service.clone());
        match start_scrub(change, context, &mut deploy, scrub) {
            Ok(()) => {}
            Err(JobRefusal::Store(error)) => return Err(error),
            Err(refusal) => {
                let message = format!("its scrub command can't start: {refusal}");
                return super::fail(
                    change,
                    context,
                    org,
                    id,
                    Cause { code: FailureCode::ScrubCommand, message, service, ..Cause::default() },
                    Vec::new(),
                );
            }
        }
    } else if let Some(mut app) = change.get::<App>(AppKey(org, &deploy.app)) {
        app.data.iter_mut().for_each(|data| data.is_ready = true);
        change.put(&app)?;
    }
    change.put(&deploy)?;
    records::publish(change, context, org, &deploy.app).map(drop)
}

/// Creates the job, which is held as a release command is until the services that it needs serve.
fn start_scrub(
    change: &mut Change<'_>,
    context: &Context,
    deploy: &mut Deploy,
    scrub: Scrub,
) -> Result<(), JobRefusal> {
    let cluster =
        ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: scrub.service.clone() };
    let revision = deploy.services.get(&scrub.service).and_then(|service| service.to.clone());
    let revision = revision.ok_or_else(|| JobRefusal::NoService(cluster.clone()))?;
    deploy.starts_first.extend(scrub.needs.iter().cloned());
    deploy.needs.insert(scrub.service.clone(), scrub.needs.clone());
    let params = JobParameters {
        region: scrub.volumes.as_ref().map(|volumes| volumes.region.clone()),
        deploy: Some((deploy.id.clone(), revision)),
        is_held: true,
        scrub: Some(scrub),
        ..JobParameters::default()
    };
    let caller = Caller::platform(deploy.org.clone(), &deploy.by);
    let job = jobs::start(change, context.now_ms, Some(&caller), &cluster, params)?;
    deploy.waits_for.insert(cluster.service, job.id);
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::Store;
    use crate::state::store::objects::Backup;

    #[tokio::test]
    async fn a_preview_gets_the_backup_of_the_first_instance() {
        let store = Store::volatile(None).unwrap();
        let chosen = store.change(|change| {
            let (cluster, region, host) =
                ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
            for (ordinal, at_ms) in [(1, 10), (0, 20), (2, 30)] {
                let set = VolumeSet::existing(object_id(at_ms), (&cluster, &region, &host), Vec::new(), 0);
                change.put(&VolumeSet { ordinal: Some(ordinal), ..set.clone() })?;
                let kept = vec![Backup::at(at_ms)];
                change.put(&Backups { kept, ..Backups::of(set) })?;
            }
            Ok::<_, StoreError>(latest(change, &cluster, &region, &ServiceSpec::default()))
        });
        assert_eq!(chosen.await.unwrap().0.unwrap().kept[0].at_ms, 20);
    }
}
