//! Gives a new preview the data of another app: restores that app's latest backups, then runs the scrub commands.
//!
//! The other app's objects are only read. Until the last command has succeeded, edges get no virtual host of the preview.
//! If its deploy fails, the preview is removed with its volumes, as after any first deploy.

use super::databases::is_stock_database;
use super::fault::Fault;
use super::jobs::{self, JobParameters, JobRefusal};
use super::rejection::DeployRejection;
use super::volume_order::VolumeOrder;
use super::{Context, object_id, records, start_order};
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
use atoll_model::{AppName, ClusterName, NodeName, ObjectId, OrgName, RegionName, ServiceName, ServiceSpec};
use std::collections::{BTreeSet, VecDeque};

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
        for region in spec.regions.keys() {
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
    let scrubs = scrubs(org, preview, &restores);
    faults.extend(scrubs_in_use(org, preview, &scrubs));
    faults.extend(preview.services.keys().filter_map(|service| unscrubbed_share(preview, service)));
    faults.extend(
        preview.services.iter().filter_map(|(service, spec)| client_with_files(preview, service, spec)),
    );
    if !faults.is_empty() {
        return Err(DeployRejection::Invalid(faults));
    }
    if scrubs.is_empty() {
        plan.warnings.push(format!(
            "no service has a `scrub_command`, so the preview serves the data of {from} as it is"
        ));
    }
    let keeps_dump = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        let has_own_scrub = !spec.scrub_command.is_empty() && !is_scrubbed_by_client(preview, name, spec);
        !scrubs.is_empty() && spec.backup.has_dump() && !spec.backup.exclude.is_empty() && !has_own_scrub
    };
    plan.warnings.extend(preview.services.iter().filter(keeps_dump).map(|(name, _)| {
        format!("`{name}` starts from its backup's dump, which is not scrubbed: let its `run` delete that once it is loaded")
    }));
    let is_doubtful = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        let names_server = spec
            .scrub_command
            .iter()
            .any(|word| word.split([' ', '=', '@', ':', '/']).any(|part| part == name.as_str()));
        !spec.scrub_command.is_empty() && is_scrubbed_by_client(preview, name, spec) && !names_server
    };
    plan.warnings.extend(preview.services.iter().filter(is_doubtful).map(|(name, _)| {
        format!("`{name}` counts as a database, so its scrub command sees none of its files: it must connect to `{name}`")
    }));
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
        failure: String::new(),
    });
    let set = VolumeSet::existing(object_id(now_ms), (&cluster, region, host), backups.names.clone(), now_ms);
    Ok(VolumeSet { restoring, ..set })
}

/// The runs of the scrub commands: one for each, or one for each set of volumes that it gets. That of a database is its
/// client, and gets none.
fn scrubs(org: &OrgName, app: &CompiledApp, restores: &[SeededVolumes]) -> VecDeque<Scrub> {
    let all = start_order::Unavailable::of_new(app);
    let is_server = |(name, spec): &(&ServiceName, &ServiceSpec)| {
        spec.is_database() && (spec.scrub_command.is_empty() || is_scrubbed_by_client(app, name, spec))
    };
    let databases = || app.services.iter().filter(is_server).map(|(name, _)| name.clone());
    let mut scrubs = VecDeque::new();
    for (service, spec) in app.services.iter().filter(|(_, spec)| !spec.scrub_command.is_empty()) {
        let called = start_order::needs(org, app, &[service.clone()].into(), &all).into_values().flatten();
        let scrub =
            Scrub { service: service.clone(), needs: called.chain(databases()).collect(), volumes: None };
        let own: Vec<_> = restores
            .iter()
            .filter(|volumes| volumes.service == *service && !is_scrubbed_by_client(app, service, spec))
            .collect();
        scrubs.extend(own.iter().map(|volumes| Scrub { volumes: Some((*volumes).clone()), ..scrub.clone() }));
        scrubs.extend(own.is_empty().then_some(scrub));
    }
    scrubs
}

/// Whether a service's scrub command runs beside its server, without the volumes. On a wrong guess such a command finds no
/// files and may succeed, while a client that lacks its server fails. So only known databases count.
/// COMPAT(3a0bc0ae): before `manifest = 2`, so does any TCP service that does not share its volumes.
fn is_scrubbed_by_client(app: &CompiledApp, name: &ServiceName, spec: &ServiceSpec) -> bool {
    let mut shared = app.services.values().flat_map(|other| &other.shared_volumes);
    let is_legacy = !spec.network_identity && shared.all(|shared| shared.from != *name);
    spec.is_database() && (is_stock_database(spec) || is_legacy)
}

/// Finds a database's scrub command that names the volumes, which it does not get. `rm -f` would succeed.
/// COMPAT(3a0bc0ae): before `manifest = 2`, that is accepted.
fn client_with_files(app: &CompiledApp, service: &ServiceName, spec: &ServiceSpec) -> Option<Fault> {
    let names = |text: &String| {
        let is_within =
            |part: &str| std::path::Path::new(part).starts_with(text) || part.contains(&format!("${text}"));
        spec.scrub_command.iter().flat_map(|word| word.split([' ', '=', '"', '\''])).any(is_within)
    };
    let path =
        spec.volumes.iter().flat_map(|volume| [volume.path_in_container(), volume.variable()]).find(names)?;
    (spec.network_identity && is_scrubbed_by_client(app, service, spec)).then(|| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "a database's command runs as a client, and does not see `{path}`: let it connect to `{service}` instead"
        ),
    })
}

/// Finds a scrub command that seems to cover a shared volume. It gets an empty one, and would succeed.
fn unscrubbed_share(app: &CompiledApp, service: &ServiceName) -> Option<Fault> {
    let has_scrub = |name| app.services.get(name).is_some_and(|spec| !spec.scrub_command.is_empty());
    let owner = &app.services.get(service)?.shared_volumes.first()?.from;
    (has_scrub(service) && !has_scrub(owner)).then(|| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "it does not see the volumes of `{owner}`: give `{owner}` a `scrub_command` for their files, or `[\"true\"]` if \
             they need none"
        ),
    })
}

/// Finds scrub commands whose volumes an instance would have already, because another command calls the service.
fn scrubs_in_use(org: &OrgName, app: &CompiledApp, scrubs: &VecDeque<Scrub>) -> Vec<Fault> {
    let all = start_order::Unavailable::of_new(app);
    let releasing = app.services.iter().filter(|(_, spec)| !spec.release_command.is_empty());
    let of_releases = start_order::needs(org, app, &releasing.map(|(name, _)| name.clone()).collect(), &all);
    let started: BTreeSet<&ServiceName> =
        of_releases.values().chain(scrubs.iter().map(|scrub| &scrub.needs)).flatten().collect();
    let with_volumes: BTreeSet<&ServiceName> =
        scrubs.iter().filter(|scrub| scrub.volumes.is_some()).map(|scrub| &scrub.service).collect();
    let is_shared =
        |name| app.services.values().flat_map(|spec| &spec.shared_volumes).any(|shared| shared.from == name);
    let fault = |service: &&ServiceName| Fault {
        field: format!("services.{service}.scrub_command"),
        message: format!(
            "it needs the volumes before `{service}` starts, but another service's release or scrub command needs \
             `{service}` running: deploy the preview from a manifest without that `calls` or `release_after`{alternative}",
            alternative =
                if is_shared((*service).clone()) { "" } else { ", or scrub the data from that service" },
        ),
    };
    with_volumes.intersection(&started).map(fault).collect()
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
    let wish = JobParameters {
        region: scrub.volumes.as_ref().map(|volumes| volumes.region.clone()),
        deploy: Some((deploy.id.clone(), revision)),
        is_held: true,
        scrub: Some(scrub),
        ..JobParameters::default()
    };
    let caller = Caller::platform(deploy.org.clone(), &deploy.by);
    let job = jobs::start(change, context.now_ms, Some(&caller), &cluster, wish)?;
    deploy.waits_for.insert(cluster.service, job.id);
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::Store;
    use crate::state::store::objects::Backup;
    use atoll_model::{Protocol, Volume};
    use std::collections::BTreeMap;

    fn service(protocol: Protocol, has_volume: bool, calls: &[&str]) -> ServiceSpec {
        let volume: Volume = serde_json::from_str(r#"{ "name": "data" }"#).unwrap();
        ServiceSpec {
            protocol,
            volumes: has_volume.then_some(volume).into_iter().collect(),
            calls: calls.iter().map(|name| name.parse().unwrap()).collect(),
            scrub_command: vec!["scrub".to_owned()],
            ..ServiceSpec::default()
        }
    }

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

    #[test]
    fn only_its_owner_scrubs_a_shared_volume() {
        let (owner, mut sharer) = (service(Protocol::None, true, &[]), service(Protocol::Http, false, &[]));
        sharer.shared_volumes.push(serde_json::from_str(r#"{ "from": "store", "name": "data" }"#).unwrap());
        let is_refused = |owner: ServiceSpec| {
            let app = serde_json::json!({ "app": "shop-pr", "services": { "store": owner, "web": sharer } });
            unscrubbed_share(&serde_json::from_value(app).unwrap(), &"web".parse().unwrap()).is_some()
        };
        assert!(!is_refused(owner.clone()) && is_refused(ServiceSpec { scrub_command: Vec::new(), ..owner }));
    }

    #[test]
    fn a_tcp_service_s_files_are_scrubbed_unless_it_is_a_known_database() {
        let is_client = |spec: ServiceSpec, is_shared: bool| {
            let mut web = service(Protocol::Http, false, &[]);
            let shared = serde_json::from_str(r#"{ "from": "store", "name": "data" }"#).unwrap();
            web.shared_volumes.extend(is_shared.then_some(shared));
            let app = serde_json::json!({ "app": "shop-pr", "services": { "store": spec, "web": web } });
            is_scrubbed_by_client(&serde_json::from_value(app).unwrap(), &"store".parse().unwrap(), &spec)
        };
        let earlier = service(Protocol::Tcp, true, &[]);
        let current = ServiceSpec { network_identity: true, ..earlier.clone() };
        assert!(is_client(earlier.clone(), false) && !is_client(earlier, true));
        assert!(
            !is_client(current.clone(), false)
                && is_client(ServiceSpec { port: Some(5432), ..current }, false)
        );
    }

    #[test]
    fn a_database_s_command_must_not_name_its_files() {
        let is_refused = |command: &str| {
            let spec = ServiceSpec {
                network_identity: true,
                port: Some(6379),
                scrub_command: vec![command.to_owned()],
                ..service(Protocol::Tcp, true, &[])
            };
            let app = serde_json::json!({ "app": "shop-pr", "services": { "db": spec } });
            client_with_files(&serde_json::from_value(app).unwrap(), &"db".parse().unwrap(), &spec).is_some()
        };
        let commands = [
            "rm -f /volumes/data/dump.rdb",
            "rm $VOLUME_DATA/x",
            "redis-cli -u redis://db/volumes/data flushall",
        ];
        assert_eq!(commands.map(is_refused), [true, true, false]);
    }

    #[test]
    fn a_database_is_scrubbed_by_a_client_and_files_once_in_each_region() {
        let planned = |calls: &[&str]| {
            let services = [
                ("db", service(Protocol::Tcp, true, &[])),
                ("web", service(Protocol::Http, false, calls)),
                ("wiki", service(Protocol::Http, true, &[])),
            ];
            let app = CompiledApp {
                app: "shop-pr".parse().unwrap(),
                services: services.map(|(name, spec)| (name.parse().unwrap(), spec)).into(),
                hosts: Vec::new(),
                generated_secrets: BTreeMap::new(),
            };
            let restores =
                [("db", "fra"), ("wiki", "fra"), ("wiki", "was")].map(|(service, region)| SeededVolumes {
                    id: object_id(1),
                    service: service.parse().unwrap(),
                    region: region.parse().unwrap(),
                    host: "host".parse().unwrap(),
                });
            let scrubs = scrubs(&OrgName::default_org(), &app, &restores);
            (scrubs_in_use(&OrgName::default_org(), &app, &scrubs), scrubs)
        };
        let (faults, scrubs) = planned(&[]);
        let runs: Vec<_> = scrubs
            .iter()
            .map(|scrub| {
                (scrub.service.as_str(), scrub.volumes.as_ref().map(|volumes| volumes.region.as_str()))
            })
            .collect();
        assert_eq!(runs, [("db", None), ("web", None), ("wiki", Some("fra")), ("wiki", Some("was"))]);
        assert!(
            faults.is_empty() && scrubs.iter().all(|scrub| scrub.needs == ["db".parse().unwrap()].into())
        );
        assert_eq!(planned(&["wiki"]).0[0].field, "services.wiki.scrub_command");
    }
}
