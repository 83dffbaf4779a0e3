//! `atoll run` and `atoll jobs`

use super::{api, api_to_change, ids, interrupted, lists, logs, warnings};
use crate::api::{Api, encode};
use crate::args::{Global, JobsArgs, JobsCommand, RunArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::jobs::{JobReport, JobView};
use atoll_api_types::states::JobState;
use http::Method;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

const COLUMNS: [Column; 8] = [
    Column("ID", "id"),
    Column("APP", "app"),
    Column("SERVICE", "service"),
    Column("COMMAND", "command"),
    Column("STATE", "state"),
    Column("REGION", "region"),
    Column("AGE", "created_ms"),
    Column("STARTED BY", "by"),
];
/// How often a job's state is asked for while it has no output to follow.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// Every job waits a moment for its host.
const QUEUED_AFTER: Duration = Duration::from_secs(2);
/// Added to a signal's number for the exit code, as shells do.
const SIGNAL_BASE: i32 = 128;

/// Runs a command, shows its output, and exits with its status.
pub(super) async fn run(args: RunArgs, global: &Global) -> Outcome<ExitCode> {
    let of = super::service_selection::resolve(args.of.as_deref(), global).await?;
    let (app, service) = super::support::app_and_service(&of)?;
    let api = api_to_change(global)?;
    let path = format!("/v1/apps/{}/services/{}/jobs", encode(app), encode(service));
    let input = json!({ "run": args.command, "region": args.region });
    let job = api.change(Method::POST, &path, Some(&input)).await?;
    let view: JobView = decode(&job)?;
    warnings::note_overlap(&api, &view).await;
    warnings::note_temporary_volumes(&api, &view).await;
    let id = out::harmless(&view.id);
    if args.detach {
        out::note(&format!("started; `atoll jobs show {id}` shows how it goes"));
        match global.output {
            Format::Json => out::json(&job),
            Format::Table => out::data(&id),
        }
        return Ok(ExitCode::SUCCESS);
    }
    out::note(&format!("job {id}"));
    let ended = tokio::select! {
        ended = follow(&api, app, &id, global.output, false) => ended?,
        _ = tokio::signal::ctrl_c() => {
            out::note(&format!("\ndetached; it continues. `atoll jobs stop {id}` stops it"));
            return Err(interrupted());
        }
    };
    if global.output == Format::Json {
        out::json(&ended);
    }
    let ended: JobView = decode(&ended)?;
    match (ended.status, ended.signal) {
        (Some(status), _) => Ok(ExitCode::from(u8::try_from(status).unwrap_or(1))),
        (None, Some(signal)) => {
            out::note(&format!("ended by signal {signal}"));
            Ok(ExitCode::from(u8::try_from(SIGNAL_BASE.saturating_add(signal)).unwrap_or(1)))
        }
        (None, None) => Err(Failure::failed(format!("it has no result: {}", out::cell(&ended.why)))),
    }
}

/// Prints what a job writes until it has ended. Returns its report. A restart of control is waited for.
/// With `as_notes`, the lines go to standard error.
pub(super) async fn follow(api: &Api, app: &str, id: &str, format: Format, as_notes: bool) -> Outcome<Value> {
    let path = format!("/v1/jobs/{}", encode(id));
    // The report has the output too.
    let mut is_shown = format == Format::Json;
    let mut has_printed = is_shown;
    let mut is_away = false;
    let (start, mut queue_reason) = (std::time::Instant::now(), None);
    loop {
        match api.get(&path).await.and_then(|report| Ok((decode::<JobView>(&report)?, report))) {
            Err(failure) if failure.exit == Exit::Unreachable => {
                if !std::mem::replace(&mut is_away, true) {
                    out::note("control can't be reached; the job goes on, and this waits for its end");
                }
            }
            Err(failure) => return Err(failure),
            Ok((job, _)) if job.state != JobState::Waiting && !is_shown => {
                is_shown = true;
                let outcome;
                (has_printed, outcome) = logs::follow_job(api, app, id, as_notes).await;
                if let Err(failure) = outcome {
                    let why = out::harmless(&failure.what);
                    out::note(&format!(
                        "its output can't be followed: {why}; `atoll jobs show {id}` has the end of it"
                    ));
                }
                continue;
            }
            Ok((job, report)) if job.ended_ms.is_some() => {
                // Its host may have forgotten it while control was away.
                for line in decode::<JobReport>(&report)?.output.iter().filter(|_| !has_printed) {
                    match as_notes {
                        true => out::note(&format!("  {}", out::plain(&line.line))),
                        false => out::data(&out::written(&line.line)),
                    }
                }
                return Ok(report);
            }
            Ok((job, _)) => {
                is_away = false;
                if start.elapsed() > QUEUED_AFTER && job.queued != queue_reason {
                    queue_reason = job.queued;
                    queue_reason
                        .iter()
                        .for_each(|why| out::note(&format!("  queued: {}", out::harmless(why))));
                }
            }
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

pub(super) async fn jobs(args: JobsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(JobsCommand::List { .. }) => {
            let path = match args.app {
                Some(app) => format!("/v1/jobs?app={}", encode(&app)),
                None => "/v1/jobs".to_owned(),
            };
            let mut rows = api(global)?.list(&path).await?;
            if global.output == Format::Json {
                out::json(&Value::Array(rows));
                return Ok(());
            }
            rows.iter_mut().try_for_each(for_people)?;
            lists::for_people(&mut rows);
            out::table(&COLUMNS, &rows, "no jobs; `atoll run APP/SERVICE -- COMMAND` starts one");
            Ok(())
        }
        Some(JobsCommand::Show { id }) => {
            let api = api(global)?;
            let id = whole_id(&api, &id).await?;
            let mut job = api.get(&format!("/v1/jobs/{}", encode(&id))).await?;
            if global.output == Format::Json {
                out::json(&job);
                return Ok(());
            }
            for line in decode::<JobReport>(&job)?.output {
                out::data(&out::written(&line.line));
            }
            for_people(&mut job)?;
            out::note(&format!("{}  {}", out::cell(&job["command"]), out::cell(&job["state"])));
            Ok(())
        }
        Some(JobsCommand::Stop { id, force }) => {
            let api = api_to_change(global)?;
            let stopped = stop(&api, &whole_id(&api, &id).await?, force).await?;
            if global.output == Format::Json {
                out::json(&stopped);
            }
            Ok(())
        }
    }
}

/// Stops a job, and waits until its host confirms that. Returns the job.
async fn stop(api: &Api, id: &str, force: bool) -> Outcome<Value> {
    let query = if force { "?force=true" } else { "" };
    let mut job = api.change(Method::DELETE, &format!("/v1/jobs/{}{query}", encode(id)), None).await?;
    let JobView { app, stopping, .. } = decode(&job)?;
    if !stopping {
        out::note(match force {
            true => {
                "warning: nothing waits for this job any more, but its program may run until its host has stopped it"
            }
            false => "stopped; its program gets its stop signal, and SIGKILL if it goes on",
        });
        return Ok(job);
    }
    out::note("its program gets its stop signal, and SIGKILL if it goes on; waiting for its end…");
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        // The job of a deleted app is gone once it has stopped.
        let jobs = api.list_as::<JobView>(&format!("/v1/jobs?app={}", encode(&app))).await?;
        let view = jobs.into_iter().find(|job| job.id == id).unwrap_or_default();
        if !view.stopping {
            out::note("stopped");
            if let Some(fields) = job.as_object_mut() {
                fields.retain(|name, _| name != "stopping" && name != "host_lost");
            }
            return Ok(job);
        }
        if view.host_lost {
            let id = out::harmless(id);
            return Err(Failure::failed(format!("job {id} may still run: control has lost contact with its host")).fix(format!(
                "it stops when the host is back, and its schedule waits for that; if you accept an overlap, run `atoll jobs stop --force {id}`"
            )));
        }
    }
}

async fn whole_id(api: &Api, begins: &str) -> Outcome<String> {
    ids::object(api, "/v1/jobs", begins, "job", "`atoll jobs` lists them").await
}

/// Adds the command in one line, and how it ended.
fn for_people(row: &mut Value) -> Outcome {
    let job: JobView = decode(row)?;
    row["command"] = job.run.join(" ").into();
    if job.by.is_empty() {
        row["by"] = "schedule".into();
    }
    let how = match (job.status, job.signal) {
        _ if job.host_lost => "unknown: its host is gone".to_owned(),
        _ if job.stopping => format!("stopping: {}", job.why),
        _ if !job.why.is_empty() => format!("failed: {}", job.why),
        (Some(status), _) if status > 0 => format!("failed: status {status}"),
        (None, Some(signal)) => format!("failed: signal {signal}"),
        _ => return Ok(()),
    };
    row["state"] = how.into();
    Ok(())
}
