//! An instance with a network identity: its names, as its own resolver gives them, and its first calls within its app.

use super::CapturedNetwork;
use super::addresses::Target;
use crate::outbound::mesh::STALE_ANSWER_DELAY;
use crate::outbound::names::MeshName;
use crate::state::own_address;
use atoll_model::InstanceSelector;
use atoll_process::network::inbound::{ANONYMOUS_ADDRESS, INGRESS_ADDRESS};
use atoll_proxy::net::workers::spawn_task;
use atoll_routing::instance_address::is_instance_address;
use atoll_wire::sidecar::SidecarState;
use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How long the list of its service's instances is used, as a multiple of the time that it took: while a region does
/// not answer, few queries wait for that.
const PEERS_TTL_FACTOR: u32 = 15;
const PEERS_TTL_MAX: Duration = Duration::from_secs(30);
/// For this long after a program's start, its connections wait for the services of its app.
const STARTUP_WINDOW: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct NetworkIdentity {
    pub(super) address: Ipv4Addr,
    hostname: String,
    /// The labels of the name that it has kept from another region.
    kept_selector: Option<InstanceSelector>,
    is_job: bool,
    peers: Rc<PeerCache>,
    /// The services whose instances may be members of the same cluster as this one.
    cluster_peers: Vec<String>,
    startup_end: Instant,
}

/// The instances of its own service.
#[derive(Debug)]
struct PeerCache {
    names: RefCell<Vec<MeshName>>,
    expiry: Cell<Instant>,
}

impl PeerCache {
    /// Renews the list if it has expired. Once there is one, a region that does not answer delays a query only briefly.
    async fn refresh(self: &Rc<Self>, network: &CapturedNetwork) {
        let (start, is_known) = (Instant::now(), !self.names.borrow().is_empty());
        if start < self.expiry.get() {
            return;
        }
        let (cache, mesh) = (Rc::clone(self), Rc::clone(&network.caller.mesh));
        let service = MeshName::from(network.caller.own.clone());
        let lookup = async move {
            if let Ok(Some((names, _))) = mesh.instances(&service).await {
                cache.names.replace(names);
            }
            cache.expiry.set(start + (start.elapsed() * PEERS_TTL_FACTOR).min(PEERS_TTL_MAX));
        };
        if !is_known {
            return lookup.await;
        }
        self.expiry.set(start + PEERS_TTL_MAX);
        let lookup = spawn_task("peer lookup", &network.caller.metrics, lookup);
        let _stale = tokio::time::timeout(STALE_ANSWER_DELAY, lookup).await;
    }
}

impl NetworkIdentity {
    pub(super) fn of(state: &SidecarState) -> Option<Self> {
        let network = state.network.as_ref()?;
        Some(Self {
            address: own_address(state)?,
            hostname: network.own_hostname.to_ascii_lowercase(),
            kept_selector: format!("{}.{}", state.hostname, network.hostname_region).parse().ok(),
            is_job: network.is_job,
            peers: Rc::new(PeerCache { names: RefCell::default(), expiry: Cell::new(Instant::now()) }),
            cluster_peers: network.cluster_peers.clone(),
            startup_end: Instant::now() + STARTUP_WINDOW,
        })
    }

    /// Delays a connection of a program that has just started until the service accepts it. A deploy starts an app's
    /// services together, and many programs exit if their first connection is refused. The members of a cluster don't
    /// wait for each other: a refusal tells one that it is the first.
    pub(super) async fn wait_for_service(&self, network: &CapturedNetwork, name: &MeshName, port: u16) {
        let (own, called) = (&network.caller.own, &name.cluster);
        let is_member =
            called == own || self.cluster_peers.iter().any(|peer| peer == called.service.as_str());
        if called.app == own.app && !is_member && Instant::now() < self.startup_end {
            let opens = Box::pin(network.caller.mesh.until_port_opens(name, port));
            let _late = tokio::time::timeout_at(self.startup_end.into(), opens).await;
        }
    }

    /// The addresses of a name that stands for this instance. Its service's name has those of all instances, as under
    /// Docker, and its own first, so that it can listen there and check itself. So has its name in a region: a virtual
    /// address could lead back to the caller, and a member of a cluster that meets itself at its seed stays alone.
    pub(super) async fn addresses(
        &self,
        network: &CapturedNetwork,
        name: &str,
        with_peers: bool,
    ) -> Option<Vec<Ipv4Addr>> {
        let (own, mesh_name) = (&network.caller.own, network.caller.mesh_name(name));
        let (service, mut addresses) = (MeshName::from(own.clone()), vec![self.address]);
        let selector = mesh_name.as_ref().and_then(|name| name.selector.as_ref());
        let is_own_service = mesh_name.as_ref().is_some_and(|name| name.cluster == *own)
            && selector.is_none_or(|selector| selector.hostname.is_none());
        if self.is_job || !is_own_service {
            let bare_name = name.strip_suffix(&format!(".{}.internal", own.app)).unwrap_or(name);
            let kept_name = self.kept_selector.clone().map(|selector| service.with(selector));
            let is_own = mesh_name.is_some() && [&network.own_name, &kept_name].contains(&&mesh_name);
            return (bare_name == self.hostname || is_own).then_some(addresses);
        }
        if with_peers {
            self.peers.refresh(network).await;
        }
        let (peers, mut book) = (self.peers.names.borrow(), network.addresses.borrow_mut());
        let is_selected = |instance: &MeshName| {
            selector.is_none_or(|wanted| {
                instance.selector.as_ref().is_some_and(|its| its.region == wanted.region)
            })
        };
        addresses.retain(|_| network.own_name.as_ref().is_none_or(is_selected));
        let others =
            peers.iter().filter(|peer| Some(*peer) != network.own_name.as_ref() && is_selected(peer));
        addresses.extend(others.filter_map(|peer| book.address(Target::Service(peer.clone()))));
        Some(addresses).filter(|addresses| !addresses.is_empty())
    }

    /// The answer to a reverse query about the mesh, which may be empty. Servers such as MySQL ask about each client,
    /// and must not wait for the host's name servers.
    pub(super) fn reverse_names(&self, network: &CapturedNetwork, query: &str) -> Option<Vec<String>> {
        let reversed: Ipv4Addr = query.strip_suffix(".in-addr.arpa")?.parse().ok()?;
        let address = Ipv4Addr::from_bits(reversed.to_bits().swap_bytes());
        let is_internal =
            is_instance_address(address) || [INGRESS_ADDRESS, ANONYMOUS_ADDRESS].contains(&address);
        match network.addresses.borrow().target(address) {
            _ if address == self.address => Some(vec![self.hostname.clone()]),
            Some(Target::Service(name)) => Some(vec![name.to_string()]),
            _ => is_internal.then(Vec::new),
        }
    }
}
