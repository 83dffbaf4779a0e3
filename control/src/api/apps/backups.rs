//! Backups of volumes.

use super::volumes::{OfApp, view};
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::recovery::is_rehearsal;
use crate::apps::restores::{self, destination};
use crate::apps::volume_order::{self, VolumeOrder};
use crate::apps::volumes::{give_up, is_lost};
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::objects::{Backups, RestoreInProgress, VolumeSet};
use crate::state::world::World;
use crate::tasks::backups::{can_verify, removal};
use atoll_api_types::volumes::{BackupResponse, BackupView, BackupsRemoved, VolumesView};
use atoll_model::ClusterName;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;

pub(super) fn shown(backups: &Backups) -> impl Iterator<Item = BackupView> {
    backups.kept.iter().filter(|_| !backups.removing).map(|kept| BackupView {
        id: kept.id.clone(),
        volumes_id: backups.set.to_string(),
        app: backups.cluster.app.to_string(),
        service: backups.cluster.service.to_string(),
        region: if backups.is_region_unknown { String::new() } else { backups.region.to_string() },
        volumes: backups.names.iter().map(ToString::to_string).collect(),
        created_ms: kept.at_ms,
        files: kept.files,
        bytes: kept.bytes,
        added_bytes: kept.added_bytes,
        verified: kept.at_ms <= backups.verification.backup_ms,
        warning: kept.warning.clone(),
    })
}

pub(super) fn check_place(api: &Api) -> Result<(), Problem> {
    api.config.backups.as_ref().map(drop).ok_or_else(no_storage)
}

pub(super) fn no_storage() -> Problem {
    let text =
        "this platform keeps no backups: its operator can name a place for them with `[control.backups]`";
    Problem::conflict("no-backups", "No backups here", text)
}

/// Refuses a change of the storage in a rehearsal, which shares it with the real platform.
pub(in crate::api) fn check_writable(api: &Api) -> Result<(), Problem> {
    match is_rehearsal(&api.store) {
        true => {
            Err(Problem::conflict("rehearsal", "This is a rehearsal", "a rehearsal only reads the bucket"))
        }
        false => Ok(()),
    }
}

/// Lists the backups of volumes
#[utoipa::path(get, path = "/v1/backups", params(("app" = Option<String>, Query,)),
    responses((status = 200, body = Vec<BackupView>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfApp>,
) -> Json<Vec<BackupView>> {
    let all = api.store.list::<Backups>(&format!("{}/", caller.org)).into_iter();
    let wanted = all.filter(|backups| of.is_of(&backups.cluster));
    let mut all: Vec<BackupView> = wanted.flat_map(|backups| shown(&backups).collect::<Vec<_>>()).collect();
    all.sort_by_key(|backup| std::cmp::Reverse(backup.created_ms));
    Json(all)
}

/// Backs up a service's volumes now
#[utoipa::path(post, path = "/v1/apps/{app}/services/{service}/backups",
    params(("app" = String, Path,), ("service" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = BackupResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    Path((app, service)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    check_place(&api).and_then(|()| check_writable(&api))?;
    let cluster = cluster_of(&request.caller, &app, &service)?;
    let (world, now_ms) = (api.world(), api.context().now_ms);
    change(&api, request, move |change| {
        let mut sets = selected_volumes(change, &cluster, |set| needs_last_backup(change, &world, set))?;
        sets.retain(|set| !is_lost(change, set));
        if sets.is_empty() {
            return Err(Problem::conflict(
                "restoring",
                "A backup is being restored",
                "its volumes wait after the platform's recovery; `atoll status` says for what",
            ));
        }
        let volumes = sets.iter().map(|set| set.id.to_string()).collect();
        for set in sets {
            let before = change.get::<Backups>(&Backups::tail(&cluster, &set.id));
            let backups = before.unwrap_or_else(|| Backups::of(set));
            change.put(&Backups { asked_ms: now_ms, ..backups })?;
        }
        Ok((StatusCode::ACCEPTED, BackupResponse { volumes, asked_ms: now_ms }))
    })
    .await
}

/// Reads the backups of a service's volumes back, and checks them
#[utoipa::path(post, path = "/v1/apps/{app}/services/{service}/backups/verify",
    params(("app" = String, Path,), ("service" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = BackupResponse), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn verify(
    State(api): State<Api>,
    Path((app, service)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    check_place(&api)?;
    let cluster = cluster_of(&request.caller, &app, &service)?;
    let (world, asked_ms) = (api.world(), api.context().now_ms);
    change(&api, request, move |change| {
        let mut volumes = Vec::new();
        let can_be_read =
            |set: &VolumeSet| world.hears_from(&set.host) && newest_backup_ms(change, set).is_some();
        for set in selected_volumes(change, &cluster, can_be_read)? {
            let backups = change.get::<Backups>(&Backups::tail(&cluster, &set.id));
            let mut backups =
                backups.filter(|backups| !backups.removing && !backups.kept.is_empty()).ok_or_else(|| {
                    Problem::not_found(format!(
                        "volumes {} have no backup: `atoll backups create` makes one",
                        set.id
                    ))
                })?;
            if !world.hears_from(&set.host) || !can_verify(&world, &set.host) {
                let text = format!("host {} is down, or runs an earlier version of Atoll", set.host);
                return Err(Problem::conflict("no-host", "No host", text));
            }
            backups.verification.asked_ms = asked_ms;
            change.put(&backups)?;
            volumes.push(set.id.to_string());
        }
        Ok((StatusCode::ACCEPTED, BackupResponse { volumes, asked_ms }))
    })
    .await
}

pub(super) fn cluster_of(caller: &Caller, app: &str, service: &str) -> Result<ClusterName, Problem> {
    let cluster = format!("{}/{app}/{service}", caller.org).parse::<ClusterName>();
    cluster.map_err(|error| Problem::not_found(error.to_string()))
}

fn newest_backup_ms(store: &Change<'_>, set: &VolumeSet) -> Option<u64> {
    let backups =
        store.get::<Backups>(&Backups::tail(&set.cluster, &set.id)).filter(|backups| !backups.removing)?;
    backups.kept.last().map(|backup| backup.at_ms)
}

/// Whether surplus volumes can be backed up, and may have changed since they were.
fn needs_last_backup(store: &Change<'_>, world: &World, set: &VolumeSet) -> bool {
    !set.is_new
        && world.hears_from(&set.host)
        && !is_lost(store, set)
        && newest_backup_ms(store, set) < Some(set.used_ms)
}

/// The volumes of a service's instances, and the surplus ones that pass `filter`.
fn selected_volumes(
    store: &Change<'_>,
    cluster: &ClusterName,
    filter: impl Fn(&VolumeSet) -> bool,
) -> Result<Vec<VolumeSet>, Problem> {
    let order = VolumeOrder::read(store, cluster);
    let has_active = order.active().next().is_some();
    let sets = Vec::from_iter(
        order.active().chain(order.surplus().filter(|set| !has_active || filter(set))).cloned(),
    );
    if sets.is_empty() {
        let others = volume_order::services(store, &format!("{}/{}/", cluster.org, cluster.app));
        let other = others.iter().find(|other| *other != cluster);
        let hint = other.map(|other| format!("; name a service that has some, such as `{}`", other.service));
        return Err(Problem::not_found(format!(
            "`{}/{}` has no volumes{}",
            cluster.app,
            cluster.service,
            hint.unwrap_or_default()
        )));
    }
    Ok(sets)
}

#[derive(Debug, serde::Deserialize)]
pub(in crate::api) struct RestoreOptions {
    to: Option<String>,
    until_ms: Option<u64>,
}

/// Restores a backup into new volumes
#[utoipa::path(post, path = "/v1/backups/{id}/restore",
    params(("id" = String, Path, description = "the backup's id, or the beginning of it"),
        ("to" = Option<String>, Query, description = "a host or a region; without it, where the volumes are now"),
        ("until_ms" = Option<u64>, Query, description = "a time in the backup's recovery window; 0 for the window's end"),
        ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = VolumesView, description = "new volumes, which take the place of the present ones once \
        the data is there"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn restore(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(RestoreOptions { to, until_ms }): Query<RestoreOptions>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    check_place(&api)?;
    let (caller, world, context) = (request.caller.clone(), api.world(), api.context());
    change(&api, request, move |change| {
        let (backups, backup) = find(change, &format!("{}/", caller.org), &id)?;
        let sets: Vec<VolumeSet> = change.list(&format!("{}/", backups.cluster));
        let is_on_its_way = |set: &&VolumeSet| {
            !set.removing && set.restoring.as_ref().is_some_and(|restoring| restoring.of == backups.set)
        };
        let is_over = |set: &&VolumeSet| {
            !world.hears_from(&set.host) || set.restoring.as_ref().is_some_and(RestoreInProgress::has_failed)
        };
        if let Some(set) = sets.iter().find(is_on_its_way).filter(is_over) {
            // It has no data of its own: this restore takes its place.
            give_up(change, set.clone())?;
        } else if let Some(set) = sets.iter().find(is_on_its_way) {
            let text =
                format!("volumes {} get another backup of the same ones: wait, or remove them", set.id);
            return Err(Problem::conflict("restoring", "A backup is being restored", text));
        }
        let location = destination::choose(change, &world, &backups, to.as_deref())
            .map_err(|error| Problem::conflict("no-host", "No host", error.to_string()))?;
        let set = restores::start(change, &context, backups, backup, location)?;
        let set = restores::set_target(
            change,
            set,
            until_ms.map(|ms| if ms == 0 { atoll_backup::LATEST } else { ms }),
        )?;
        crate::apps::quotas::volumes::check_restore(change, &set.cluster)?;
        let detail =
            crate::apps::volume_warnings::of_attachment(&VolumeOrder::read(change, &set.cluster), &set)
                .unwrap_or_default();
        Ok((StatusCode::ACCEPTED, VolumesView { detail, ..view(set, None, None, None) }))
    })
    .await
}

/// The backup whose id begins so.
pub(super) fn find(change: &Change<'_>, prefix: &str, id: &str) -> Result<(Backups, String), Problem> {
    let all: Vec<Backups> = change.list(prefix);
    let mut found = all.iter().filter(|backups| !backups.removing).flat_map(|backups| {
        let kept = backups.kept.iter().filter(|kept| !id.is_empty() && kept.id.starts_with(id));
        kept.map(move |kept| (backups, &kept.id))
    });
    match (found.next(), found.next()) {
        (Some((backups, id)), None) => Ok((backups.clone(), id.clone())),
        (None, _) => Err(Problem::not_found(format!("there is no backup `{}`", id.escape_debug()))),
        _ => Err(Problem::conflict("ambiguous", "Ambiguous", format!("several backups begin with `{id}`"))),
    }
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(in crate::api) struct RemovalOptions {
    force: bool,
}

/// Removes all backups of a set of volumes
#[utoipa::path(delete, path = "/v1/backups/{volumes_id}",
    params(("volumes_id" = String, Path, description = "the id of the volumes"),
        ("force" = Option<bool>, Query, description = "at once, even if restored volumes have no other backup"),
        ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = BackupsRemoved), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(volumes_id): Path<String>,
    Query(RemovalOptions { force }): Query<RemovalOptions>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    check_place(&api).and_then(|()| check_writable(&api))?;
    let (caller, now_ms) = (request.caller.clone(), api.context().now_ms);
    change(&api, request, move |change| {
        let all: Vec<Backups> = change.list(&format!("{}/", caller.org));
        let found = all.into_iter().find(|backups| backups.set.as_str() == volumes_id && !backups.removing);
        let backups = found.ok_or_else(|| {
            Problem::not_found(format!("there are no backups of volumes `{}`", volumes_id.escape_debug()))
        })?;
        let removed = backups.kept.len();
        let deferred = removal::request(change, backups, force, now_ms)?;
        Ok((StatusCode::OK, BackupsRemoved { volumes_id, removed, deferred }))
    })
    .await
}
