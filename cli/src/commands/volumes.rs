//! `atoll volumes`

pub(super) mod add;
pub(super) mod moves;
pub(super) mod progress;

use super::warnings::missing_advice;
use super::{api, api_to_change, ids, lists, retained_data};
use crate::api::decode_all;
use crate::api::{Api, encode};
use crate::args::{Global, VolumesArgs, VolumesCommand};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::states::{MoveState, VolumeState};
use atoll_api_types::volumes::VolumesView;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::Value;

const COLUMNS: [Column; 8] = [
    Column("ID", "id"),
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("VOLUMES", "volumes"),
    Column("HOST", "host"),
    Column("STATE", "state"),
    Column("BACKUP", "backup"),
    Column("AGE", "created_ms"),
];

pub(super) async fn run(args: VolumesArgs, global: &Global) -> Outcome {
    match args.command {
        _ if args.all_orgs && args.app.is_some() => {
            Err(Failure::usage("`--all-orgs` lists the volumes of all apps").fix("leave out the app"))
        }
        None | Some(VolumesCommand::List { .. }) => list(args.app, args.all_orgs, global).await,
        Some(_) if args.all_orgs => Err(Failure::usage("`--all-orgs` only lists volumes")),
        Some(VolumesCommand::Add(args)) => add::run(args, global).await,
        Some(VolumesCommand::Retained { app }) => retained_data::list(app, global).await,
        Some(VolumesCommand::Download { id, file }) => retained_data::save(&id, file, global).await,
        Some(VolumesCommand::Use { id }) => {
            let api = api_to_change(global)?;
            let path = format!("/v1/volumes/{}/use", encode(&whole_id(&api, &id).await?));
            let before: Vec<VolumesView> = api.list_as("/v1/volumes").await?;
            let used = api.change(Method::POST, &path, None).await?;
            let volumes: VolumesView = atoll_api_types::decode(&used)?;
            note_switch(&api, &volumes).await;
            super::warnings::note_quorum(&api, &volumes.app, Some(&volumes.service)).await;
            let is_sibling =
                |other: &VolumesView| other.app == volumes.app && other.service == volumes.service;
            let result = if !volumes.detail.is_empty() {
                &format!("warning: the volumes are kept, but {}", out::harmless(&volumes.detail))
            } else if before.iter().any(|other| is_sibling(other) && other.instance.is_some()) {
                let was_outdated =
                    before.iter().any(|set| set.id == volumes.id && set.state == VolumeState::Outdated);
                out::note(match was_outdated {
                    true => {
                        "the instance starts with the older data; the newer backup stays until it expires"
                    }
                    false => "an instance is being replaced by one that has them",
                });
                progress::healthy(&api, &volumes.app, &volumes.id, was_outdated).await?;
                "done: an instance runs with them"
            } else {
                "done: the service's next instance gets them"
            };
            progress::recoverable(&api, &volumes.app, &volumes.id).await?;
            if before.iter().any(|set| set.id == volumes.id && set.state == VolumeState::Replaced) {
                out::note(&out::harmless(&format!(
                    "note: their backup may be outdated for a while; `atoll backups create {}/{}` waits for a new one",
                    volumes.app, volumes.service
                )));
            }
            note_replaced(&api, &volumes, &before).await;
            out::note(result);
            if global.output == Format::Json {
                out::json(&used);
            }
            Ok(())
        }
        Some(VolumesCommand::Move(args)) => {
            let api = api_to_change(global)?;
            moves::run(&api, &whole_id(&api, &args.id).await?, &args, global).await
        }
        Some(VolumesCommand::Remove { id, lost }) => {
            let api = api_to_change(global)?;
            let id = whole_id(&api, &id).await?;
            let path = format!("/v1/volumes/{}?lost={lost}", encode(&id));
            let removed = api.change(Method::DELETE, &path, None).await?;
            let shown = out::harmless(&id);
            out::note(&match lost {
                true => format!("{shown} is given up; an instance that waited for it begins without data"),
                false => {
                    format!(
                        "the data of {shown} is being removed; `atoll volumes` shows when it is gone. If its host is \
                         gone for good, add `--lost`"
                    )
                }
            });
            if global.output == Format::Json {
                out::json(&removed);
            }
            Ok(())
        }
    }
}

/// Says why the backup of some volumes waits, if it does.
pub(super) fn queue_note(VolumesView { id, backup_queued, .. }: &VolumesView) -> Option<String> {
    (!backup_queued.is_empty())
        .then(|| format!("the backup of {} is queued: {}", out::cell(id), out::harmless(backup_queued)))
}

/// Warns if volumes lack some of the service's, or replace others whose instance control can't stop.
pub(super) async fn note_switch(api: &Api, new: &VolumesView) {
    let all = of_app(api, &new.app).await;
    for set in all.iter().filter(|set| set.id == new.id && !set.switch_warning.is_empty()) {
        out::note(&out::harmless(&format!(
            "warning: {}. The previous volumes keep it, and `atoll volumes use ID` returns to them",
            set.switch_warning
        )));
    }
    let is_elsewhere = |old: &VolumesView| old.state == VolumeState::Replaced && old.region != new.region;
    let is_peer =
        |set: &VolumesView| set.id != new.id && set.instance.is_some() && set.state != VolumeState::Replaced;
    let siblings = || all.iter().filter(|set| set.service == new.service);
    if siblings().any(is_peer) {
        out::note(
            "warning: the service's other instances keep their data. If they replicate, they may overwrite that of this one: to \
             take a cluster back, delete the app, restore every member, and deploy",
        );
    }
    if siblings().any(is_elsewhere) && siblings().any(is_peer) {
        out::note(
            "warning: in another region, an instance has another `$ATOLL_ADDRESS`. If the service's instances know each \
             other by address, introduce them again, as with CLUSTER MEET in Redis",
        );
    }
    let is_replaced = |old: &&VolumesView| old.state == VolumeState::Replaced && old.service == new.service;
    let lost = all.iter().filter(is_replaced).filter(|old| old.host_lost);
    for host in lost.map(|old| &old.host).collect::<std::collections::BTreeSet<_>>() {
        out::note(&out::harmless(&format!(
            "warning: control has lost contact with host {host}, so the previous instance may still run there. Until \
             that host hears of this change, clients that reach it, also with new connections through its own site, \
             write to the replaced volumes: have that host turned off"
        )));
    }
}

/// Warns that the writes to the volumes that were in use `before` are not in the `new` ones.
async fn note_replaced(api: &Api, new: &VolumesView, before: &[VolumesView]) {
    let was_used = |set: &&VolumesView| before.iter().any(|old| old.id == set.id && old.instance.is_some());
    let is_replaced = |set: &&VolumesView| set.state == VolumeState::Replaced && set.service == new.service;
    for VolumesView { id, host, service, .. } in
        of_app(api, &new.app).await.iter().filter(is_replaced).filter(was_used)
    {
        out::note(&out::harmless(&format!(
            "warning: `{service}` goes on without what it has written to the volumes {id}, which stay on {host}; \
             `atoll volumes use {id}` returns to them"
        )));
    }
}

/// Lists an app's volumes after a switch. That has succeeded, so a failure only costs the warnings.
async fn of_app(api: &Api, app: &str) -> Vec<VolumesView> {
    api.list_as(&format!("/v1/volumes?app={}", encode(app))).await.unwrap_or_default()
}

async fn whole_id(api: &Api, begins: &str) -> Outcome<String> {
    ids::object(api, "/v1/volumes", begins, "volume", "`atoll volumes` lists them").await
}

async fn list(app: Option<String>, all_orgs: bool, global: &Global) -> Outcome {
    let query = crate::api::query(&[("app", app), ("all_orgs", all_orgs.then(|| "true".to_owned()))]);
    let mut rows = api(global)?.list(&format!("/v1/volumes{query}")).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    let all: Vec<VolumesView> = decode_all(&rows)?;
    lists::for_people(&mut rows);
    for (row, volumes) in rows.iter_mut().zip(&all) {
        row["backup"] = match (volumes.backup_failure.as_str(), volumes.backup_ms) {
            ("", None) if !volumes.backup_queued.is_empty() => "queued".to_owned(),
            ("", Some(at_ms)) => format!("{} ago", out::age(unix_ms(), at_ms)),
            ("", None) => "none".to_owned(),
            (why, _) => format!("failed: {why}"),
        }
        .into();
    }
    let columns: Vec<Column> = all_orgs.then_some(Column("ORG", "org")).into_iter().chain(COLUMNS).collect();
    out::table(&columns, &rows, "no volumes; `[[service.NAME.volume]]` in atoll.toml makes one");
    all.iter().filter_map(queue_note).for_each(|note| out::note(&note));
    for now in
        all.iter().filter_map(|row| row.latest_move.as_ref()).filter(|now| now.state != MoveState::Done)
    {
        out::note(&format!("the move of {}: {}", out::cell(&now.volumes), moves::describe(now)));
    }
    for row in all.iter().filter(|row| row.state == VolumeState::Free && !row.detail.is_empty()) {
        out::note(&out::harmless(&format!("{} is not in use: {}", row.id, row.detail)));
    }
    for row in all.iter().filter(|row| row.state == VolumeState::Outdated) {
        out::note(&format!("error: {}", out::harmless(&row.detail)));
    }
    for row in all.iter().filter(|row| row.state == VolumeState::Missing) {
        out::note(&format!("error: {}; {}", out::cell(&row.detail), missing_advice(&out::cell(&row.app))));
    }
    Ok(())
}
