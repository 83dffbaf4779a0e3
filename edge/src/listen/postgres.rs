//! PostgreSQL asks for TLS in a message of its own, and names the server only after the reply. The edge gives that
//! reply, and repeats the request to the instance. TLS itself stays between the client and the instance.

use atoll_proxy::Body;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
/// The fatal TLS alert `unrecognized_name`.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
const NEEDS_TLS: &[u8] =
    b"SFATAL\0VFATAL\0C08004\0Mthis port is shared, and finds a database by the host name in TLS\0\
    HConnect to the database's host name with sslmode=require.\0\0";

/// What a client sends first on a shared port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstMessage {
    /// An SSLRequest, which the edge has consumed and accepted.
    SslRequest,
    /// PostgreSQL's startup message, without TLS.
    Plaintext,
    Other,
}

/// Answers a client's requests for encryption, if the port `is_shared` by databases. Takes nothing else.
pub(super) async fn negotiate(
    stream: &mut TcpStream,
    is_shared: impl Fn() -> bool,
) -> io::Result<FirstMessage> {
    loop {
        let mut first = [0; 8];
        match (stream.peek(&mut first).await?, first) {
            (8, SSL_REQUEST | GSS_REQUEST) if is_shared() => {
                stream.read_exact(&mut first).await?;
                if first == SSL_REQUEST {
                    return stream.write_all(b"S").await.map(|()| FirstMessage::SslRequest);
                }
                // GSSAPI names no server. Clients go on to ask for TLS.
                stream.write_all(b"N").await?;
            }
            (8, [0, 0, _, _, 0, 3, ..]) => return Ok(FirstMessage::Plaintext),
            // The bytes that are there keep the socket readable, so nothing signals the arrival of the rest.
            (count @ 1..8, _) if SSL_REQUEST.starts_with(&first[..count]) && is_shared() => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            _ => return Ok(FirstMessage::Other),
        }
    }
}

/// Tells a client why no database gets its connection.
pub(super) async fn refuse(stream: &mut TcpStream, first_message: FirstMessage) -> io::Result<()> {
    let error = [b"E", &(NEEDS_TLS.len() as u32 + 4).to_be_bytes()[..], NEEDS_TLS].concat();
    stream
        .write_all(if first_message == FirstMessage::SslRequest { &UNRECOGNIZED_NAME } else { &error })
        .await?;
    stream.shutdown().await?;
    // Unread bytes would turn the close into a reset, which may overtake the message.
    tokio::io::copy(&mut stream.take(64 * 1024), &mut tokio::io::sink()).await.map(drop)
}

/// The SSLRequest that the instance has yet to grant.
#[derive(Debug)]
pub(super) struct UpstreamNegotiation(oneshot::Sender<()>);

impl UpstreamNegotiation {
    /// Puts the request before the client's bytes, and holds those back: PostgreSQL refuses any that precede its reply.
    pub(super) fn begin(upload: &mut Body) -> Self {
        let ((grant, granted), rest) = (oneshot::channel(), BodyStream::new(std::mem::take(upload)));
        let rest =
            granted.map(|granted| stream::iter(granted.ok().map(|()| rest))).flatten_stream().flatten();
        *upload = Body::boxed(StreamBody::new(rest)).after(&SSL_REQUEST[..]);
        Self(grant)
    }

    /// Takes the instance's reply, and returns whether it speaks TLS.
    pub(super) async fn finish(self, download: &mut Body) -> bool {
        let reply = download.frame().await.and_then(|frame| frame.ok()?.into_data().ok());
        reply.is_some_and(|reply| reply == "S") && self.0.send(()).is_ok()
    }
}
