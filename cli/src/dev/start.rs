//! Starts the platform: control, join tokens, the other nodes, a request through every hop, and the
//! example.

use super::layout::{Layout, NodePlan};
use super::settings::Settings;
use super::{demo, probe};
use crate::api::Api;
use crate::api::join_token::token_request;
use crate::args::TokenArgs;
use crate::contexts::{Context, ContextsFile, SelectedContext};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_host::NetworkMode;
use atoll_http_client::{Client, ErrorKind, Limits};
use atoll_model::Role;
use atoll_process::files;
use http::Method;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// How long control may take until it serves its API.
const CONTROL_WAIT: Duration = Duration::from_secs(60);
/// How long the other nodes may take to join.
const NODES_WAIT: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);
/// How long to wait for a node's admin listener.
const ADMIN_WAIT: Duration = Duration::from_secs(2);
/// Tells the user about a wait that takes longer than this.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// What to start.
#[derive(Debug)]
pub(super) struct Plan<'p> {
    /// The user's settings.
    pub settings: &'p Settings,
    /// The planned nodes.
    pub layout: &'p Layout,
    /// Path of the atoll executable.
    pub program: &'p Path,
}

/// Starts the platform. Sets `start_others` once the other nodes may start. Sends the API's token
/// to `ready` once a request has passed every hop.
pub(super) async fn bring_up(
    plan: &Plan<'_>,
    start_others: watch::Sender<bool>,
    ready: mpsc::Sender<String>,
) -> Outcome {
    let Plan { settings, layout, program } = plan;
    out::note(&format!("starting {} nodes in {}", layout.nodes.len(), settings.data.display()));
    describe_networks(settings, program);
    let (token, api) = control_up(plan).await?;
    copy_public_ca(layout)?;
    write_join_tokens(&api, layout).await?;
    start_others.send_replace(true);
    nodes_up(&api, layout).await?;
    out::note("every node is up; sending a request through every hop");
    probe::pass_all_hops(&api, layout, program).await?;
    if settings.demo {
        demo::deploy(&api, layout, program, &settings.data).await?;
    }
    if settings.context {
        register_context(layout, &token)?;
    }
    show_urls(&api, layout).await;
    // Can't fail: the receiver lives as long as this future is polled.
    let _stopping = ready.send(token).await;
    Ok(())
}

async fn control_up(plan: &Plan<'_>) -> Outcome<(String, Api)> {
    let control = plan.layout.control().ok_or_else(|| Failure::failed("no control node"))?;
    let until = Instant::now() + CONTROL_WAIT;
    loop {
        let missing = match std::fs::read_to_string(token_path(control)) {
            Ok(token) => {
                let token = token.trim().to_owned();
                let context = Context { api: plan.layout.api_url(), token: Some(token.clone()), ca: None };
                let api = Api::for_starting_node(&SelectedContext { name: "dev".to_owned(), context })?;
                match admin_ready(control.config.admin.listen).await {
                    Ok(()) => return Ok((token, api)),
                    Err(missing) => missing,
                }
            }
            Err(error) => format!("no API token yet: {error}"),
        };
        if Instant::now() > until {
            return Err(not_up(control, &format!("control did not start: {missing}")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the path of the API token that control's first start created.
fn token_path(control: &NodePlan) -> std::path::PathBuf {
    control.config.data_dir.join(atoll_control::ADMIN_TOKEN_FILE)
}

/// Creates a single-use join token for every node without an identity.
async fn write_join_tokens(api: &Api, layout: &Layout) -> Outcome {
    for node in &layout.nodes {
        let Some(path) = node.config.join.token_file.as_ref() else { continue };
        if has_identity(node) {
            continue;
        }
        let request = token_request(&TokenArgs {
            roles: node.config.roles.iter().collect(),
            site: node.config.site.clone(),
            region: Some(node.config.region.clone()),
            node: Some(node.config.name.clone()),
            ttl: "10m".to_owned(),
        })?;
        let made = api.change(Method::POST, "/v1/tokens/join", Some(&request)).await?;
        let token = made["token"]
            .as_str()
            .ok_or_else(|| Failure::failed("the API's response contains no join token"))?;
        files::write_atomic(path, token.as_bytes(), 0o600)
            .map_err(|error| failure::io(format!("cannot write {}", path.display()), &error))?;
    }
    Ok(())
}

/// Whether a node has an identity, and needs no token. It renews or recovers its certificate by
/// itself.
fn has_identity(node: &NodePlan) -> bool {
    let folder = node.config.data_dir.join("identity");
    let material = atoll_identity::load_material(&folder).is_ok_and(|found| found.is_some());
    material && atoll_identity::load_record(&folder).is_ok_and(|found| found.is_some())
}

/// Copies the public CA's certificate to the place that the docs name.
fn copy_public_ca(layout: &Layout) -> Outcome {
    let Some(control) = layout.control() else { return Ok(()) };
    // It is the root of the CA on this machine already.
    if control.config.control.acme.is_some() {
        return Ok(());
    }
    let made = control.config.data_dir.join("public-ca.pem");
    let wrong = |error: std::io::Error| failure::io(format!("cannot copy {}", made.display()), &error);
    match std::fs::read(&made) {
        Ok(pem) => files::write_atomic(&layout.public_ca, &pem, 0o644).map_err(wrong),
        // The node may have written the copy itself.
        Err(_) if layout.public_ca.exists() => Ok(()),
        Err(error) => Err(wrong(error)),
    }
}

fn describe_networks(settings: &Settings, program: &Path) {
    let obstacle = (settings.network == NetworkMode::Auto).then(|| atoll_host::isolation_obstacle(program));
    match (settings.network, obstacle.flatten()) {
        (_, Some(why)) => out::note(&format!(
            "warning: this machine does not allow private networks ({why}): services have no names such as `db`, and \
             `egress` is not enforced"
        )),
        (NetworkMode::Shared, _) => {}
        (NetworkMode::Auto, _) if !settings.is_new || settings.images.container_network.is_some() => {}
        _ => out::note("each instance has a network of its own, and reaches this machine at host.internal"),
    }
}

/// Waits until control sees every node. Doesn't check readiness, because a gateway without apps is
/// never ready; the probe checks requests.
async fn nodes_up(api: &Api, layout: &Layout) -> Outcome {
    let began = Instant::now();
    let mut explained = false;
    loop {
        let seen = api.list("/v1/nodes").await?;
        let Some(node) = layout.nodes.iter().find(|node| !is_up(node, &seen)) else { return Ok(()) };
        if began.elapsed() > NODES_WAIT {
            return Err(not_up(node, &format!("{} did not join", node.name())));
        }
        if began.elapsed() > EXPLAIN_AFTER && !explained {
            explained = true;
            out::note(&format!("waiting for {} to join", node.name()));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether control sees a node as alive, and is connected to it if its role needs that.
fn is_up(node: &NodePlan, seen: &[Value]) -> bool {
    let Some(facts) = seen.iter().find(|facts| facts["name"] == node.name()) else { return false };
    let needs_line = node.config.roles.has(Role::Edge) || node.config.roles.has(Role::Host);
    facts["alive"] == true && (!needs_line || facts["attached"] == true)
}

/// Requests a node's `/readyz`. Returns what is missing if the node is not ready.
async fn admin_ready(address: SocketAddr) -> Result<(), String> {
    let request = http::Request::get(format!("http://{address}/readyz")).body(bytes::Bytes::new());
    let request = request.map_err(|error| error.to_string())?;
    let limits = Limits { timeout: ADMIN_WAIT, body_bytes_max: 4096 };
    match Client::builder().direct().build().fetch(request, limits).await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(out::harmless(String::from_utf8_lossy(response.body()).trim())),
        Err(error) if matches!(error.kind, ErrorKind::Timeout(_)) => {
            Err("its admin listener does not respond".to_owned())
        }
        Err(error) => Err(error.cause()),
    }
}

fn register_context(layout: &Layout, token: &str) -> Outcome {
    let context = Context { api: layout.api_url(), token: Some(token.to_owned()), ca: None };
    let current = ContextsFile::of_user()?.change(|contexts| {
        contexts.contexts.insert("dev".to_owned(), context);
        Ok(contexts.current.get_or_insert_with(|| "dev".to_owned()).clone())
    })?;
    if current != "dev" {
        out::note(&format!(
            "added context dev; the current context is still {current} (`atoll context use dev` switches)"
        ));
    }
    Ok(())
}

/// Prints the URLs of running apps, and for each edge a `curl` command that uses that edge.
async fn show_urls(api: &Api, layout: &Layout) {
    let domains = match api.list("/v1/domains").await {
        Ok(domains) => domains,
        Err(failure) => {
            failure.print();
            return;
        }
    };
    let urls: Vec<String> =
        domains.iter().filter_map(|domain| domain["url"].as_str()).map(str::to_owned).collect();
    for url in &urls {
        out::data(&out::harmless(url));
    }
    let domain = urls.first().and_then(|url| domain_of(url));
    if domain.is_none() {
        out::data("no apps yet; once you deploy an app named `shop`, each edge serves it:");
    }
    let domain = domain.unwrap_or_else(|| format!("shop.{}", layout.zone));
    for (_, edge) in layout.edges() {
        out::data(&curl_line(&domain, edge, &layout.public_ca));
    }
}

fn domain_of(url: &str) -> Option<String> {
    url.parse::<http::Uri>().ok()?.host().map(str::to_owned)
}

/// Returns a shell command that sends a request to one edge.
fn curl_line(domain: &str, edge: SocketAddr, ca: &Path) -> String {
    let (ip, port) = (edge.ip(), edge.port());
    let ca = quoted(&ca.display().to_string());
    format!("curl --cacert {ca} --resolve {domain}:{port}:{ip} https://{domain}:{port}/")
}

fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+,:@%".contains(c);
    if text.chars().all(plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The failure if a node does not start, with the last lines of its log.
pub(super) fn not_up(node: &NodePlan, what: &str) -> Failure {
    Failure::failed(what)
        .place(format!("node {} (log: {})", node.name(), node.log_path.display()))
        .details(super::logs::last_lines(&node.log_path, 8))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_curl_line_can_be_pasted() {
        let edge = "127.0.0.2:8443".parse().unwrap();
        assert_eq!(
            curl_line("shop.localhost", edge, Path::new("/a b/it's.pem")),
            r"curl --cacert '/a b/it'\''s.pem' --resolve shop.localhost:8443:127.0.0.2 https://shop.localhost:8443/"
        );
        assert_eq!(domain_of("https://shop.localhost:8443").as_deref(), Some("shop.localhost"));
    }
}
