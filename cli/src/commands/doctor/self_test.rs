//! Deploys a tiny app as a user would, and requests it through an edge. It needs no registry, DNS record or certificate.
//!
//! The app is a preview, so the platform removes it and its volume even if this command is interrupted.

use crate::api::Api;
use crate::contexts::SelectedContext;
use crate::failure::{self, Outcome};
use crate::out;
use atoll_api_types::domains::DomainView;
use atoll_api_types::nodes::NodeView;
use atoll_doctor::{Check, Finding};
use atoll_http_client::{Client, Limits};
use atoll_model::build::{SELF_TEST_APP, SYSTEM_TOOLS};
use bytes::Bytes;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

const LIMITS: Limits = Limits { timeout: Duration::from_secs(20), body_bytes_max: 4_096 };
const ADVICE: &str = "follow the findings of `atoll doctor`, and repeat this with `atoll doctor --self-test`";
const SCRIPT: &str = "busybox sleep 60 & kill $! && busybox cp /page /data/index.html && exec busybox httpd -f -p 8080 -h /data";
const TTL: &str = "15m";
const LINES_SHOWN: usize = 20;

/// Tests a region, through `edge` or else through the nearest one. The context must be an operator's.
pub(in crate::commands) async fn run(
    context: &SelectedContext,
    region: &str,
    edge: Option<SocketAddr>,
) -> Outcome<Finding> {
    let api = Api::new(context)?;
    let mut nodes = api.list_as::<NodeView>("/v1/nodes").await?;
    nodes.retain(|node| node.alive && !node.removed && node.drained.is_none());
    nodes.sort_by_key(|node| node.region != region);
    let has = |role: &str| {
        nodes.iter().any(|node| node.region == region && node.roles.iter().any(|own| own == role))
    };
    let Some(edge) =
        edge.or_else(|| nodes.iter().find_map(http_address)).filter(|_| has("host") && has("gateway"))
    else {
        return Ok(Check::SelfTest.warning(
            region,
            "not run: it needs a host and a gateway there that are not drained, and an edge with HTTP",
            ADVICE,
        ));
    };
    out::note(&format!(
        "self-test: building and deploying a tiny app in {region}, which expires after {TTL} if you interrupt this…"
    ));
    let id = format!("{:08x}", rand::random::<u32>());
    let app = format!("{SELF_TEST_APP}-{id}");
    let folder = std::env::temp_dir().join(&app);
    write_app(&folder, region, &app)
        .map_err(|error| failure::io(format!("cannot write {}", folder.display()), &error))?;
    let manifest = folder.join("atoll.toml").display().to_string();
    let deployed =
        atoll(context, &["deploy", "--no-local-build", "--file", &manifest, "--preview", &id, "--ttl", TTL])
            .await;
    let finding = match deployed {
        Ok(()) => request(&api, region, &app, edge).await,
        Err(output) => {
            let lines: Vec<&str> = output.lines().collect();
            lines[lines.len().saturating_sub(LINES_SHOWN)..]
                .iter()
                .for_each(|line| out::note(&format!("  {}", out::harmless(line))));
            let error =
                lines.iter().find_map(|line| line.strip_prefix("error: ")).unwrap_or("its deploy has failed");
            Ok(Check::SelfTest.error(region, error, ADVICE))
        }
    };
    let _expires_anyway = atoll(context, &["delete", &app, "--yes"]).await;
    let _is_temporary = fs::remove_dir_all(&folder);
    finding
}

fn http_address(node: &NodeView) -> Option<SocketAddr> {
    let (listen, advertised): (SocketAddr, SocketAddr) =
        (node.edge_http_address.parse().ok()?, node.gossip_address.parse().ok()?);
    Some(if listen.ip().is_unspecified() { SocketAddr::new(advertised.ip(), listen.port()) } else { listen })
}

fn write_app(folder: &Path, region: &str, page: &str) -> io::Result<()> {
    fs::create_dir(folder)?;
    fs::write(
        folder.join("Dockerfile"),
        format!(
            "FROM scratch\nCOPY --from={SYSTEM_TOOLS} / /\nRUN busybox echo {page} >/page\nCMD {SCRIPT}\n"
        ),
    )?;
    let manifest = format!(
        "manifest = 1\napp = '{SELF_TEST_APP}'\nregions.{region}.min = 1\nhost = [{{ https = 'optional' }}]\n\
         [service.web]\nbuild = '.'\npublic = true\nmin_healthy_time = '1s'\ndrain = '0s'\nvolume = [{{ name = 'data', path = '/data' }}]\n"
    );
    fs::write(folder.join("atoll.toml"), manifest)
}

/// Runs this program. The error is what it has printed.
async fn atoll(context: &SelectedContext, arguments: &[&str]) -> Result<(), String> {
    let mut command =
        tokio::process::Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    // The child inherits the variables of that context.
    if context.name != "ATOLL_API" {
        command.args(["--context", &context.name]);
    }
    let output = command.output().await.map_err(|error| error.to_string())?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

async fn request(api: &Api, region: &str, app: &str, edge: SocketAddr) -> Outcome<Finding> {
    let domains: Vec<DomainView> = api.get_as(&format!("/v1/domains?app={app}")).await?;
    let host = domains.first().map_or("", |domain| &domain.domain);
    let request = http::Request::get(format!("http://{edge}/")).header("host", host).body(Bytes::new());
    let request = request.map_err(|error| failure::Failure::failed(error.to_string()))?;
    Ok(match Client::builder().direct().build().fetch(request, LIMITS).await {
        Ok(response) if response.body().trim_ascii() == app.as_bytes() => {
            Check::SelfTest.ok(region, "an image was built; its container signalled a process, wrote to a volume, and answered through the edge")
        }
        Ok(response) => Check::SelfTest.error(region, &format!("the edge at {edge} answers {}, without the app's page", response.status()), ADVICE),
        Err(error) => {
            let summary = format!("the app runs, but this machine gets no answer from the edge at {edge}: {}", error.cause());
            let advice = "open that port in the server's firewall and the provider's, and run `atoll doctor --self-test`";
            // An operator's machine need not reach the edges.
            if error.kind.is_unsent() { Check::SelfTest.warning(region, &summary, advice) } else { Check::SelfTest.error(region, &summary, ADVICE) }
        }
    })
}
