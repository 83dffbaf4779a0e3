//! Egress: what the instance asks for at external hosts, through the forward proxy or from its
//! isolated network. Connections leave from this host, or by way of the region's gateways.

mod tunnel;

pub(crate) use tunnel::{EgressConnection, is_connect, open, tunnel};

use super::Caller;
use crate::outbound::refusals::RefusalLog;
use atoll_identity::external_client_config;
use atoll_model::external::EgressRule;
use atoll_model::{ClusterName, Hop, Protocol, Reason, RequestLimits};
use atoll_process::network::is_local;
use atoll_proxy::forward::backend::{Backend, BackendConfig};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::client::ExternalTls;
use atoll_proxy::http::headers::set;
use atoll_proxy::http::{answer, headers};
use atoll_proxy::{Body, ClusterRules, Destination, Exchange, ProxyMetrics, UpstreamRequest};
use atoll_routing::guard::{SsrfDenial, SsrfGuard};
use atoll_wire::sidecar::SidecarState;
use http::{HeaderName, HeaderValue, Request, Response};
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tracing::warn;

/// Longest wait for a name's addresses, and for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Most addresses to which connections are kept.
const BACKENDS_MAX: usize = 64;
/// The host's loopback address, for instances that have one of their own.
const HOST_NAME: &str = "host.internal";
/// Where an edge on this machine serves everybody.
const PUBLIC_PORTS: [u16; 2] = [80, 443];

/// How the resolver of an isolated instance treats an external name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NamePolicy {
    /// Any public address is allowed, so the instance gets the real ones.
    Open,
    /// A rule names it. If it exists, the instance gets a virtual address, which tells the sidecar the name.
    Listed,
    /// The same for a name that this machine's resolver may not know.
    Unchecked,
    /// Nobody is asked: queries could carry data out.
    Refused,
}

/// Where the instance may go.
#[derive(Debug)]
pub(crate) struct Egress {
    rules: Vec<EgressRule>,
    guard: SsrfGuard,
    /// The operator's deny list.
    deny: Vec<EgressRule>,
    /// Whether the sidecar is the only way out.
    is_isolated: bool,
    /// Whether any public address is allowed.
    is_open: bool,
    /// What requests get, by their rule.
    fields: Vec<(EgressRule, HeaderName, HeaderValue)>,
    /// Whether connections leave by the region's gateways.
    by_gateway: bool,
    /// The own service, which gateways know the rules of.
    own: Arc<Destination>,
    /// Made for the first request that needs it: reading the machine's CAs takes memory.
    tls: OnceCell<Option<ExternalTls>>,
    backends: RefCell<HashMap<EgressTarget, Backend>>,
}

/// An address, and for TLS the name of its certificate.
type EgressTarget = (SocketAddr, Option<String>);

impl Egress {
    pub(crate) fn of(own: &ClusterName, state: &SidecarState) -> Self {
        let told = state.egress_guard.clone().unwrap_or_default();
        let guard = SsrfGuard {
            networks: told.networks.iter().filter_map(|network| network.parse().ok()).collect(),
            loopback: told.loopback,
            own: told.own.iter().filter_map(|address| address.parse().ok()).collect(),
        };
        // A rule of a later version allows nothing here.
        let rules = state.egress.iter().filter_map(|rule| rule.parse().ok()).collect();
        let fields = state.egress_values.iter().filter_map(|told| {
            let mut value = HeaderValue::from_bytes(&told.value).ok()?;
            value.set_sensitive(true);
            Some((told.to.parse().ok()?, told.field.parse().ok()?, value))
        });
        Self {
            rules,
            guard,
            deny: told.deny.iter().filter_map(|rule| rule.parse().ok()).collect(),
            is_isolated: state.network.is_some(),
            is_open: state.egress.is_empty()
                && state.network.as_ref().is_some_and(|network| network.open_egress),
            fields: fields.collect(),
            by_gateway: state.egress_by_gateway,
            own: Arc::new(Destination::new(own.clone(), ClusterRules::default())),
            tls: OnceCell::new(),
            backends: RefCell::default(),
        }
    }

    /// Whether both lead to the same places.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.deny == other.deny
            && (&self.rules, &self.guard, &self.fields, self.by_gateway, self.is_isolated, self.is_open)
                == (
                    &other.rules,
                    &other.guard,
                    &other.fields,
                    other.by_gateway,
                    other.is_isolated,
                    other.is_open,
                )
    }

    pub(crate) fn name_policy(&self, name: &str) -> NamePolicy {
        match self.rules.iter().any(|rule| rule.matches_host(name)) {
            is_listed if name == HOST_NAME && (is_listed || self.is_open) => NamePolicy::Unchecked,
            true if self.by_gateway => NamePolicy::Unchecked,
            true => NamePolicy::Listed,
            // With a virtual address, the deny list gets to see the name.
            false if self.is_open && self.deny.iter().any(|rule| rule.matches_host(name)) => {
                NamePolicy::Listed
            }
            false if self.is_open => NamePolicy::Open,
            false => NamePolicy::Refused,
        }
    }

    /// Whether what the instance sends there is plain HTTP for an `https://` rule.
    pub(crate) fn originates_tls(&self, host: &str, port: u16) -> bool {
        let rule = self.rules.iter().find(|rule| rule.allows(host, port));
        rule.and_then(EgressRule::tls_port).is_some_and(|tls_port| tls_port != port)
    }

    /// Returns the rule that lets the instance connect to a host.
    fn rule(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<&EgressRule, Reason> {
        self.check_deny_list(host, port, refusals)?;
        self.rules.iter().find(|rule| rule.allows(host, port)).ok_or_else(|| {
            refusals.note(&format!("{host}:{port}"), "it is not in the service's `egress`");
            if self.rules.is_empty() { Reason::NotInternal } else { Reason::EgressRefused }
        })
    }

    fn authorize(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<(), Reason> {
        if self.is_open {
            self.check_deny_list(host, port, refusals)
        } else {
            self.rule(host, port, refusals).map(drop)
        }
    }

    fn check_deny_list(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<(), Reason> {
        if !self.deny.iter().any(|rule| rule.allows(host, port)) {
            return Ok(());
        }
        refusals.note(&format!("{host}:{port}"), "the operator denies it (`host.egress_deny`)");
        Err(Reason::EgressRefused)
    }

    /// Returns the addresses of a host that may get datagrams from here.
    pub(crate) async fn datagram_addresses(
        &self,
        host: &str,
        port: u16,
        refusals: &RefusalLog,
    ) -> Result<Vec<SocketAddr>, Reason> {
        self.authorize(host, port, refusals)?;
        if self.by_gateway {
            refusals.note(&format!("{host}:{port}"), "UDP can't leave through gateways");
            return Err(Reason::EgressRefused);
        }
        self.addresses(host, port, refusals).await
    }

    /// Returns the addresses of a host that may be connected to from here.
    async fn addresses(
        &self,
        host: &str,
        port: u16,
        refusals: &RefusalLog,
    ) -> Result<Vec<SocketAddr>, Reason> {
        let mut found = match host {
            HOST_NAME => vec![(Ipv4Addr::LOCALHOST, port).into()],
            _ => resolve(host, port).await.ok_or(Reason::EgressUnreachable)?,
        };
        for address in &found {
            self.check_deny_list(&address.ip().to_canonical().to_string(), port, refusals)?;
        }
        let mut refused = None;
        found.retain(|address| self.check(*address).inspect_err(|why| refused = Some(*why)).is_ok());
        let why = match (found.is_empty(), refused) {
            (false, _) => return Ok(found),
            (true, None) => return Err(Reason::EgressUnreachable),
            (true, Some(SsrfDenial::Loopback)) => "it is the instance's host".to_owned(),
            (true, Some(SsrfDenial::Private)) => {
                "it is in a private network, which the operator can allow with `host.egress_networks`"
                    .to_owned()
            }
            (true, Some(why)) => why.to_string(),
        };
        refusals.note(&format!("{host}:{port}"), &why);
        Err(Reason::EgressRefused)
    }

    /// A connection from here to an address of this machine passes no firewall, and reaches whatever listens on all
    /// addresses. So an isolated instance gets only to the ports that are meant for it.
    fn check(&self, address: SocketAddr) -> Result<(), SsrfDenial> {
        self.guard.check(address)?;
        let (ip, port) = (address.ip().to_canonical(), address.port());
        if !self.is_isolated || ip.is_loopback() || !is_local(ip) {
            return Ok(());
        }
        if self.guard.own.iter().any(|own| own.ip().is_unspecified() && own.port() == port) {
            return Err(SsrfDenial::Platform);
        }
        let is_allowed = self.guard.networks.iter().any(|network| network.contains(&ip));
        if is_allowed || self.guard.loopback || PUBLIC_PORTS.contains(&port) {
            Ok(())
        } else {
            Err(SsrfDenial::Loopback)
        }
    }

    fn backend(&self, place: EgressTarget, metrics: &ProxyMetrics) -> Option<Backend> {
        let mut backends = self.backends.borrow_mut();
        if let Some(known) = backends.get(&place) {
            return Some(known.clone());
        }
        if backends.len() >= BACKENDS_MAX {
            backends.clear();
        }
        let tls = place.1.as_deref().map(|name| self.tls()?.to(Protocol::Http, name).ok());
        let config = BackendConfig {
            protocol: Protocol::Http,
            address: place.0,
            network: None,
            tls: match tls {
                Some(None) => return None,
                tls => tls.flatten(),
            },
            connections_max: 256,
            connect_timeout: CONNECT_TIMEOUT,
        };
        let new = Backend::new(config, metrics)?;
        backends.insert(place, new.clone());
        Some(new)
    }

    fn tls(&self) -> Option<&ExternalTls> {
        let make = || {
            let config = external_client_config(None);
            let config = config.inspect_err(|why| warn!(why, "the sidecar can't originate TLS for egress"));
            Some(ExternalTls::new(config.ok()?, ""))
        };
        self.tls.get_or_init(make).as_ref()
    }
}

/// The addresses of a name or an address, as this machine resolves it.
pub(crate) async fn resolve(host: &str, port: u16) -> Option<Vec<SocketAddr>> {
    let name = host.trim_start_matches('[').trim_end_matches(']');
    Some(timeout(CONNECT_TIMEOUT, lookup_host((name, port))).await.ok()?.ok()?.collect())
}

/// Forwards a request for `http://…` outside of the platform.
pub(crate) async fn forward(caller: &Caller, mut exchange: Exchange) -> Response<Body> {
    let fields = exchange.request.headers().clone();
    let meter = caller.telemetry.meter_request(&mut exchange);
    match leave(caller, exchange).await {
        Ok(mut response) => {
            headers::strip_internal(response.headers_mut());
            response.map(|body| meter.opened(body))
        }
        Err(LocalReply { hop, reason, .. }) => {
            meter.failed(reason);
            caller.metrics.failed(hop, reason);
            answer::error_page(hop, reason, &fields, "")
        }
    }
}

async fn leave(caller: &Caller, exchange: Exchange) -> Result<Response<Body>, LocalReply> {
    let made = |reason| LocalReply { hop: Hop::Sidecar, reason, sent: false };
    let admission = caller.admissions.take().ok_or_else(|| made(Reason::InstanceFull))?;
    let authority = exchange.authority().to_owned();
    let port = |text: &str| text.parse::<u16>().ok();
    let (host, port) = match authority.rsplit_once(':').and_then(|(host, text)| Some((host, port(text)?))) {
        Some(both) => both,
        None => (&*authority, 80),
    };
    let egress = caller.egress.borrow().clone();
    let rule = egress.rule(host, port, &caller.refusals).map_err(made)?;
    let (mut head, body) = exchange.request.into_parts();
    headers::leave_mesh(&mut head);
    for (_, field, value) in egress.fields.iter().filter(|(to, ..)| to == rule) {
        head.headers.insert(field, value.clone());
    }
    let port = rule.tls_port().unwrap_or(port);
    if egress.by_gateway {
        let scheme = if rule.tls_port().is_some() { "https://" } else { "" };
        set(&mut head.headers, headers::EGRESS, &format!("{scheme}{host}:{port}"));
        set(&mut head.headers, headers::CLUSTER, &egress.own.text);
        let outgoing = UpstreamRequest::new(head, body, Arc::clone(&egress.own), exchange.interim);
        let response = caller.mesh.leave(&outgoing).await?;
        return Ok(response.map(|body| body.holding(admission)));
    }
    let name = rule.tls_port().map(|_| host.trim_start_matches('[').trim_end_matches(']').to_owned());
    let addresses = egress.addresses(host, port, &caller.refusals).await.map_err(made)?;
    let outgoing = UpstreamRequest::new(head, body, Arc::clone(&egress.own), exchange.interim);
    let admission = Rc::new(admission);
    for address in addresses {
        let Some(backend) = egress.backend((address, name.clone()), &caller.metrics) else { break };
        let Some(body) = outgoing.body.body() else { break };
        let request = Request::from_parts(outgoing.head.clone(), body);
        let (limits, held) = (RequestLimits::default(), Rc::clone(&admission));
        match backend.send(request, None, &limits, &outgoing.interim, held).await {
            Ok(response) => {
                outgoing.body.release();
                return Ok(response);
            }
            // The host may have it.
            Err(failed) if failed.sent => break,
            Err(_unsent) => {}
        }
    }
    Err(made(Reason::EgressUnreachable))
}
