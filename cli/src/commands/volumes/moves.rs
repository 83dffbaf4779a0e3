//! Follows moves of volumes, for `atoll volumes move` and `atoll drain --move-volumes`.

use crate::api::{Api, encode};
use crate::args::{Global, VolumeMoveArgs};
use crate::commands::interrupted;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::states::MoveState;
use atoll_api_types::volumes::{VolumeMoveView, VolumesView};
use atoll_model::duration::parse_duration_ms;
use atoll_model::size::format_size;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(300);

pub(super) async fn run(api: &Api, id: &str, args: &VolumeMoveArgs, global: &Global) -> Outcome {
    let timeout_ms = parse_duration_ms(&args.timeout)
        .map_err(|error| Failure::usage(error.to_string()).place("--timeout"))?;
    let (path, shown) = (format!("/v1/volumes/{}/move", encode(id)), out::harmless(id));
    let mut now: VolumeMoveView = match args.cancel {
        true => decode(&api.change(Method::DELETE, &path, None).await?)?,
        false => decode(&request(api, &path, args.to.as_deref()).await?)?,
    };
    let app = now.cluster.rsplit('/').nth(1).unwrap_or_default().to_owned();
    if !args.cancel {
        crate::commands::warnings::note_quorum(api, &app, now.cluster.rsplit('/').next()).await;
    }
    if args.cancel {
        out::note(&format!("the move is cancelled; {shown} stays on {}", out::cell(&now.from)));
    } else if args.no_wait {
        out::note(&format!(
            "{shown} is being moved to {}; `atoll volumes` shows the progress",
            out::cell(&now.to)
        ));
    } else {
        now = tokio::select! {
            ended = wait(api, &now, Instant::now() + Duration::from_millis(timeout_ms)) => ended?,
            _ = tokio::signal::ctrl_c() => {
                out::note(&format!("\ndetached; the move continues. `atoll volumes move {shown} --cancel` cancels it"));
                return Err(interrupted());
            }
        };
        // The new host may lack the room or the means for a hard limit.
        crate::commands::warnings::note_after_deploy(api, &app, atoll_os::clock::unix_ms()).await;
    }
    if global.output == Format::Json {
        out::json(&json!(now));
    }
    if args.cancel { Ok(()) } else { conclude(&[now]) }
}

/// Asks for the moves at `path`.
pub(in crate::commands) async fn request(api: &Api, path: &str, to: Option<&str>) -> Outcome<Value> {
    let query = to.map(|to| format!("?to={}", encode(to))).unwrap_or_default();
    match api.change(Method::POST, &format!("{path}{query}"), None).await {
        Err(failure) if failure.exit != Exit::Unreachable => match api.get("/v1/openapi.json").await {
            Ok(described) if described["paths"].get("/v1/volumes/{id}/move").is_none() => {
                Err(Failure::failed("control's version can't move volumes")
                    .fix("have an operator upgrade control and the hosts with `atoll upgrade FILE`"))
            }
            _ => Err(failure),
        },
        answer => answer,
    }
}

async fn wait(api: &Api, asked: &VolumeMoveView, until: Instant) -> Outcome<VolumeMoveView> {
    let mut progress = MoveProgress::default();
    loop {
        match api.list_as::<VolumesView>("/v1/volumes").await {
            Ok(all) => {
                let now = all.into_iter().filter_map(|set| set.latest_move).find(|now| now.id == asked.id);
                let now = now.ok_or_else(|| {
                    Failure::failed("someone else has removed the volumes, or moved them again")
                })?;
                progress.show(&now);
                if now.is_over() {
                    return Ok(now);
                }
            }
            // Control knows what became of the move when it is back.
            Err(failure) if failure.exit == Exit::Unreachable && Instant::now() < until => {}
            Err(failure) => return Err(failure),
        }
        if Instant::now() > until {
            return Err(Failure::new(Exit::TimedOut, "the move is not over yet")
                .fix("it continues; `atoll volumes` shows the progress"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Prints a line for each change of a move.
#[derive(Default)]
pub(in crate::commands) struct MoveProgress(BTreeMap<String, String>);

impl MoveProgress {
    pub(in crate::commands) fn show(&mut self, now: &VolumeMoveView) {
        let text = describe(now);
        if self.0.insert(now.volumes.clone(), text.clone()).as_ref() != Some(&text) {
            out::note(&format!("{}  {text}", out::cell(&now.cluster)));
        }
    }
}

pub(super) fn describe(now: &VolumeMoveView) -> String {
    let (from, to, sent) = (&now.from, &now.to, format_size(now.sent_bytes));
    out::harmless(&match (&now.state, now.pause_ms) {
        (MoveState::Queued, _) => format!("waits for its turn to move to {to}"),
        (MoveState::Copying, _) => format!("copying from {from} to {to}, {sent} sent"),
        (MoveState::Switching, _) => format!("switching to {to}"),
        (MoveState::Starting, _) => format!("verified; starting on {to}"),
        (MoveState::Done, Some(pause_ms)) => {
            format!(
                "moved {} to {to}, with a pause of {:.1} s",
                format_size(now.total_bytes),
                Duration::from_millis(pause_ms).as_secs_f64()
            )
        }
        (MoveState::Done, None) => format!("moved {} to {to}", format_size(now.total_bytes)),
        (state, _) => format!("{state}: {}", now.failure),
    })
}

/// Fails unless all have moved or still do.
pub(in crate::commands) fn conclude(all: &[VolumeMoveView]) -> Outcome {
    for (now, listed) in all
        .iter()
        .filter(|now| now.state == MoveState::Done)
        .filter_map(|now| Some((now, now.manifest_region.as_ref()?)))
    {
        let VolumeMoveView { cluster, region, .. } = now;
        out::note(&out::harmless(&format!(
            "note: {cluster} runs in {region} in place of {listed}; change that in its atoll.toml, so that its jobs follow"
        )));
    }
    let failed = all.iter().filter(|now| now.is_over() && now.state != MoveState::Done);
    let lines: Vec<String> = failed
        .map(|now| {
            format!("the move of the volumes {} of {} failed: {}", now.volumes, now.cluster, now.failure)
        })
        .collect();
    match lines.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(out::harmless(&lines.join("; ")))
            .fix("`atoll volumes` shows where they are; check both hosts with `atoll doctor`, or choose another one with --to")),
    }
}
