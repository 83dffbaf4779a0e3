//! Egress: what the instance asks for at external hosts, through the forward proxy or from its
//! isolated network. Connections leave from this host, or by way of the region's gateways.

mod backends;
mod certificates;
mod inspect;
mod limited_hosts;
mod lookup;
mod permits;
mod requests;
pub(crate) mod tunnel;

pub(crate) use inspect::Inspection;
pub(crate) use lookup::resolve;
pub(crate) use requests::forward;
pub(crate) use tunnel::{EgressConnection, is_connect, open, tunnel};

use super::Caller;
use crate::refusals::RefusalLog;
use atoll_model::egress::InspectedEgress;
use atoll_model::external::EgressRule;
use atoll_model::{ClusterName, Hop, Reason, RequestLimits};
use atoll_process::network::is_local;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{Body, ClusterRules, Destination, UpstreamRequest};
use atoll_routing::guard::{SsrfDenial, SsrfGuard};
use atoll_wire::sidecar::SidecarState;
use backends::Backends;
use certificates::LeafCertificates;
use http::{HeaderName, HeaderValue, Response};
use limited_hosts::LimitedHosts;
pub(crate) use lookup::HOST_NAME;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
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
    /// All destinations, those of `inspected` first. The first match applies.
    rules: Vec<EgressRule>,
    inspected: Vec<InspectedEgress>,
    limited_hosts: LimitedHosts,
    certificates: LeafCertificates,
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
    backends: Backends,
}

impl Egress {
    pub(crate) fn of(own: &ClusterName, state: &SidecarState) -> Self {
        let told = state.egress_guard.clone().unwrap_or_default();
        let guard = SsrfGuard {
            networks: told.networks.iter().filter_map(|network| network.parse().ok()).collect(),
            loopback: told.loopback,
            own: told.own.iter().filter_map(|address| address.parse().ok()).collect(),
        };
        // A rule of a later version allows nothing here.
        let plain = state.egress.iter().filter_map(|rule| rule.parse().ok());
        let inspected: Vec<InspectedEgress> =
            state.egress_inspected.iter().filter_map(|rule| rule.try_into().ok()).collect();
        let cluster_rules = ClusterRules { limits: RequestLimits::egress(), ..ClusterRules::default() };
        let fields = state.egress_values.iter().filter_map(|told| {
            let mut value = HeaderValue::from_bytes(&told.value).ok()?;
            value.set_sensitive(true);
            Some((told.to.parse().ok()?, told.field.parse().ok()?, value))
        });
        Self {
            rules: inspected.iter().map(|rule| rule.to.clone()).chain(plain).collect(),
            limited_hosts: LimitedHosts::new(&inspected),
            inspected,
            certificates: LeafCertificates::new(state.inspection_ca.clone()),
            guard,
            deny: told.deny.iter().filter_map(|rule| rule.parse().ok()).collect(),
            is_isolated: state.network.is_some(),
            is_open: state.egress.is_empty()
                && state.network.as_ref().is_some_and(|network| network.open_egress),
            fields: fields.collect(),
            by_gateway: state.egress_by_gateway,
            own: Arc::new(Destination::new(own.clone(), cluster_rules)),
            backends: Backends::default(),
        }
    }

    /// Whether both lead to the same places.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.deny, &self.inspected) == (&other.deny, &other.inspected)
            && self.certificates.has_same_ca(&other.certificates)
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

    /// How many certificates it has issued for TLS inspection.
    pub(crate) fn certificates_issued(&self) -> u64 {
        self.certificates.issued()
    }

    pub(crate) const fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Whether a rule names the host.
    pub(crate) fn lists(&self, host: &str) -> bool {
        self.rules.iter().any(|rule| rule.matches_host(host))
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

    /// Returns the inspected rule that covers a destination.
    fn inspected(&self, host: &str, port: u16) -> Option<&InspectedEgress> {
        self.inspected.iter().find(|rule| rule.to.allows(host, port))
    }

    /// Returns the rule that lets the instance connect to a host.
    fn rule(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<&EgressRule, Reason> {
        self.check_deny_list(host, port, refusals)?;
        self.rules.iter().find(|rule| rule.allows(host, port)).ok_or_else(|| {
            refusals.note(&format!("{host}:{port}"), "it is not in the service's `egress`");
            if self.rules.is_empty() { Reason::NotInternal } else { Reason::EgressRefused }
        })
    }

    /// Checks a byte stream or a flow of datagrams.
    fn authorize(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<(), Reason> {
        if self.is_open {
            return self.check_deny_list(host, port, refusals);
        }
        self.rule(host, port, refusals)?;
        if self.inspected(host, port).is_some() {
            refusals.note(
                &format!("{host}:{port}"),
                "its rule inspects requests, so it takes only HTTP over TCP",
            );
            return Err(Reason::EgressRefused);
        }
        Ok(())
    }

    fn is_denied(&self, host: &str, port: u16) -> bool {
        self.deny.iter().any(|rule| rule.allows(host, port))
    }

    fn check_deny_list(&self, host: &str, port: u16, refusals: &RefusalLog) -> Result<(), Reason> {
        if !self.is_denied(host, port) {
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
        let mut found = resolve(host, port).await.ok_or(Reason::EgressUnreachable)?;
        for address in &found {
            self.check_deny_list(&address.ip().to_canonical().to_string(), port, refusals)?;
        }
        self.check_limited_hosts(host, port, &found, refusals).await?;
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

    async fn check_limited_hosts(
        &self,
        host: &str,
        port: u16,
        found: &[SocketAddr],
        refusals: &RefusalLog,
    ) -> Result<(), Reason> {
        if self.inspected(host, port).is_some() {
            return Ok(());
        }
        self.limited_hosts.check(host, port, found).await.map_err(|why| {
            refusals.note(&format!("{host}:{port}"), &why);
            Reason::EgressRefused
        })
    }

    /// Has a gateway send a request or a byte stream, whose head names the destination already.
    async fn leave_by_gateway(
        &self,
        caller: &Caller,
        outgoing: &mut UpstreamRequest,
        host: &str,
        port: u16,
    ) -> Result<Response<Body>, LocalReply> {
        if self.limited_hosts.has_port(port) && self.inspected(host, port).is_none() {
            let found = resolve(host, port).await.unwrap_or_default();
            let checked = self.check_limited_hosts(host, port, &found, &caller.refusals).await;
            checked.map_err(|reason| LocalReply { hop: Hop::Sidecar, reason, sent: false })?;
        }
        headers::set(&mut outgoing.head.headers, headers::CLUSTER, &self.own.text);
        caller.mesh.leave(outgoing).await.inspect_err(|reply| {
            if reply.reason == Reason::EgressRefused {
                let why = "the gateway refuses it; the operator can allow private networks with `gateway.outside_networks`";
                caller.refusals.note(&format!("{host}:{port}"), why);
            }
        })
    }
}
