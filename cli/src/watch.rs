//! Follows a deploy to its end, across restarts of control.

pub(crate) mod advice;
pub(crate) mod progress;

use crate::api::{Api, encode};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use crate::watch::progress::{Progress, SlowService};
use atoll_api_types::apps::{AppStatus, InstanceView, ServiceView};
use atoll_api_types::decode;
use atoll_api_types::deploys::DeployStatus;
use atoll_api_types::states::{DeployState, InstanceState};
use atoll_model::app::CompiledApp;
use http::Method;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long control may be unreachable while a deploy is followed.
const AWAY_MAX: Duration = Duration::from_secs(60);
/// How long to wait for instances that a failed deploy had stopped.
const RESTART_WAIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(300);
/// How often progress is shown if there are no new events.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// Lines of output to show for a slow instance.
const SLOW_LINES: u32 = 5;

/// How a deploy ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeployOutcome {
    /// It succeeded.
    Done,
    /// It failed; what ran before still runs.
    RolledBack,
    /// It failed; what ran before no longer runs completely.
    Failed,
}

/// Returns how a deploy ended; `None` if it is still running.
pub(crate) const fn ended(deploy: &DeployStatus) -> Option<DeployOutcome> {
    match deploy.state {
        DeployState::Done => Some(DeployOutcome::Done),
        DeployState::RolledBack => Some(DeployOutcome::RolledBack),
        DeployState::Failed => Some(DeployOutcome::Failed),
        _ => None,
    }
}

/// Follows a deploy until it has ended. Hands each change to `progress`. Returns the last state.
pub(crate) async fn follow(api: &Api, id: &str, mut progress: Option<&mut Progress>) -> Outcome<Value> {
    let mut away_since: Option<Instant> = None;
    loop {
        let failure = match stream(api, id, &mut progress, &mut away_since).await {
            Ok(Some(deploy)) => return Ok(deploy),
            Ok(None) => None,
            // A control that restarts closes its connections first, and is silent until its store is open.
            Err(failure)
                if failure.exit == Exit::Unreachable && (!failure.silent || away_since.is_some()) =>
            {
                Some(failure)
            }
            Err(failure) if failure.silent => {
                return Err(failure
                    .fix("the deploy continues when control does; `atoll status` then shows its progress"));
            }
            Err(failure) => return Err(failure),
        };
        if let Some(failure) = failure {
            let since = *away_since.get_or_insert_with(|| {
                if let Some(progress) = progress.as_deref_mut() {
                    progress.clear();
                }
                out::note("lost the connection to control; the deploy continues when control is back");
                Instant::now()
            });
            if since.elapsed() > AWAY_MAX {
                return Err(failure);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Reads events until the deploy has ended, and returns it; `None` if the stream ends first.
async fn stream(
    api: &Api,
    id: &str,
    progress: &mut Option<&mut Progress>,
    away_since: &mut Option<Instant>,
) -> Outcome<Option<Value>> {
    let path = format!("/v1/deploys/{}", encode(id));
    let mut events = api.events(&format!("{path}/events")).await?;
    let mut now = Value::Null;
    loop {
        match tokio::time::timeout(LOOK_AGAIN, events.next()).await {
            Ok(event) => match event? {
                Some(event) => match serde_json::from_str::<Value>(&event.data) {
                    Ok(deploy) if deploy["state"].is_string() => now = deploy,
                    // Skips events that are not a deploy's state, such as those of newer versions.
                    _ => continue,
                },
                None => now = api.get(&path).await?,
            },
            // No news: slow steps are still reported.
            Err(_elapsed) => {}
        }
        *away_since = None;
        let status: DeployStatus = decode(&now)?;
        if let Some(progress) = progress.as_deref_mut().filter(|_| now.is_object()) {
            for slow in progress.show(&status, std::time::Instant::now()) {
                note_slow(api, progress, &slow).await;
            }
        }
        match ended(&status) {
            Some(_) => return Ok(Some(now)),
            None if events.has_ended() => return Ok(None),
            None => {}
        }
    }
}

/// The last lines of each instance that a query selects, such as `app=shop`; none if they can't be read soon.
pub(crate) async fn last_lines(api: &Api, query: &str, count: u32) -> Vec<String> {
    let read = async {
        let mut lines = Vec::new();
        let mut events = api.events(&format!("/v1/logs?{query}&tail={count}&follow=false")).await.ok()?;
        while let Ok(Some(event)) = events.next().await {
            let data = serde_json::from_str::<Value>(&event.data).unwrap_or_default();
            lines.extend(data["line"].as_str().map(out::plain));
        }
        Some(lines)
    };
    tokio::time::timeout(LOOK_AGAIN, read).await.ok().flatten().unwrap_or_default()
}

/// Prints what is slow, with the last lines of the instance that causes it.
async fn note_slow(api: &Api, progress: &mut Progress, slow: &SlowService) {
    let lines = last_lines(api, &format!("instance={}", encode(&slow.instance)), SLOW_LINES).await;
    progress.clear();
    out::note(&out::harmless(&slow.text));
    lines.iter().for_each(|line| out::note(&format!("    {line}")));
}

/// Sends an app's desired state. Returns the API's response, which has the deploy's id.
pub(crate) async fn send(api: &Api, app: &CompiledApp, query: &str) -> Outcome<Value> {
    let body = serde_json::to_value(app).map_err(|error| Failure::failed(error.to_string()))?;
    api.change(Method::PUT, &format!("/v1/apps/{}{query}", app.app), Some(&body)).await
}

/// Returns the id of the deploy in an API response.
pub(crate) fn deploy_id(answer: &Value) -> Outcome<String> {
    let id = out::lookup(answer, "deploy.id|deploy|id");
    id.as_str().map(str::to_owned).ok_or_else(|| Failure::failed("the API's response does not name a deploy"))
}

/// Like [`outcome`]. If the deploy had stopped or replaced instances, waits until they run again: the exit status says
/// whether they do.
pub(crate) async fn conclude(api: &Api, deploy: &DeployStatus, app: &str) -> Outcome {
    deploy.warnings.iter().for_each(|warning| out::note(&format!("warning: {}", out::harmless(warning))));
    let result = outcome_after_rollback(api, deploy, app).await;
    if !deploy.delete
        && let Ok(status) = api.get_as(&format!("/v1/status/{}", encode(app))).await
    {
        completion_warnings(deploy, &status, app)
            .iter()
            .for_each(|warning| out::note(&out::harmless(warning)));
    }
    result
}

/// Names the services that ran before a deploy, and have completed during it. A worker may do so when it loses its
/// connection, and then counts as healthy.
fn completion_warnings(deploy: &DeployStatus, status: &AppStatus, app: &str) -> BTreeSet<String> {
    let has_completed = |one: &&InstanceView| {
        let exit_ms = one.last_exit.as_ref().map_or(0, |exit| exit.at_ms);
        one.completed && !one.draining && (one.placed_ms..=exit_ms).contains(&deploy.started_ms)
    };
    let warning = |InstanceView { service, .. }: &InstanceView| {
        format!(
            "warning: {app}/{service} has exited with status 0 during this deploy, and stays stopped. If it should keep \
             running, run `atoll restart {app}/{service}`, and set its `restart` to \"always\""
        )
    };
    status.instances.iter().filter(has_completed).map(warning).collect()
}

async fn outcome_after_rollback(api: &Api, deploy: &DeployStatus, app: &str) -> Outcome {
    let Err(mut failure) = outcome(deploy, app) else {
        return Ok(());
    };
    if failure.exit != Exit::RolledBack {
        return Err(failure);
    }
    let path = format!("/v1/status/{}", encode(app));
    let Some(stopped) =
        deploy.cause.as_ref().map(|cause| &cause.stopped).filter(|stopped| !stopped.is_empty())
    else {
        let remaining = wait_for_previous_code(api, &path, deploy).await;
        if !remaining.is_empty() {
            failure.exit = Exit::NotRolledBack;
            return Err(failure.fix(format!(
                "the failed deploy still serves {remaining}, until the previous revision runs again; \
                 `atoll status {app}` shows why it does not"
            )));
        }
        wait_for_status(api, &path, |status| {
            status.is_none_or(|status| has_previous_secrets(&status, deploy))
        })
        .await;
        // It may have been cancelled in the midst of a handover, or the service was down before.
        return Err(match api.get_as(&path).await.is_ok_and(|status| has_service_down(&status)) {
            true => {
                failure.fix(format!("not every service runs now; `atoll status {app}` shows which, and why"))
            }
            false => failure,
        });
    };
    let names = stopped.iter().map(out::cell).collect::<Vec<_>>().join(", ");
    out::note(&format!("the deploy had stopped {names} to make room; starting the previous revision again"));
    let advice = advice::for_cause(&deploy.cause.clone().unwrap_or_default(), app);
    let are_back = |status: AppStatus| {
        !status.services.is_empty()
            && served_by(deploy, &status).is_empty()
            && has_previous_secrets(&status, deploy)
            && stopped.iter().all(|service| is_back(&status, service, deploy))
    };
    if wait_for_status(api, &path, |status| status.is_some_and(are_back)).await {
        return Err(failure
            .fix(format!("{advice}; {names} was stopped meanwhile, and its previous revision runs again")));
    }
    failure.exit = Exit::NotRolledBack;
    Err(failure.fix(format!(
        "{names} was stopped, and not all that ran before runs again yet; `atoll status {app}` shows why. If a new \
         version has converted its data, deploy that version again, with `--service`"
    )))
}

/// Waits until no instance of an undone deploy gets requests. Returns the services in which some still do.
async fn wait_for_previous_code(api: &Api, status_path: &str, deploy: &DeployStatus) -> String {
    let (started, mut remaining, mut is_said) = (Instant::now(), String::new(), false);
    wait_for_status(api, status_path, |status| {
        if let Some(status) = status {
            remaining = served_by(deploy, &status).join(", ");
        }
        // Instances that replaced nothing go within a moment.
        let is_slow = !remaining.is_empty() && started.elapsed() >= 3 * PAUSE;
        if is_slow && !std::mem::replace(&mut is_said, true) {
            out::note(&format!(
                "the failed deploy still serves {remaining}; waiting for the previous revision"
            ));
        }
        remaining.is_empty()
    })
    .await;
    remaining
}

/// Polls an app's status until it is as wanted, for at most [`RESTART_WAIT`]. Returns whether it is. A status
/// that could not be read is `None`, and that of an app that is gone, as after a failed first deploy, is empty.
async fn wait_for_status(
    api: &Api,
    path: &str,
    mut is_wanted: impl FnMut(Option<AppStatus>) -> bool,
) -> bool {
    let deadline = Instant::now() + RESTART_WAIT;
    while Instant::now() < deadline {
        let status = api.get_if_known(path).await.ok().and_then(|status| match status {
            Some(status) => decode(&status).ok(),
            None => Some(AppStatus::default()),
        });
        if is_wanted(status) {
            return true;
        }
        tokio::time::sleep(PAUSE).await;
    }
    false
}

/// The services in which instances of an undone deploy get requests.
fn served_by(deploy: &DeployStatus, status: &AppStatus) -> Vec<String> {
    let is_served = |service: &&ServiceView| {
        let undone = deploy.services.get(&service.service).filter(|undone| **undone != service.revision);
        status.instances.iter().filter(|one| one.placed_ms >= deploy.started_ms).any(|one| {
            // A restart for a secret keeps the revision.
            let is_restarted = has_undone_secret(service)
                && one.service == service.service
                && Some(one.placed_ms) < deploy.ended_ms;
            let is_of_deploy = is_restarted || undone.and_then(Option::as_ref) == Some(&one.revision);
            is_of_deploy && one.state == InstanceState::Healthy && !one.draining
        })
    };
    status.services.iter().filter(is_served).map(|service| out::cell(&service.service)).collect()
}

fn has_undone_secret(service: &ServiceView) -> bool {
    service.warnings.iter().any(|text| text.contains(ServiceView::SECRET_UNDONE))
}

/// Whether the services that return to a secret's previous value run again.
fn has_previous_secrets(status: &AppStatus, deploy: &DeployStatus) -> bool {
    let mut returning = status.services.iter().filter(|service| has_undone_secret(service));
    returning.all(|service| is_back(status, &service.service, deploy))
}

/// Whether a service has no healthy instance in a region where it should run.
fn has_service_down(status: &AppStatus) -> bool {
    let mut regions = status.services.iter().flat_map(|service| service.regions.values());
    regions.any(|region| region.wanted > 0 && region.healthy == 0)
}

/// Whether a service has all its instances, in the revision that it should run.
fn is_back(status: &AppStatus, name: &str, deploy: &DeployStatus) -> bool {
    status.services.iter().filter(|service| service.service == name).all(|service| {
        let wanted: u64 = service.regions.values().map(|region| u64::from(region.wanted)).sum();
        let serves = |one: &&InstanceView| {
            // An instance keeps its revision through a change that needs no restart.
            let is_current =
                Some(&one.revision) == service.revision.as_ref() || one.placed_ms < deploy.started_ms;
            one.service == name && is_current && one.state == InstanceState::Healthy && !one.draining
        };
        status.instances.iter().filter(serves).count() as u64 >= wanted
    })
}

/// Turns a deploy's last state into the result of the command that waited for it.
pub(crate) fn outcome(deploy: &DeployStatus, app: &str) -> Outcome {
    let exit = match ended(deploy) {
        Some(DeployOutcome::Done) => return Ok(()),
        Some(DeployOutcome::RolledBack) => Exit::RolledBack,
        Some(DeployOutcome::Failed) => Exit::NotRolledBack,
        None => Exit::TimedOut,
    };
    let cause = deploy.cause.clone().unwrap_or_default();
    let advice = advice::for_cause(&cause, app);
    let message = if cause.message.is_empty() { "the cause is unknown" } else { &cause.message };
    let mut what = match deploy.delete {
        true => format!("{app} is not deleted yet: {}", out::harmless(message)),
        false => format!("the deploy of {app} failed: {}", out::harmless(message)),
    };
    let ended = match (cause.exit_status, cause.signal) {
        (_, Some(signal)) => Some((format!("signal {signal}"), format!(" (ended by signal {signal})"))),
        (Some(status), None) => Some((format!("status {status}"), format!(" (exit status {status})"))),
        (None, None) => None,
    };
    // Control's message often has this already.
    if let Some((_, text)) = ended.filter(|(short, _)| !what.contains(short.as_str())) {
        what.push_str(&text);
    }
    let mut failure = Failure::new(exit, what);
    let place: Vec<String> =
        [("service", cause.service), ("region", cause.region), ("instance", cause.instance)]
            .into_iter()
            .filter_map(|(kind, name)| Some(format!("{kind} {}", out::harmless(&name?))))
            .collect();
    if !place.is_empty() {
        failure = failure.place(place.join(", "));
    }
    if !cause.output.is_empty() {
        failure = failure.details(std::iter::once("its last output:".to_owned()).chain(cause.output));
    }
    Err(match exit {
        _ if deploy.delete => {
            failure.fix("it gets no requests, and its deletion finishes by itself after that")
        }
        Exit::RolledBack => failure.fix(format!("{advice}; what ran before, if anything, still runs")),
        _ => failure.fix(format!("{advice}; `atoll status {app}` shows what runs now")),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_state_has_its_exit_code() {
        let exit = |state: &str| {
            outcome(&decode(&json!({ "state": state })).unwrap(), "shop").err().map(|failure| failure.exit)
        };
        assert_eq!(exit("done"), None);
        assert_eq!(exit("rolled-back"), Some(Exit::RolledBack));
        assert_eq!(exit("failed"), Some(Exit::NotRolledBack));
        assert_eq!(exit("running"), Some(Exit::TimedOut));
    }

    #[test]
    fn a_service_is_back_only_with_its_previous_revision() {
        let status = |revision: &str, healthy: u32| {
            let regions = json!({ "fra": { "wanted": 1, "healthy": healthy } });
            let state = if healthy > 0 { "healthy" } else { "starting" };
            json!({ "services": [{ "service": "db", "revision": "r-1", "regions": regions }],
                "instances": [{ "service": "db", "revision": revision, "state": state }] })
        };
        let deploy = |started_ms: u64| decode(&json!({ "started_ms": started_ms })).unwrap();
        for (revision, healthy, expected) in [("r-1", 1, true), ("r-2", 1, false), ("r-1", 0, false)] {
            let status = decode(&status(revision, healthy)).unwrap();
            assert_eq!(
                (is_back(&status, "db", &deploy(0)), has_service_down(&status)),
                (expected, healthy == 0)
            );
        }
        assert!(
            is_back(&decode(&status("r-0", 1)).unwrap(), "db", &deploy(1)),
            "it is older than the deploy"
        );
    }

    #[test]
    fn a_failed_deploy_gives_its_cause() {
        let deploy = json!({ "state": "rolled-back", "cause": {
            "message": "the program ended", "service": "web", "region": "fra", "instance": "i-1",
            "exit_status": 3, "signal": null, "output": ["boom", "\u{1b}[2J"],
        }});
        let text = outcome(&decode(&deploy).unwrap(), "shop").unwrap_err().to_string();
        for part in [
            "the program ended (exit status 3)",
            "service web, region fra, instance i-1",
            "    boom",
            "\\u{1b}[2J",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
