//! `atoll release`: shows releases, and lets people take part in them.

use super::{api, api_to_change};
use crate::api::encode;
use crate::args::{Global, ReleaseCommand, ReleaseOfArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::deploys::ReleaseView;
use atoll_api_types::states::ReleaseState;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::{Value, json};

const COLUMNS: [Column; 8] = [
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("REVISION", "number|revision"),
    Column("STATE", "state"),
    Column("SHARE", "share"),
    Column("STEP", "step"),
    Column("SINCE", "since_ms"),
    Column("NOTE", "note"),
];
/// How long `atoll status` mentions an abort.
const ABORT_SHOWN_MS: u64 = 86_400_000;

pub(super) async fn run(command: ReleaseCommand, global: &Global) -> Outcome {
    match command {
        ReleaseCommand::Status { app } => list(app, global).await,
        ReleaseCommand::Pause(of) => order("pause", of, global).await,
        ReleaseCommand::Resume(of) => order("resume", of, global).await,
        ReleaseCommand::Promote(of) => order("promote", of, global).await,
        ReleaseCommand::Abort(of) => order("abort", of, global).await,
    }
}

async fn list(app: Option<String>, global: &Global) -> Outcome {
    let path = match app {
        Some(app) => format!("/v1/releases?app={}", encode(&app)),
        None => "/v1/releases".to_owned(),
    };
    let mut rows = api(global)?.list(&path).await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    for row in &mut rows {
        if let ReleaseView { step: Some(step), steps, .. } = decode(row)? {
            row["step"] = format!("{step} of {steps}").into();
        }
    }
    super::lists::for_people(&mut rows);
    out::table(
        &COLUMNS,
        &rows,
        "no releases; a service has them with `[service.NAME.release]` in its manifest",
    );
    Ok(())
}

/// Notes an app's releases that have not ended or were aborted, which its finished deploy does not show.
pub(super) async fn note_unfinished(api: &crate::api::Api, app: &str) -> Outcome {
    // COMPAT(7e089ae): its control has no releases.
    let response = api.get_if_known(&format!("/v1/releases?app={}", encode(app))).await?.unwrap_or_default();
    for release in response.as_array().into_iter().flatten() {
        let ReleaseView { service, state, share, note, since_ms, .. } = decode(release)?;
        if state == ReleaseState::Aborted && unix_ms().saturating_sub(since_ms) < ABORT_SHOWN_MS {
            let age = out::age(unix_ms(), since_ms);
            out::note(&out::harmless(&format!("note: a release of {service} was aborted {age} ago: {note}")));
        }
        if !matches!(state, ReleaseState::Promoted | ReleaseState::Aborted) {
            let separator = if note.is_empty() { "" } else { ": " };
            out::note(&out::harmless(&format!(
                "note: the release of {service} is {state}, at {share}{separator}{note}"
            )));
        }
    }
    Ok(())
}

async fn order(action: &str, args: ReleaseOfArgs, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let of = match args.of {
        Some(of) if of.contains('/') => of,
        named => the_only_one(&api, named.or_else(super::support::app_of_this_folder)).await?,
    };
    let (app, service) = super::support::app_and_service(&of)?;
    let path = format!("/v1/apps/{}/services/{}/release", encode(app), encode(service));
    let answer = api.change(Method::POST, &path, Some(&json!({ "action": action }))).await;
    let answer = answer.map_err(|failure| super::support::busy_fix(failure, app))?;
    let done = match action {
        "pause" => "is paused: the new revision keeps its share",
        "resume" => "goes on",
        "promote" => "takes over: `atoll status` shows its instances",
        _ => "is ended: the previous revision gets all requests",
    };
    out::note(&format!("the release of {} {done}", out::harmless(&of)));
    if action == "abort" {
        // It says what became of the domains' settings.
        out::note(&out::harmless(&decode::<ReleaseView>(&answer)?.note));
    }
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

/// The service of an app whose release is under way.
async fn the_only_one(api: &crate::api::Api, app: Option<String>) -> Outcome<String> {
    let app = app.ok_or_else(|| Failure::usage("which service?").fix("name it, such as shop/web"))?;
    let rows: Vec<ReleaseView> = api.list_as(&format!("/v1/releases?app={}", encode(&app))).await?;
    let is_under_way =
        |row: &&ReleaseView| !matches!(row.state, ReleaseState::Promoted | ReleaseState::Aborted);
    let services: Vec<&str> = rows.iter().filter(is_under_way).map(|row| row.service.as_str()).collect();
    match services.as_slice() {
        [only] => Ok(format!("{app}/{only}")),
        [] => Err(Failure::failed(format!("no release of {} is under way", out::harmless(&app)))),
        several => Err(Failure::usage("which service?").fix(format!("name one of {}", several.join(", ")))),
    }
}

/// Tells after a deploy which of its services are still being released.
pub(super) async fn note_under_way(api: &crate::api::Api, app: &str) {
    // The deploy is done: a failure here must not look like its failure.
    let Ok(rows) = api.list_as::<ReleaseView>(&format!("/v1/releases?app={}", encode(app))).await else {
        return;
    };
    for row in rows.iter().filter(|row| row.state == ReleaseState::Running) {
        let (app, service) = (out::harmless(app), out::cell(&row.service));
        let (share, number) = (out::cell(&row.share), out::cell(&row.number));
        let outlook = if share == "100%" { "" } else { ", and more as it proves itself" };
        out::note(&format!(
            "{app}/{service}  revision {number} gets {share} of the requests{outlook}: `atoll release status {app}`"
        ));
    }
}
