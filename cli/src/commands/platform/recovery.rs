//! `atoll platform backup`, `atoll platform recover`

use crate::api::Api;
use crate::commands::backups::outcome;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::nodes::NodeView;
use atoll_api_types::recovery::{ControlBackupsView, LostVolumesView, RecoveryRequest, RecoveryView};
use atoll_api_types::states::{LostVolumesState, NodeState, VolumeState};
use atoll_api_types::volumes::{BackupResponse, VolumesView};
use atoll_model::RegionName;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const BACKUPS_PATH: &str = "/v1/platform/backups";
pub(in crate::commands) const RECOVERY_PATH: &str = "/v1/platform/recovery";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// How long control or a host may be unreachable during a wait, as in a failover.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);
/// How long services get to become healthy, once no restore runs.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Repeats `check` until it has a result. Until then, it says what it waits for.
async fn poll<T>(mut check: impl AsyncFnMut() -> Outcome<Result<T, String>>) -> Outcome<T> {
    let (mut last_progress, mut last_response) = (None::<Instant>, Instant::now());
    loop {
        match check().await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(progress)) => {
                last_response = Instant::now();
                if last_progress.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                    last_progress = Some(last_response);
                    out::note(&out::harmless(&progress));
                }
            }
            Err(failure)
                if failure.exit == Exit::Unreachable && last_response.elapsed() < UNREACHABLE_MAX => {}
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks for backups of everything, and waits for that of control.
pub(in crate::commands) async fn back_up_control(api: &Api) -> Outcome<BackupResponse> {
    let request: BackupResponse = decode(&api.change(Method::POST, BACKUPS_PATH, None).await?)?;
    let result = poll(async || {
        let view: ControlBackupsView = api.get_as(BACKUPS_PATH).await?;
        Ok(outcome(request.asked_ms, view.tried_ms, &view.failure)
            .ok_or_else(|| "backing up control, and reading that back…".to_owned()))
    });
    result.await?.map(|()| request).map_err(|cause| {
        Failure::failed(format!("control is not backed up: {}", out::harmless(&cause)))
            .fix("`atoll doctor` says what to do")
    })
}

pub(super) async fn back_up(api: &Api, format: Format) -> Outcome {
    let request = back_up_control(api).await?;
    let name = |set: &VolumesView| {
        out::harmless(&format!("{}/{}/{} in {} ({})", set.org, set.app, set.service, set.region, set.id))
    };
    let result_of = |set: &VolumesView| {
        outcome(request.asked_ms, set.backup_tried_ms, &set.backup_failure).or_else(|| match set.state {
            VolumeState::Used | VolumeState::Free | VolumeState::Moving => {
                set.host_lost.then(|| Err(format!("host {} does not answer", set.host)))
            }
            _ => Some(Err(format!("the volumes are {}", set.state))),
        })
    };
    let mut detached_since = BTreeMap::new();
    let ended = poll(async || {
        let mut sets = api.list_as::<VolumesView>("/v1/volumes?all_orgs=true").await?;
        let nodes = api.list_as::<NodeView>("/v1/nodes").await?.into_iter();
        let since = |node: NodeView| {
            (node.name.clone(), detached_since.get(&node.name).copied().unwrap_or_else(Instant::now))
        };
        detached_since = nodes.filter(|node| node.state == NodeState::Detached).map(since).collect();
        for set in &mut sets {
            set.host_lost |=
                detached_since.get(&set.host).is_some_and(|at: &Instant| at.elapsed() > UNREACHABLE_MAX);
        }
        let (asked, others): (Vec<_>, Vec<_>) =
            sets.into_iter().partition(|set| request.volumes.contains(&set.id));
        let left = Vec::from_iter(asked.iter().filter(|set| result_of(set).is_none()).map(name));
        Ok(match left.first() {
            None => Ok((asked, others)),
            Some(first) => {
                Err(format!("backing up volumes: {} of {} left, such as {first}", left.len(), asked.len()))
            }
        })
    });
    let (asked, others) = ended.await?;
    for set in &others {
        let cause = match set.state {
            VolumeState::Used | VolumeState::Free | VolumeState::Moving => {
                "it has `backup = false`, is a preview, or is not deployed".to_owned()
            }
            _ => format!("these volumes are {}", set.state),
        };
        out::note(&format!("note: {} is left out: {cause}", name(set)));
    }
    for set in asked.iter().filter(|set| !set.backup_warning.is_empty()) {
        out::note(&format!(
            "warning: the backup of {} may be inconsistent: {}",
            name(set),
            out::harmless(&set.backup_warning)
        ));
    }
    let failures = Vec::from_iter(
        asked
            .iter()
            .filter_map(|set| Some(format!("{}: {}", name(set), out::harmless(&result_of(set)?.err()?)))),
    );
    if !failures.is_empty() {
        return Err(Failure::failed("control is backed up, but not all volumes are")
            .details(failures)
            .fix("remove the cause, and run this command again"));
    }
    match format {
        Format::Json => out::json(&json!(request)),
        Format::Table => {
            let which = if others.is_empty() { "all" } else { "the other" };
            out::note(&format!("done: control and {which} volumes ({}) are in the bucket", asked.len()));
        }
    }
    Ok(())
}

pub(super) async fn run(api: &Api, region_map: &[(RegionName, RegionName)], format: Format) -> Outcome {
    let view = resume(api, region_map).await?;
    if format == Format::Json {
        out::json(&json!(view));
    }
    report(&view)
}

/// Maps regions, repeats failed restores, and waits for all that the present hosts can do.
pub(in crate::commands) async fn resume(
    api: &Api,
    region_map: &[(RegionName, RegionName)],
) -> Outcome<RecoveryView> {
    let region_map =
        region_map.iter().map(|(lost, substitute)| (lost.to_string(), substitute.to_string())).collect();
    api.change(Method::POST, RECOVERY_PATH, Some(&json!(RecoveryRequest { region_map }))).await?;
    let mut last_restore = Instant::now();
    poll(async || {
        let view: RecoveryView = api.get_as(RECOVERY_PATH).await?;
        let restoring = view.volumes.iter().filter(|lost| lost.state == LostVolumesState::Restoring).count();
        if restoring > 0 {
            last_restore = Instant::now();
            return Ok(Err(format!("restoring volumes: {restoring} left; Ctrl-C leaves it to the platform")));
        }
        // A service may need a region that is still missing.
        let timeout = if view.missing_regions.is_empty() { START_TIMEOUT } else { PROGRESS_INTERVAL };
        Ok(match view.unhealthy_services.len() {
            count @ 1.. if last_restore.elapsed() < timeout => {
                let first = out::harmless(&view.unhealthy_services[0]);
Err(format!("starting services: {count} left, such as {first}; `atoll doctor` says if one waits for its owner"))
            }
            _ => Ok(view),
        })
    })
    .await
}

/// Says what is still missing. Fails if more servers alone would not bring it back.
pub(in crate::commands) fn report(view: &RecoveryView) -> Outcome {
    note_volumes(&view.volumes);
    view.warnings.iter().for_each(|warning| out::note(&format!("warning: {}", out::harmless(warning))));
    for region in view.missing_regions.iter().map(|region| out::harmless(region)) {
        out::note(&format!(
            "{region} has no server yet: run `atoll nodes add USER@HOST --region {region}`, or `atoll platform recover --map-region {region}=REGION`"
        ));
    }
    let unhealthy = out::harmless(&view.unhealthy_services.join(", "));
    if !unhealthy.is_empty() {
        out::note(&format!("warning: no healthy instance yet: {unhealthy}"));
    }
    let needed = Vec::from_iter(
        view.volumes.iter().filter(|lost| !lost.unused || lost.state == LostVolumesState::Failed),
    );
    let has = |state| needed.iter().any(|lost| lost.state == state);
    let (what, fix) = match () {
        () if has(LostVolumesState::Failed) => (
            "some volumes were not restored",
            "remove the cause, and run `atoll platform recover`; or, in the app's organization, choose a backup with `atoll backups restore ID`",
        ),
        () if has(LostVolumesState::NoBackup) => (
            "some volumes have no backup",
            "in the app's organization, `atoll volumes` lists any that a surviving host has; `atoll volumes remove ID --lost` replaces `no-backup` volumes with empty ones",
        ),
        () if !view.missing_regions.is_empty() => return Ok(()),
        () if !needed.is_empty() => {
            ("some volumes still wait", "add a server in their region with `atoll nodes add`")
        }
        () if !unhealthy.is_empty() => (
            "not all services do",
            "`atoll status APP` in the app's organization says why; `atoll platform recover` waits again",
        ),
        () if !view.volumes.is_empty() => {
            out::note(
                "warning: all services run, but the volumes above are not back. No instance needs them now; in the app's \
                 organization, `atoll volumes remove ID --lost` gives them up",
            );
            return Ok(());
        }
        () if !view.warnings.is_empty() => {
            out::note("all services run, but the owners of those above must check their data");
            return Ok(());
        }
        () => {
            out::note("the recovery is complete: all volumes are back, and all services run");
            return Ok(());
        }
    };
    Err(Failure::failed(format!("the platform runs, but {what}")).fix(fix))
}

pub(in crate::commands) fn note_volumes(volumes: &[LostVolumesView]) {
    const COLUMNS: [Column; 5] = [
        Column("SERVICE", "cluster"),
        Column("REGION", "region"),
        Column("VOLUMES", "id"),
        Column("BACKUP AGE", "age"),
        Column("STATE", "state"),
    ];
    let row = |LostVolumesView { id, cluster, region, backup_ms, state, .. }: &LostVolumesView| json!({ "cluster": cluster, "region": region, "id": id, "state": state, "age": backup_ms.map(|at_ms| out::age(unix_ms(), at_ms)) });
    if !volumes.is_empty() {
        out::note(&out::table_text(&COLUMNS, &Vec::from_iter(volumes.iter().map(row))));
    }
    for lost in volumes.iter().filter(|lost| !lost.detail.is_empty()) {
        out::note(&out::harmless(&format!("  {} in {}: {}", lost.cluster, lost.region, lost.detail)));
    }
}
