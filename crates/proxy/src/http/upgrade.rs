//! Protocol upgrades, such as to WebSocket (RFC 9110, section 7.8; RFC 8441).
//!
//! Between hops, an upgraded connection is one HTTP/2 stream. The request is a GET that names the protocol in
//! `atoll-upgrade`; its body carries the client's bytes. A response with the same field says that the instance has
//! switched to the protocol; its body carries the instance's bytes.

use crate::http::body::Body;
use crate::http::body::pipe::{PipeWriter, pipe};
use crate::http::body_error::{BodyError, Side};
use crate::http::headers;
use crate::http::limits::{STREAM_SILENCE_MAX, SendTimeoutOverride};
use crate::net::activity::Activity;
use crate::net::chunk_reader::poll_chunk;
use crate::net::poll_if_woken::seldom;
use bytes::Bytes;
use futures_util::future::{Either, select};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Response, StatusCode, Version, request};
use http_body_util::BodyExt as _;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tracing::debug;

/// Key of the opening handshake. HTTP/2 clients send none.
pub(crate) const WEBSOCKET_KEY: HeaderName = HeaderName::from_static("sec-websocket-key");
/// The server's proof that it has read the key.
pub(crate) const WEBSOCKET_ACCEPT: HeaderName = HeaderName::from_static("sec-websocket-accept");
/// Longest protocol name that is passed on.
const NAME_BYTES_MAX: usize = 64;

/// Extension of a request that asks to switch protocols, and of a response that does. Contains the protocol's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upgrade(pub HeaderValue);

impl Upgrade {
    /// Names the protocol in a request that leaves for the next hop.
    pub fn announce(extensions: &http::Extensions, fields: &mut HeaderMap) {
        if let Some(Self(protocol)) = extensions.get() {
            fields.insert(headers::UPGRADE, protocol.clone());
        }
    }

    /// Turns the next hop's response into the one that switches the client's connection, if the instance has switched.
    pub fn complete(response: &mut Response<Body>) {
        if let Some(protocol) = response.headers_mut().remove(headers::UPGRADE) {
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            response.extensions_mut().insert(Self(protocol));
            // A reader that pauses is not a client that has stalled.
            response.extensions_mut().insert(SendTimeoutOverride(STREAM_SILENCE_MAX));
        }
    }
}

/// Returns the protocol that an HTTP/1.1 request asks for.
pub(crate) fn requested(head: &request::Parts) -> Option<Upgrade> {
    if head.version != Version::HTTP_11 || head.method != Method::GET {
        return None;
    }
    let tokens = |name| {
        let values = head.headers.get_all(name).iter().filter_map(|value: &HeaderValue| value.to_str().ok());
        values.flat_map(|value| value.split(',')).map(str::trim)
    };
    let mut protocols = tokens(header::UPGRADE);
    let protocol = named(protocols.next()?.as_bytes())?;
    let is_nominated = tokens(header::CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"));
    (is_nominated && protocols.next().is_none()).then_some(protocol)
}

/// Reads the name of one protocol. Ignores those that concern the transport, `h2c` and TLS: requests within them would
/// reach the instance past all routes and protections.
pub(crate) fn named(name: &[u8]) -> Option<Upgrade> {
    let is_one =
        (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(|b| b.is_ascii_graphic() && *b != b',');
    let lower = name.to_ascii_lowercase();
    let is_transport = lower.starts_with(b"h2c") || lower.starts_with(b"tls/");
    HeaderValue::from_bytes(name).ok().filter(|_| is_one && !is_transport).map(Upgrade)
}

/// Turns an extended CONNECT of HTTP/2 into the GET that an HTTP/1.1 client would have sent. Returns its protocol.
pub(crate) fn from_extended_connect(head: &mut request::Parts) -> Option<Upgrade> {
    let protocol = head.extensions.remove::<atoll_http2::Protocol>()?;
    // Otherwise it stays a CONNECT, which is refused.
    named(protocol.0.as_bytes()).inspect(|_| head.method = Method::GET)
}

/// Creates the body for the bytes that follow a switch, and the end that they are written to.
pub(crate) fn channel() -> (PipeWriter, Body) {
    let (writer, reader) = pipe();
    (writer, Body::boxed(reader))
}

/// When a relay ends although a direction is still open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RelayEnds {
    /// How long the connection is still read after the other side has ended; `None` for no limit.
    pub(crate) linger: Option<Duration>,
    /// How long both directions may be silent.
    pub(crate) idle_timeout: Duration,
}

/// Relays the bytes of a connection after its switch: `incoming` to `io`, and what `io` reads to `outgoing`. `read`
/// was read from `io` before. Ends when both directions have ended, or have been silent for too long.
pub(crate) async fn relay<I: AsyncRead + AsyncWrite>(
    io: I,
    side: Side,
    read: Bytes,
    outgoing: PipeWriter,
    incoming: Body,
    ends: RelayEnds,
) {
    let activity = Activity::begin();
    let (reader, writer) = tokio::io::split(io);
    let reading = pin!(read_all(reader, side, read, &outgoing, &activity));
    let writing = pin!(write_all(incoming, writer, &activity));
    let both = async {
        match select(reading, writing).await {
            // The peer has closed its direction. The other one may go on.
            Either::Left(((), writing)) => _ = writing.await,
            Either::Right((true, reading)) => match ends.linger {
                Some(linger) => _ = tokio::time::timeout(linger, reading).await,
                None => reading.await,
            },
            // Without the rest of `incoming`, the protocol can't go on.
            Either::Right((false, _reading)) => {}
        }
    };
    tokio::select! {
        biased;
        () = both => {}
        () = seldom(activity.silent(ends.idle_timeout)) => {
            debug!("an upgraded connection was silent for too long");
            outgoing.close(Some(BodyError::new(side, "neither side sent anything", BodyError::IDLE)));
        }
    }
}

async fn read_all<R: AsyncRead + Unpin>(
    mut reader: R,
    side: Side,
    read: Bytes,
    outgoing: &PipeWriter,
    activity: &Activity,
) {
    // Even an empty one keeps the buffer of the request's head alive.
    let mut chunk = Bytes::copy_from_slice(&read);
    drop(read);
    while chunk.is_empty() || outgoing.send(chunk).await {
        let next = poll_fn(|context| match outgoing.poll_closed(context) {
            Poll::Ready(()) => Poll::Ready(Ok(Bytes::new())),
            Poll::Pending => poll_chunk(&mut reader, context),
        });
        chunk = match next.await {
            Ok(chunk) if !chunk.is_empty() => chunk,
            ended => {
                let reset = |_| BodyError::new(side, "the connection was reset", BodyError::CANCEL);
                return outgoing.close(ended.err().map(reset));
            }
        };
        activity.note();
    }
}

/// Returns whether the body was written to its end.
async fn write_all<W: AsyncWrite + Unpin>(mut incoming: Body, mut writer: W, activity: &Activity) -> bool {
    while let Some(frame) = incoming.frame().await {
        let Ok(frame) = frame else { return false };
        let Ok(data) = frame.into_data() else { continue };
        if writer.write_all(&data).await.is_err() || writer.flush().await.is_err() {
            return false;
        }
        activity.note();
    }
    // The peer may have gone after its last byte.
    let _gone = writer.shutdown().await;
    true
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http::Request;
    use tokio::io::AsyncReadExt as _;

    fn asks(version: Version, method: &str, fields: &[(&str, &str)]) -> Option<String> {
        let mut request = Request::builder().version(version).method(method).uri("/");
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        let head = request.body(()).unwrap().into_parts().0;
        requested(&head).map(|Upgrade(protocol)| protocol.to_str().unwrap().to_owned())
    }

    #[test]
    fn an_upgrade_is_asked_for_by_both_fields() {
        let both = [("connection", "keep-alive, Upgrade"), ("upgrade", "WebSocket")];
        assert_eq!(asks(Version::HTTP_11, "GET", &both).as_deref(), Some("WebSocket"));
        assert_eq!(asks(Version::HTTP_10, "GET", &both), None);
        assert_eq!(asks(Version::HTTP_11, "POST", &both), None);
        for fields in [
            &[("upgrade", "websocket")][..],
            &[("connection", "upgrade")],
            &[("connection", "upgrade"), ("upgrade", "h2c")],
            &[("connection", "upgrade"), ("upgrade", "TLS/1.2")],
            &[("connection", "upgrade"), ("upgrade", "a, b")],
            &[("connection", "upgrade"), ("upgrade", "")],
        ] {
            assert_eq!(asks(Version::HTTP_11, "GET", fields), None, "{fields:?}");
        }
    }

    #[tokio::test]
    async fn bytes_pass_both_ways_until_both_have_ended() {
        let (mut peer, io) = tokio::io::duplex(64);
        let (to_peer, incoming) = channel();
        let (outgoing, mut from_peer) = channel();
        let ends = RelayEnds { linger: None, idle_timeout: STREAM_SILENCE_MAX };
        let relayed = relay(io, Side::Client, Bytes::from_static(b"early "), outgoing, incoming, ends);
        let talk = async {
            peer.write_all(&[7; 5000]).await.unwrap();
            peer.shutdown().await.unwrap();
            assert!(to_peer.send(Bytes::from_static(b"late")).await);
            let mut heard = [0; 4];
            peer.read_exact(&mut heard).await.unwrap();
            drop(to_peer);
            assert_eq!((&heard, peer.read(&mut [0]).await.unwrap()), (b"late", 0));
        };
        let read = async {
            let mut all = Vec::new();
            while let Some(frame) = from_peer.frame().await {
                all.extend_from_slice(&frame.unwrap().into_data().unwrap());
            }
            assert_eq!((&all[..6], all.len()), (&b"early "[..], 5006));
        };
        tokio::join!(relayed, talk, read);
    }

    #[test]
    fn no_extended_connect_switches_the_transport() {
        for (name, is_taken) in
            [("websocket", true), ("h2c", false), ("a,H2C", false), (" h2c", false), ("TLS/1.3", false)]
        {
            let mut head = Request::new(()).into_parts().0;
            head.method = Method::CONNECT;
            head.extensions.insert(atoll_http2::Protocol(HeaderValue::from_static(name)));
            assert_eq!(
                [from_extended_connect(&mut head).is_some(), head.method == Method::GET],
                [is_taken; 2],
                "{name}"
            );
        }
    }
}
