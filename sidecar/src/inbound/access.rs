//! Identifies the caller of a request and checks its permission.

use crate::state::{InboundConfig, InboundPort};
use atoll_identity::{PeerIdentity, SpiffeId, SpiffeKind};
use atoll_model::{ClusterName, Protocol, Reason, Role};
use atoll_proxy::http::headers;
use atoll_routing::authorize::{Caller, DenyReason, Operation, authorize};
use atoll_routing::path::normalize;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Uri, request};
use std::fmt;
use std::net::Ipv4Addr;

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// A client of an edge, whose request the region's gateway has forwarded.
    Public,
    /// An instance of a service.
    Service(ClusterName),
}

impl Source {
    const fn caller(&self) -> Caller<'_> {
        match self {
            Self::Public => Caller::Public,
            Self::Service(cluster) => Caller::Service(cluster),
        }
    }
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DenyCause {
    /// The peer is neither a gateway of this region nor an instance.
    Peer,
    /// The gateway names no caller, or more than one.
    Caller,
    /// The request is for another service.
    Cluster,
    /// The service does not speak what the request carries.
    Protocol,
    /// The instance does not serve the port.
    Port,
    /// The instance's revision keeps the port private.
    PrivatePort,
    /// The policy does not allow the request.
    Policy(DenyReason),
}

impl DenyCause {
    pub(super) fn reason(self) -> Reason {
        match self {
            Self::Policy(refused) => refused.reason(),
            Self::Port => Reason::PortClosed,
            Self::PrivatePort => Reason::PortPrivate,
            Self::Peer | Self::Caller | Self::Cluster | Self::Protocol => Reason::NotAuthorized,
        }
    }
}

impl fmt::Display for DenyCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer => f.write_str("the peer is neither a gateway of this region nor an instance"),
            Self::Caller => f.write_str("the gateway does not name one caller"),
            Self::Cluster => f.write_str("it is for another service"),
            Self::Protocol => f.write_str("it is not what the service speaks (bytes, datagrams or HTTP)"),
            Self::Port => f.write_str("the instance has no such port"),
            Self::PrivatePort => f.write_str("the port is private in the instance's revision"),
            Self::Policy(refused) => refused.fmt(f),
        }
    }
}

/// A request that may pass.
pub(super) struct AuthorizedCall {
    pub(super) source: Source,
    /// The address that a calling instance has announced.
    pub(super) address: Option<Ipv4Addr>,
    pub(super) payload: PayloadKind,
    pub(super) port: InboundPort,
    /// The number that was called, if that is not the port's, or if no program runs whose ports would tell.
    pub(super) other_number: Option<u16>,
}

/// Checks a request. When the decision depended on the path, the original path is kept only if its normalized form has
/// the same segments.
pub(super) fn authorize_request(
    head: &mut request::Parts,
    peer: Option<&PeerIdentity>,
    own_id: &SpiffeId,
    serving: &InboundConfig,
) -> Result<AuthorizedCall, DenyCause> {
    let source = source(&head.headers, peer.ok_or(DenyCause::Peer)?, own_id, serving)?;
    let ClusterName { org, app, service } = &serving.cluster;
    let own = [org.as_str(), app.as_str(), service.as_str()];
    if !only(&head.headers, &headers::CLUSTER).is_some_and(|asked| asked.split('/').eq(own)) {
        return Err(DenyCause::Cluster);
    }
    let carried = PayloadKind::of(&head.method, &head.headers);
    let announced = goes_by_number(&source, serving).then(|| address_and_number(&head.headers));
    let (address, number) = announced.flatten().unwrap_or_default();
    let port = select_port(&head.headers, (carried, number), &source, serving)?;
    let other_number =
        number.filter(|number| serving.address.is_none() || serving.number_of(port) != Some(*number));
    let call = |source| AuthorizedCall { source, address, payload: carried, port, other_number };
    let policy = serving.policy.as_ref();
    let normal = match &source {
        Source::Service(_) if policy.is_some_and(|policy| policy.looks_at_paths()) => {
            normalize(head.uri.path()).ok()
        }
        _ => None,
    };
    let asked = match carried {
        _ if is_request(carried, port) => {
            Operation::Http { method: head.method.as_str(), path: normal.as_ref() }
        }
        PayloadKind::Http | PayloadKind::Bytes | PayloadKind::Datagrams => Operation::Bytes,
        // It tells no more than a gateway's lookup, which the whole organization may use.
        PayloadKind::Probe | PayloadKind::PortQuery { .. } => {
            let is_of_org = matches!(&source, Source::Service(caller) if caller.org == *org);
            return if is_of_org { Ok(call(source)) } else { Err(DenyCause::Protocol) };
        }
    };
    authorize(policy, source.caller(), asked).map_err(DenyCause::Policy)?;
    if source == Source::Public && serving.private_ports.contains(&port) {
        return Err(DenyCause::PrivatePort);
    }
    if let Some(path) = normal.filter(|path| !path.has_same_segments()) {
        head.uri = with_path(&head.uri, path.as_str()).ok_or(DenyCause::Policy(DenyReason::AmbiguousPath))?;
    }
    Ok(call(source))
}

/// Checks that a caller may use the ports that the manifest does not declare.
pub(super) fn authorize_undeclared(source: &Source, serving: &InboundConfig) -> Result<(), DenyCause> {
    reaches_all_ports(source, serving).ok_or(DenyCause::Port)?;
    authorize(serving.policy.as_ref(), source.caller(), Operation::Bytes).map(drop).map_err(DenyCause::Policy)
}

/// Whether rules that list requests apply. They are about the ports that are declared for HTTP.
pub(super) fn is_request(payload: PayloadKind, port: InboundPort) -> bool {
    payload == PayloadKind::Http && matches!(port, InboundPort::Main | InboundPort::Named(_))
}

/// Finds the port for a call. Callers go by the ports of the service, which during a deploy are not those of each instance.
fn select_port(
    fields: &HeaderMap,
    (payload, number): (PayloadKind, Option<u16>),
    source: &Source,
    serving: &InboundConfig,
) -> Result<InboundPort, DenyCause> {
    let reaches_all = reaches_all_ports(source, serving);
    let undeclared = |number| InboundPort::Undeclared { number, is_http: payload == PayloadKind::Http };
    let by_name = match fields.get(headers::PORT).map(|name| name.to_str().unwrap_or_default()) {
        None => Some(InboundPort::Main),
        Some(name) => match serving.ports.iter().position(|(own, _)| own.as_str() == name) {
            Some(index) => Some(InboundPort::Named(index)),
            None => name.parse().ok().filter(|_| reaches_all).map(undeclared),
        },
    };
    let by_number = number
        .filter(|number| by_name.and_then(|port| serving.number_of(port)) != Some(*number))
        .and_then(|number| {
            serving
                .declared_at(number)
                .or_else(|| (by_name.is_none() && reaches_all).then(|| undeclared(number)))
        });
    let Some(port) = by_number.or(by_name) else {
        let is_query = matches!(payload, PayloadKind::PortQuery { .. });
        return is_query.then_some(InboundPort::Main).ok_or(DenyCause::Port);
    };
    let protocol = serving.protocol_of(port);
    if payload.suits(protocol) {
        return Ok(port);
    }
    // To another app, a port of TCP does not open that of UDP with the same number, or the reverse.
    let keeps_transport = payload != PayloadKind::Datagrams && protocol != Protocol::Udp;
    let may_adapt =
        !payload.is_query() && (reaches_all || (keeps_transport && goes_by_number(source, serving)));
    let number = serving.number_of(port).or(number).filter(|_| may_adapt);
    let number = number.ok_or(DenyCause::Protocol)?;
    Ok(InboundPort::OtherProtocol { number, is_http: payload == PayloadKind::Http })
}

/// With a network identity, the app's own services can call any number.
fn reaches_all_ports(source: &Source, serving: &InboundConfig) -> bool {
    serving.own_address.is_some()
        && matches!(source, Source::Service(caller) if caller.app == serving.cluster.app)
}

/// Whether a service calls an instance with a network identity, whose ports have the numbers that its manifest says.
fn goes_by_number(source: &Source, serving: &InboundConfig) -> bool {
    serving.own_address.is_some() && *source != Source::Public
}

/// Reads [`headers::CALLER_ADDRESS`]: the caller's address, and the number at which it has called a declared port.
fn address_and_number(fields: &HeaderMap) -> Option<(Option<Ipv4Addr>, Option<u16>)> {
    let text = fields.get(headers::CALLER_ADDRESS)?.to_str().ok()?;
    let (address, number) = text.split_once(' ').unwrap_or((text, ""));
    Some((address.parse().ok(), number.parse().ok()))
}

/// What a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PayloadKind {
    Http,
    Bytes,
    Datagrams,
    /// Nothing: the caller asks whether the program listens.
    Probe,
    /// Nothing: the caller asks whether an undeclared port has a listener of its own.
    PortQuery {
        is_udp: bool,
    },
}

impl PayloadKind {
    /// Whether a request is a question to the sidecar, and so says nothing about the program.
    pub(super) fn is_query(self) -> bool {
        matches!(self, Self::Probe | Self::PortQuery { .. })
    }

    fn suits(self, protocol: Protocol) -> bool {
        match self {
            Self::Http => !matches!(protocol, Protocol::Tcp | Protocol::Udp),
            Self::Bytes => protocol == Protocol::Tcp,
            Self::Datagrams => matches!(protocol, Protocol::Tcp | Protocol::Udp),
            Self::Probe => protocol.is_http(),
            Self::PortQuery { .. } => true,
        }
    }

    pub(super) fn of(method: &http::Method, fields: &HeaderMap) -> Self {
        match only(fields, &headers::PROTOCOL) {
            Some("tcp") if method == http::Method::OPTIONS => Self::Probe,
            Some(headers::TCP_PORT_QUERY) => Self::PortQuery { is_udp: false },
            Some(headers::UDP_PORT_QUERY) => Self::PortQuery { is_udp: true },
            Some("tcp") => Self::Bytes,
            Some("udp") => Self::Datagrams,
            _ => Self::Http,
        }
    }
}

fn source(
    fields: &HeaderMap,
    peer: &PeerIdentity,
    own_id: &SpiffeId,
    serving: &InboundConfig,
) -> Result<Source, DenyCause> {
    if peer.id.is_node() && is_own_gateway(peer, serving) && !fields.contains_key(headers::CALLER) {
        return Ok(Source::Public);
    }
    match peer.id.kind() {
        // A caller named by an instance is ignored.
        SpiffeKind::Workload(cluster) => Ok(Source::Service(cluster)),
        SpiffeKind::Node { .. } if is_own_gateway(peer, serving) => {
            let named = only(fields, &headers::CALLER).and_then(|text| SpiffeId::parse(text).ok());
            let of_ours = named.filter(|id| id.trust_domain() == own_id.trust_domain());
            match of_ours.map(|id| id.kind()) {
                Some(SpiffeKind::Workload(cluster)) => Ok(Source::Service(cluster)),
                _ => Err(DenyCause::Caller),
            }
        }
        SpiffeKind::Node { .. } | SpiffeKind::Other => Err(DenyCause::Peer),
    }
}

/// The TLS verifier already refuses other nodes. This check holds even if its policy is ever widened.
fn is_own_gateway(peer: &PeerIdentity, serving: &InboundConfig) -> bool {
    peer.roles.has(Role::Gateway) && peer.region.as_ref() == Some(&serving.region)
}

/// Returns the field's value if there is exactly one.
fn only<'a>(fields: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut all = fields.get_all(name).iter();
    match (all.next(), all.next()) {
        // `to_str` would refuse a path with UTF-8.
        (Some(value), None) => str::from_utf8(value.as_bytes()).ok(),
        _ => None,
    }
}

/// Restores the path as the client wrote it, because an instance may check a signature over it. All decisions were made
/// by the normalized path.
pub(super) fn restore_path(head: &mut request::Parts) {
    let Some(written) = only(&head.headers, &headers::PATH) else { return };
    let is_same =
        normalize(written).is_ok_and(|path| path.has_same_segments() && path.as_str() == head.uri.path());
    if is_same && let Some(uri) = with_path(&head.uri, written) {
        head.uri = uri;
    }
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    PathAndQuery::try_from(text).ok().map(Uri::from)
}
