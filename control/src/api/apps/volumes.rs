//! Volumes: folders of instances that stay on their hosts.

use crate::api::auth::has_app;
use crate::api::changes::{ChangeRequest, change};
use crate::api::pages::check_all_orgs;
use crate::api::{Api, Problem};
use crate::apps::recovery::is_rehearsal;
use crate::apps::restores::{self, take_over};
use crate::apps::volume_order::VolumeOrder;
use crate::apps::volumes::{give_up, is_outdated, users, why_missing};
use crate::apps::{records, volume_warnings};
use crate::state::caller::Caller;
use crate::state::store::objects::{
    Backups, ControlBackups, EventLevel, LostVolumes, Placement, Service, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::world::ObservedInstance;
use crate::tasks::backups::{backup_spec, latest_stored};
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::{VolumeMountView, VolumeMoveView, VolumesView};
use atoll_model::{ClusterName, OrgName, Role, Volume};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Selects the volumes of an app.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct OfApp {
    app: Option<String>,
    /// Only the list of volumes takes it.
    #[serde(default)]
    all_orgs: bool,
}

impl OfApp {
    pub(in crate::api) fn is_of(&self, cluster: &ClusterName) -> bool {
        self.app.as_ref().is_none_or(|app| cluster.app.as_str() == app)
    }
}

/// Says that the data is gone already.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct Removal {
    #[serde(default)]
    lost: bool,
}

pub(in crate::api) fn view(
    set: VolumeSet,
    instance: Option<String>,
    backups: Option<Backups>,
    missing: Option<String>,
) -> VolumesView {
    let restoring = set.restoring.as_ref().map(|restoring| restoring.failure.clone());
    let verification = backups.as_ref().map(|backups| backups.verification.clone()).unwrap_or_default();
    let newest = backups.as_ref().and_then(|backups| backups.kept.last());
    VolumesView {
        id: set.id.to_string(),
        org: set.cluster.org.to_string(),
        app: set.cluster.app.to_string(),
        service: set.cluster.service.to_string(),
        region: set.region.to_string(),
        host: set.host.to_string(),
        volumes: set.names.iter().map(ToString::to_string).collect(),
        mounts: set.present_mounts().cloned().filter_map(mount_view).collect(),
        manifest_region: set.manifest_region.as_ref().map(ToString::to_string),
        state: match &instance {
            _ if set.removing => VolumeState::Removing,
            _ if set.restoring.is_some() => VolumeState::Restoring,
            _ if set.active_move().is_some() => VolumeState::Moving,
            _ if set.replaced => VolumeState::Replaced,
            _ if missing.is_some() => VolumeState::Missing,
            Some(_) => VolumeState::Used,
            None => VolumeState::Free,
        },
        latest_move: move_view(&set),
        host_lost: false,
        backup_queued: String::new(),
        awaits_control_backup: false,
        detail: missing.unwrap_or_default(),
        switch_warning: set.switch_warning().unwrap_or_default(),
        instance,
        created_ms: set.created_ms,
        backup_ms: newest.map(|backup| backup.at_ms),
        backup_warning: newest.map(|backup| backup.warning.clone()).unwrap_or_default(),
        backup_tried_ms: backups.as_ref().map(|backups| backups.tried_ms).filter(|at_ms| *at_ms > 0),
        verification_tried_ms: Some(verification.tried_ms).filter(|at_ms| *at_ms > 0),
        verification_failure: verification.failure,
        restore_test: verification.restore_test,
        backup_failure: restoring.or_else(|| backups.map(|backups| backups.failure)).unwrap_or_default(),
    }
}

fn mount_view(Volume { name, path, source, .. }: Volume) -> Option<VolumeMountView> {
    Some(VolumeMountView { name: name.to_string(), path: path?, source })
}

/// The latest move of some volumes.
pub(in crate::api) fn move_view(set: &VolumeSet) -> Option<VolumeMoveView> {
    let now = set.latest_move.as_ref()?;
    Some(VolumeMoveView {
        id: now.id.to_string(),
        from: now.from.host.to_string(),
        to: now.to.host.to_string(),
        region: now.to.region.to_string(),
        manifest_region: now.to.manifest_region.as_ref().map(ToString::to_string),
        state: now.phase.into(),
        asked_ms: now.asked_ms,
        sent_bytes: now.sent_bytes,
        total_bytes: now.total_bytes,
        pause_ms: now.pause_ms,
        failure: now.failure.clone(),
        ..move_subject(set)
    })
}

/// What a move says about its volumes.
pub(super) fn move_subject(set: &VolumeSet) -> VolumeMoveView {
    let (volumes, cluster, from) = (set.id.to_string(), set.cluster.to_string(), set.host.to_string());
    VolumeMoveView { volumes, cluster, from, ..VolumeMoveView::default() }
}

/// Lists the volumes
#[utoipa::path(get, path = "/v1/volumes",
    params(("app" = Option<String>, Query,),
        ("all_orgs" = Option<bool>, Query, description = "those of all organizations; for operators")),
    responses((status = 200, body = Vec<VolumesView>), (status = 403, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfApp>,
) -> Result<Json<Vec<VolumesView>>, Problem> {
    check_all_orgs(&caller, of.all_orgs, of.app.is_some())?;
    let prefix = if of.all_orgs { String::new() } else { format!("{}/", caller.org) };
    let world = api.world();
    let all = api.store.list::<VolumeSet>(&prefix).into_iter();
    let wanted =
        all.filter(|set| of.is_of(&set.cluster) && has_app(&api.store, &caller, set.cluster.app.as_str()));
    let bucket = api.config.bucket_location().filter(|_| !is_rehearsal(&api.store));
    let of_control =
        bucket.map(|bucket| ControlBackups::in_location(api.store.get(ControlBackups::TAIL), &bucket));
    let mut orders = BTreeMap::new();
    Ok(Json(
        wanted
            .map(|set| {
                let users = users(api.store.list(&format!("{}/", set.cluster)), &set.id);
                let instance = users.first().map(|user| user.instance.to_string());
                let missing = why_missing(&api.store, &world, &set, &users);
                let backups = api.store.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
                let host_lost = missing.is_none() && !world.hears_from(&set.host);
                let awaits_control_backup =
                    of_control.as_ref().is_some_and(|backup| backup.volumes_ms < set.assigned_ms());
                let order = orders
                    .entry(set.cluster.clone())
                    .or_insert_with(|| api.store.read(|store| VolumeOrder::read(store, &set.cluster)));
                let suspension = || {
                    let refusal =
                        api.store.read(|store| crate::apps::suspension::check(store, &set.cluster.org));
                    refusal.err().filter(|_| users.is_empty()).map(|refusal| refusal.to_string())
                };
                let detail = missing
                    .clone()
                    .or_else(|| volume_warnings::why_unused(order, &set))
                    .or_else(suspension)
                    .unwrap_or_default();
                let wait =
                    api.backups.as_ref().and_then(|storage| storage.queue.borrow().get(&set.id).cloned());
                let mut view = VolumesView {
                    backup_queued: wait.map(|reason| reason.to_string()).unwrap_or_default(),
                    host_lost,
                    awaits_control_backup,
                    detail,
                    ..view(set, instance, backups, missing)
                };
                if view.state == VolumeState::Missing && is_outdated(&world, &users) {
                    view.state = VolumeState::Outdated;
                }
                view
            })
            .collect(),
    ))
}

/// Removes a set of volumes and their data
#[utoipa::path(delete, path = "/v1/volumes/{id}",
    params(("id" = String, Path,), ("Idempotency-Key" = Option<String>, Header,),
        ("lost" = Option<bool>, Query, description = "the host will not come back, and the data is gone")),
    responses((status = 200, body = VolumesView, description = "its state is `removing` until the host has removed the data"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(Removal { lost }): Query<Removal>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (org, world, attached) = (request.caller.org.clone(), api.world(), api.attached.clone());
    let (now_ms, by) = (api.context().now_ms, request.caller.name.clone());
    change(&api, request, move |change| {
        let set = find(change, &org, &id).and_then(at_rest)?;
        let users = users(change.list(&format!("{}/", set.cluster)), &set.id);
        let lacks = |user: &Placement| {
            world.instances.get(&user.instance).is_some_and(ObservedInstance::lacks_volumes)
        };
        let recovery = change.get::<LostVolumes>(&VolumeSet::tail(&set.cluster, &set.id));
        if recovery.as_ref().is_some_and(|one| one.conflict.is_some()) && world.is_alive(&set.host) {
            let text = "the service would start empty: choose its volumes with `atoll volumes use ID` first";
            return Err(Problem::conflict("volumes-in-conflict", "The service waits for a choice", text));
        }
        let is_missing =
            recovery.is_some() || (users.first().is_some_and(lacks) && !is_outdated(&world, &users));
        if lost && !is_missing && (attached.is_attached(&set.host) || world.is_alive(&set.host)) {
            let text =
                format!("host {} is there, with the data: remove the volumes without `lost`", set.host);
            return Err(Problem::conflict("volumes-not-lost", "The volumes are not lost", text));
        }
        if let Some(user) = users.first().filter(|_| !lost) {
            return Err(in_use(&set, user));
        }
        let order = VolumeOrder::read(change, &set.cluster);
        if order.active().any(|active| active.id == set.id) {
            let is_deployed =
                change.get::<Service>(&set.cluster).is_some_and(|service| service.target.is_some());
            if is_deployed && !lost && crate::apps::suspension::is_suspended(change, &org) {
                let text = format!(
                    "{} would start empty when its organization is resumed: delete the app first",
                    set.cluster
                );
                return Err(Problem::conflict("volumes-in-use", "The volumes are in use", text));
            }
            order.retire_surplus(change, &[&set.region, set.home_region()], now_ms)?;
        }
        if let Some(restore) = set.restoring.as_ref().filter(|_| set.is_being_restored()) {
            let message = format!("backup {:.8} was not restored: {by} has cancelled that", restore.backup);
            restores::record(change, &set, EventLevel::Warning, &message, now_ms)?;
        }
        // They wait for data that will not come back. The next one begins without it.
        users.iter().for_each(|user| records::displace(change, user));
        let answer = view(VolumeSet { removing: true, ..set.clone() }, None, None, None);
        match lost {
            true => change.remove::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)),
            false => give_up(change, set)?,
        }
        Ok((StatusCode::OK, answer))
    })
    .await
}

/// Gives a set of volumes to an instance of their service
#[utoipa::path(post, path = "/v1/volumes/{id}/use",
    params(("id" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = VolumesView, description = "an instance is being replaced by one that has them"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn make_used(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (org, now_ms, world) = (request.caller.org.clone(), api.context().now_ms, api.world());
    let (storage, by) = (api.backups.clone(), request.caller.name.clone());
    change(&api, request, move |change| {
        let set = find(change, &org, &id).and_then(at_rest)?;
        let order = VolumeOrder::read(change, &set.cluster);
        if let Some(text) = volume_warnings::of_attachment(&order, &set) {
            return Err(Problem::conflict("volumes-not-usable", "The service can't use the volumes", text));
        }
        // A drained host starts the instances whose volumes it has.
        let host = world.nodes.get(&set.host).filter(|seen| {
            seen.serves(Role::Host) && world.hears_from(&set.host) && !world.detached.contains(&set.host)
        });
        let Some(host) = host else {
            let text = format!(
                "host {} has the data, and takes no instances now; if it is lost, use `atoll backups restore`",
                set.host
            );
            return Err(Problem::conflict("no-host", "No host", text));
        };
        if host.region != set.region {
            let text = format!(
                "host {} has left region {} for {}, where these volumes can't be used: move them with `atoll \
                 volumes move {}`",
                set.host, set.region, host.region, set.id
            );
            return Err(Problem::conflict("no-host", "No host", text));
        }
        if order.spec.is_some_and(|spec| spec.image.is_some()) && world.lacks_engine(&set.host) {
            let text = format!("host {} has the data, and runs no containers now", set.host);
            return Err(Problem::conflict("no-host", "No host", text));
        }
        let users = users(change.list(&format!("{}/", set.cluster)), &set.id);
        if set.is_usable() && is_outdated(&world, &users) {
            let backup = latest_stored(change, storage.as_ref(), &set).id;
            waive_backup(change, &set, &backup, &by, now_ms)?;
            return Ok((StatusCode::OK, view(set, None, None, None)));
        }
        let is_used = !users.is_empty();
        if set.removing || set.restoring.is_some() || (is_used && !set.replaced) {
            let text = "only volumes in the state `replaced`, `free` or `outdated` can be taken back".to_owned();
            return Err(Problem::conflict("volumes-not-replaced", "The volumes are not replaced", text));
        }
        take_over(change, set.clone(), None, now_ms)?.map_err(|refusal| {
            let text = format!("{refusal}: run `atoll volumes move {} --to REGION` first", set.id);
            Problem::conflict("volumes-not-usable", "The service can't use the volumes", text)
        })?;
        let (was_replaced, set) = (set.replaced, find(change, &org, &id)?);
        let switch = format!("{by} has switched the service to the volumes {} on {}", set.id, set.host);
        let (level, message) = match set.switch_warning() {
            Some(warning) => (EventLevel::Warning, format!("{switch}, but {warning}")),
            None => (EventLevel::Info, switch),
        };
        restores::record(change, &set, level, &message, now_ms)?;
        // Replaced volumes get no backups, so theirs may lack the writes for which they are taken back.
        if was_replaced && storage.is_some() {
            renew_backup(change, &set, now_ms)?;
        }
        let detail =
            volume_warnings::why_unused(&VolumeOrder::read(change, &set.cluster), &set).unwrap_or_default();
        Ok((
            StatusCode::OK,
            VolumesView { detail, ..view(set, None, None, None) },
        ))
    })
    .await
}

/// Lets a service go on with volumes that are older than their latest backup.
fn waive_backup(
    change: &mut Change<'_>,
    set: &VolumeSet,
    backup: &str,
    by: &str,
    now_ms: u64,
) -> Result<(), StoreError> {
    change.put(&VolumeSet { waived_backup: Some(backup.to_owned()), ..set.clone() })?;
    let message = format!("{by} has chosen the volumes {} over a newer backup", set.id);
    restores::record(change, set, EventLevel::Warning, &message, now_ms)?;
    // A recovery takes the newest backup, which must have the chosen data.
    renew_backup(change, set, now_ms)
}

fn renew_backup(change: &mut Change<'_>, set: &VolumeSet, now_ms: u64) -> Result<(), StoreError> {
    if backup_spec(change, &set.cluster).is_none_or(|spec| spec.off) {
        return Ok(());
    }
    let stored = change.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
    change.put(&Backups { asked_ms: now_ms, ..stored.unwrap_or_else(|| Backups::of(set.clone())) })
}

pub(super) fn find(change: &Change<'_>, org: &OrgName, id: &str) -> Result<VolumeSet, Problem> {
    let sets = change.list::<VolumeSet>(&format!("{org}/"));
    let set = sets.into_iter().find(|set| set.id.as_str() == id);
    set.ok_or_else(|| Problem::not_found(format!("there are no volumes `{}`", id.escape_debug())))
}

fn at_rest(set: VolumeSet) -> Result<VolumeSet, Problem> {
    let Some(now) = set.active_move() else { return Ok(set) };
    let text = format!(
        "they are being moved from {} to {}: wait, or cancel the move; if a host will not come back, the operator has to remove it",
        now.from.host, now.to.host
    );
    Err(Problem::conflict("volumes-moving", "The volumes are being moved", text))
}

fn in_use(set: &VolumeSet, placement: &Placement) -> Problem {
    let text = format!(
        "instance {} uses them: remove the service, or lower its number of instances; if the data on host {} is gone for good, say so \
         with `--lost` (`lost=true`)",
        placement.instance, set.host
    );
    Problem::conflict("volumes-in-use", "The volumes are in use", text)
}
