//! Checks and converts the state that the host sends.

use atoll_identity::{
    Identity, IdentityError, KeyMaterial, MaterialError, SpiffeId, SpiffeIdError, TrustDomain,
};
use atoll_model::cluster::ClusterNameError;
use atoll_model::{
    AppProtocol, ClusterName, NameError, NamedPort, PortName, Protocol, RegionName, RequestLimits,
};
use atoll_process::NetworkNamespace;
use atoll_process::network::inbound::InboundRoute;
use atoll_routing::authorize::AuthorizationPolicy;
use atoll_routing::instance_address::{instance_address, service_address};
use atoll_wire::record::RegionCluster;
use atoll_wire::sidecar::SidecarState;
use http::HeaderValue;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tracing::{error, warn};

/// Why a state can't be applied. The previous state stays.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error("the cluster's name is not valid")]
    Cluster(#[from] ClusterNameError),
    #[error("the trust domain is not valid")]
    TrustDomain(#[from] SpiffeIdError),
    #[error("the certificate, key and roots don't fit together")]
    Material(#[from] MaterialError),
    #[error("the identity can't be used")]
    Identity(#[from] IdentityError),
    #[error("the certificate is for {found}, the instance is of {wanted}")]
    OtherService { found: SpiffeId, wanted: SpiffeId },
    #[error("{0} is no port")]
    Port(u32),
    #[error("the instance's name or revision can't stand in a header field")]
    Name,
    #[error("the region's name is not valid")]
    Region(#[from] NameError),
    #[error("{0:?} is no protocol that this version knows")]
    Protocol(String),
}

/// How to serve the instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InboundConfig {
    /// Service of the instance.
    pub(crate) cluster: ClusterName,
    /// Region of the instance.
    pub(crate) region: RegionName,
    pub(crate) protocol: Protocol,
    pub(crate) app_protocol: Option<AppProtocol>,
    pub(crate) ports: Vec<(PortName, NamedPort)>,
    /// The ports at which it refuses the edges' clients, whom other revisions serve there.
    pub(crate) private_ports: Vec<InboundPort>,
    /// Callers that are allowed. `None` while this is unknown: then no service may call.
    pub(crate) policy: Option<AuthorizationPolicy>,
    pub(crate) instance: HeaderValue,
    pub(crate) revision: HeaderValue,
    /// `None` while one program of the instance has ended and the next has not started.
    pub(crate) address: Option<SocketAddr>,
    /// The network that has the address; `None`: the host's.
    pub(crate) network: Option<NetworkNamespace>,
    /// Its own address, if it has a network identity.
    pub(crate) own_address: Option<Ipv4Addr>,
    /// The app's other services that may form a cluster with this one.
    cluster_peers: Vec<String>,
    /// The program's output. Empty: the instance is not isolated.
    pub(crate) output_file: String,
    /// Limits for the requests to it.
    pub(crate) limits: RequestLimits,
    pub(crate) rest: ScaleToZeroConfig,
}

/// A port of the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InboundPort {
    Main,
    /// An index of [`InboundConfig::ports`].
    Named(usize),
    /// A number that the manifest does not have.
    Undeclared {
        number: u16,
        is_http: bool,
    },
    /// A declared port that is called with the protocol which it has in another revision.
    OtherProtocol {
        number: u16,
        is_http: bool,
    },
}

impl InboundConfig {
    /// The address and protocol of a port. An undeclared one on loopback stays private, as under Docker.
    pub(crate) fn port(&self, port: InboundPort) -> Option<(SocketAddr, Protocol)> {
        let address = match port {
            InboundPort::Undeclared { .. } => self.network.as_ref().and(self.own_address)?.into(),
            _ => self.address?.ip(),
        };
        Some((SocketAddr::new(address, self.number_of(port)?), self.protocol_of(port)))
    }

    pub(crate) fn number_of(&self, port: InboundPort) -> Option<u16> {
        match port {
            InboundPort::Main => Some(self.address?.port()),
            InboundPort::Named(index) => Some(self.ports.get(index)?.1.port),
            InboundPort::Undeclared { number, .. } | InboundPort::OtherProtocol { number, .. } => {
                Some(number)
            }
        }
    }

    pub(crate) fn protocol_of(&self, port: InboundPort) -> Protocol {
        match port {
            InboundPort::Main => self.protocol,
            InboundPort::Named(index) => {
                self.ports.get(index).map_or(self.protocol, |(_, named)| named.protocol)
            }
            InboundPort::Undeclared { is_http, .. } | InboundPort::OtherProtocol { is_http, .. } => {
                if is_http { Protocol::Http } else { Protocol::Tcp }
            }
        }
    }

    /// The declared port with a number. As for callers, a named one goes first.
    pub(crate) fn declared_at(&self, number: u16) -> Option<InboundPort> {
        let named = self.ports.iter().position(|(_, named)| named.port == number).map(InboundPort::Named);
        named.or_else(|| (self.address?.port() == number).then_some(InboundPort::Main))
    }

    /// Whether a caller's instances may be members of the same cluster as this one.
    pub(crate) fn is_cluster_peer(&self, caller: &ClusterName) -> bool {
        let is_listed = self.cluster_peers.iter().any(|peer| peer == caller.service.as_str());
        *caller == self.cluster || (caller.app == self.cluster.app && is_listed)
    }

    /// The instance's network. With a network identity, its connections come from `source`.
    pub(crate) fn network_from(&self, source: Ipv4Addr) -> Option<NetworkNamespace> {
        let route = self.own_address.map(|destination| InboundRoute { source, destination });
        self.network.clone().map(|network| network.with_route(route))
    }
}

/// The address by which other instances know this one.
pub(crate) fn mesh_address(state: &SidecarState) -> Ipv4Addr {
    if state.network.as_ref().is_some_and(|network| network.has_service_address) {
        return service_address(&state.cluster);
    }
    instance_address(&state.cluster, &state.region, &state.hostname)
}

/// The same, if its program has that address too.
pub(crate) fn own_address(state: &SidecarState) -> Option<Ipv4Addr> {
    state.network.as_ref().filter(|network| !network.own_hostname.is_empty()).map(|_| mesh_address(state))
}

/// Where the instance runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Locality {
    #[default]
    Host,
    /// In a network of its own.
    Container(NetworkNamespace),
    /// Its container is gone, or not there yet.
    Nowhere,
}

impl Locality {
    pub(crate) fn of(state: &SidecarState) -> Self {
        let Some(container) = &state.container else { return Self::Host };
        if container.pid == 0 {
            return Self::Nowhere;
        }
        match NetworkNamespace::of_process(container.pid, container.start_time) {
            Ok(network) => Self::Container(network),
            Err(error) => {
                warn!(pid = container.pid, %error, "the container's network can't be opened");
                Self::Nowhere
            }
        }
    }
}

pub(crate) fn serving(state: &SidecarState) -> Result<InboundConfig, StateError> {
    let cluster: ClusterName = state.cluster.parse()?;
    let port = u16::try_from(state.instance_port).map_err(|_| StateError::Port(state.instance_port))?;
    let loopback = match state.instance_ipv6 {
        true => IpAddr::from(Ipv6Addr::LOCALHOST),
        false => IpAddr::from(Ipv4Addr::LOCALHOST),
    };
    let value = |text: &str| HeaderValue::from_str(text).map_err(|_| StateError::Name);
    let limits = state.policy.as_ref().and_then(|policy| policy.limits.as_ref());
    let limits = atoll_wire::request_limits(state.response_timeout_ms, limits);
    let sleep_after_ms = state.policy.as_ref().map_or(0, |policy| policy.sleep_after_ms);
    let after = (sleep_after_ms > 0).then(|| Duration::from_millis(sleep_after_ms));
    let (is_there, network) = match Locality::of(state) {
        Locality::Host => (port != 0, None),
        Locality::Container(network) => (port != 0, Some(network)),
        Locality::Nowhere => (false, None),
    };
    let ports = Vec::from_iter(state.ports.iter().filter_map(|port| port.read().ok()));
    Ok(InboundConfig {
        rest: ScaleToZeroConfig {
            after,
            woken: state.woken,
            has_program: is_there,
            is_ending: state.draining,
            takes_over: state.holding,
        },
        region: state.region.parse()?,
        protocol: protocol(&state.protocol)?,
        app_protocol: AppProtocol::from_name(&state.app_protocol),
        private_ports: private_ports(state, &ports),
        ports,
        policy: state.policy.as_ref().and_then(|told| policy(&cluster, told)),
        cluster,
        instance: value(&state.instance)?,
        revision: value(&state.revision)?,
        address: is_there.then(|| SocketAddr::new(loopback, port)),
        network,
        own_address: own_address(state),
        cluster_peers: state.network.iter().flat_map(|network| network.cluster_peers.clone()).collect(),
        output_file: state.network.as_ref().map(|network| network.output_file.clone()).unwrap_or_default(),
        limits,
    })
}

/// COMPAT(7e089ae): a host of an earlier version sends no protocol, which means HTTP.
fn private_ports(state: &SidecarState, ports: &[(PortName, NamedPort)]) -> Vec<InboundPort> {
    let listed = state.policy.iter().flat_map(|policy| &policy.private_ports);
    let own = listed.filter(|private| private.revision == state.revision);
    own.filter_map(|private| match private.port.as_str() {
        "" => Some(InboundPort::Main),
        name => ports.iter().position(|(own, _)| own.as_str() == name).map(InboundPort::Named),
    })
    .collect()
}

fn protocol(name: &str) -> Result<Protocol, StateError> {
    match name {
        "" => Ok(Protocol::Http),
        name => Protocol::from_name(name).ok_or_else(|| StateError::Protocol(name.to_owned())),
    }
}

/// A policy that can't be read completely allows no caller: the rule that is left out might have been the one that
/// restricts.
fn policy(own: &ClusterName, told: &RegionCluster) -> Option<AuthorizationPolicy> {
    match atoll_wire::allow_rules(&told.allow) {
        Ok(rules) => Some(AuthorizationPolicy::new(own.clone(), told.public, &rules)),
        Err(why) => {
            error!(cluster = %own, why, "who may call the service can't be read; nobody of the mesh may");
            None
        }
    }
}

/// Returns the state's certificate, key and roots. They must be those of the state's own service.
pub(crate) fn material(state: &SidecarState) -> Result<KeyMaterial, StateError> {
    let trust_domain = TrustDomain::new(&state.trust_domain)?;
    let cluster: ClusterName = state.cluster.parse()?;
    let wanted = SpiffeId::workload(&trust_domain, &cluster);
    let material = KeyMaterial::from_der(
        state.chain.iter().cloned(),
        state.key.clone(),
        state.roots.iter().cloned(),
        trust_domain,
    );
    let found = material.check()?.id;
    if found != wanted {
        return Err(StateError::OtherService { found, wanted });
    }
    Ok(material)
}

/// Creates an identity if there is none, and otherwise gives new material to the existing one.
pub(crate) fn apply_material(
    identity: Option<&Identity>,
    state: &SidecarState,
) -> Result<Option<Identity>, StateError> {
    let material = material(state)?;
    match identity {
        Some(identity) => {
            identity.replace(material)?;
            Ok(None)
        }
        None => Ok(Some(Identity::new(material)?)),
    }
}

/// Cuts the connections of removed nodes, and refuses new ones. Skips ids that can't be parsed: no certificate could
/// contain them.
pub(crate) fn apply_denied(identity: &Identity, state: &SidecarState) {
    let denied = state.denied.iter().filter_map(|denied| {
        let before = if denied.before_epoch == 0 { u64::MAX } else { denied.before_epoch };
        SpiffeId::parse(denied.id()).ok().map(|id| (id, before))
    });
    identity.connections().set_denied_before(denied);
}

/// What the host says about the instance's sleep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ScaleToZeroConfig {
    /// Time without requests after which it sleeps; `None`: it never does.
    pub(crate) after: Option<Duration>,
    /// The newest sleep that is over.
    pub(crate) woken: u64,
    /// Whether the program can get requests.
    pub(crate) has_program: bool,
    /// Whether the instance is about to end: it does not wake any more.
    pub(crate) is_ending: bool,
    /// Whether the instance takes over volumes, and its program does not serve yet.
    pub(crate) takes_over: bool,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_routing::authorize::{Caller, Operation, authorize};
    use atoll_wire::record;

    #[test]
    fn a_policy_that_is_not_understood_lets_nobody_in() {
        let (own, web): (ClusterName, ClusterName) = ("o/a/api".parse().unwrap(), "o/a/web".parse().unwrap());
        let told = |http: &str| RegionCluster {
            allow: vec![record::AllowRule {
                from: vec![web.to_string()],
                http: vec![http.to_owned()],
                ..record::AllowRule::default()
            }],
            ..RegionCluster::default()
        };
        let may = |told: &RegionCluster| {
            let path = atoll_routing::path::normalize("/v1/x").unwrap();
            let asked = Operation::Http { method: "GET", path: Some(&path) };
            authorize(policy(&own, told).as_ref(), Caller::Service(&web), asked).is_ok()
        };
        assert!(may(&told("GET /v1/*")));
        assert!(!may(&told("GET /v2/*")));
        assert!(!may(&told("GET /v1/* unless it rains")));
        assert!(may(&RegionCluster::default()), "its own app, without rules");
    }
}
