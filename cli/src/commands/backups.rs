//! `atoll backups`

mod download;
mod inconsistency;
pub(super) mod point_in_time;
mod restore;

use super::volumes::progress::{recoverable, wait};
use super::{api, api_to_change, ids, lists};
use crate::api::{Api, encode};
use crate::args::{BackupsArgs, BackupsCommand, Global};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::apps::ServiceView;
use atoll_api_types::decode;
use atoll_api_types::states::VolumeState;
use atoll_api_types::volumes::{BackupResponse, BackupView, BackupsRemoved, RestoreTest, VolumesView};
use atoll_model::size::format_size;
use http::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

const COLUMNS: [Column; 10] = [
    Column("ID", "id"),
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("VOLUMES", "volumes_id"),
    Column("FILES", "files"),
    Column("SIZE", "bytes"),
    Column("AGE", "created_ms"),
    Column("VERIFIED", "verified"),
    Column("VOLUMES STATE", "volumes_state"),
    Column("REGION", "region"),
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
        Some(BackupsCommand::Download { id, file, salvage }) => {
            download::run(&id, file, salvage, global).await
        }
        Some(BackupsCommand::Restore { id, at: None, to }) => restore::run(&id, None, to, global).await,
        Some(BackupsCommand::Restore { id, at: Some(at), to }) => {
            let (backup, until_ms) = point_in_time::choose(&id, &at, global).await?;
            restore::run(&backup, Some(until_ms), to, global).await
        }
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
    // Volumes whose restore has failed have that cause in the same field.
    for set in volumes.iter().filter(|set| set.backup_tried_ms.is_some()) {
        for (task, cause) in [("backup", &set.backup_failure), ("verification", &set.verification_failure)] {
            if !cause.is_empty() {
                let VolumesView { id, app, service, .. } = set;
                out::note(&out::harmless(&format!(
                    "warning: {app}/{service}: the last {task} of volumes {id} failed: {cause}"
                )));
            }
        }
    }
    lists::for_people(&mut rows);
    out::table(&COLUMNS, &rows, "no backups yet; `atoll backups create APP/SERVICE` makes one now");
    Ok(())
}

async fn create(of: &str, global: &Global) -> Outcome {
    let (app, service) = super::support::app_and_service(of)?;
    let api = api_to_change(global)?;
    let asked = back_up(&api, app, service).await?;
    match global.output {
        Format::Json => out::json(&asked),
        Format::Table => out::note("done; `atoll backups` lists them"),
    }
    Ok(())
}

/// Backs a service's volumes up, and waits for that. Returns control's response to the request.
pub(super) async fn back_up(api: &Api, app: &str, service: &str) -> Outcome<Value> {
    let path = format!("/v1/apps/{}/services/{}/backups", encode(app), encode(service));
    let asked = api.change(Method::POST, &path, None).await?;
    let BackupResponse { volumes: sets, asked_ms } = decode(&asked)?;
    note_missing(api, (app, service), &sets).await;
    out::note(&match sets.len() {
        1 => "backing up the volumes of 1 instance".to_owned(),
        count => format!("backing up the volumes of {count} instances"),
    });
    let (start, last_note) = (Instant::now(), Cell::new(None));
    for set in &sets {
        wait(api, app, set, async |volumes| {
            let result = outcome(asked_ms, volumes.backup_tried_ms, &volumes.backup_failure);
            if let Some(note) = super::volumes::queue_note(volumes).filter(|_| result.is_none())
                && last_note.replace(Some(note.clone())).as_ref() != Some(&note)
            {
                out::note(&note);
            }
            if result.is_none() && volumes.instance.is_none() && is_removed(api, app, service).await {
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
        recoverable(api, app, set).await?;
    }
    inconsistency::note_newest(api, app, &sets).await;
    Ok(asked)
}

/// The id of a service's newest backup.
pub(super) async fn newest(api: &Api, app: &str, service: &str) -> Outcome<String> {
    let all: Vec<BackupView> = api.list_as(&format!("/v1/backups?app={}", encode(app))).await?;
    let newest =
        all.into_iter().filter(|backup| backup.service == service).max_by_key(|backup| backup.created_ms);
    newest.map(|backup| backup.id).ok_or_else(|| Failure::failed(format!("{app}/{service} has no backup")))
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
        let output = test.iter().flat_map(|test| &test.output).map(|line| out::plain(line));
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
        Format::Table => out::note("done: every file in the backups of those volumes matches its checksum"),
    }
    Ok(())
}
