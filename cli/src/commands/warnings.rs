//! Warnings about instances and lost hosts, for `status` and the commands that change an app.

use crate::api::{Api, encode};
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::apps::{AppStatus, InstanceView};
use atoll_api_types::decode;
use atoll_api_types::deploys::Cause;
use atoll_api_types::deploys::DeployStatus;
use atoll_api_types::jobs::JobView;
use atoll_api_types::states::InstanceState;
use atoll_model::release::Strategy;
use atoll_model::{ServiceName, ServiceSpec};
use atoll_os::clock::unix_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

type Specs = BTreeMap<ServiceName, ServiceSpec>;

/// A part of the warning with which a host names data among an instance's own files.
const EPHEMERAL_DATA: &str = "` outside a volume";
/// How long a kill is worth a warning.
const KILL_SHOWN_MS: u64 = 24 * 3_600_000;

/// Prints the warnings after a deploy that began at `since_ms`.
pub(super) async fn note_after_deploy(api: &Api, app: &str, since_ms: u64) {
    after_deploy(api, app, since_ms).await.iter().for_each(|line| out::note(line));
}

/// The lines that [`note_after_deploy`] prints.
pub(super) async fn after_deploy(api: &Api, app: &str, since_ms: u64) -> Vec<String> {
    // The deploy has ended, whatever becomes of this.
    let status = api.get_as(&format!("/v1/status/{}", encode(app))).await;
    status.map(|status| of_status(&status, since_ms, unix_ms())).unwrap_or_default()
}

/// Prints the warnings of a deploy that has ended.
pub(super) async fn note_of_deploy(api: &Api, id: &str) {
    if let Ok(status) = api.get_as::<DeployStatus>(&format!("/v1/deploys/{}", encode(id))).await {
        note_warnings(&status.warnings);
    }
}

/// Warns before a change that may replace the instances of an app, or of one service.
pub(super) async fn note_before_change(api: &Api, app: &str, service: Option<&str>) {
    note_before_deploy(api, app, service, &Specs::new()).await;
}

/// The same before a deploy of these services. Returns whether instances have data that would be lost.
pub(super) async fn note_before_deploy(api: &Api, app: &str, service: Option<&str>, next: &Specs) -> bool {
    // The change itself reports an app that does not exist, or a control that does not answer.
    let status = api.get_as::<AppStatus>(&format!("/v1/status/{}", encode(app))).await.unwrap_or_default();
    note_warnings(&status.missing_volumes);
    note_lost_hosts(&status);
    // A deploy may repair an unhealthy member, and control refuses one that does not.
    if next.is_empty() || status.instances.iter().any(|instance| instance.state == InstanceState::Unknown) {
        note_warnings(&status.quorum_warnings);
    }
    // A deploy gets these from control.
    if next.is_empty() {
        note_restart(&status, service);
    }
    let losses = Vec::from_iter(data_losses(&status, service, next));
    note_warnings(&losses);
    !losses.is_empty()
}

fn note_restart(status: &AppStatus, service: Option<&str>) {
    let restarted = status.restart_warnings.iter().filter(|(name, _)| service.is_none_or(|one| one == *name));
    note_warnings(&Vec::from_iter(BTreeSet::from_iter(restarted.flat_map(|(_, warnings)| warnings.clone()))));
}

/// Warns before an instance with volumes is stopped, if its cluster lacks a member or could lose writes. Returns the
/// app's status.
pub(super) async fn note_quorum(api: &Api, app: &str, service: Option<&str>) -> AppStatus {
    let status = api.get_as::<AppStatus>(&format!("/v1/status/{}", encode(app))).await.unwrap_or_default();
    note_warnings(&status.quorum_warnings);
    note_restart(&status, service);
    status
}

/// Fails if replacing an app's instances would discard data. `command` is the one that accepts that.
pub(super) async fn refuse_data_loss(api: &Api, app: &str, next: &Specs, command: &str) -> Outcome {
    let Some(status) = api.get_if_known(&format!("/v1/status/{}", encode(app))).await? else { return Ok(()) };
    let Some(loss) = data_losses(&decode(&status)?, None, next).pop_first() else { return Ok(()) };
    Err(Failure::failed(out::harmless(&format!("nothing was deployed: {loss}"))).fix(format!(
        "make its folder a volume, as `atoll volumes add FOLDER` does; `{command}` goes on without it"
    )))
}

/// Names the data that the instances of an app, or of one service, have outside of volumes.
fn data_losses(status: &AppStatus, service: Option<&str>, next: &Specs) -> BTreeSet<String> {
    let instances =
        status.instances.iter().filter(|one| !one.draining && service.is_none_or(|name| name == one.service));
    BTreeSet::from_iter(instances.flat_map(|instance| {
        let adopted = adopted_paths(status, instance, next);
        let is_lost = move |text: &&String| !adopted.iter().any(|path| text.contains(&format!("`{path}`")));
        let warnings = instance.warnings.iter().filter(|text| text.contains(EPHEMERAL_DATA)).filter(is_lost);
        warnings.map(|text| format!("{}/{}: {text}", status.app, instance.service))
    }))
}

/// The data of an instance that the volumes of its successor get. Those take over from a region's only instance.
fn adopted_paths<'a>(status: &AppStatus, instance: &'a InstanceView, next: &Specs) -> Vec<&'a String> {
    let Some((_, spec)) = next.iter().find(|(name, _)| name.as_str() == instance.service) else {
        return Vec::new();
    };
    let is_sibling = |one: &&InstanceView| one.service == instance.service && one.region == instance.region;
    let has_successor = spec.release.strategy != Strategy::Immediate
        && spec.regions.iter().any(|(region, scale)| region.as_str() == instance.region && scale.min <= 1)
        && status.instances.iter().filter(is_sibling).filter(|one| !one.draining).count() == 1;
    let is_covered = |path: &&String| {
        let mut folders = spec.volumes.iter().filter_map(|volume| volume.path.as_deref());
        has_successor && folders.any(|folder| Path::new(path).starts_with(folder))
    };
    instance.ephemeral_data.iter().filter(is_covered).collect()
}

/// Warns of instances that control can't stop, before a change that may start others beside them. A singleton waits for
/// its host only for as long as it is one.
fn note_lost_hosts(status: &AppStatus) {
    let lost = status.instances.iter().filter(|instance| instance.state == InstanceState::Unknown);
    for (host, service) in BTreeSet::from_iter(lost.map(|instance| (&instance.host, &instance.service))) {
        out::note(&format!(
            "warning: control has lost contact with host {}, so `{}` may run there until that is back",
            out::harmless(host),
            out::harmless(service)
        ));
    }
}

/// Warns that a new job runs beside another one with the same command.
pub(super) async fn note_overlap(api: &Api, new: &JobView) {
    // The job has started, whatever becomes of this.
    let jobs =
        api.list_as::<JobView>(&format!("/v1/jobs?app={}", encode(&new.app))).await.unwrap_or_default();
    let is_same = |job: &&JobView| job.id != new.id && job.service == new.service && job.run == new.run;
    if let Some(job) = jobs.iter().filter(is_same).find(|job| job.ended_ms.is_none() || job.stopping) {
        out::note(&format!(
            "warning: this overlaps with job {}, which has the same command",
            out::harmless(&job.id)
        ));
    }
}

/// Warns that a job does not work on its service's data.
pub(super) async fn note_temporary_volumes(api: &Api, JobView { app, service, .. }: &JobView) {
    let detail = api.get(&format!("/v1/apps/{}", encode(app))).await.unwrap_or_default();
    if ["volumes", "shared_volumes"].iter().any(|key| detail["spec"][service]["spec"][key].get(0).is_some()) {
        note_warnings(&[format!(
            "a job gets empty volumes, which end with it; `atoll exec {app}/{service}` works on the service's own"
        )]);
    }
}

/// The warnings that `atoll status` shows.
pub(super) fn recent(status: &AppStatus) -> Vec<String> {
    let now_ms = unix_ms();
    of_status(status, now_ms.saturating_sub(KILL_SHOWN_MS), now_ms)
}

fn of_status(status: &AppStatus, kills_since_ms: u64, now_ms: u64) -> Vec<String> {
    let app = out::cell(&status.app);
    let mut lines = Vec::new();
    for instance in status.instances.iter().filter(|instance| !instance.draining) {
        let name = format!("{app}/{}", out::cell(&instance.service));
        if instance.volumes_missing {
            let host = out::cell(&instance.host);
            lines.push(format!(
                "error: {name} waits for its data, which {host} does not have; {}",
                missing_advice(&app)
            ));
        }
        let warnings = instance.warnings.iter();
        lines.extend(warnings.map(|text| format!("warning: {name}: {}", out::harmless(text))));
    }
    for service in &status.services {
        let name = out::cell(&service.service);
        lines.extend(
            service.warnings.iter().map(|text| format!("warning: {app}/{name}: {}", out::harmless(text))),
        );
        let Some(kill) = service.last_kill.as_ref().filter(|kill| kill.at_ms >= kills_since_ms) else {
            continue;
        };
        lines.push(format!(
            "warning: {app}/{name}: instance {} was killed {} ago, {} s after the stop signal; `stop_timeout` gives \
             it more time",
            out::cell(&kill.instance),
            out::age(now_ms, kill.at_ms),
            Duration::from_millis(kill.stop_timeout_ms).as_secs_f64(),
        ));
    }
    lines.sort();
    lines.dedup();
    lines
}

/// The advice for the owner of missing volumes.
pub(super) fn missing_advice(app: &str) -> String {
    format!(
        "restore a backup (`atoll backups {app}`), or begin without the data (`atoll volumes remove ID --lost`)"
    )
}

pub(super) fn note_warnings(warnings: &[String]) {
    for warning in warnings {
        out::note(&format!("warning: {}", out::harmless(warning)));
    }
}

/// The cause of a failed deploy, with its service.
pub(super) fn failure_line(cause: &Cause) -> String {
    cause
        .service
        .as_ref()
        .map_or_else(|| cause.message.clone(), |service| format!("{service}: {}", cause.message))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn each_warning_is_said_once_and_old_kills_are_not() {
        let instance = json!({ "service": "db", "warnings": ["files are lost"] });
        let kill = json!({ "instance": "i-1", "at_ms": 1_000, "stop_timeout_ms": 1_500 });
        let status = json!({ "app": "shop", "instances": [instance, instance],
            "services": [{ "service": "worker", "last_kill": kill }, { "service": "db", "last_kill": null }] });
        let status = decode(&status).unwrap();
        assert_eq!(of_status(&status, 2_000, 9_000), ["warning: shop/db: files are lost"]);
        let lines = of_status(&status, 0, 9_000);
        assert!(
            lines[1].starts_with("warning: shop/worker: instance i-1 was killed")
                && lines[1].contains("1.5 s")
        );
    }
}
