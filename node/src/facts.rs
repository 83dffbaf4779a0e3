//! What the node publishes about itself: addresses, roles, drain, and how much of the desired state
//! it has applied.

use crate::config::NodeConfig;
use crate::reload::LiveConfig;
use crate::roles::{Component, Roles, Status};
use atoll_anycast::Announcement;
use atoll_gossip::{Gossip, IdentityConflict, Scope};
use atoll_identity::Identity;
use atoll_model::{Kind, Role};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::node::HostNetwork;
use atoll_wire::node::host_network::Mode;
use atoll_wire::record::{
    AnycastAddress, ApplyError, ControlFacts, Dispute, EdgeNetwork, HostEgress, NodeFacts, anycast_address,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

/// How often the facts are checked. Only changes are published.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Every node reports each change of desired state to all others. It does so less often for each member, so that a
/// scope has at most 500 such reports a second.
const REPORT_PAUSE_PER_MEMBER: Duration = Duration::from_millis(2);

/// Maximum number of conflicts to publish.
const CONFLICTS_MAX: usize = 16;

/// Signals that change the facts.
#[derive(Debug)]
pub(crate) struct Phases {
    /// Starts before `drain`, so that others hear about it first.
    pub leaving: Drain,
    /// Whether an operator has drained the node.
    pub drain_requested: watch::Receiver<bool>,
    /// The node's own drain.
    pub drain: Drain,
    /// How the edge announces the addresses that it shares with others.
    pub anycast: watch::Receiver<Vec<atoll_anycast::State>>,
}

/// Publishes the facts until the drain is forced.
pub(crate) async fn run(
    live: LiveConfig,
    admin: SocketAddr,
    gossip: Gossip,
    identity: Identity,
    roles: Roles,
    phases: Phases,
) {
    let Phases { leaving, mut drain_requested, drain, mut anycast } = phases;
    let started_with = live.load();
    let (base, mut status) = (facts(&started_with, admin, &gossip), roles.status());
    let capacity = started_with
        .roles
        .has(Role::Host)
        .then(|| atoll_host::capacity::watch(started_with.host.clone(), started_with.data_dir.clone()));
    let mut said: Vec<(Kind, Scope, NodeFacts)> = gossip
        .scopes()
        .iter()
        .filter_map(|scope| kind_for(&started_with, scope))
        .map(|(kind, scope)| (kind, scope, base.clone()))
        .collect();
    let mut said_draining = false;
    // Nodes begin anywhere, so that they don't all report at once.
    for look in u128::from(rand::random::<u16>()).. {
        let config = live.load();
        let serving = status.borrow_and_update().clone();
        for (kind, scope, facts) in &mut said {
            describe_roles(facts, &started_with, &serving);
            (facts.latitude, facts.longitude) = (config.latitude, config.longitude);
            facts.certificate_not_after_ms = identity.not_after_ms();
            facts.clock_correction_ms = identity.clock().correction_ms();
            facts.draining = leaving.is_draining() || *drain_requested.borrow();
            facts.anycast = anycast.borrow().iter().map(anycast_fact).collect();
            // Roles apply new state within milliseconds, and report what they could not apply.
            let applied = gossip.applied_version(scope);
            let errors: BTreeMap<String, String> =
                roles.apply_errors().chain(gossip.apply_errors()).collect();
            let errors = errors.into_iter().map(|(record, error)| ApplyError { record, error });
            let failures = serving.failures.iter();
            let failures =
                failures.map(|(component, error)| atoll_doctor::roles::failure(component.name(), error));
            facts.apply_errors = failures.chain(errors).take(16).collect();
            facts.identity_conflicts =
                gossip.identity_conflicts().iter().take(CONFLICTS_MAX).map(conflict_fact).collect();
            facts.host_capacity = capacity.as_ref().and_then(|capacity| *capacity.borrow());
            facts.host_egress = roles.host().map(|host| host_egress(&host.network()));
            facts.host_features = roles.host().map(|host| host.features(started_with.host.builds.enabled));
            facts.relays = roles.edge().map(atoll_edge::Inspector::relays).unwrap_or_default();
            facts.held_removals = gossip.held_removals() as u64;
            if config.roles.has(Role::Control) {
                describe_gossip(facts, &gossip);
            }
            let pause = REPORT_PAUSE_PER_MEMBER * gossip.members().borrow().alive(scope).len() as u32;
            let reports = look.is_multiple_of(pause.as_millis().div_ceil(LOOK_EVERY.as_millis()).max(1));
            if reports && applied != facts.applied_version || facts.applied_ms == 0 {
                facts.applied_version = applied;
                facts.applied_ms = unix_ms();
            }
            gossip.publish(*kind, scope, config.name.as_str(), facts);
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = leaving.draining(), if !said_draining => said_draining = true,
            // The sender ends with the node. After that, only the timer wakes this loop.
            Ok(()) = drain_requested.changed() => {}
            Ok(()) = anycast.changed() => {}
            Ok(()) = status.changed() => {}
            () = drain.forced() => return,
        }
    }
}

/// Adds what all nodes know alike, so that one is enough to say it.
fn describe_gossip(facts: &mut NodeFacts, gossip: &Gossip) {
    let first_sites = [Role::Edge, Role::Gateway].into_iter().filter_map(|role| gossip.first_site(role));
    facts.first_sites = first_sites.map(String::from).collect();
    let disputes = gossip.disputes().into_iter();
    facts.disputes =
        disputes.map(|one| Dispute { accuser: one.accuser.into(), accused: one.accused.into() }).collect();
}

fn host_egress(network: &HostNetwork) -> HostEgress {
    HostEgress {
        shared_network: network.mode() == Mode::Shared || !network.unavailable.is_empty(),
        follows_default: network.mode() == Mode::Auto,
    }
}

fn anycast_fact(state: &atoll_anycast::State) -> AnycastAddress {
    AnycastAddress {
        address: state.address.to_string(),
        announcement: match state.how {
            Announcement::Withdrawn => anycast_address::Announcement::Withdrawn,
            Announcement::Backup => anycast_address::Announcement::Backup,
            Announcement::Announced => anycast_address::Announcement::Announced,
        }
        .into(),
        why: state.why.clone(),
    }
}

fn conflict_fact(conflict: &IdentityConflict) -> atoll_wire::record::IdentityConflict {
    let addresses = conflict.addresses.iter().map(ToString::to_string).collect();
    atoll_wire::record::IdentityConflict { node: conflict.name.to_string(), addresses }
}

/// Returns the record kind for a scope. A node that only reads a scope, such as control in a
/// region, publishes nothing there.
fn kind_for(config: &NodeConfig, scope: &Scope) -> Option<(Kind, Scope)> {
    match scope {
        Scope::Global => Some((Kind::NODE, Scope::Global)),
        Scope::Region(region) => {
            let at_home = *region == config.region;
            let takes_part = config.roles.has(Role::Gateway) || config.roles.has(Role::Host);
            (at_home && takes_part).then(|| (Kind::REGION_NODE, scope.clone()))
        }
    }
}

/// This machine's processor, as container images name it.
fn processor() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// Names only the roles that serve, and their addresses, so that nobody sends traffic to the others.
fn describe_roles(facts: &mut NodeFacts, config: &NodeConfig, Status { addresses, failures }: &Status) {
    let text = |address: Option<SocketAddr>| address.map(|a| a.to_string()).unwrap_or_default();
    let serves = |role: &Role| config.roles.has(*role) && !failures.contains_key(&Component::Role(*role));
    facts.roles = config.roles.iter().filter(serves).map(|role| role.to_string()).collect();
    facts.gateway_address = text(addresses.gateway);
    facts.edge_http_address = text(addresses.edge_http);
    facts.edge_peer_address = text(addresses.edge_peers);
    facts.edge_https_address = text(addresses.edge_https);
    facts.public_addresses = addresses.public.iter().map(ToString::to_string).collect();
    facts.dns_addresses = addresses.dns.iter().map(ToString::to_string).collect();
    facts.dns_port = addresses.dns_port.into();
    let networks = config.edge.networks.iter().filter(|_| serves(&Role::Edge));
    facts.edge_networks = networks
        .map(|(name, addresses)| EdgeNetwork {
            name: name.clone(),
            addresses: addresses.iter().map(ToString::to_string).collect(),
        })
        .collect();
    let of_site = config.anycast.site_addresses.iter().filter(|_| serves(&Role::Edge));
    facts.anycast_site_addresses = of_site.map(ToString::to_string).collect();
}

fn facts(config: &NodeConfig, admin: SocketAddr, gossip: &Gossip) -> NodeFacts {
    let advertised = |listen: SocketAddr| match listen.port() {
        0 => String::new(),
        _ => config.advertised(listen, gossip.advertised_addr().ip()).to_string(),
    };
    NodeFacts {
        labels: config.labels.clone(),
        availability_zone: config.availability_zone.clone(),
        control: config.roles.has(Role::Control).then(|| ControlFacts {
            api_address: advertised(config.control.api_listen),
            node_plane_address: advertised(config.control.node_plane_listen),
            settings_digest: config.control.shared_digest(),
        }),
        name: config.name.to_string(),
        site: config.site.to_string(),
        region: config.region.to_string(),
        gossip_address: gossip.advertised_addr().to_string(),
        admin_address: admin.to_string(),
        http3: config.roles.has(Role::Edge) && config.edge.http3,
        host_routes: config.roles.has(Role::Edge),
        static_sites: config.roles.has(Role::Edge),
        named_ports: true,
        features: atoll_model::spec::keys::features()
            .into_iter()
            .map(|feature| feature.0.to_owned())
            .collect(),
        edge_protection: config.roles.has(Role::Edge).then(|| config.edge.protection()),
        wire_version_min: 1,
        wire_version_max: 1,
        software_version: env!("CARGO_PKG_VERSION").to_owned(),
        unoptimized: !atoll_process::IS_OPTIMIZED,
        started_ms: unix_ms(),
        pid: std::process::id(),
        processor: processor().to_owned(),
        latitude: config.latitude,
        longitude: config.longitude,
        ..NodeFacts::default()
    }
}
