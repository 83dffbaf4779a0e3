//! `atoll upgrade`

mod package;

use super::shell::{Input, Shell, quoted};
use super::verify::{self, until};
use crate::api::Api;
use crate::args::{Global, UpgradeArgs};
use crate::commands::api_to_change;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::health::FindingView;
use atoll_api_types::nodes::NodeView;
use atoll_api_types::states::FindingSeverity;
use atoll_doctor::Check;
use atoll_model::duration::parse_duration_ms;
use atoll_process::network::is_local;
use package::Package;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const SCRIPT: &str = include_str!("upgrade.sh");
const NEW: &str = "/var/lib/atoll-upgrade/new";
const HEALTHY_WITHIN: Duration = Duration::from_secs(90);
/// Tenants cause these at any time.
const IGNORED_CHECKS: [Check; 7] = [
    Check::Certificate,
    Check::CertificateOrder,
    Check::Dns,
    Check::Discovery,
    Check::Endpoints,
    Check::Backup,
    Check::Room,
];

/// A machine, and the nodes on it.
struct Server {
    shell: Shell,
    nodes: Vec<NodeView>,
    is_done: bool,
}

impl Server {
    fn names(&self) -> String {
        out::harmless(&Vec::from_iter(self.nodes.iter().map(|node| node.name.as_str())).join(", "))
    }

    fn script(&self, arguments: &[&str]) -> Outcome<String> {
        let arguments = Vec::from_iter(arguments.iter().map(|word| quoted(word))).join(" ");
        self.shell.run(&format!("sh -c {} upgrade {arguments}", quoted(SCRIPT)), Input::Nothing)
    }
}

struct Upgrade {
    api: Api,
    package: Package,
    min_healthy_time: Duration,
    /// Doctor's errors before the upgrade, by check and subject.
    known_errors: BTreeSet<String>,
}

pub(in crate::commands) async fn run(args: UpgradeArgs, global: &Global) -> Outcome {
    let min_healthy_ms = parse_duration_ms(&args.min_healthy_time)
        .map_err(|error| Failure::usage(error.to_string()).place("--min-healthy-time"))?;
    let package = Package::open(&args.file, args.sha256.as_deref())?;
    let api = api_to_change(global)?;
    let servers = servers(&args, api.list_as("/v1/nodes").await?, &package)?;
    let known_errors = errors(&verify::doctor(&api).await?).map(|(key, _)| key).collect();
    let upgrade =
        Upgrade { api, package, min_healthy_time: Duration::from_millis(min_healthy_ms), known_errors };
    let (mut upgraded, mut report) = (Vec::new(), Vec::new());
    for (number, server) in (1..).zip(&servers) {
        let state = match () {
            () if server.is_done => "has this version already",
            () if args.dry_run => "would be upgraded",
            () => "upgrading",
        };
        out::note(&format!("[{number}/{}] {}: {state}", servers.len(), server.names()));
        if !server.is_done && !args.dry_run {
            upgrade.server(server).await.map_err(|failure| match upgraded.is_empty() {
                true => failure,
                false => {
                    failure.details([format!("upgraded before it, and left so: {}", upgraded.join(", "))])
                }
            })?;
            upgraded.push(server.names());
        }
        report.extend(
            server
                .nodes
                .iter()
                .map(|node| json!({ "node": node.name, "upgraded": !server.is_done && !args.dry_run })),
        );
    }
    if global.output == Format::Json {
        out::json(&Value::Array(report));
    }
    if !upgraded.is_empty() {
        out::note("upgraded; an app's sidecars follow with its next deploy, or with `atoll restart APP`");
    }
    Ok(())
}

/// Reaches every server before any is changed. Control nodes come last, and the leader after the others.
fn servers(args: &UpgradeArgs, mut nodes: Vec<NodeView>, package: &Package) -> Outcome<Vec<Server>> {
    nodes.retain(|node| !node.removed);
    let named = args.skip.iter().chain(args.ssh.iter().map(|(node, _)| node));
    if let Some(unknown) = named.into_iter().find(|name| nodes.iter().all(|node| node.name != **name)) {
        return Err(Failure::usage(format!("there is no node `{}`", out::harmless(unknown)))
            .fix("`atoll nodes` lists them"));
    }
    nodes.retain(|node| !args.skip.contains(&node.name));
    if let Some(node) = nodes.iter().find(|node| !node.alive) {
        let name = out::harmless(&node.name);
        return Err(Failure::failed(format!("{name} is gone; nothing was changed"))
            .fix(format!("repair or remove it, or add --skip {name}")));
    }
    let mut machines: BTreeMap<Option<IpAddr>, Vec<NodeView>> = BTreeMap::new();
    for node in nodes {
        machines
            .entry(node.gossip_address.parse().ok().map(|address: SocketAddr| address.ip()))
            .or_default()
            .push(node);
    }
    let open = |(ip, nodes): (Option<IpAddr>, Vec<NodeView>)| {
        let named = args
            .ssh
            .iter()
            .find(|(name, _)| nodes.iter().any(|node| node.name == *name))
            .map(|(_, target)| target.clone());
        let target = named.or_else(|| ip.filter(|ip| !is_local(*ip)).map(|ip| format!("{}@{ip}", args.user)));
        let fix = |failure: Failure| {
            failure.fix(format!(
                "nothing was changed; say how ssh reaches it with --ssh {}=USER@HOST",
                out::harmless(&nodes[0].name)
            ))
        };
        let shell = Shell::open(target.as_deref()).map_err(fix)?;
        let mut server = Server { shell, nodes: nodes.clone(), is_done: false };
        server.is_done = server
            .script(&["inspect", &package.sha256, &nodes[0].pid.to_string()])
            .map_err(fix)?
            .contains("done");
        Ok(server)
    };
    let mut servers = machines.into_iter().map(open).collect::<Outcome<Vec<_>>>()?;
    let rank = |node: &NodeView| {
        (
            node.roles.iter().any(|role| role == "control"),
            node.control.as_ref().is_some_and(|control| control.leads),
        )
    };
    servers.sort_by_key(|server| server.nodes.iter().map(rank).max());
    Ok(servers)
}

/// Each error's check and subject, and its summary.
fn errors(findings: &[FindingView]) -> impl Iterator<Item = (String, String)> {
    let counts = |finding: &&FindingView| {
        finding.severity == FindingSeverity::Error
            && IGNORED_CHECKS.iter().all(|check| finding.check != check.code())
    };
    findings.iter().filter(counts).map(|finding| {
        (
            format!("{} {}", out::cell(&finding.check), out::cell(&finding.subject)),
            out::cell(&finding.summary),
        )
    })
}

impl Upgrade {
    async fn server(&self, server: &Server) -> Outcome {
        let (kind, names) = (self.package.kind, server.names());
        server.script(&["prepare"])?;
        server.shell.upload(&self.package.file, &self.package.sha256, &format!("{NEW}/package"))?;
        if let Some((file, sha256)) = &self.package.sidecar {
            server.shell.upload(file, sha256, &format!("{NEW}/usr/bin/atoll-sidecar"))?;
        }
        let version = server.script(&["check", kind]).map_err(|failure| Failure {
            what: format!("the new version does not run on {names}, or refuses its configuration; nothing was changed there"),
            ..failure
        })?;
        out::note(&format!("  restart with {}", out::harmless(version.lines().last().unwrap_or_default())));
        let result = match server.script(&["replace", kind]) {
            Ok(_) => self.healthy(server, true).await,
            Err(failure) => Err(Failure { what: "it does not start".to_owned(), ..failure }),
        };
        let Err(cause) = result else { return server.script(&["finish", &self.package.sha256]).map(drop) };
        out::note(&format!("  {}; reverting", cause.what));
        let reverted = match server.script(&["revert"]) {
            Ok(_) => self.healthy(server, false).await,
            Err(failure) => Err(failure),
        };
        let what = format!("the upgrade of {names} has failed: {}", cause.what);
        let recorded = (kind == "deb")
            .then(|| "dpkg still lists the new version, until you install a package again".to_owned());
        Err(match reverted {
            Ok(()) => Failure::new(Exit::RolledBack, format!("{what}; it runs its earlier version again"))
                .details(cause.details)
                .details(recorded),
            Err(failure) => Failure::new(
                Exit::NotRolledBack,
                format!("{what}; and so has reverting it: {}", failure.what),
            )
            .details(cause.details.into_iter().chain(failure.details))
            .fix("look at `journalctl -u 'atoll-*'` on that server"),
        })
    }

    /// Waits until the server's nodes have been healthy for long enough, in one process.
    async fn healthy(&self, server: &Server, is_new: bool) -> Outcome {
        let started = async || {
            let nodes = self.api.list_as::<NodeView>("/v1/nodes").await?;
            let mut started = Vec::new();
            for before in &server.nodes {
                let now =
                    nodes.iter().find(|node| node.name == before.name).map_or(0, |node| node.started_ms);
                let is_old = (is_new && now == before.started_ms)
                    .then(|| format!("{} still runs its earlier process", before.name));
                if let Some(problem) = is_old.or_else(|| verify::node_problem(&nodes, &before.name)) {
                    return Err(Failure::failed(out::harmless(&problem)));
                }
                started.push(now);
            }
            Ok(started)
        };
        let first = until(HEALTHY_WITHIN, async || started().await).await?;
        tokio::time::sleep(self.min_healthy_time).await;
        if until(HEALTHY_WITHIN, async || started().await).await? != first {
            return Err(Failure::failed("it has restarted by itself"));
        }
        // Errors that the new version has caused take minutes to leave the statistics.
        if !is_new {
            return Ok(());
        }
        until(HEALTHY_WITHIN / 3, async || {
            match errors(&verify::doctor(&self.api).await?).find(|(key, _)| !self.known_errors.contains(key))
            {
                Some((key, summary)) => {
                    Err(Failure::failed(format!("doctor has a new error ({key}): {summary}")))
                }
                None => Ok(()),
            }
        })
        .await
    }
}
