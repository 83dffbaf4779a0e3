//! Carries a tunnel's connection as one stream of a tunnel to another gateway, which connects to the target over TCP.
//!
//! The relay sees only TLS records. It always connects directly, so there is never a second one.

use super::CONTROL_AUTHORITY;
use crate::http::body::{Body, pipe::pipe};
use crate::http::body_error::Side;
use crate::http::bytes::{from_socket, into_socket};
use crate::http::client::{Dialer, MeshPeer, SendTimeouts, connect_tcp};
use crate::http::downstream::Downstream;
use crate::http::exchange::Exchange;
use crate::http::headers;
use crate::http::limits::STREAM_SILENCE_MAX;
use crate::metrics::ProxyMetrics;
use crate::net::activity::Activity;
use crate::net::chunk_reader::poll_chunk;
use crate::net::wan::WanOptions;
use crate::net::workers::spawn_task;
use atoll_model::NodeName;
use http::{Request, Response, header};
use http_body_util::BodyExt as _;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, DuplexStream};

/// The target's name follows it.
const PATH_PREFIX: &str = "/atoll/relay/";
const BUFFER_BYTES: usize = 64 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens streams to the gateway `target` through `relay`.
pub(crate) fn dialer(relay: MeshPeer, target: NodeName, metrics: ProxyMetrics) -> Dialer {
    Rc::new(move || Box::pin(dial(relay.clone(), target.clone(), metrics.clone())))
}

async fn dial(relay: MeshPeer, target: NodeName, metrics: ProxyMetrics) -> io::Result<DuplexStream> {
    let (upload, body) = pipe();
    let request = Request::post(format!("{PATH_PREFIX}{target}"))
        .header(header::HOST, CONTROL_AUTHORITY)
        .header(headers::PROTOCOL, "tcp")
        .body(Body::boxed(body))
        .map_err(io::Error::other)?;
    let response = relay.send(request, SendTimeouts::default(), &Downstream::default()).await;
    let response = response.map_err(|error| io::Error::other(error.to_string()))?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("the relay answers {}", response.status())));
    }
    let (stream, other_end) = tokio::io::duplex(BUFFER_BYTES);
    let ((mut reader, mut writer), mut download) = (tokio::io::split(other_end), response.into_body());
    spawn_task("relayed connection", &metrics, async move {
        let up = async move {
            while let Ok(chunk) = poll_fn(|context| poll_chunk(&mut reader, context)).await
                && !chunk.is_empty()
                && upload.send(chunk).await
            {}
            drop(upload);
            // Dropping the response at once would reset the stream before its last bytes have left.
            tokio::time::sleep(CONNECT_TIMEOUT).await;
        };
        let down = async {
            while let Some(Ok(frame)) = download.frame().await
                && writer.write_all(&frame.into_data().unwrap_or_default()).await.is_ok()
            {}
        };
        tokio::select! {
            () = up => {}
            () = down => {}
        }
    });
    Ok(stream)
}

/// The name of the gateway that a request wants to be relayed to. A forwarded request has none: it names a cluster.
#[must_use]
pub fn target_of(exchange: &Exchange) -> Option<&str> {
    let target = exchange.request.uri().path().strip_prefix(PATH_PREFIX)?;
    (!exchange.request.headers().contains_key(headers::CLUSTER) && exchange.authority() == CONTROL_AUTHORITY)
        .then_some(target)
}

/// Connects to a gateway, sends it `body`, and returns its bytes as the response.
///
/// # Errors
/// When the gateway can't be reached from here either.
pub async fn serve(
    body: Body,
    target: SocketAddr,
    wan: &WanOptions,
    metrics: &ProxyMetrics,
) -> io::Result<Response<Body>> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect_tcp(target, None, Some(wan))).await??;
    crate::net::listen::set_keepalive(&stream);
    let (reader, writer) = stream.into_split();
    let activity = Activity::begin();
    let download = from_socket(reader, Side::Upstream, &activity, STREAM_SILENCE_MAX);
    spawn_task("relay", metrics, async move {
        into_socket(body, writer, &activity).await;
    });
    Ok(Response::new(download))
}
