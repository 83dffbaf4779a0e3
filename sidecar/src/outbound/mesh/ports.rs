//! Decides what a port number of a service stands for. Captured connections and the forward proxy share this.

use super::Mesh;
use super::lookup::{LOOKUP_TIMEOUT, ServicePort, ServiceStatus};
use crate::inbound::PORT_CHECK_INTERVAL;
use crate::outbound::names::{CallTarget, MeshName};
use atoll_model::Protocol;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, Downstream, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
use http::{Request, StatusCode};
use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The lifetime of the answer to a port query.
const PORT_TTL: Duration = Duration::from_secs(3);
/// Beyond this, the cache starts afresh.
const CACHED_PORTS_MAX: usize = 256;

/// A name, a port's number, and the query's protocol.
type PortQuery = (MeshName, u16, &'static str);

/// The answers to recent port queries, each with its expiry.
#[derive(Debug, Default)]
pub(super) struct PortCache(RefCell<HashMap<PortQuery, (bool, Instant)>>);

impl Mesh {
    /// Finds what is at a port of a name, for `transport` TCP or UDP; `None` also if nobody can tell.
    pub(crate) async fn lookup_port(
        &self,
        name: MeshName,
        port: u16,
        transport: Protocol,
    ) -> Option<ServicePort> {
        let status = self.lookup(&name).await.ok()??;
        let mut found = self.resolve_port(&status, name, port, transport).await;
        if found.protocol.is_http() && !found.is_open {
            found.is_open = Box::pin(self.probe(&found.target, "tcp")).await.is_some();
        }
        if !found.is_open
            && let Some(instance) = self.starting_instance(&found.target.name).await
        {
            found.target.name = instance;
            if found.protocol.is_http() {
                // Unlike a connection of requests, a byte stream ends with its instance.
                (found.protocol, found.target.port) = (transport, Some(port.to_string()));
            }
        }
        Some(found)
    }

    /// Waits while a service has no healthy instance, and none that starts has opened this TCP port.
    pub(crate) async fn until_port_opens(&self, name: &MeshName, port: u16) {
        while self.lookup(name).await.is_ok_and(|status| status.is_some_and(|status| !status.is_healthy)) {
            // A draining instance may still accept the connection, and would soon end it.
            let endpoints = self.called(&name.cluster).endpoints;
            if endpoints.all.iter().all(|endpoint| endpoint.state != EndpointState::Draining)
                && let Some(found) = self.lookup_port(name.clone(), port, Protocol::Tcp).await
                && self.probe(&found.target, "tcp").await.is_some()
            {
                return;
            }
            tokio::time::sleep(PORT_CHECK_INTERVAL).await;
        }
    }

    /// The target of a request on the forward proxy. Without a network identity, any port but a named one is the main one.
    pub(crate) async fn proxied_port(&self, status: &ServiceStatus, name: MeshName, port: u16) -> CallTarget {
        match self.reaches_all_ports(status, &name) {
            true => self.resolve_port(status, name, port, Protocol::Tcp).await.target,
            false => match status.port(name.clone(), port) {
                Some(found) => with_number(found, status, port).target,
                None => CallTarget { name, port: None, number: None },
            },
        }
    }

    /// The instance decides about a port that its manifest does not declare.
    async fn resolve_port(
        &self,
        status: &ServiceStatus,
        name: MeshName,
        port: u16,
        transport: Protocol,
    ) -> ServicePort {
        let suits = |found: &ServicePort| match transport {
            Protocol::Udp => matches!(found.protocol, Protocol::Tcp | Protocol::Udp),
            _ => found.protocol.accepts_connections(),
        };
        let declared = status.port(name.clone(), port).filter(suits);
        let may_have_listener = status.is_wildcard(port) && self.reaches_all_ports(status, &name);
        let target = CallTarget { name, port: Some(port.to_string()), number: None };
        match declared {
            Some(found)
                if !may_have_listener
                    || !Box::pin(self.has_listener(&target, status, port, transport)).await =>
            {
                with_number(found, status, port)
            }
            _ => ServicePort { target, protocol: transport, is_open: status.is_healthy },
        }
    }

    fn reaches_all_ports(&self, status: &ServiceStatus, name: &MeshName) -> bool {
        !status.is_external && self.identity_app.borrow().as_ref() == Some(&name.cluster.app)
    }

    /// With a network identity, a service without a healthy instance is reached at one that starts, as under Docker: the
    /// members of a cluster must meet before they are healthy.
    async fn starting_instance(&self, name: &MeshName) -> Option<MeshName> {
        self.identity_app.borrow().is_some().then_some(())?;
        let (instances, _) = Box::pin(self.instances(name)).await.ok()??;
        (!instances.is_empty()).then(|| instances[rand::random_range(..instances.len())].clone())
    }

    /// Whether an instance has a listener beside its main one at this port.
    async fn has_listener(
        &self,
        target: &CallTarget,
        status: &ServiceStatus,
        port: u16,
        transport: Protocol,
    ) -> bool {
        let query =
            if transport == Protocol::Udp { headers::UDP_PORT_QUERY } else { headers::TCP_PORT_QUERY };
        let (key, now) = ((target.name.clone(), port, query), Instant::now());
        if let Some((is_open, _)) = self.ports.0.borrow().get(&key).filter(|(_, expiry)| now < *expiry) {
            return *is_open;
        }
        let name = match status.is_healthy {
            true => Some(target.name.clone()),
            false => self.starting_instance(&target.name).await,
        };
        let Some(name) = name else { return false };
        let Some(answer) = self.probe(&CallTarget { name, ..target.clone() }, query).await else {
            return false;
        };
        let mut cache = self.ports.0.borrow_mut();
        if cache.len() >= CACHED_PORTS_MAX {
            cache.clear();
        }
        cache.insert(key, (answer == StatusCode::OK, now + PORT_TTL));
        answer == StatusCode::OK
    }

    /// Asks a sidecar about its program's port. With the protocol `tcp`, any response says that an instance accepts
    /// connections: requests fail open if all fail their checks, so connections do too.
    async fn probe(&self, target: &CallTarget, protocol: &str) -> Option<StatusCode> {
        let request =
            Request::options("/").header("host", target.name.to_string()).header(headers::PROTOCOL, protocol);
        let (mut head, body) = request.body(Body::empty()).ok()?.into_parts();
        target.announce(&mut head.headers);
        let (called, tries) = (self.called(&target.name.cluster), AttemptCounter::default());
        let outgoing = UpstreamRequest::new(head, body, called.to.clone(), Downstream::default());
        let probe = self.forward(&called, target.name.selector.as_ref(), &outgoing, &tries);
        Some(tokio::time::timeout(LOOKUP_TIMEOUT, probe).await.ok()?.ok()?.status())
    }
}

/// Adds the called number to a declared port, unless that number only stands for the main port.
fn with_number(mut found: ServicePort, status: &ServiceStatus, port: u16) -> ServicePort {
    let is_alias = status.is_wildcard(port) || (found.protocol.is_http() && port == 80);
    found.target.number = (!is_alias && !status.is_external).then_some(port);
    found
}
