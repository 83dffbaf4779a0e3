//! `atoll nodes add`

use super::advice::Summary;
use super::shell::{Input, Shell};
use super::verify;
use crate::api::{Api, encode};
use crate::args::{AddNodeArgs, Global};
use crate::commands::platform::recovery;
use crate::commands::{api_to_change, chosen};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::nodes::{NewToken, NodeView, TokenUse};
use atoll_api_types::recovery::RecoveryView;
use atoll_api_types::states::JoinTokenState;
use atoll_model::{RegionName, Role, SiteName};
use http::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// As long as the token is valid.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3600);

pub(in crate::commands) async fn run(mut args: AddNodeArgs, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let mut nodes = api.list_as::<NodeView>("/v1/nodes").await?;
    nodes.retain(|node| !node.removed);
    let (site, region) = place(&args, &nodes)?;
    args.roles.extend(args.control.then_some(Role::Control));
    if args.server.is_none() && args.machine.dry_run {
        return Err(Failure::usage("--dry-run needs a server")
            .fix("or give it to the `atoll join` that this command prints"));
    }
    let shell = args.server.as_deref().map(|server| Shell::open(Some(server))).transpose()?;
    if nodes.iter().all(|node| node.region != region.as_str()) {
        out::note(&format!("{region} is a new region"));
    }
    let (id, token) = create_token(&api, &args.roles, &site, &region).await?;
    let Some(shell) = shell else {
        let options: String =
            args.machine.words().iter().map(|word| format!(" {}", super::shell::quoted(word))).collect();
        let command = format!("atoll join {token}{options}");
        match global.output {
            Format::Json => out::json(&json!({ "id": id, "token": token, "join_command": command })),
            Format::Table => out::data(&command),
        }
        out::note("run this on the server, as root, within an hour");
        if args.wait {
            let node = wait_for_join(&api, &id).await?;
            check_joined(&api, &node, &args, global).await.map_err(|failure| {
                // Repeating this command would wait for a new token, which a server that has joined does not use.
                let fix = failure.fix.clone().unwrap_or_else(|| "follow the findings above".into());
                failure.fix(format!("{fix}; then repeat the checks with `atoll doctor --self-test`"))
            })?;
            out::note(&format!("{} is ready", out::harmless(&node.name)));
        }
        return Ok(());
    };
    let before: RecoveryView =
        decode(&api.get_if_known(recovery::RECOVERY_PATH).await?.unwrap_or_else(|| json!({})))?;
    // On stdin, where other users of the server can't see it.
    let words = Vec::from_iter(["join", "-"].map(str::to_owned).into_iter().chain(args.machine.words()));
    let joined = shell.run_atoll(args.program.as_deref(), &words, &[], Input::Text(&token));
    // A dry run, a failure, or a server that had joined before leaves it valid.
    let _expires_anyway = api.change(Method::DELETE, &format!("/v1/tokens/join/{}", encode(&id)), None).await;
    let mut summary = Summary::read(&joined?)?;
    let verified = match summary.dry_run {
        true => Ok(()),
        false => verify::platform(&api, &summary.node, summary.runs_etcd).await,
    };
    if before.rehearsal {
        summary.omit_dns();
    }
    summary.print(global.output);
    verified?;
    let mut lost_regions =
        before.missing_regions.iter().chain(before.volumes.iter().map(|lost| &lost.region));
    if !summary.dry_run && lost_regions.any(|lost| lost == region.as_str()) {
        return recovery::report(&recovery::resume(&api, &[]).await?);
    }
    if summary.builds_images {
        verify::self_test(&chosen(global)?, region.as_str(), None).await?;
    }
    Ok(())
}

/// Checks a server that has joined without ssh. The self-test may use any host of the region, so the server's own test
/// comes first.
async fn check_joined(api: &Api, node: &NodeView, args: &AddNodeArgs, global: &Global) -> Outcome {
    let name = out::harmless(&node.name);
    if node.drained.is_some() {
        return Err(Failure::failed(format!("{name} has joined, but is drained, and so takes no work"))
            .fix("find the drain with `atoll drain`, and end it with `--off`"));
    }
    verify::node_health(api, &name, node.control.as_ref().is_some_and(|control| control.etcd.is_some()))
        .await?;
    if !args.roles.contains(&Role::Host) {
        return Ok(());
    }
    let builds_images = !args.machine.no_containers && verify::images_of(api, &name).await?;
    let is_gateway = |other: &NodeView| {
        other.alive && other.region == node.region && other.roles.iter().any(|role| role == "gateway")
    };
    if !api.list_as::<NodeView>("/v1/nodes").await?.iter().any(is_gateway) {
        let region = out::harmless(&node.region);
        return Err(Failure::failed(format!(
            "{name} has joined, but no request can reach it: {region} has no gateway"
        ))
        .fix(format!("add one with `atoll nodes add --region {region} --role gateway`")));
    }
    if builds_images { verify::self_test(&chosen(global)?, &node.region, None).await } else { Ok(()) }
}

/// Returns the node that has used the token `id`, once it is alive.
async fn wait_for_join(api: &Api, id: &str) -> Outcome<NodeView> {
    out::note("waiting for the server to join; the command stays valid if you interrupt this…");
    let name = wait_for_use(api, id).await?;
    out::note(&format!("{name} has joined; waiting for it to start…"));
    let alive = async || {
        let nodes = api.list_as::<NodeView>("/v1/nodes").await?;
        nodes.into_iter().find(|node| node.alive && node.name == name).ok_or_else(|| {
            Failure::failed(format!("{name} has joined, but does not answer"))
                .fix("see what `atoll join` prints on the server, and `journalctl -u atoll-node` there")
        })
    };
    verify::until(verify::READY_WITHIN, alive).await
}

/// Returns the name of the node that uses the token `id`. Fails once the token is revoked or has expired.
async fn wait_for_use(api: &Api, id: &str) -> Outcome<String> {
    let unused = |cause: &str| {
        Failure::failed(format!("no server has joined: the token {cause}"))
            .fix("run this command again, for a new token")
    };
    // The outer error is tried again, and the inner one is final.
    let used_by = async || {
        let tokens = api.list_as::<TokenUse>("/v1/tokens/join").await?;
        match tokens.iter().find(|token| token.id == id) {
            None => Ok(Err(unused("was revoked"))),
            Some(token) if token.state != JoinTokenState::Valid => {
                Ok(token.used_by.as_deref().map(out::harmless).ok_or_else(|| unused("has expired")))
            }
            Some(_) => Err(unused("has expired")),
        }
    };
    verify::until(JOIN_TIMEOUT, used_by).await?
}

fn place(args: &AddNodeArgs, nodes: &[NodeView]) -> Outcome<(SiteName, RegionName)> {
    let at_site = |node: &&NodeView| args.site.as_ref().is_none_or(|site| node.site == site.as_str());
    let regions: BTreeSet<&str> = nodes.iter().filter(at_site).map(|node| node.region.as_str()).collect();
    let only = regions.first().filter(|_| regions.len() == 1).and_then(|region| region.parse().ok());
    let region: RegionName = args
        .region
        .clone()
        .or(only)
        .ok_or_else(|| Failure::usage("which region is the server in?").fix("name it with --region"))?;
    let site = args.site.clone().map_or_else(|| format!("{region}1").parse(), Ok);
    Ok((
        site.map_err(|error: atoll_model::NameError| {
            Failure::usage(error.to_string()).fix("name the site with --site")
        })?,
        region,
    ))
}

/// Returns the token's id, and the token as `atoll join` takes it.
pub(super) async fn create_token(
    api: &Api,
    roles: &[Role],
    site: &SiteName,
    region: &RegionName,
) -> Outcome<(String, String)> {
    let body = json!({ "roles": roles, "site": site, "region": region });
    let NewToken { id, addressed, .. } =
        decode(&api.change(Method::POST, "/v1/tokens/join", Some(&body)).await?)?;
    let token = addressed.ok_or_else(|| {
        Failure::failed("control does not say where nodes reach it")
            .fix("upgrade it, and give `control.api_listen` and `control.node_plane_listen` fixed ports")
    })?;
    Ok((id, token))
}
