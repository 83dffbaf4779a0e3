//! Finds out whether a name exists, which ports it has, and whether it can serve.

use super::Mesh;
use crate::outbound::names::{CallTarget, MeshName};
use atoll_model::{ClusterName, Hop, InstanceSelector, ObjectId, Protocol, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{Body, ClusterRules, Destination, Downstream, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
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
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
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
    pub(super) is_external: bool,
    /// Whether the name is that of one instance, whose address is its service's.
    pub(crate) has_service_address: bool,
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

    /// Whether a number leads to the main port only because the manifest names none.
    pub(super) fn is_wildcard(&self, number: u16) -> bool {
        let ServicePorts { protocol, main, named } = &*self.ports;
        *main == 0
            && !(protocol.is_http() && number == 80)
            && named.iter().all(|named| named.port != u32::from(number))
    }

    /// What callers reach at a port. URLs need none for an HTTP service.
    pub(crate) fn port(&self, name: MeshName, number: u16) -> Option<ServicePort> {
        let ServicePorts { protocol, main, named } = &*self.ports;
        let is_main = *main == 0 || *main == u32::from(number) || (protocol.is_http() && number == 80);
        let (port, protocol) = match named.iter().find(|named| named.port == u32::from(number)) {
            Some(named) => named.read().ok().map(|(name, named)| (Some(name.to_string()), named.protocol))?,
            None => is_main.then_some((None, *protocol))?,
        };
        Some(ServicePort {
            target: CallTarget { name, port, number: None },
            protocol,
            is_open: self.is_healthy,
        })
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
            Some(ServiceStatus {
                ports,
                is_healthy: said.healthy,
                is_external: said.external,
                has_service_address: said.has_service_address,
            })
        });
        // Names that don't exist must not use up what the host looks up.
        if !matches!(found, Ok(None)) {
            self.called(&name.cluster);
        }
        found.or_else(|reply| near.map(Some).ok_or(reply))
    }

    /// Finds the instance that has taken the volumes of a name to another region. Its peers may have stored that name.
    pub(crate) async fn lookup_moved(&self, name: &MeshName) -> Option<(MeshName, ServiceStatus)> {
        let former = name.selector.as_ref()?;
        let _volumes: ObjectId = former.hostname.as_ref()?.parse().ok()?;
        let service = self.ask_gateway(&name.cluster.clone().into()).await.ok()?;
        let in_region = async |region: &String| {
            let region = region.parse().ok().filter(|region| *region != former.region)?;
            let name = name.with(InstanceSelector { region, ..former.clone() });
            let status = self.lookup(&name).await.ok()??;
            Some((name, status))
        };
        let mut searches = FuturesUnordered::from_iter(service.regions.iter().map(in_region));
        loop {
            if let Some(found) = searches.next().await? {
                return Some(found);
            }
        }
    }

    fn lookup_near(&self, name: &MeshName) -> Option<ServiceStatus> {
        let called = self.called.borrow();
        let called = called.get(&name.cluster)?;
        let mut endpoints = called.endpoints.all.iter();
        let (is_healthy, has_service_address) = match &name.selector {
            Some(selector) if !self.is_near(selector) => return None,
            Some(InstanceSelector { hostname: Some(hostname), .. }) => {
                (true, endpoints.find(|endpoint| *endpoint.hostname == **hostname)?.has_service_address)
            }
            _ => (endpoints.any(|endpoint| endpoint.state == EndpointState::Healthy), false),
        };
        Some(ServiceStatus {
            ports: called.ports.clone()?,
            is_healthy,
            is_external: false,
            has_service_address,
        })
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

    /// Finds the instance or service with an address or an id, in any region and app of the organization of `own`.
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
