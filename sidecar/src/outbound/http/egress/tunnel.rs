//! Byte streams of egress: the forward proxy's CONNECT, and the connections of an isolated instance.

use super::CONNECT_TIMEOUT;
use super::inspect::Inspection;
use crate::outbound::http::Caller;
use atoll_model::{Hop, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::bytes::{between_sockets, from_socket, into_socket};
use atoll_proxy::http::headers::{self, set};
use atoll_proxy::http::limits::STREAM_SILENCE_MAX;
use atoll_proxy::http::server::ServerLimits;
use atoll_proxy::net::activity::Activity;
use atoll_proxy::{Body, Downstream, Side, UpstreamRequest};
use atoll_routing::Backoff;
use atoll_stats::connections::LinkProtocol;
use http::header::HOST;
use http::{Method, Request};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::time::timeout;
use tracing::debug;

/// Longest wait for the whole head of a CONNECT.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 8 * 1024;
pub(crate) const ESTABLISHED: &[u8] = b"HTTP/1.1 200 Connection established\r\n\r\n";

/// Whether a client begins with CONNECT. The bytes stay unread.
pub(crate) async fn is_connect(stream: &TcpStream) -> bool {
    const CONNECT: &[u8] = b"CONNECT ";
    let mut seen = [0; CONNECT.len()];
    loop {
        match stream.peek(&mut seen).await {
            Ok(count) if count == CONNECT.len() => return seen == CONNECT,
            Ok(count) if count > 0 && CONNECT.starts_with(&seen[..count]) => {
                // The bytes that are there keep the socket readable, so nothing signals the arrival of the rest.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            _ => return false,
        }
    }
}

/// Serves a connection that begins with CONNECT: connects it to the host that is asked for.
pub(crate) async fn tunnel(caller: &Rc<Caller>, mut stream: TcpStream, limits: &ServerLimits) {
    let Some(admission) = caller.admissions.take() else { return };
    let Ok(Some(target)) = timeout(HEAD_TIMEOUT, read_target(&mut stream)).await else { return };
    let destination = target.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    if let Some(inspection) = destination.and_then(|(host, port)| Inspection::of(caller, host, port)) {
        // Each of its requests is admitted on its own.
        drop(admission);
        if stream.write_all(ESTABLISHED).await.is_ok() {
            Box::pin(inspection.serve(stream, limits)).await;
        }
        return;
    }
    let (read, mut write) = stream.into_split();
    let activity = Activity::begin();
    let up = from_socket(read, Side::Client, &activity, STREAM_SILENCE_MAX);
    let opened = match destination {
        // The proxy serves only what `egress` lists, also where the instance may connect directly.
        Some((host, port)) => {
            let listed = caller.egress.borrow().rule(host, port, &caller.refusals).map(drop);
            match listed {
                Ok(()) => open(caller, host, port, up, &activity).await,
                Err(reason) => {
                    caller.telemetry.meter_egress(host, port, LinkProtocol::Tcp).failed(reason);
                    Err(LocalReply { hop: Hop::Sidecar, reason, sent: false })
                }
            }
        }
        None => Err(LocalReply { hop: Hop::Sidecar, reason: Reason::BadRequest, sent: false }),
    };
    let LocalReply { hop, reason, .. } = match opened {
        Ok(connection) => {
            if write.write_all(ESTABLISHED).await.is_ok() {
                connection.carry(write, &activity).await;
            }
            return;
        }
        Err(made) => made,
    };
    caller.metrics.failed(hop, reason);
    debug!(target, %reason, "an egress connection is refused");
    refuse(write, hop, reason).await;
}

/// Answers a CONNECT that has failed.
pub(crate) async fn refuse(mut write: OwnedWriteHalf, hop: Hop, reason: Reason) {
    let status = headers::proxy_status(hop, reason);
    let text = format!("{} {}\n{}\n", reason.status(), reason.code(), reason.text());
    let head = format!(
        "HTTP/1.1 {} Refused\r\nProxy-Status: {}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
        reason.status(),
        status.to_str().unwrap_or_default(),
        text.len()
    );
    // The client may be gone.
    let _gone = write.write_all(head.as_bytes()).await;
    let _gone = write.shutdown().await;
}

/// A connection to the host that was asked for.
pub(crate) struct EgressConnection {
    /// What the instance sends, and where to. `None`: the next hop of the mesh gets it already.
    pub(crate) up: Option<(Body, OwnedWriteHalf)>,
    pub(crate) down: Body,
}

impl EgressConnection {
    /// Carries both directions to their end. `write` leads to the instance.
    pub(crate) async fn carry(self, write: OwnedWriteHalf, activity: &Activity) {
        let transfer = async {
            match self.up {
                Some(up) => between_sockets(up, (self.down, write), activity).await,
                None => drop(into_socket(self.down, write, activity).await),
            }
        };
        tokio::select! {
            () = transfer => {}
            () = activity.silent(STREAM_SILENCE_MAX) => debug!("a stream of bytes was silent for too long"),
        }
    }
}

/// Connects to a host outside the platform, if the instance may go there.
pub(crate) async fn open(
    caller: &Caller,
    host: &str,
    port: u16,
    up: Body,
    activity: &Activity,
) -> Result<EgressConnection, LocalReply> {
    let meter = caller.telemetry.meter_egress(host, port, LinkProtocol::Tcp);
    let opened = establish(caller, host, port, meter.upload(up), activity).await;
    let connection = opened.inspect_err(|reply| meter.failed(reply.reason))?;
    Ok(EgressConnection { down: meter.opened(connection.down), ..connection })
}

async fn establish(
    caller: &Caller,
    host: &str,
    port: u16,
    up: Body,
    activity: &Activity,
) -> Result<EgressConnection, LocalReply> {
    let made = |reason| LocalReply { hop: Hop::Sidecar, reason, sent: false };
    let egress = caller.egress.borrow().clone();
    egress.authorize(host, port, &caller.refusals).map_err(made)?;
    if egress.by_gateway {
        let target = &format!("{host}:{port}");
        let mut request = Request::new(up);
        *request.method_mut() = Method::POST;
        let fields = request.headers_mut();
        set(fields, HOST, target);
        set(fields, headers::EGRESS, target);
        set(fields, headers::PROTOCOL, "tcp");
        let (head, body) = request.into_parts();
        let mut outgoing = UpstreamRequest::new(head, body, Arc::clone(&egress.own), Downstream::default());
        let response = egress.leave_by_gateway(caller, &mut outgoing, host, port).await?;
        return Ok(EgressConnection { up: None, down: response.into_body() });
    }
    let out = connect(&egress.addresses(host, port, &caller.refusals).await.map_err(made)?).await;
    let (read, write) = out.ok_or_else(|| made(Reason::EgressUnreachable))?.into_split();
    Ok(EgressConnection {
        up: Some((up, write)),
        down: from_socket(read, Side::Upstream, activity, STREAM_SILENCE_MAX),
    })
}

/// Reads a head, and returns the `host:port` in it.
pub(crate) async fn read_target(stream: &mut TcpStream) -> Option<String> {
    let (target, length) = peek_target(stream).await?;
    stream.read_exact(&mut vec![0; length]).await.ok().map(|_| target)
}

/// The `host:port` in a head, and the head's length. The bytes stay unread.
pub(crate) async fn peek_target(stream: &TcpStream) -> Option<(String, usize)> {
    let mut head = vec![0; HEAD_BYTES_MAX];
    let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
    let length = loop {
        let count = stream.peek(&mut head).await.ok().filter(|count| *count > 0)?;
        if let Some(end) = head[..count].windows(4).position(|bytes| bytes == b"\r\n\r\n") {
            break end + 4;
        }
        if count == HEAD_BYTES_MAX {
            return None;
        }
        tokio::time::sleep(backoff.without_jitter()).await;
    };
    let line = std::str::from_utf8(&head[..length]).ok()?.lines().next()?.to_owned();
    let mut words = line.split(' ').skip(1);
    words.next().map(|target| (target.to_owned(), length))
}

async fn connect(addresses: &[std::net::SocketAddr]) -> Option<TcpStream> {
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                // Fails only for a socket that is gone, which its first use will show.
                let _gone = stream.set_nodelay(true);
                // The program's own probes end at the sidecar.
                atoll_proxy::net::listen::set_keepalive(&stream);
                return Some(stream);
            }
            Ok(Err(error)) => debug!(%address, %error, "an egress connection failed"),
            Err(_elapsed) => debug!(%address, "an egress connection timed out"),
        }
    }
    None
}
