//! Finds out whether a name exists, which ports it has, and whether it can serve.

use super::Mesh;
use crate::outbound::names::{CallTarget, MeshName};
use atoll_model::{ClusterName, Hop, InstanceSelector, Protocol, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, ClusterRules, Destination, Downstream, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::Endpoint;
use atoll_wire::Message as _;
use atoll_wire::record::NamedPort;
use atoll_wire::sidecar::ServiceLookup;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::Request;
use http_body_util::BodyExt as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a gateway to say what it knows of a service.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUP_BYTES_MAX: u64 = 64 * 1024;

/// The ports of a service.
#[derive(Debug)]
pub(crate) struct ServicePorts {
    protocol: Protocol,
    /// 0: its manifest names none.
    main: u32,
    named: Vec<NamedPort>,
}

/// A name that exists.
#[derive(Debug)]
pub(crate) struct ServiceStatus {
    ports: Rc<ServicePorts>,
    /// Whether any of the instances that it stands for is healthy.
    pub(crate) is_healthy: bool,
}

/// A port of a name that exists.
#[derive(Debug)]
pub(crate) struct ServicePort {
    pub(crate) target: CallTarget,
    pub(crate) protocol: Protocol,
    /// Whether an instance is healthy, or one of an HTTP service listens all the same.
    pub(crate) is_open: bool,
}

impl ServicePorts {
    /// `None` without a protocol: there is no such service.
    pub(super) fn new(protocol: &str, main: u32, named: &[NamedPort]) -> Option<Rc<Self>> {
        Some(Rc::new(Self { protocol: Protocol::from_name(protocol)?, main, named: named.to_vec() }))
    }
}

impl ServiceStatus {
    /// What its main port speaks.
    pub(crate) fn protocol(&self) -> Protocol {
        self.ports.protocol
    }

    /// What callers reach at a port. URLs need none for an HTTP service.
    pub(crate) fn port(&self, name: MeshName, number: u16) -> Option<ServicePort> {
        let ServicePorts { protocol, main, named } = &*self.ports;
        let is_main = *main == 0 || *main == u32::from(number) || (protocol.is_http() && number == 80);
        let (port, protocol) = match named.iter().find(|named| named.port == u32::from(number)) {
            Some(named) => named.read().ok().map(|(name, named)| (Some(name.to_string()), named.protocol))?,
            None => is_main.then_some((None, *protocol))?,
        };
        Some(ServicePort { target: CallTarget { name, port }, protocol, is_open: self.is_healthy })
    }
}

impl Mesh {
    /// Finds a name in any region. A gateway is asked only if no instance of this region is known to be healthy.
    ///
    /// # Errors
    /// No gateway has answered, and the host does not know the name.
    pub(crate) async fn lookup(&self, name: &MeshName) -> Result<Option<ServiceStatus>, LocalReply> {
        let near = self.lookup_near(name);
        if near.as_ref().is_some_and(|near| near.is_healthy) {
            return Ok(near);
        }
        let found = self.ask_gateway(name).await.map(|said| {
            let ports = ServicePorts::new(&said.protocol, said.port, &said.ports)?;
            Some(ServiceStatus { ports, is_healthy: said.healthy })
        });
        // Names that don't exist must not use up what the host looks up.
        if !matches!(found, Ok(None)) {
            self.called(&name.cluster);
        }
        found.or_else(|reply| near.map(Some).ok_or(reply))
    }

    /// Finds what is at a port of a name, for `transport` TCP or UDP; `None` also if nobody can tell. The instance decides
    /// about a port that its manifest does not declare.
    pub(crate) async fn lookup_port(
        &self,
        name: MeshName,
        port: u16,
        transport: Protocol,
    ) -> Option<ServicePort> {
        let status = self.lookup(&name).await.ok()??;
        let suits = |found: &ServicePort| match transport {
            Protocol::Udp => matches!(found.protocol, Protocol::Tcp | Protocol::Udp),
            _ => found.protocol.accepts_connections(),
        };
        let Some(mut found) = status.port(name.clone(), port).filter(suits) else {
            let target = CallTarget { name, port: Some(port.to_string()) };
            return Some(ServicePort { target, protocol: transport, is_open: status.is_healthy });
        };
        if found.protocol.is_http() && !found.is_open {
            found.is_open = Box::pin(self.listens(&found.target)).await;
        }
        Some(found)
    }

    /// Whether any instance accepts connections. Requests fail open if all fail their checks, so connections do too.
    async fn listens(&self, target: &CallTarget) -> bool {
        let request =
            Request::options("/").header("host", target.name.to_string()).header(headers::PROTOCOL, "tcp");
        let Ok((mut head, body)) = request.body(Body::empty()).map(Request::into_parts) else { return false };
        target.announce(&mut head.headers);
        let (called, tries) = (self.called(&target.name.cluster), AttemptCounter::default());
        let outgoing = UpstreamRequest::new(head, body, called.to.clone(), Downstream::default());
        let probe = self.forward(&called, target.name.selector.as_ref(), &outgoing, &tries);
        matches!(tokio::time::timeout(LOOKUP_TIMEOUT, probe).await, Ok(Ok(_)))
    }

    fn lookup_near(&self, name: &MeshName) -> Option<ServiceStatus> {
        let called = self.called.borrow();
        let called = called.get(&name.cluster)?;
        let any = |wanted: &dyn Fn(&Endpoint) -> bool| called.endpoints.all.iter().any(wanted);
        let is_healthy = match &name.selector {
            Some(selector) if !self.is_near(selector) => return None,
            Some(InstanceSelector { hostname: Some(hostname), .. }) => {
                any(&|endpoint| *endpoint.hostname == **hostname).then_some(true)?
            }
            _ => any(&|endpoint| endpoint.state == EndpointState::Healthy),
        };
        Some(ServiceStatus { ports: called.ports.clone()?, is_healthy })
    }

    /// The names of the instances that a name stands for, and their main port; `None` if there is no such name. Regions
    /// that don't answer are left out.
    ///
    /// # Errors
    /// No region has answered.
    pub(crate) async fn instances(
        &self,
        name: &MeshName,
    ) -> Result<Option<(Vec<MeshName>, u16)>, LocalReply> {
        let said = self.ask_gateway(name).await?;
        if said.protocol.is_empty() {
            return Ok(None);
        }
        let named = |region: &str, said: &ServiceLookup| -> Vec<MeshName> {
            let selectors =
                said.hostnames.iter().filter_map(|hostname| format!("{hostname}.{region}").parse().ok());
            selectors.map(|selector| name.with(selector)).collect()
        };
        let names = match &name.selector {
            Some(InstanceSelector { hostname: Some(_), .. }) => vec![name.clone()],
            Some(InstanceSelector { region, .. }) => named(region.as_str(), &said),
            None => {
                let of_region = async |selector: InstanceSelector| {
                    let said = self.ask_gateway(&name.with(selector.clone())).await?;
                    Ok(named(selector.region.as_str(), &said))
                };
                let selectors = said.regions.iter().filter_map(|region| region.parse().ok());
                let all: Vec<Result<_, LocalReply>> =
                    futures_util::future::join_all(selectors.map(of_region)).await;
                match all.first() {
                    Some(Err(reply)) if all.iter().all(Result::is_err) => return Err(*reply),
                    _ => all.into_iter().flatten().flatten().collect(),
                }
            }
        };
        Ok(Some((names, u16::try_from(said.port).ok().filter(|port| *port != 0).unwrap_or(80))))
    }

    /// Finds the instance with an address or an id, in any region and app of the organization of `own`.
    pub(crate) async fn find_instance(&self, own: &ClusterName, key: &str) -> Option<MeshName> {
        let name = MeshName::from(own.clone());
        let near = self.send_lookup(&name, Some(key)).await.ok()?;
        let in_region = async |region: &String| {
            let lookup = self.send_lookup(&name.with(region.parse().ok()?), Some(key)).await.ok()?;
            MeshName::parse(&lookup.instance, own)
        };
        let mut searches = FuturesUnordered::from_iter(near.regions.iter().map(in_region));
        let mut found = MeshName::parse(&near.instance, own);
        while found.is_none() {
            found = searches.next().await?;
        }
        found
    }

    async fn ask_gateway(&self, name: &MeshName) -> Result<ServiceLookup, LocalReply> {
        self.send_lookup(name, None).await
    }

    async fn send_lookup(
        &self,
        name: &MeshName,
        instance: Option<&str>,
    ) -> Result<ServiceLookup, LocalReply> {
        let lost = LocalReply { hop: Hop::Sidecar, reason: Reason::TunnelLost, sent: false };
        let request = Request::get("/")
            .header("host", name.to_string())
            .header(headers::LOOKUP, name.cluster.to_string());
        let (mut head, body) = request.body(Body::empty()).map_err(|_| lost)?.into_parts();
        name.announce(&mut head.headers);
        instance.into_iter().for_each(|key| headers::set(&mut head.headers, headers::LOOKUP_INSTANCE, key));
        let to = Arc::new(Destination::new(name.cluster.clone(), ClusterRules::default()));
        let outgoing = UpstreamRequest::new(head, body, to, Downstream::default());
        let asking = async {
            let body = self.leave(&outgoing).await?.into_body().limited(LOOKUP_BYTES_MAX);
            ServiceLookup::decode(body.collect().await.map_err(|_| lost)?.to_bytes()).map_err(|_| lost)
        };
        tokio::time::timeout(LOOKUP_TIMEOUT, asking).await.map_err(|_| lost)?
    }
}
