//! What the mesh ends at: an address that speaks HTTP or any other protocol, without the mesh's identities.

use crate::http::body::Body;
use crate::http::body_error::Side;
use crate::http::bytes::{ReadEnd, WriteEnd, from_socket, into_socket};
use crate::http::client::{H1Config, H1Pool, H2cConfig, H2cPool, SendError, SendFault, SendTimeouts, TlsTo};
use crate::http::downstream::Downstream;
use crate::http::headers;
use crate::http::heads;
use crate::http::limits::{STREAM_SILENCE_MAX, SendTimeoutOverride};
use crate::http::upgrade::Upgrade;
use crate::in_place::boxed;
use crate::metrics::ProxyMetrics;
use crate::net::activity::Activity;
use crate::net::poll_if_woken::seldom;
use crate::net::workers::spawn_task;
use atoll_model::{Protocol, Reason, RequestLimits};
use atoll_process::NetworkNamespace;
use atoll_process::network::connect;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use std::any::Any;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tracing::debug;

/// An address outside of the mesh, and the connections to it. Clones share them. Stays on its worker.
#[derive(Debug, Clone)]
pub struct Backend {
    speaks: BackendClient,
    tls: Option<TlsTo>,
    metrics: ProxyMetrics,
}

#[derive(Debug, Clone)]
enum BackendClient {
    Http1(H1Pool),
    Http2(H2cPool),
    Bytes(SocketAddr, Option<NetworkNamespace>),
}

/// Where a backend is, and how it is connected to.
#[derive(Debug, Clone)]
pub struct BackendConfig {
    /// What it speaks.
    pub protocol: Protocol,
    /// Where it accepts connections.
    pub address: SocketAddr,
    /// The network that has the address; `None`: that of this process.
    pub network: Option<NetworkNamespace>,
    /// How TLS begins; `None`: plain text.
    pub tls: Option<TlsTo>,
    /// Most connections at once, idle or not. HTTP/2 has a limit of its own.
    pub connections_max: usize,
    /// Longest wait for a connection.
    pub connect_timeout: Duration,
}

/// An extension of a request for a byte stream: the address that its connection comes from. A backend with an IPv6
/// address is then unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceAddress(pub Ipv4Addr);

/// Why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoResponse {
    /// The reason that clients see.
    pub reason: Reason,
    /// Whether the request may have reached the backend.
    pub sent: bool,
}

impl Backend {
    /// Creates a backend without connections; `None` for a protocol without connections. Must be called on a worker.
    #[must_use]
    pub fn new(config: BackendConfig, metrics: &ProxyMetrics) -> Option<Self> {
        let BackendConfig { protocol, address, network, tls, connections_max, connect_timeout } = config;
        let own_tls = tls.clone();
        let speaks = match protocol {
            Protocol::Udp | Protocol::None => return None,
            Protocol::Tcp => BackendClient::Bytes(address, network),
            Protocol::Http => {
                let config =
                    H1Config { network, tls, connections_max, connect_timeout, ..H1Config::local(address) };
                BackendClient::Http1(H1Pool::new(config, metrics.clone()))
            }
            Protocol::Http2 | Protocol::Grpc => {
                let config = H2cConfig { network, tls, connect_timeout, ..H2cConfig::local(address) };
                BackendClient::Http2(H2cPool::new(config, metrics.clone()))
            }
        };
        Some(Self { speaks, tls: own_tls, metrics: metrics.clone() })
    }

    /// Whether it speaks HTTP/2.
    #[must_use]
    pub const fn is_http2(&self) -> bool {
        matches!(self.speaks, BackendClient::Http2(_))
    }

    /// Sends a request, whose fields are already those that the backend is to see. `held` is kept until the exchange
    /// has ended. The response has fields for the hops before, but none of its own that look like those.
    ///
    /// # Errors
    /// Why there is no response.
    #[expect(clippy::manual_async_fn, reason = "see `in_place`")]
    pub fn send(
        &self,
        mut request: Request<Body>,
        upgrade: Option<Upgrade>,
        limits: &RequestLimits,
        interim: &Downstream,
        held: impl Any,
    ) -> impl Future<Output = Result<Response<Body>, NoResponse>> {
        async move {
            let timeouts = SendTimeouts { head: limits.headers(), body_idle: Some(limits.idle()) };
            let is_head = request.method() == Method::HEAD;
            if upgrade.is_some() || self.is_http2() {
                headers::read_all_fields(&mut request);
            }
            let answered = match &self.speaks {
                BackendClient::Bytes(address, network) => {
                    let source = request.extensions().get::<SourceAddress>().copied();
                    let connecting = || ends(source, *address, network.as_ref(), self.tls.as_ref());
                    return boxed(|| self.carry(request, connecting(), limits, held)).await;
                }
                BackendClient::Http1(pool) => match upgrade {
                    Some(upgrade) => {
                        let timeouts = SendTimeouts { body_idle: Some(limits.websocket()), ..timeouts };
                        boxed(|| pool.send_upgrade(request, upgrade, timeouts, interim)).await
                    }
                    None => pool.send(request, timeouts, interim).await,
                },
                BackendClient::Http2(pool) => {
                    if upgrade.is_some() {
                        // Only HTTP/1.1 can switch. The backend gets a plain GET, and its response is final.
                        *request.body_mut() = Body::empty();
                    }
                    boxed(|| pool.send(request, timeouts, interim)).await
                }
            };
            let mut response = answered.map_err(|error| {
                debug!(%error, "a backend did not answer");
                let reason =
                    if error.fault == SendFault::Connect { self.unreachable() } else { reason_of(&error) };
                NoResponse { reason, sent: error.sent }
            })?;
            if heads::size(response.headers()) > heads::HEAD_BYTES_MAX {
                return Err(NoResponse { reason: Reason::InstanceHeadTooLarge, sent: true });
            }
            let switched = response.extensions().get::<Upgrade>().cloned();
            let until_close = matches!(self.speaks, BackendClient::Http1(_))
                && !is_head
                && switched.is_none()
                && ends_by_closing(&response);
            headers::strip_hop_by_hop(response.headers_mut());
            headers::strip_internal_from_answer(response.headers_mut());
            if until_close {
                response.headers_mut().insert(headers::UNTIL_CLOSE, HeaderValue::from_static("1"));
            }
            if let Some(Upgrade(protocol)) = switched {
                response.headers_mut().insert(headers::UPGRADE, protocol);
                response.extensions_mut().insert(SendTimeoutOverride(STREAM_SILENCE_MAX));
            }
            Ok(response.map(|body| body.holding(held)))
        }
    }

    /// Why a connection has just failed.
    fn unreachable(&self) -> Reason {
        match self.tls.as_ref().is_some_and(TlsTo::take_failure) {
            true => Reason::EndpointTls,
            false => Reason::InstanceUnreachable,
        }
    }

    /// Connects the bodies of the request and the response to the backend. The response head confirms the connection.
    async fn carry(
        &self,
        request: Request<Body>,
        connecting: impl Future<Output = io::Result<(ReadEnd, WriteEnd)>>,
        limits: &RequestLimits,
        held: impl Any,
    ) -> Result<Response<Body>, NoResponse> {
        let connected = tokio::time::timeout(limits.connect(), connecting).await;
        let connected = match connected {
            Ok(connected) => connected.map_err(|_refused| self.unreachable()),
            Err(_elapsed) => Err(Reason::ConnectTimeout),
        };
        let (read, write) = connected.map_err(|reason| {
            self.metrics.upstream_connect_errors.inc();
            NoResponse { reason, sent: false }
        })?;
        self.metrics.upstream_connects.inc();
        let (activity, idle) = (Activity::begin(), limits.idle());
        // Either direction may end first. The request lasts until both have ended.
        let lasting = Rc::new(held);
        let answer = from_socket(read, Side::Upstream, &activity, idle).holding(Rc::clone(&lasting));
        spawn_task("bytes to a backend", &self.metrics, async move {
            tokio::select! {
                whole = into_socket(request.into_body(), write, &activity) => {
                    debug!(whole, "a stream of bytes to a backend ended");
                }
                // A backend that reads nothing is given up after the same time as a silent one.
                () = seldom(activity.silent(idle)) => debug!("a stream of bytes was silent for too long"),
            }
            drop(lasting);
        });
        let mut response = Response::new(answer);
        response.extensions_mut().insert(SendTimeoutOverride(STREAM_SILENCE_MAX));
        Ok(response)
    }
}

/// Connects for a byte stream.
async fn ends(
    source: Option<SourceAddress>,
    address: SocketAddr,
    network: Option<&NetworkNamespace>,
    tls: Option<&TlsTo>,
) -> io::Result<(ReadEnd, WriteEnd)> {
    let stream = match source {
        Some(source) => connect_from(source, address, network).await?,
        None => connect(network, address).await?,
    };
    // Fails only for a socket that is gone, which its first use will show.
    let _gone = stream.set_nodelay(true);
    if !address.ip().is_loopback() {
        crate::net::listen::set_keepalive(&stream);
    }
    let Some(tls) = tls else {
        let (read, write) = stream.into_split();
        return Ok((read.into(), write.into()));
    };
    let (read, write) = tokio::io::split(tls.connect(stream).await?);
    Ok((ReadEnd::Tls(read), WriteEnd::Tls(write)))
}

async fn connect_from(
    SourceAddress(source): SourceAddress,
    address: SocketAddr,
    network: Option<&NetworkNamespace>,
) -> io::Result<TcpStream> {
    let socket = match network {
        Some(network) => TcpSocket::from_std_stream(network.socket(false)?.into()),
        None => TcpSocket::new_v4()?,
    };
    atoll_process::network::inbound::bind_source(&socket, source.into())?;
    socket.connect(address).await
}

/// Whether only the end of the connection marks the end of an HTTP/1 response body (RFC 9112, section 6.3). Transfer
/// codings mark their own end.
fn ends_by_closing(response: &Response<Body>) -> bool {
    let has_body = !matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    has_body && ![CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name))
}

fn reason_of(error: &SendError) -> Reason {
    match error.fault {
        _ if error.head_too_large => Reason::InstanceHeadTooLarge,
        SendFault::Connect => Reason::InstanceUnreachable,
        SendFault::ConnectTimeout => Reason::ConnectTimeout,
        SendFault::Full => Reason::InstanceFull,
        SendFault::Refused | SendFault::Reset => Reason::InstanceReset,
        SendFault::Protocol => Reason::InstanceProtocol,
        SendFault::Timeout => Reason::InstanceTimeout,
        SendFault::Client => Reason::ClientGone,
    }
}
