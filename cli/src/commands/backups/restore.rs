//! `atoll backups restore`

use super::inconsistency;
use crate::api::{Api, encode};
use crate::args::Global;
use crate::commands::api_to_change;
use crate::commands::volumes::note_switch;
use crate::commands::volumes::progress::{CRASHES, healthy, recoverable, wait};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::apps::AppStatus;
use atoll_api_types::decode;
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::{BackupView, VolumesView};
use http::Method;
use serde_json::json;
use std::sync::OnceLock;

pub(super) async fn run(id: &str, until_ms: Option<u64>, to: Option<String>, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let path = format!(
        "/v1/backups/{}/restore{}",
        encode(id),
        crate::api::query(&[("to", to.clone()), ("until_ms", until_ms.map(|ms| ms.to_string()))])
    );
    let mut response = api.change(Method::POST, &path, None).await?;
    let VolumesView { id: set, app, host, service, region, detail, .. } = decode(&response)?;
    out::note(&format!(
        "host {} gets the data, in new volumes {}",
        out::harmless(&host),
        out::harmless(&set)
    ));
    inconsistency::note_backup(&api, id).await;
    let status = crate::commands::warnings::note_quorum(&api, &app, Some(&service)).await;
    if status.clustered_services.contains(&service) {
        out::note(
            "warning: if it is a member of a cluster, it may get its peers' newer data back, or replace theirs with \
             the backup's. To take the whole cluster back, delete the app, restore a backup of every member, and deploy",
        );
    }
    if to.as_ref().is_some_and(|to| *to != host && *to != region) {
        out::note(&format!(
            "warning: the data goes to {}: a recovery has mapped the region, or an earlier control ignores --to",
            out::harmless(&region)
        ));
    }
    let may_relocate = to.is_some() && detail.is_empty();
    let is_sibling =
        |other: &VolumesView| other.service == service && (other.region == region || may_relocate);
    let all: Vec<VolumesView> = api.list_as(&format!("/v1/volumes?app={}", encode(&app))).await?;
    // Also an instance that waits for missing data gets the new volumes.
    let runs = all.iter().any(|other| other.instance.is_some() && is_sibling(other))
        && !is_deleted(&api, &app).await;
    let unused = OnceLock::new();
    let restored = wait(&api, &app, &set, async |volumes| match volumes.state {
        VolumeState::Restoring if volumes.backup_failure.is_empty() => None,
        VolumeState::Restoring => Some(Err(volumes.backup_failure.clone())),
        VolumeState::Replaced | VolumeState::Removing => {
            Some(Err("the restored volumes were replaced or given up; `atoll events` may say why".to_owned()))
        }
        VolumeState::Free if !volumes.detail.is_empty() => {
            unused.get_or_init(|| volumes.detail.clone());
            Some(Ok(()))
        }
        // The service's next instance gets them.
        VolumeState::Free if runs => None,
        _ => Some(Ok(())),
    });
    restored.await.map_err(|failure| match failure.exit {
        Exit::Failed => {
            failure.fix("the service keeps its present data; remove the cause, and run this command again")
        }
        _ => failure.fix("the restore goes on; `atoll events` shows how it ends"),
    })?;
    let detail = unused.into_inner().unwrap_or(detail);
    let runs = runs && detail.is_empty();
    if runs {
        note_unused_source(&api, id, &all).await;
        if let Err(failure) = healthy(&api, &app, &set, false).await {
            let mut in_use = all.iter().filter(|other| other.instance.is_some() && is_sibling(other));
            // A replay that fails has opened no port, so going back loses nothing.
            let previous = in_use.next().filter(|_| {
                until_ms.is_some() && failure.what.starts_with(CRASHES) && in_use.next().is_none()
            });
            return Err(go_back(&api, &app, (&set, previous), failure).await);
        }
    }
    recoverable(&api, &app, &set).await?;
    note_switch(&api, &decode(&response)?).await;
    if runs {
        crate::commands::warnings::note_after_deploy(&api, &app, atoll_os::clock::unix_ms()).await;
    }
    if !detail.is_empty() {
        out::note(&format!(
            "warning: the data is restored into the volumes {}, but {}",
            out::harmless(&set),
            out::harmless(&detail)
        ));
        response["detail"] = json!(detail);
    }
    match global.output {
        Format::Json => out::json(&response),
        Format::Table if runs => out::note(
            "done: an instance runs with them. The previous volumes stay as `replaced`, until `atoll volumes remove`",
        ),
        Format::Table if !detail.is_empty() => {}
        Format::Table => out::note("done: the service's next instance gets them"),
    }
    Ok(())
}

/// A deleted app keeps an instance on a lost host, which gets no successor.
async fn is_deleted(api: &Api, app: &str) -> bool {
    let status = api.get_as::<AppStatus>(&format!("/v1/status/{}", encode(app))).await;
    status.is_ok_and(|status| status.deploy.is_some_and(|deploy| deploy.delete))
}

/// Returns to the previous volumes, if they are given, and completes the failure of the restore.
async fn go_back(
    api: &Api,
    app: &str,
    (restored, previous): (&str, Option<&VolumesView>),
    failure: Failure,
) -> Failure {
    let logs = format!("`atoll logs {}` says why", out::harmless(app));
    if let Some(VolumesView { id, .. }) = previous {
        out::note(&format!("the service does not start; returning to the volumes {}", out::harmless(id)));
        let switch = api.change(Method::POST, &format!("/v1/volumes/{}/use", encode(id)), None).await;
        if switch.is_ok() && healthy(api, app, id, false).await.is_ok() {
            return failure.fix(format!(
                "{logs}. The service runs with its previous data again. If the restored data needs an earlier version of the \
                 program, run `atoll volumes use {}`, and deploy that version when it has failed to start",
                out::harmless(restored)
            ));
        }
    }
    failure.fix(format!("{logs}. The previous volumes are `replaced` in `atoll volumes`, and `atoll volumes use ID` returns to them"))
}

/// Warns if an instance gets the backup of volumes that none had. `volumes` are from before the restore.
async fn note_unused_source(api: &Api, id: &str, volumes: &[VolumesView]) {
    // The data is restored, whatever becomes of this.
    let backups: Vec<BackupView> = api.list_as("/v1/backups").await.unwrap_or_default();
    let source = backups.iter().find(|backup| backup.id.starts_with(id)).map(|backup| &backup.volumes_id);
    if volumes
        .iter()
        .any(|set| Some(&set.id) == source && set.state == VolumeState::Free && !set.detail.is_empty())
    {
        out::note(
            "warning: this backup is of volumes that were not in use, and it replaces the data of a running instance",
        );
    }
}
