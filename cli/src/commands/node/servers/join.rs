//! `atoll join`

use super::advice::Summary;
use super::install::{self, UNIT};
use super::node_file::{NodeFile, NodeIdentity};
use super::step::{Journal, Step};
use super::{engine, etcd, verify};
use crate::args::{Global, JoinArgs, MachineArgs};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format};
use atoll_control::{Reflection, SETTINGS_FILE, SharedSettings, recovery};
use atoll_model::{NameError, Role};
use atoll_node::config::{NodeConfig, PublicAddress};
use atoll_node::enroll::{self, AddressedToken, EnrollError, Grant, JoinToken, Standing};
use atoll_process::address::{is_private, of_same_family};
use atoll_process::clock::unix_ms;
use atoll_process::text;
use std::net::IpAddr;
use toml_edit::Value;

const TOKEN_FILE: &str = "/etc/atoll/token";
const TOKEN_BYTES_MAX: u64 = 64 * 1024;
/// Certificates begin a minute before they are issued.
const CLOCK_ERROR_MAX_MS: u64 = 30_000;
/// What belongs to an identity, in the data folder. Volumes are not among it.
const OF_IDENTITY: [&str; 5] = ["identity", "gossip", "etcd", "mesh-ca", "control.redb"];
const SET_CLOCK: &str =
    "set this server's clock, as with `timedatectl set-ntp true`, and run this command again";

pub(in crate::commands) async fn run(args: JoinArgs, global: &Global) -> Outcome {
    let token = token(&args.token)?;
    let _lock = install::lock_machine("join", args.machine.dry_run)?;
    let mut journal = Journal::new(args.machine.dry_run);
    let mut file = NodeFile::open(&mut journal)?;
    let existing = file.existing()?;
    let reflection = enroll::reflect(&token).await.map_err(refused)?;
    check_clock(&reflection)?;
    let standing = match &existing {
        Some(config) => enroll::standing(config, &token).await.map_err(refused)?,
        None => Standing::New,
    };
    let grant = enroll::inspect(&token, existing.as_ref().filter(|_| standing == Standing::Member))
        .await
        .map_err(refused)?;
    let node = identity(&grant, &args.machine, existing.as_ref(), standing)?;
    let public = public_address(args.machine.public_address, reflection.address.to_canonical())?;
    file.set_node(&node, &args.machine, public);
    if standing != Standing::Member {
        set_platform(&mut file, &token, &grant, &node, public);
    }
    let mut config = file.config()?;
    file.confirm(&args.machine)?;
    install::check_ports(&config)?;
    let runs_etcd = node.roles.has(Role::Control) && !grant.external_etcd;
    if runs_etcd && standing != Standing::Member {
        etcd::check_version(&grant.etcd_version, &journal).await?;
    }
    let plan = engine::plan(&config, &args.machine, &journal)?;
    let has_containers = plan == engine::EnginePlan::Install;

    out::note(&format!("joining as {node} at {public}"));
    install::install(&config, existing.is_some(), &mut journal)?;
    if runs_etcd && let Some(why) = etcd::install(&mut journal).await? {
        return Err(Failure::failed(format!("this server can't be a control node yet: {why}"))
            .fix("install the etcd that is named above and join again, or join without the role control"));
    }
    let engine_warning = engine::install(plan, &config, &mut journal).await?;
    journal.take([Step::write(PublicAddress::file(&config.data_dir), format!("{public}\n"), 0o600)])?;
    let mut has_changed = file.save(&mut journal)?;
    if standing != Standing::Member {
        get_identity(&config, &token, standing, &mut journal).await?;
    }
    has_changed |= take_settings(&mut file, &config, &mut journal)?;
    config = file.config()?;
    journal.take([Step::Remove(TOKEN_FILE.into())])?;
    has_changed |= has_containers && verify::needs_new_probe(&config).await;
    install::start(has_changed, &mut journal)?;

    let mut summary = Summary::of(&config, public, &grant.zone);
    summary.check_dns(&config, &grant.zone).await;
    summary.check_build();
    summary.check_ufw();
    summary.warnings.extend(engine_warning.into_iter().chain(leftovers_warning(&config)));
    (summary.dry_run, summary.steps, summary.runs_etcd) = (journal.is_dry_run, journal.steps, runs_etcd);
    if !summary.dry_run {
        check(&config, &token).await.inspect_err(|_| summary.print_to_stderr())?;
        if has_containers {
            summary.builds_images =
                verify::images(&config).await.inspect_err(|_| summary.print_to_stderr())?;
        }
        out::note(&format!("{} has joined", node.name));
        // Over ssh, `nodes add` revokes its token by itself.
        if standing == Standing::Member && args.token != "-" {
            out::note(
                "note: it had joined before, so a new token stays unused, and `atoll nodes add --wait` keeps waiting; end that, \
                 and revoke the token with `atoll tokens revoke`",
            );
        }
        if summary.builds_images && global.output == Format::Table {
            out::note(
                "note: the request through an edge takes an API token; `atoll doctor --self-test` on your own machine makes it",
            );
        }
    }
    summary.print(global.output);
    Ok(())
}

/// Warns if a former control node joins without that role. Its files may be the only copy, so they are not removed.
fn leftovers_warning(config: &NodeConfig) -> Option<String> {
    let names = recovery::leftovers(&config.data_dir).join(", ");
    (!config.roles.has(Role::Control) && !names.is_empty()).then(|| {
        format!(
            "this server was a control node, and {} still has the platform's keys and secrets: once the platform is \
             whole, delete {names} and before-join-* there",
            config.data_dir.display()
        )
    })
}

fn token(argument: &str) -> Outcome<AddressedToken> {
    let text = match argument {
        "-" => text::read(std::io::stdin(), TOKEN_BYTES_MAX)
            .map_err(|error| failure::io("cannot read the token", &error))?,
        text => text.to_owned(),
    };
    // A terminal or a mail may have wrapped it.
    let text: String = text.split_whitespace().collect();
    text.parse().map_err(|_| {
        let what = match text.parse::<JoinToken>() {
            Ok(_) => "this token lacks control's addresses",
            Err(_) => "this is not a join token, or only a part of one",
        };
        Failure::usage(what).fix("`atoll nodes add` prints the whole command")
    })
}

fn refused(error: EnrollError) -> Failure {
    let fix = match &error {
        EnrollError::Unreachable(_, cause) if cause.kind() == std::io::ErrorKind::NetworkUnreachable => {
            "this server has no route there: all nodes need an address of control's family, IPv4 or IPv6"
                .to_owned()
        }
        EnrollError::Unreachable(..) => {
            "allow that TCP port for this server, in control's firewall and the provider's".to_owned()
        }
        EnrollError::Certificate(_) => {
            format!(
                "this server's clock says {} UTC. If that is wrong, {SET_CLOCK}; otherwise get a new token",
                out::date(unix_ms())
            )
        }
        EnrollError::Refused(_) => "`atoll nodes add` prints a new token".to_owned(),
        EnrollError::NoLeader(_) => {
            "check the platform with `atoll doctor`, and run this command again".to_owned()
        }
        EnrollError::OtherPlatform => {
            "`atoll uninstall` and removing /var/lib/atoll, with all its data, make it a fresh server"
                .to_owned()
        }
    };
    Failure::failed(out::harmless(&error.to_string())).fix(fix)
}

fn check_clock(reflection: &Reflection) -> Outcome {
    let now_ms = unix_ms();
    let (error_ms, way) =
        (now_ms.abs_diff(reflection.now_ms), if now_ms > reflection.now_ms { "ahead of" } else { "behind" });
    match error_ms > CLOCK_ERROR_MAX_MS {
        true => Err(Failure::failed(format!(
            "this server's clock is {} {way} control's",
            out::span(error_ms / 1000)
        ))
        .fix(SET_CLOCK)),
        false => Ok(()),
    }
}

/// The address in the family that has reached control; behind NAT, the one that control has `seen`.
fn public_address(named: Option<IpAddr>, seen: IpAddr) -> Outcome<IpAddr> {
    if let Some(named) = named.filter(|named| named.is_ipv4() != seen.is_ipv4()) {
        let family = if seen.is_ipv4() { "IPv4" } else { "IPv6" };
        return Err(Failure::usage(format!(
            "the nodes of this platform reach each other by {family}, so not at {named}"
        ))
        .fix("leave --public-address out; a dual-stack server serves clients on both families anyway"));
    }
    Ok(named
        .or_else(|| of_same_family(seen).filter(|ip| !is_private(*ip) || is_private(seen)))
        .unwrap_or(seen))
}

fn identity(
    grant: &Grant,
    args: &MachineArgs,
    existing: Option<&NodeConfig>,
    standing: Standing,
) -> Outcome<NodeIdentity> {
    let invalid = |error: NameError| Failure::failed(format!("control's answer can't be read: {error}"));
    let bound = grant.node.parse().ok();
    // A server that comes back keeps its name, by which its volumes are known.
    let name = args.name.clone().or(bound).or_else(|| existing.map(|config| config.name.clone()));
    let granted = NodeIdentity {
        name: name.map_or_else(|| grant.free_name.parse(), Ok).map_err(invalid)?,
        site: grant.site.parse().map_err(invalid)?,
        region: grant.region.parse().map_err(invalid)?,
        roles: grant.roles.iter().filter_map(|role| role.parse::<Role>().ok()).collect(),
    };
    match existing.map(NodeIdentity::of).filter(|known| standing == Standing::Member && *known != granted) {
        Some(known) => Err(Failure::usage(format!("this server has joined as {known}, and the token is for {granted}"))
            .fix(format!("to change that, run `atoll drain {0}` and `atoll nodes remove {0}`, and join again with --overwrite", known.name))),
        None => Ok(granted),
    }
}

fn set_platform(
    file: &mut NodeFile,
    token: &AddressedToken,
    grant: &Grant,
    node: &NodeIdentity,
    public: IpAddr,
) {
    file.update("join.control", Value::from_iter(token.control.iter().map(ToString::to_string)));
    file.update("join.token_file", TOKEN_FILE);
    file.update("gossip.seeds", Value::from_iter(&grant.seeds));
    if grant.serves_dns && node.roles.has(Role::Edge) {
        file.set_dns(&grant.zone, public);
    }
    if node.roles.has(Role::Control) {
        file.set("control.zone", grant.zone.as_str());
        file.set("ca.trust_domain", grant.trust_domain.as_str());
    }
}

async fn get_identity(
    config: &NodeConfig,
    token: &AddressedToken,
    standing: Standing,
    journal: &mut Journal,
) -> Outcome {
    if standing == Standing::Removed {
        let aside = config.data_dir.join(format!("before-join-{}", unix_ms()));
        journal.take([Step::run(&format!("systemctl stop {UNIT}"))])?;
        if !journal.is_dry_run {
            install::wait_until_stopped(&config.data_dir)?;
        }
        journal.take(
            OF_IDENTITY.map(|name| Step::Move { from: config.data_dir.join(name), to: aside.join(name) }),
        )?;
    }
    journal.take([Step::write(TOKEN_FILE, token.token.to_string(), 0o600)])?;
    if journal.is_dry_run { Ok(()) } else { enroll::join(config).await.map_err(refused) }
}

/// Gives a control node the leader's settings, which came with its identity.
fn take_settings(file: &mut NodeFile, config: &NodeConfig, journal: &mut Journal) -> Outcome<bool> {
    let path = config.data_dir.join(SETTINGS_FILE);
    let Ok(json) = std::fs::read(&path) else { return Ok(false) };
    let settings: SharedSettings = serde_json::from_slice(&json)
        .map_err(|error| Failure::failed(format!("{} is damaged: {error}", path.display())))?;
    let files = file.set_shared(settings);
    file.config().map_err(|failure| failure.fix("join with the version of Atoll that the leader runs"))?;
    journal.take(files)?;
    let has_changed = file.save(journal)?;
    journal.take([Step::Remove(path)])?;
    Ok(has_changed)
}

async fn check(config: &NodeConfig, token: &AddressedToken) -> Outcome {
    verify::gossip(config).await?;
    verify::ready(config).await?;
    let closed = enroll::closed_ports(config, token).await.map_err(refused)?;
    if closed.is_empty() {
        return Ok(());
    }
    let ports = Vec::from_iter(closed.iter().map(|port| format!("{port}/tcp"))).join(", ");
    Err(Failure::failed(format!("the node has joined, but control can't connect to its port {ports}"))
        .fix("allow that in this server's firewall and the provider's, and run this command again"))
}
