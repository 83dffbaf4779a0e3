//! Finds out whether a name exists, which ports it has, and whether it can serve.

use super::Mesh;
use crate::outbound::names::{CallTarget, MeshName};
use atoll_model::{ClusterName, Hop, InstanceSelector, ObjectId, Protocol, Reason, RegionName};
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
pub(super) const NO_RESPONSE: LocalReply =
    LocalReply { hop: Hop::Sidecar, reason: Reason::TunnelLost, sent: false };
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
    fn of(lookup: &ServiceLookup) -> Option<Self> {
        Some(Self {
            ports: ServicePorts::new(&lookup.protocol, lookup.port, &lookup.ports)?,
            is_healthy: lookup.healthy,
            is_external: lookup.external,
            has_service_address: lookup.has_service_address,
        })
    }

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
        let found = self.ask_gateway(name).await.map(|said| ServiceStatus::of(&said));
        // Names that don't exist must not use up what the host looks up.
        if !matches!(found, Ok(None)) {
            self.called(&name.cluster);
        }
        found.or_else(|reply| near.map(Some).ok_or(reply))
    }

    /// Finds the instance that has kept this name when its volumes moved to another region. Returns its name there.
    pub(super) async fn lookup_moved(
        &self,
        name: &MeshName,
    ) -> Result<Option<(MeshName, ServiceStatus)>, LocalReply> {
        let has_volumes = |selector: &&InstanceSelector| {
            selector.hostname.as_ref().is_some_and(|hostname| hostname.parse::<ObjectId>().is_ok())
        };
        let Some(former) = name.selector.as_ref().filter(has_volumes) else { return Ok(None) };
        let service = self.ask_gateway(&name.cluster.clone().into()).await?;
        let in_region = async |region: RegionName| {
            let name = name.with(InstanceSelector { region, ..former.clone() });
            let found = self.ask_gateway(&name).await?;
            // A copy that was restored there has the same first label.
            let has_kept_name = found.hostname_region == former.region.as_str();
            Ok(ServiceStatus::of(&found).filter(|_| has_kept_name).map(|status| (name, status)))
        };
        let regions = service.regions.iter().filter_map(|region| region.parse().ok());
        first_found(regions.filter(|region| *region != former.region).map(in_region)).await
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
    ///
    /// # Errors
    /// It was not found, and a region has not answered.
    pub(crate) async fn find_instance(
        &self,
        own: &ClusterName,
        key: &str,
    ) -> Result<Option<MeshName>, LocalReply> {
        let name = MeshName::from(own.clone());
        let near = self.send_lookup(&name, Some(key)).await?;
        if let Some(found) = MeshName::parse(&near.instance, own) {
            return Ok(Some(found));
        }
        let in_region = async |region: InstanceSelector| {
            Ok(MeshName::parse(&self.send_lookup(&name.with(region), Some(key)).await?.instance, own))
        };
        first_found(near.regions.iter().filter_map(|region| region.parse().ok()).map(in_region)).await
    }

    async fn ask_gateway(&self, name: &MeshName) -> Result<ServiceLookup, LocalReply> {
        self.send_lookup(name, None).await
    }

    async fn send_lookup(
        &self,
        name: &MeshName,
        instance: Option<&str>,
    ) -> Result<ServiceLookup, LocalReply> {
        let request = Request::get("/")
            .header("host", name.to_string())
            .header(headers::LOOKUP, name.cluster.to_string());
        let (mut head, body) = request.body(Body::empty()).map_err(|_| NO_RESPONSE)?.into_parts();
        name.announce(&mut head.headers);
        instance.into_iter().for_each(|key| headers::set(&mut head.headers, headers::LOOKUP_INSTANCE, key));
        let to = Arc::new(Destination::new(name.cluster.clone(), ClusterRules::default()));
        let outgoing = UpstreamRequest::new(head, body, to, Downstream::default());
        let asking = async {
            let body = self.leave(&outgoing).await?.into_body().limited(LOOKUP_BYTES_MAX);
            ServiceLookup::decode(body.collect().await.map_err(|_| NO_RESPONSE)?.to_bytes())
                .map_err(|_| NO_RESPONSE)
        };
        tokio::time::timeout(LOOKUP_TIMEOUT, asking).await.map_err(|_| NO_RESPONSE)?
    }
}

/// Runs searches side by side, until one has found something.
async fn first_found<T>(
    searches: impl Iterator<Item = impl Future<Output = Result<Option<T>, LocalReply>>>,
) -> Result<Option<T>, LocalReply> {
    let (mut searches, mut outcome) = (FuturesUnordered::from_iter(searches), Ok(None));
    while let Some(result) = searches.next().await {
        match result {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            Err(reply) => outcome = Err(reply),
        }
    }
    outcome
}
