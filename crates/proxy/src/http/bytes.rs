//! Carries the two directions of a socket as the bodies of a request and a response: how byte streams cross the mesh.
//!
//! The end of a body ends that direction only. An error resets the connection.

use crate::http::body::Body;
use crate::http::body_error::{BodyError, Side};
use crate::net::activity::Activity;
use crate::net::chunk_reader::poll_chunk;
use crate::net::poll_if_woken::seldom;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt as _;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::client::TlsStream;

/// What can be read from a connection.
#[derive(Debug)]
pub enum ReadEnd {
    /// In plain text.
    Plain(OwnedReadHalf),
    /// Over TLS.
    Tls(ReadHalf<TlsStream<TcpStream>>),
}

/// What can be written to a connection.
#[derive(Debug)]
pub enum WriteEnd {
    /// In plain text.
    Plain(OwnedWriteHalf),
    /// Over TLS.
    Tls(WriteHalf<TlsStream<TcpStream>>),
}

impl From<OwnedReadHalf> for ReadEnd {
    fn from(read: OwnedReadHalf) -> Self {
        Self::Plain(read)
    }
}

impl From<OwnedWriteHalf> for WriteEnd {
    fn from(write: OwnedWriteHalf) -> Self {
        Self::Plain(write)
    }
}

impl ReadEnd {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        match self {
            Self::Plain(read) => poll_chunk(read, context),
            Self::Tls(read) => poll_chunk(read, context),
        }
    }
}

impl WriteEnd {
    async fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(write) => write.write_all(data).await,
            Self::Tls(write) => {
                write.write_all(data).await?;
                write.flush().await
            }
        }
    }

    async fn end(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(write) => write.shutdown().await,
            Self::Tls(write) => write.shutdown().await,
        }
    }
}

/// Returns what a socket receives, as a body of `side`. It fails when neither side sends for `idle_timeout`.
pub fn from_socket(
    read: impl Into<ReadEnd>,
    side: Side,
    activity: &Activity,
    idle_timeout: Duration,
) -> Body {
    let watched = activity.clone();
    let silent = Box::pin(seldom(async move { watched.silent(idle_timeout).await }));
    Body::boxed(FromSocket { read: read.into(), side, activity: activity.clone(), silent, ended: false })
}

struct FromSocket {
    read: ReadEnd,
    side: Side,
    activity: Activity,
    silent: Pin<Box<dyn Future<Output = ()>>>,
    ended: bool,
}

impl FromSocket {
    fn fails(&mut self, what: &'static str) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.ended = true;
        Poll::Ready(Some(Err(BodyError::new(self.side, what, BodyError::CANCEL))))
    }
}

impl HttpBody for FromSocket {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        match this.read.poll_chunk(context) {
            Poll::Pending => {
                ready!(this.silent.as_mut().poll(context));
                this.fails("nothing passed for too long")
            }
            Poll::Ready(Ok(chunk)) if chunk.is_empty() => {
                this.ended = true;
                Poll::Ready(None)
            }
            Poll::Ready(Ok(chunk)) => {
                this.activity.note();
                Poll::Ready(Some(Ok(Frame::data(chunk))))
            }
            Poll::Ready(Err(_reset)) => this.fails("the connection was reset"),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}

/// Writes a body to a socket. The body's end closes that direction, and its error resets the connection. Returns false
/// when the body did not reach its end.
pub async fn into_socket(body: Body, write: impl Into<WriteEnd>, activity: &Activity) -> bool {
    write_body(body, write.into(), activity).await.unwrap_or(false)
}

/// Carries both directions between two sockets, each from a body to the other's half. A reset takes effect only when
/// both halves of a socket are dropped, so the error of one body ends the other direction too.
pub async fn between_sockets(up: (Body, OwnedWriteHalf), down: (Body, OwnedWriteHalf), activity: &Activity) {
    let _reset = tokio::try_join!(
        write_body(up.0, up.1.into(), activity),
        write_body(down.0, down.1.into(), activity)
    );
}

/// Returns whether the socket has taken the whole body.
async fn write_body(mut body: Body, mut write: WriteEnd, activity: &Activity) -> Result<bool, BodyError> {
    loop {
        match body.frame().await {
            None => {
                // Fails when the peer has gone after the last byte.
                let _gone = write.end().await;
                return Ok(true);
            }
            Some(Ok(frame)) => {
                let Ok(data) = frame.into_data() else { continue };
                if write.write(&data).await.is_err() {
                    return Ok(false);
                }
                activity.note();
            }
            Some(Err(error)) => {
                match write {
                    WriteEnd::Plain(write) => reset(write),
                    // Its end lacks the alert that TLS ends with.
                    WriteEnd::Tls(write) => drop(write),
                }
                return Err(error);
            }
        }
    }
}

/// Makes the peer see a reset, not an end, once the other half is dropped, too.
pub fn reset(write: OwnedWriteHalf) {
    abort(write.as_ref());
    // Dropped normally, the half would tell the peer that all data was sent.
    write.forget();
}

/// Makes the peer see a reset when the socket is dropped.
pub fn abort(stream: &TcpStream) {
    // A socket that is already gone needs no reset.
    let _gone = stream.set_zero_linger();
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, server) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        (client.unwrap(), server.unwrap().0)
    }

    #[tokio::test]
    async fn one_direction_ends_while_the_other_goes_on() {
        let (mut client, near) = pair().await;
        let (mut server, far) = pair().await;
        let activity = Activity::begin();
        let (near_read, near_write) = near.into_split();
        let (far_read, far_write) = far.into_split();
        let up = from_socket(near_read, Side::Client, &activity, Duration::from_secs(60));
        let down = from_socket(far_read, Side::Upstream, &activity, Duration::from_secs(60));
        let talk = async {
            client.write_all(b"question").await.unwrap();
            client.shutdown().await.unwrap();
            let mut heard = Vec::new();
            server.read_to_end(&mut heard).await.unwrap();
            assert_eq!(heard, b"question");
            server.write_all(&vec![7; 100_000]).await.unwrap();
            drop(server);
            heard.clear();
            client.read_to_end(&mut heard).await.unwrap();
            assert_eq!(heard.len(), 100_000);
        };
        let (up, down, ()) = tokio::join!(
            into_socket(up, far_write, &activity),
            into_socket(down, near_write, &activity),
            talk
        );
        assert!(up && down);
    }

    #[tokio::test]
    async fn a_reset_reaches_a_silent_peer_in_either_direction() {
        for is_from_client in [true, false] {
            let ((client, near), (server, far)) = (pair().await, pair().await);
            let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
            let activity = Activity::begin();
            let body = |read, side| from_socket(read, side, &activity, Duration::from_secs(3600));
            let (up, down) = (body(near_read, Side::Client), body(far_read, Side::Upstream));
            let (sender, mut receiver) = if is_from_client { (client, server) } else { (server, client) };
            abort(&sender);
            drop(sender);
            let relay = between_sockets((up, far_write), (down, near_write), &activity);
            tokio::time::timeout(Duration::from_secs(60), relay).await.unwrap();
            assert_eq!(receiver.read(&mut [0]).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        }
    }

    #[tokio::test]
    async fn a_reset_is_passed_on() {
        let (client, near) = pair().await;
        let (mut server, far) = pair().await;
        let activity = Activity::begin();
        let (far_read, far_write) = far.into_split();
        let up = from_socket(near.into_split().0, Side::Client, &activity, Duration::from_secs(60));
        abort(&client);
        drop((client, far_read));
        assert!(!into_socket(up, far_write, &activity).await);
        let error = server.read(&mut [0]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
}
