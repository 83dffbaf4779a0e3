//! `atoll backups`

mod download;
mod inconsistency;

use super::volumes::progress::{healthy, recoverable, wait};
use super::{api, api_to_change, ids, lists};
use crate::api::{Api, encode};
use crate::args::{BackupsArgs, BackupsCommand, Global};
use crate::failure::{Exit, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::apps::ServiceView;
use atoll_api_types::decode;
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::{BackupResponse, BackupView, BackupsRemoved, RestoreTest, VolumesView};
use atoll_model::size::format_size;
use http::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

const COLUMNS: [Column; 9] = [
    Column("ID", "id"),
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("VOLUMES", "volumes_id"),
    Column("FILES", "files"),
    Column("SIZE", "bytes"),
    Column("AGE", "created_ms"),
    Column("VERIFIED", "verified"),
    Column("VOLUMES STATE", "volumes_state"),
];
/// How long a backup waits for a host that may only be restarting.
const HOST_TIMEOUT: Duration = Duration::from_secs(30);
/// Characters of an id that people need.
const SHORT: usize = 8;

pub(super) async fn run(args: BackupsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(BackupsCommand::List { .. }) => list(args.app, global).await,
        Some(BackupsCommand::Create { of }) => {
            create(&super::service_selection::resolve(Some(&of), global).await?, global).await
        }
        Some(BackupsCommand::Verify { of }) => {
            verify(&super::service_selection::resolve(Some(&of), global).await?, global).await
        }
        Some(BackupsCommand::Download { id, file }) => download::run(&id, file, global).await,
        Some(BackupsCommand::Restore { id, to }) => restore(&id, to, global).await,
        Some(BackupsCommand::Remove { volumes, force }) => {
            let api = api_to_change(global)?;
            let query = if force { "?force=true" } else { "" };
            let path = format!("/v1/backups/{}{query}", encode(&volumes_of(&api, &volumes).await?));
            let removed = api.change(Method::DELETE, &path, None).await?;
            let BackupsRemoved { removed: count, deferred, .. } = decode(&removed)?;
            out::note(&match deferred {
                true => format!(
                    "{count} backups stay until the volumes that are restored from them have their own, which is made \
                     as soon as their service is deployed; `atoll volumes` shows it, and --force does not wait for it"
                ),
                false => format!("{count} backups are being removed"),
            });
            if global.output == Format::Json {
                out::json(&removed);
            }
            Ok(())
        }
    }
}

/// Finds the volumes with backups whose id starts with `begins`. They may be gone themselves.
async fn volumes_of(api: &Api, begins: &str) -> Outcome<String> {
    if ids::is_whole(begins) {
        return Ok(begins.to_owned());
    }
    let kept: Vec<BackupView> = api.list_as("/v1/backups").await?;
    let of: BTreeSet<&str> = kept.iter().map(|backup| backup.volumes_id.as_str()).collect();
    let rows: Vec<Value> = of.into_iter().map(|id| json!({ "id": id })).collect();
    ids::one(&rows, begins, "volume with backups", "`atoll backups` lists them")
}

async fn list(app: Option<String>, global: &Global) -> Outcome {
    let query = app.map(|app| format!("?app={}", encode(&app))).unwrap_or_default();
    let api = api(global)?;
    let mut rows = api.list(&format!("/v1/backups{query}")).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    let volumes: Vec<VolumesView> = api.list_as(&format!("/v1/volumes{query}")).await?;
    let states = BTreeMap::from_iter(volumes.iter().map(|set| (&set.id, &set.state)));
    for row in &mut rows {
        let backup: BackupView = decode(row)?;
        row["volumes_state"] =
            states.get(&backup.volumes_id).map_or_else(|| json!("gone"), |state| json!(state));
        row["id"] = backup.id.chars().take(SHORT).collect::<String>().into();
        if !backup.warning.is_empty() {
            row["verified"] = json!(if backup.verified { "checksums only" } else { "no" });
            inconsistency::note(&backup);
        }
        row["bytes"] = format_size(backup.bytes).into();
    }
    lists::for_people(&mut rows);
    out::table(&COLUMNS, &rows, "no backups yet; `atoll backups create APP/SERVICE` makes one now");
    Ok(())
}

async fn create(of: &str, global: &Global) -> Outcome {
    let (app, service) = super::support::app_and_service(of)?;
    let api = api_to_change(global)?;
    let path = format!("/v1/apps/{}/services/{}/backups", encode(app), encode(service));
    let asked = api.change(Method::POST, &path, None).await?;
    let BackupResponse { volumes: sets, asked_ms } = decode(&asked)?;
    note_missing(&api, (app, service), &sets).await;
    out::note(&match sets.len() {
        1 => "backing up the volumes of 1 instance".to_owned(),
        count => format!("backing up the volumes of {count} instances"),
    });
    let start = Instant::now();
    for set in &sets {
        wait(&api, app, set, async |volumes| {
            let result = outcome(asked_ms, volumes.backup_tried_ms, &volumes.backup_failure);
            if result.is_none() && volumes.instance.is_none() && is_removed(&api, app, service).await {
                return Some(Err(format!("{app}/{service} is not deployed: the backup follows its next deploy")));
            }
            let result = result.or_else(|| {
                (volumes.host_lost && start.elapsed() > HOST_TIMEOUT).then(|| {
                    Err(format!(
                        "host {} does not answer, so the volumes {set} are backed up only when it returns; `atoll \
                         volumes` shows the backups of the others",
                        volumes.host
                    ))
                })
            })?;
            if !volumes.verification_failure.is_empty() {
                out::note("warning: their last verification has failed: run `atoll backups verify` again");
            }
            Some(result)
        })
        .await?;
        recoverable(&api, app, set).await?;
    }
    inconsistency::note_newest(&api, app, &sets).await;
    match global.output {
        Format::Json => out::json(&asked),
        Format::Table => out::note("done; `atoll backups` lists them"),
    }
    Ok(())
}

/// Control keeps the request of a service that is not deployed, since only its manifest says how to back it up.
async fn is_removed(api: &Api, app: &str, service: &str) -> bool {
    let services = api.list_as::<ServiceView>(&format!("/v1/services?app={}", encode(app))).await;
    services.is_ok_and(|all| all.iter().all(|view| view.service != service))
}

/// Warns of the volumes that control has left out of a request, because a recovery has not brought them back.
async fn note_missing(api: &Api, (app, service): (&str, &str), asked: &[String]) {
    let all: Vec<VolumesView> =
        api.list_as(&format!("/v1/volumes?app={}", encode(app))).await.unwrap_or_default();
    let missing = all.iter().filter(|set| set.service == service && set.state == VolumeState::Missing);
    for set in missing.filter(|set| !asked.contains(&set.id)) {
        out::note(&format!("warning: left out: {}", out::harmless(&set.detail)));
    }
}

/// The result of the first attempt since a request; `None` until that has ended. Both times are control's.
pub(super) fn outcome(asked_ms: u64, tried_ms: Option<u64>, failure: &str) -> Option<Result<(), String>> {
    (tried_ms? >= asked_ms).then(|| if failure.is_empty() { Ok(()) } else { Err(failure.to_owned()) })
}

async fn verify(of: &str, global: &Global) -> Outcome {
    let (app, service) = super::support::app_and_service(of)?;
    let api = api_to_change(global)?;
    let path = format!("/v1/apps/{}/services/{}/backups/verify", encode(app), encode(service));
    let mut response = api.change(Method::POST, &path, None).await?;
    let BackupResponse { volumes: sets, asked_ms } = decode(&response)?;
    for set in &sets {
        out::note(&format!("reading the backups of volumes {}", out::harmless(set)));
        let test = OnceLock::new();
        let result = wait(&api, app, set, async |volumes| {
            let is_gone =
                volumes.backup_ms.is_none().then(|| Err("the storage has none of their backups".to_owned()));
            is_gone.or_else(|| {
                let result = outcome(asked_ms, volumes.verification_tried_ms, &volumes.verification_failure)?;
                test.get_or_init(|| volumes.restore_test.clone());
                Some(result)
            })
        })
        .await;
        let test = test.into_inner().flatten();
        let output = test.iter().flat_map(|test| &test.output).map(|line| out::harmless(line).to_string());
        result.map_err(|failure| failure.details(output))?;
        match &test {
            Some(RestoreTest { healthy: None, cause, .. }) => {
                out::note(&format!(
                    "warning: the database was not started on its backup: {}",
                    out::harmless(cause)
                ));
            }
            Some(_) => out::note("the database became healthy on a copy of the newest one"),
            None => {}
        }
        response["restore_tests"][set] = json!(test);
    }
    inconsistency::note_newest(&api, app, &sets).await;
    match global.output {
        Format::Json => out::json(&response),
        Format::Table => out::note("done: every file of every backup matches its checksum"),
    }
    Ok(())
}

async fn restore(id: &str, to: Option<String>, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let path = format!("/v1/backups/{}/restore{}", encode(id), crate::api::query(&[("to", to.clone())]));
    let mut response = api.change(Method::POST, &path, None).await?;
    let VolumesView { id: set, app, host, service, region, detail, .. } = decode(&response)?;
    out::note(&format!(
        "host {} gets the data, in new volumes {}",
        out::harmless(&host),
        out::harmless(&set)
    ));
    inconsistency::note_backup(&api, id).await;
    // COMPAT(3a0bc0ae)
    if to.as_ref().is_some_and(|to| *to != host && *to != region) {
        out::note("warning: control is of an earlier version, and ignores --to");
    }
    let may_relocate = to.is_some() && detail.is_empty();
    let is_sibling =
        |other: &VolumesView| other.service == service && (other.region == region || may_relocate);
    let all: Vec<VolumesView> = api.list_as(&format!("/v1/volumes?app={}", encode(&app))).await?;
    // Also an instance that waits for missing data gets the new volumes.
    let runs = all.iter().any(|other| other.instance.is_some() && is_sibling(other));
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
        healthy(&api, &app, &set).await.map_err(|failure| {
            failure.fix(format!(
                "`atoll logs {}` says why. The previous volumes are `replaced` in `atoll volumes`, and \
                 `atoll volumes use ID` returns to them",
                out::harmless(&app)
            ))
        })?;
    }
    recoverable(&api, &app, &set).await?;
    super::volumes::note_lost_volumes(&api, &decode(&response)?).await;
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
