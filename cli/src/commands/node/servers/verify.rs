//! Checks that a node that was just started works.

use super::install::not_running;
use crate::api::Api;
use crate::commands::doctor::{findings, self_test};
use crate::contexts::SelectedContext;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_api_types::decode;
use atoll_api_types::health::{FindingView, ReportView};
use atoll_api_types::nodes::NodeView;
use atoll_api_types::states::{FindingSeverity, NodeState};
use atoll_doctor::Check;
use atoll_host::{ImageSupport, ProbeResult};
use atoll_http_client::{Client, Limits};
use atoll_node::config::NodeConfig;
use bytes::Bytes;
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);
const GOSSIP_WITHIN: Duration = Duration::from_secs(20);
/// etcd takes one change of its members in about five seconds.
const MEMBER_WITHIN: Duration = Duration::from_secs(90);
/// Tunnels to a new node take a moment.
const DOCTOR_WITHIN: Duration = Duration::from_secs(15);
/// Longer than the host gives its probe.
const PROBE_WITHIN: Duration = Duration::from_secs(400);
const LOOK_EVERY: Duration = Duration::from_millis(500);
const PAGE_LIMITS: Limits = Limits { timeout: Duration::from_secs(5), body_bytes_max: 4 * 1024 * 1024 };

/// Repeats a check until it passes. Returns its last reason if it never does.
pub(super) async fn until<T, E>(
    within: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + within;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(LOOK_EVERY).await,
            result => return result,
        }
    }
}

async fn admin_page(config: &NodeConfig, path: &str) -> Result<String, String> {
    let request = http::Request::get(format!("http://node{path}"))
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    let client = Client::builder().unix_socket(config.data_dir.join("admin.sock")).build();
    let response = client.fetch(request, PAGE_LIMITS).await.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(response.body()).into_owned();
    if response.status().is_success() { Ok(text) } else { Err(text) }
}

/// Waits until all roles of this machine's node serve.
pub(super) async fn ready(config: &NodeConfig) -> Outcome {
    let check = async || {
        let failures = super::step::output(&[
            "systemctl",
            "show",
            "--value",
            "--property=StatusText",
            super::install::UNIT,
        ]);
        match (admin_page(config, "/readyz").await, failures.unwrap_or_default().trim()) {
            (page, "") => page,
            (_, failures) => Err(failures.to_owned()),
        }
    };
    let ready = until(READY_WITHIN, check).await;
    ready
        .map(drop)
        .map_err(|why| not_running(&format!("the node is not ready: {}", out::harmless(why.trim()))))
}

/// Waits until this machine's node has met another one.
pub(super) async fn gossip(config: &NodeConfig) -> Outcome {
    let check = async || {
        let page: Value = serde_json::from_str(&admin_page(config, "/state").await?).unwrap_or_default();
        let mut scopes = page["gossip"]["scopes"].as_object().into_iter().flat_map(|scopes| scopes.values());
        if scopes.any(|scope| scope["alive"].as_array().is_some_and(|alive| !alive.is_empty())) {
            Ok(())
        } else {
            Err(String::new())
        }
    };
    until(GOSSIP_WITHIN, check).await.map_err(|_| {
        let seeds = Vec::from_iter(config.gossip.seeds.iter().map(ToString::to_string)).join(", ");
        Failure::failed(format!("the node has joined, but gets no answer to gossip from {seeds}"))
            .fix(format!("allow UDP port {} between all nodes, in their firewalls and the providers'; then run this command again", config.gossip.listen.port()))
    })
}

/// The results of the host's probe; `None` if the node is of an earlier version.
async fn image_support(config: &NodeConfig) -> Result<Option<ImageSupport>, String> {
    let page: Value = serde_json::from_str(&admin_page(config, "/state").await?).unwrap_or_default();
    Ok(serde_json::from_value(page["host"]["images"].clone()).ok())
}

/// Whether a running host has not passed its probe. A restart repeats that at once.
pub(super) async fn needs_new_probe(config: &NodeConfig) -> bool {
    let support = image_support(config).await.ok().flatten();
    support
        .is_some_and(|support| support.builds.error().is_some() || support.containers != ProbeResult::Passed)
}

/// Waits until this machine's host has built and run its test image. Returns whether it builds images.
pub(super) async fn images(config: &NodeConfig) -> Outcome<bool> {
    out::note("trying the builder and the container engine…");
    let ended = async || match image_support(config).await? {
        Some(support) if support.is_pending() => Err("the host's probe does not end".to_owned()),
        support => Ok(support),
    };
    let support = until(PROBE_WITHIN, ended).await.map_err(|why| not_running(&why))?.ok_or_else(|| {
        Failure::failed("the node runs an earlier version, which can't build images in its unit")
            .fix("run `atoll upgrade`, and then this command again")
    })?;
    let (what, cause) = match (support.builds, support.containers) {
        (ProbeResult::Failed(cause), _) => ("build images", cause),
        (_, ProbeResult::Failed(cause)) => ("run containers", cause),
        (_, ProbeResult::Absent) => {
            ("run containers", "the engine's socket does not exist: check `host.engine`".to_owned())
        }
        (ProbeResult::Passed, _) => return Ok(true),
        _ => {
            out::note(
                "note: no self-test, because this host builds no images; that takes podman, `host.builds.enabled` and private networks",
            );
            return Ok(false);
        }
    };
    let remedy = match cause.contains("crun") {
        true => format!(
            "install runc, set `runtime = \"runc\"` in {}, restart podman.service",
            super::engine::CONFIG_FILE
        ),
        false => "remove the cause, restart podman.service".to_owned(),
    };
    Err(Failure::failed(format!("the node runs, but can't {what}"))
        .details([out::harmless(&cause)])
        .fix(format!("{remedy}, and run this command again; {}", super::engine::DECLINE)))
}

/// Waits until another machine's host has tried its test image, as [`images`] does for this one. Returns whether it builds
/// images.
pub(super) async fn images_of(api: &Api, name: &str) -> Outcome<bool> {
    out::note(&format!("waiting for {name} to try its builder and its container engine…"));
    let ended = async || {
        let nodes = api.list_as::<NodeView>("/v1/nodes").await?;
        let host = nodes.iter().find(|node| node.name == name).and_then(|node| node.host);
        host.filter(|host| !host.probing).ok_or_else(|| {
            Failure::failed(format!("{name} does not report the result of its test image"))
                .fix("see what `atoll join` prints on the server, and `journalctl -u atoll-node` there")
        })
    };
    let host = until(PROBE_WITHIN, ended).await?;
    if host.containers && host.image_builds {
        return Ok(true);
    }
    let is_failure = |finding: &&FindingView| {
        let checks = [Check::Containers, Check::ImageBuilds];
        finding.subject == name && checks.iter().any(|check| finding.check == check.code())
    };
    if let Some(finding) = doctor(api).await?.iter().find(is_failure) {
        return Err(Failure::failed(format!("{name} has joined, but {}", out::cell(&finding.summary)))
            .fix("remove the cause on the server, restart podman.service, and repeat its `atoll join`"));
    }
    let lack = if host.containers { "builds no images" } else { "runs no containers" };
    out::note(&format!(
        "warning: {name} {lack}, and so gets no self-test; `atoll join` on the server says why"
    ));
    Ok(false)
}

/// Runs the self-test in a region, and prints its result.
pub(super) async fn self_test(context: &SelectedContext, region: &str, edge: Option<SocketAddr>) -> Outcome {
    let finding = self_test::run(context, region, edge).await?;
    findings::note(&serde_json::json!(finding));
    match finding.severity {
        atoll_doctor::Severity::Error => Err(Failure::failed("the node runs, but the self-test has failed")),
        _ => Ok(()),
    }
}

/// Why a node does not count as healthy.
pub(super) fn node_problem(nodes: &[NodeView], name: &str) -> Option<String> {
    let Some(node) = nodes.iter().find(|node| node.name == name) else {
        return Some(format!("control does not list {name}"));
    };
    if !matches!(node.state, NodeState::Alive | NodeState::Drained) {
        let errors: String = node.apply_errors.iter().map(|error| format!("; {error}")).collect();
        return Some(format!("{name} is {}{errors}", node.state));
    }
    node.control.as_ref()?.etcd_problem.as_ref().map(|problem| format!("etcd on {name}: {problem}"))
}

/// Why the control nodes' etcd has not taken in all of them yet.
fn etcd_problem(nodes: &[NodeView]) -> Option<String> {
    let control: Vec<_> = nodes.iter().filter_map(|node| node.control.as_ref()).collect();
    let count = |role: &str| control.iter().filter(|control| control.etcd.as_deref() == Some(role)).count();
    let all_work = control.iter().all(|control| control.etcd_problem.is_none());
    let (voters, wanted) = (count("voter"), (control.len().saturating_sub(1) | 1).min(5));
    let members = (voters + count("learner") >= control.len().min(6), voters >= wanted);
    (all_work && members != (true, true)).then(|| format!("etcd has {voters} of {wanted} voters"))
}

/// Like [`node_health`], for a command that checks again when it is repeated.
pub(super) async fn platform(api: &Api, name: &str, joins_etcd: bool) -> Outcome {
    node_health(api, name, joins_etcd).await.map_err(|failure| match failure.fix {
        None => failure
            .fix("follow the findings above, and run this command again; `atoll doctor` repeats the checks"),
        Some(_) => failure,
    })
}

/// Waits until control sees the node healthy, and prints what doctor finds. `joins_etcd`: it is a further control node.
pub(super) async fn node_health(api: &Api, name: &str, joins_etcd: bool) -> Outcome {
    out::note("checking the platform…");
    let healthy = async || {
        let nodes = api.list_as::<NodeView>("/v1/nodes").await?;
        let problem = node_problem(&nodes, name).or_else(|| etcd_problem(&nodes).filter(|_| joins_etcd));
        problem.map_or(Ok(()), |problem| Err(Failure::failed(out::harmless(&problem))))
    };
    let healthy = until(if joins_etcd { MEMBER_WITHIN } else { READY_WITHIN }, healthy).await;
    let mut problems = Vec::new();
    let examine = async || {
        problems = doctor(api).await?;
        let is_its = |finding: &FindingView| {
            // An app's problem may name its host, and is no fault of the node.
            let is_of_app = finding.subject.contains('/');
            finding.subject == name || !is_of_app && mentions(&finding.summary, name)
        };
        match problems.iter().any(|finding| finding.severity == FindingSeverity::Error && is_its(finding)) {
            true => Err(Failure::failed(format!("{name} runs, but does not work yet"))),
            false => Ok(()),
        }
    };
    let examined = until(DOCTOR_WITHIN, examine).await;
    for finding in &problems {
        findings::note(&serde_json::json!(finding));
    }
    healthy.and(examined)
}

/// Whether a text has a node's name as a whole word: `web1` is not `web10`.
fn mentions(text: &str, name: &str) -> bool {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-').any(|word| word == name)
}

/// Doctor's warnings and errors.
pub(super) async fn doctor(api: &Api) -> Outcome<Vec<FindingView>> {
    let ReportView { mut findings } = decode(&api.get_if_known("/v1/doctor").await?.unwrap_or_default())?;
    findings.retain(|finding| finding.severity != FindingSeverity::Ok);
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_api_types::nodes::ControlView;

    #[test]
    fn a_finding_about_a_longer_name_is_not_the_nodes() {
        assert!(mentions("web1, web2 can't reach this gateway", "web1"));
        assert!(!mentions("web10 and web1-edge can't reach this gateway", "web1"));
    }

    #[test]
    fn etcd_is_complete_with_an_odd_number_of_voters() {
        let is_complete = |roles: &[&str]| {
            let node = |role: &&str| NodeView {
                control: Some(ControlView { etcd: Some((*role).to_owned()), ..ControlView::default() }),
                ..NodeView::default()
            };
            etcd_problem(&Vec::from_iter(roles.iter().map(node))).is_none()
        };
        assert!(
            is_complete(&["voter", "learner"])
                && is_complete(&["voter"; 3])
                && is_complete(&["voter", "voter", "voter", "learner"])
        );
        assert!(!is_complete(&["voter", "waiting"]) && !is_complete(&["voter", "voter", "learner"]));
    }
}
