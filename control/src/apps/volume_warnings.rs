//! Says when a service would go on without the data in its volumes.

use super::effective_regions::InstanceCounts;
use super::rejection::DeployRejection;
use super::volume_order::{self, VolumeOrder};
use crate::state::store::Change;
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{
    Backups, Deploy, Placement, PlacementState, PlatformDefaults, Revision, Service, ServiceChange, VolumeSet,
};
use atoll_model::app::CompiledApp;
use atoll_model::{
    BackupSpec, ClusterName, OrgName, RevisionId, ServiceName, ServiceSpec, SharedVolume, Volume,
};

/// Volumes whose data a deploy leaves behind.
struct Abandonment {
    description: String,
    /// Whether the volumes may have data.
    needs_confirmation: bool,
}

/// Warns of volumes that a deploy leaves behind or adds. With `only`, just that service is deployed.
pub(crate) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<String> {
    let services = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let additions = services.flat_map(|(name, next)| {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        let order = VolumeOrder::read(change, &cluster);
        let counts = of_scale_up(&order, &order.counts(next)).into_iter();
        counts
            .chain(of_empty_start(change, &cluster, next))
            .chain(of_shared_dump(app, name, next))
            .chain(of_discarded_dump(name, next))
    });
    abandonments(change, org, app, only).into_iter().map(|one| one.description).chain(additions).collect()
}

/// Warns of a dump that is in no backup.
fn of_discarded_dump(name: &ServiceName, spec: &ServiceSpec) -> Option<String> {
    let tool = BackupSpec::discarded_dump(&spec.backup.before)?;
    let option = if tool.starts_with("pg_") { "--file" } else { "--result-file" };
    Some(format!(
        "`backup.before` of `{name}` lets `{tool}` write to its standard output, so no backup has the dump: add \
         \"{option}=$ATOLL_DUMP_DIR/dump.sql\""
    ))
}

/// Warns if the dumps of a service's backups are in a volume that a public service may serve.
fn of_shared_dump(app: &CompiledApp, name: &ServiceName, spec: &ServiceSpec) -> Option<String> {
    let volume = &spec.volumes.first().filter(|_| spec.backup.has_dump())?.name;
    let mounts = |shared: &SharedVolume| shared.from == *name && shared.name == *volume;
    let (server, _) =
        app.services.iter().find(|(_, other)| other.public && other.shared_volumes.iter().any(mounts))?;
    Some(format!(
        "backups and restores of `{name}` put a dump into its first volume, `{volume}`, which the public service `{server}` \
         mounts: if that serves its files, list another volume first"
    ))
}

/// Warns of a service whose only data is in backups.
fn of_empty_start(store: &Change<'_>, cluster: &ClusterName, next: &ServiceSpec) -> Option<String> {
    let prefix = format!("{cluster}/");
    if next.volumes.is_empty() || store.list::<VolumeSet>(&prefix).iter().any(|set| !set.removing) {
        return None;
    }
    let all = store.list::<Backups>(&prefix).into_iter().filter(|backups| !backups.removing);
    let newest = all.flat_map(|backups| backups.kept).max_by_key(|backup| backup.at_ms)?;
    Some(format!(
        "`{}` starts with empty volumes, though it has backups: `atoll backups restore {:.8}` gives it the newest",
        cluster.service, newest.id
    ))
}

/// Warns that further instances don't have the data of the present ones.
pub(super) fn of_scale_up(order: &VolumeOrder, next: &InstanceCounts) -> Vec<String> {
    let (Some(spec), Some(first)) = (&order.spec, order.active().next()) else { return Vec::new() };
    let now = order.counts(spec);
    let grows = next.values().sum::<u32>() > now.values().sum();
    let regions = next.iter().filter(|(region, count)| grows && now.get(*region) < Some(*count));
    let warnings = regions.map(|(region, _)| {
        let data = order.surplus().find(|set| set.region == *region && !set.is_new).map_or_else(
            || "empty volumes".to_owned(),
            |set| format!("the volumes that earlier ones have left, such as {}", set.id),
        );
        format!(
            "`{}` gets further instances in {region}, which serve requests with {data}: Atoll copies no data \
             between instances",
            first.cluster.service
        )
    });
    warnings.collect()
}

/// Says that surplus volumes may have data that their service lacks; `None` for other volumes.
pub(crate) fn of_surplus(order: &VolumeOrder, set: &VolumeSet) -> Option<String> {
    let cause = why_unused(order, set).filter(|_| order.is_surplus(&set.id) && !set.is_new)?;
    Some(format!("the volumes {} on {} keep what was written to them, but {cause}", set.id, set.host))
}

/// Warns of the volumes that were written only during a deploy that is undone: those of further instances, and those of a
/// service's new owner.
pub(super) fn of_undo(store: &Change<'_>, deploy: &Deploy) -> Vec<String> {
    let of_service = |(service, change): (&ServiceName, &ServiceChange)| {
        let cluster =
            ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: service.clone() };
        let order = VolumeOrder::read(store, &cluster);
        let used = order.surplus().filter(|set| set.used_ms >= deploy.started_ms);
        let warnings = used.filter_map(|set| of_surplus(&order, set));
        Vec::from_iter(warnings.chain(of_undone_owner(store, &cluster, change)))
    };
    deploy.services.iter().flat_map(of_service).collect()
}

fn of_undone_owner(store: &Change<'_>, cluster: &ClusterName, change: &ServiceChange) -> Option<String> {
    let owner = |id: &Option<RevisionId>| {
        Some(store.get::<Revision>(RevisionKey(cluster, id.as_ref()?))?.spec.volume_owner(cluster))
    };
    let (before, during) = (owner(&change.from)?, owner(&change.to)?);
    let sets = store.list::<VolumeSet>(&format!("{during}/"));
    let set = sets.iter().find(|set| before != during && !set.is_new && !set.removing)?;
    Some(format!(
        "what `{}` wrote during this deploy is in the volumes {} of `{}` on {}, which it no longer uses",
        cluster.service, set.id, during.service, set.host
    ))
}

/// Why the service's next instance does not get these usable volumes; `None` if it does, or if one has them.
pub(crate) fn why_unused(order: &VolumeOrder, set: &VolumeSet) -> Option<String> {
    let is_unused = |needed: &u32| order.is_surplus(&set.id) || (order.spec.is_none() && *needed > 1);
    let needed = order.instances_needed(&set.id).filter(is_unused)?;
    let substitute =
        order.active().find(|other| other.region != set.region && other.home_region() == set.home_region());
    let elsewhere = substitute.map(|VolumeSet { region, .. }| {
        format!(
            "`{}` runs in {region} now; `atoll volumes move {} --to {region}` takes them there",
            set.cluster.service, set.id
        )
    });
    Some(elsewhere.or_else(|| of_attachment(order, set)).unwrap_or_else(|| {
        if order.spec.is_none() {
            return format!(
                "the next deploy of `{}` uses them if it has at least {needed} instances in {}",
                set.cluster.service, set.region
            );
        }
        format!(
            "`{}` gets them only with {needed} instances in {}; `atoll volumes use {}` switches to them",
            set.cluster.service, set.region, set.id
        )
    }))
}

/// Refuses a deploy after which an app would run without some of its data. That includes the removal of a service,
/// which may be one half of a rename. Earlier platforms only warn.
pub(crate) fn check_unconfirmed(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
) -> Result<(), DeployRejection> {
    let defaults: PlatformDefaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    // One flag confirms all of them, so the refusal names each.
    let all = abandonments(change, org, app, None);
    if defaults.confirm_left_data && all.iter().any(|one| one.needs_confirmation) {
        let descriptions = Vec::from_iter(all.into_iter().map(|one| one.description));
        return Err(DeployRejection::LeavesData(descriptions.join(". ")));
    }
    Ok(())
}

fn abandonments(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Vec<Abandonment> {
    let prefix = format!("{org}/{}/", app.app);
    let mut running = change.list::<Placement>(&prefix);
    running.retain(|placement| placement.state == PlacementState::Run);
    // A service that gets volumes with this deploy: empty ones, or those that it had earlier.
    let is_starting = |name: &ServiceName| {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: name.clone() };
        app.services.get(name).is_some_and(|spec| !spec.volumes.is_empty())
            && change
                .get::<Service>(&cluster)
                .and_then(|service| change.get::<Revision>(RevisionKey(&cluster, &service.current?)))
                .is_none_or(|current| current.spec.volumes.is_empty())
    };
    let may_be_rename = app.services.keys().any(is_starting);
    // An app that was deleted may come back with other names.
    let is_current = |set: &VolumeSet, order: &VolumeOrder| {
        let is_dormant = order.spec.is_some()
            || is_starting(&set.cluster.service)
            || (running.is_empty() && may_be_rename);
        running.iter().any(|one| one.volumes.as_ref() == Some(&set.id))
            || (is_dormant && !order.is_surplus(&set.id))
    };
    let clusters = volume_order::services(change, &prefix);
    let mut all = Vec::new();
    for cluster in clusters.iter().filter(|cluster| only.is_none_or(|only| *only == cluster.service)) {
        let (order, next) = (VolumeOrder::read(change, cluster), app.services.get(&cluster.service));
        let surplus = next.map(|next| order.surplus_with(next)).unwrap_or_default();
        for set in order.sets.iter().filter(|set| is_current(set, &order)) {
            let (now, is_surplus) = (order.spec.as_ref(), surplus.contains(&set.id));
            let descriptions = match abandonment(set, next) {
                Some(whole) => vec![whole],
                None => Vec::from_iter(next.into_iter().flat_map(|next| {
                    let instance = now.and_then(|now| emptied_region(set, now, next));
                    let instance = instance.or_else(|| is_surplus.then(|| scale_down(set)));
                    [dropped_volumes(set, next), exchanged_volumes(set, now, next), instance]
                        .into_iter()
                        .flatten()
                })),
            };
            let needs_confirmation = !set.is_new;
            all.extend(
                descriptions.into_iter().map(|description| Abandonment { description, needs_confirmation }),
            );
        }
    }
    let services = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    all.extend(services.filter_map(|(service, next)| {
        let cluster = ClusterName { org: org.clone(), app: app.app.clone(), service: service.clone() };
        let current = change.get::<Service>(&cluster)?.current?;
        changed_owner(&cluster, &change.get::<Revision>(RevisionKey(&cluster, &current))?.spec, next)
    }));
    all
}

/// Describes a service that gets other volumes in place of those that it shares.
fn changed_owner(cluster: &ClusterName, now: &ServiceSpec, next: &ServiceSpec) -> Option<Abandonment> {
    let SharedVolume { from, name, .. } = now.shared_volumes.first()?;
    let owner = next.volume_owner(cluster).service;
    (owner != *from && next.mounted_volumes().next().is_some()).then(|| Abandonment {
        description: format!(
            "`{}` no longer gets the data of the volume `{name}` of `{from}`, and goes on with the volumes of `{owner}`; \
             to keep the data, both must go on mounting it from `{from}`",
            cluster.service
        ),
        needs_confirmation: true,
    })
}

fn scale_down(VolumeSet { id, cluster, region, host, .. }: &VolumeSet) -> String {
    format!(
        "`{}` has fewer instances than volumes in {region}, and goes on without the data in {id} on {host}, which \
         stays",
        cluster.service
    )
}

/// Describes a set that the service's next specification does not use at all.
fn abandonment(set: &VolumeSet, next: Option<&ServiceSpec>) -> Option<String> {
    let VolumeSet { id, region, host, .. } = set;
    let service = &set.cluster.service;
    let Some(next) = next else {
        return Some(format!(
            "`{service}` is removed. Its data stays in the volumes {id} on {host}, and no service of another \
             name gets it; {}",
            copy_advice(set)
        ));
    };
    (!set.is_in_region_of(next)).then(|| {
        format!(
            "`{service}` leaves {region} without its data, which stays in the volumes {id} on {host}; in a region \
             where it has no volumes, it starts with empty ones. To take the data along, deploy it in {region}, and \
             run `atoll volumes move {id} --to REGION` before you change the region; if {host} is lost, run \
             `atoll backups restore BACKUP --to REGION`"
        )
    })
}

fn copy_advice(VolumeSet { cluster: ClusterName { app, service, .. }, .. }: &VolumeSet) -> String {
    format!(
        "to give it to another service, first copy it out with `atoll exec {app}/{service} -- tar c FOLDER`"
    )
}

/// Describes the volumes of a set that the next specification lacks.
fn dropped_volumes(set: &VolumeSet, next: &ServiceSpec) -> Option<String> {
    let dropped = set.names.iter().filter(|name| next.volumes.iter().all(|volume| volume.name != **name));
    let owner = next.shared_volumes.iter().find(|shared| dropped.clone().any(|name| *name == shared.name));
    let service = &set.cluster.service;
    let advice = match owner {
        Some(shared) => format!(
            "it now mounts the volume of `{}`, so to keep the data, let `{service}` have the volume, and mount it in the \
             others with `from = \"{service}\"`",
            shared.from
        ),
        None => "a volume with another name starts empty, so keep its `name` in the manifest to keep the data, or its \
                 entry in a Compose file's `volumes` as it was"
            .to_owned(),
    };
    let dropped = Vec::from_iter(dropped.map(|name| format!("`{name}`")));
    (!dropped.is_empty()).then(|| {
        format!(
            "`{service}` no longer gets the data of its {} {}, which stays in {} on {}; {advice}; {}",
            if dropped.len() == 1 { "volume" } else { "volumes" },
            dropped.join(" and "),
            set.id,
            set.host,
            copy_advice(set)
        )
    })
}

/// Describes the paths that get other data: another of the service's volumes, a new one while it keeps the old, or one
/// that another source of its Compose file has left.
fn exchanged_volumes(set: &VolumeSet, now: Option<&ServiceSpec>, next: &ServiceSpec) -> Option<String> {
    let before: Vec<&Volume> =
        now.map_or_else(|| set.present_mounts().collect(), |now| now.volumes.iter().collect());
    let exchange = |new: &Volume| {
        let old = before.iter().find(|old| old.path == new.path && old.name != new.name)?;
        let is_kept = next.volumes.iter().any(|volume| volume.name == old.name);
        (is_kept || set.sizes.contains_key(&new.name) || set.names.contains(&new.name))
            .then(|| format!("where it had the data of `{}`", old.name))
    };
    let leftover = |new: &Volume| {
        let is_added = before.iter().all(|old| old.name != new.name);
        let old = set.mounts.iter().find(|old| is_added && old.name == new.name)?;
        let source =
            old.source.as_ref().filter(|source| new.source.as_ref().is_some_and(|new| new != *source))?;
        Some(format!("with the data that `{source}` has left (a named volume with a new name starts empty)"))
    };
    let uncovered = |old: &&Volume| {
        let is_unmounted = next.volumes.iter().any(|new| new.name == old.name && new.path.is_none());
        let path = old.path_in_app().filter(|_| is_unmounted)?;
        Some(format!("the deployed files at {path}, where it had the data of `{}`", old.name))
    };
    let exchanges =
        Vec::from_iter(before.iter().filter_map(uncovered).chain(next.volumes.iter().filter_map(|new| {
            let (path, what) = (new.path.as_ref()?, leftover(new).or_else(|| exchange(new))?);
            Some(format!("the volume `{}` at {path}, {what}", new.name))
        })));
    (!exchanges.is_empty()).then(|| format!("`{}` gets {}", set.cluster.service, exchanges.join(", and ")))
}

/// Describes a region that moved volumes stand for now, and that the next specification lists beside theirs.
fn emptied_region(set: &VolumeSet, now: &ServiceSpec, next: &ServiceSpec) -> Option<String> {
    let (home, region) = (set.manifest_region.as_ref()?, &set.region);
    let is_added = next.regions.contains_key(region) && !now.regions.contains_key(region);
    (is_added && next.regions.contains_key(home)).then(|| {
        format!(
            "`{}` starts in {home} without its data, which has moved to {region}; to keep one set of volumes, list only \
             one of these regions",
            set.cluster.service
        )
    })
}

/// Why no instance of their service would get these volumes; `None` if one would, or if the service is gone.
pub(crate) fn of_attachment(order: &VolumeOrder, set: &VolumeSet) -> Option<String> {
    let spec = order.spec.as_ref()?;
    let (service, region) = (&set.cluster.service, &set.region);
    match () {
        () if spec.volumes.is_empty() => {
            Some(format!("`{service}` has no volumes now, so no instance gets these"))
        }
        () if !set.is_in_region_of(spec) => Some(format!(
            "`{service}` does not run in {region} now, so no instance gets these volumes until its manifest \
             lists that region; to use them where it runs, run `atoll volumes move ID --to REGION` and `atoll volumes use \
             ID`, or, if their host is lost, `atoll backups restore BACKUP --to REGION`"
        )),
        () => None,
    }
}
