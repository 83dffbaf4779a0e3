//! Backs the whole platform up, and follows its recovery.

use crate::api::apps::backups::check_writable;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::recovery::{self, VolumeProgress, has_host};
use crate::apps::{effective_regions, records, volumes};
use crate::state::store::Change;
use crate::state::store::objects::{
    Backups, ControlBackups, LostVolumes, Placement, Recovery, Service, VolumeSet,
};
use crate::state::world::World;
use crate::tasks::backups::backup_spec;
use atoll_api_types::recovery::{ControlBackupsView, LostVolumesView, RecoveryRequest, RecoveryView};
use atoll_api_types::states::LostVolumesState;
use atoll_api_types::volumes::BackupResponse;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use std::collections::BTreeSet;
use std::time::Instant;

/// The state of control's own backups
#[utoipa::path(get, path = "/v1/platform/backups", responses((status = 200, body = ControlBackupsView)))]
pub(in crate::api) async fn backups(State(api): State<Api>) -> Json<ControlBackupsView> {
    let Some(location) = api.config.bucket_location() else { return Json(ControlBackupsView::default()) };
    let status = ControlBackups::in_location(api.store.get(ControlBackups::TAIL), &location);
    let [backup_ms, verified_ms, tried_ms] =
        [status.backup_ms, status.verification.backup_ms, status.tried_ms]
            .map(|at_ms| (at_ms > 0).then_some(at_ms));

    Json(ControlBackupsView {
        location: Some(location),
        backup_ms,
        verified_ms,
        tried_ms,
        failure: status.failure,
    })
}

/// Backs up control, and the volumes of all services that have backups, now
#[utoipa::path(post, path = "/v1/platform/backups", params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = BackupResponse), (status = 409, body = Problem)))]
pub(in crate::api) async fn back_up(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    check_writable(&api)?;
    let location = api.config.bucket_location().ok_or_else(|| {
        Problem::conflict(
            "no-backups",
            "No bucket",
            "this platform has no bucket: name one with `atoll setup --backups s3://…`",
        )
    })?;
    let asked_ms = api.context().now_ms;
    change(&api, request, move |change| {
        change.put(
            &ControlBackups::in_location(change.get(ControlBackups::TAIL), &location).asked_at(asked_ms),
        )?;
        let mut sets = change.list::<VolumeSet>("");
        sets.retain(|set| set.is_usable() && backup_spec(change, &set.cluster).is_some_and(|spec| !spec.off));
        let unused =
            change.list::<LostVolumes>("").into_iter().filter(|lost| volumes::is_unused(change, lost));
        let unused = BTreeSet::from_iter(unused.map(|lost| lost.set));
        sets.retain(|set| !unused.contains(&set.id));
        let volumes = sets.iter().map(|set| set.id.to_string()).collect();
        for set in sets {
            let before = change.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
            change.put(&Backups { asked_ms, ..before.unwrap_or_else(|| Backups::of(set)) })?;
        }
        Ok((StatusCode::ACCEPTED, BackupResponse { volumes, asked_ms }))
    })
    .await
}

/// Lists the missing regions and volumes after `atoll setup --restore`
#[utoipa::path(get, path = "/v1/platform/recovery", responses((status = 200, body = RecoveryView)))]
pub(in crate::api) async fn show(State(api): State<Api>) -> Json<RecoveryView> {
    let world = api.world();
    Json(api.store.read(|store| view(store, &world, api.config.timing.min_healthy_ms)))
}

/// Repeats the failed restores of a recovery, and maps regions that have no host
#[utoipa::path(post, path = "/v1/platform/recovery", request_body = RecoveryRequest,
    params(("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 202, body = RecoveryView), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn resume(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let RecoveryRequest { region_map } = decode(&request.body)?;
    let (world, context, min_healthy_ms) = (api.world(), api.context(), api.config.timing.min_healthy_ms);
    change(&api, request, move |change| {
        let mut state = change.get::<Recovery>(Recovery::TAIL).ok_or_else(|| {
            Problem::conflict(
                "no-recovery",
                "No recovery",
                "this platform was not made by `atoll setup --restore`",
            )
        })?;
        let region = |name: &str| {
            let region = context.regions.all().iter().find(|region| region.as_str() == name).cloned();
            region.ok_or_else(|| {
                Problem::invalid("region_map", format!("there is no region `{}`", name.escape_debug()))
            })
        };
        for (lost, substitute) in &region_map {
            let (lost, substitute) = (region(lost)?, region(substitute)?);
            if has_host(&world, &lost) || !has_host(&world, &substitute) {
                let text =
                    format!("{lost}={substitute}: map a region without a live host to one that has one");
                return Err(Problem::invalid("region_map", text));
            }
            state.region_map.insert(lost, substitute);
        }
        recovery::set_region_map(change, &context, state)?;
        for lost in change.list::<LostVolumes>("").into_iter().filter(|lost| !lost.failure.is_empty()) {
            change.put(&LostVolumes { failure: String::new(), ..lost })?;
        }
        Ok((StatusCode::ACCEPTED, view(change, &world, min_healthy_ms)))
    })
    .await
}

fn view(store: &Change<'_>, world: &World, min_healthy_ms: u64) -> RecoveryView {
    let Some(state) = store.get::<Recovery>(Recovery::TAIL) else { return RecoveryView::default() };
    let volumes = Vec::from_iter(
        store.list::<LostVolumes>("").iter().filter_map(|lost| volumes_view(store, world, &state, lost)),
    );
    let without_data =
        BTreeSet::from_iter(volumes.iter().filter(|lost| !lost.unused).map(|lost| lost.cluster.as_str()));
    let (mut missing_regions, mut unhealthy_services) = (BTreeSet::new(), Vec::new());
    for service in store.list::<Service>("") {
        let target = records::target_of(store, &service).filter(|target| target.spec.site.is_none());
        let Some(spec) = target.map(|target| target.spec) else { continue };
        let wanted = effective_regions::wanted(store, &service, &spec);
        // Lost volumes are in a mapped region until they are restored.
        let (served, missing): (Vec<_>, Vec<_>) = wanted
            .iter()
            .partition(|(region, _)| has_host(world, state.region_map.get(*region).unwrap_or(region)));
        missing_regions.extend(missing.iter().map(|(region, _)| region.to_string()));
        let should_run =
            !spec.is_external() && spec.schedule.is_none() && served.iter().any(|(_, count)| **count > 0);
        let name = service.cluster.to_string();
        let is_healthy = store.list::<Placement>(&format!("{name}/")).iter().any(|placement| {
            world
                .instances
                .get(&placement.instance)
                .is_some_and(|seen| seen.is_available(min_healthy_ms, Instant::now()))
        });
        if should_run && !is_healthy && !without_data.contains(name.as_str()) {
            unhealthy_services.push(name);
        }
    }
    RecoveryView {
        backup_ms: Some(state.backup_ms),
        rehearsal: state.is_rehearsal,
        region_map: state
            .region_map
            .iter()
            .map(|(lost, substitute)| (lost.to_string(), substitute.to_string()))
            .collect(),
        missing_regions: missing_regions.into_iter().collect(),
        unhealthy_services,
        warnings: recovery::warnings(store, &state),
        volumes,
    }
}

fn volumes_view(
    store: &Change<'_>,
    world: &World,
    recovery: &Recovery,
    lost: &LostVolumes,
) -> Option<LostVolumesView> {
    let (state, detail) = match recovery::progress(store, world, &recovery.region_map, lost) {
        VolumeProgress::Done => return None,
        VolumeProgress::NoBackup => (LostVolumesState::NoBackup, String::new()),
        VolumeProgress::Waiting(cause) => (LostVolumesState::Waiting, cause),
        VolumeProgress::Ready(..) | VolumeProgress::Restoring => (LostVolumesState::Restoring, String::new()),
        VolumeProgress::NewerBackup => (LostVolumesState::Failed, recovery::NEWER_BACKUP.to_owned()),
        VolumeProgress::Failed(cause) => (LostVolumesState::Failed, cause),
    };
    Some(LostVolumesView {
        id: lost.set.to_string(),
        cluster: lost.cluster.to_string(),
        region: store.get::<VolumeSet>(&VolumeSet::tail(&lost.cluster, &lost.set))?.region.to_string(),
        backup_ms: Some(lost.backup_ms).filter(|at_ms| *at_ms > 0),
        state,
        detail,
        unused: volumes::is_unused(store, lost),
    })
}
