//! Carries messages between a client's WebSocket and a host's link. Neither side is read faster than the other takes it.

use crate::state::attach::Link;
use atoll_streams::FRAME_BYTES_MAX;
use atoll_streams::websocket::{CloseCode, CloseFrame, Message, PING_EVERY, SILENCE_MAX, WebSocketStream};
use futures_util::{SinkExt, StreamExt};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// How long the last messages may take to reach the client.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// How long a stream may carry nothing.
    pub idle: Duration,
    /// How long a client may be silent. It answers pings.
    pub silence: Duration,
    /// Time between two checks of the idle limit and of the token.
    pub check_every: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { idle: Duration::from_secs(3_600), silence: SILENCE_MAX, check_every: Duration::from_secs(5) }
    }
}

/// Why a stream ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The host has sent everything, or is gone. Clients can tell by the last frame.
    Done,
    ClientGone,
    /// The client sent something else than messages of the subprotocol.
    BadMessage,
    Idle,
    /// The token was revoked, or has expired.
    Token,
}

/// Runs until one side ends, or a limit is reached.
pub(super) async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    socket: &mut WebSocketStream<S>,
    (to_host, mut from_host): Link,
    limits: &Limits,
    is_good: impl Fn() -> bool,
) -> End {
    let (mut to_client, mut from_client) = socket.split();
    let began = Instant::now();
    let last_ms = AtomicU64::new(0);
    let elapsed_ms = || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let note = || last_ms.store(elapsed_ms(), Ordering::Relaxed);

    let up = async {
        loop {
            match timeout(limits.silence, from_client.next()).await {
                Ok(Some(Ok(Message::Binary(frame)))) if frame.len() <= FRAME_BYTES_MAX => {
                    note();
                    if to_host.send(frame).await.is_err() {
                        // The host's last frames may still be on their way to the client.
                        return std::future::pending().await;
                    }
                }
                Ok(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => {}
                Ok(Some(Ok(Message::Close(_)) | Err(_)) | None) | Err(_) => return End::ClientGone,
                Ok(Some(Ok(_))) => return End::BadMessage,
            }
        }
    };
    let down = async {
        let mut ping = interval(PING_EVERY);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                frame = from_host.next() => match frame {
                    Some(frame) => {
                        note();
                        Message::Binary(frame)
                    }
                    None => return End::Done,
                },
                _ = ping.tick() => Message::Ping(bytes::Bytes::new()),
            };
            if to_client.send(message).await.is_err() {
                return End::ClientGone;
            }
        }
    };
    let watch = async {
        loop {
            tokio::time::sleep(limits.check_every).await;
            if !is_good() {
                return End::Token;
            }
            if Duration::from_millis(elapsed_ms().saturating_sub(last_ms.load(Ordering::Relaxed)))
                >= limits.idle
            {
                return End::Idle;
            }
        }
    };
    tokio::select! {
        end = up => end,
        end = down => end,
        end = watch => end,
    }
}

/// Says why the stream ends, and waits a moment until the client has read everything.
pub(super) async fn close<S: AsyncRead + AsyncWrite + Unpin>(mut socket: WebSocketStream<S>, end: End) {
    let (code, reason) = match end {
        End::ClientGone => return,
        End::Done => (CloseCode::Normal, ""),
        End::BadMessage => (CloseCode::Unsupported, "control does not understand the client's message"),
        End::Idle => (CloseCode::Policy, "nothing was sent for too long"),
        End::Token => (CloseCode::Policy, "the token was revoked, or has expired"),
    };
    let closing = async {
        let frame = CloseFrame { code, reason: reason.into() };
        if socket.send(Message::Close(Some(frame))).await.is_ok() {
            while let Some(Ok(_)) = socket.next().await {}
        }
    };
    let _late = timeout(CLOSE_WAIT, closing).await.is_err();
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_streams::websocket::{Role, speak};
    use atoll_wire::node::StreamPiece;
    use bytes::Bytes;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    fn links() -> (Link, Link) {
        let ((a, from_a), (b, from_b)) = (mpsc::channel::<StreamPiece>(2), mpsc::channel(2));
        let stream = |receiver| ReceiverStream::new(receiver).map(Ok::<_, ()>);
        (atoll_streams::link(stream(from_b), a), atoll_streams::link(stream(from_a), b))
    }

    #[tokio::test]
    async fn messages_pass_and_the_host_s_last_ones_arrive() {
        let (ours, theirs) = tokio::io::duplex(1024);
        let (link, (to_client, mut from_client)) = links();
        let serving = tokio::spawn(async move {
            let mut socket = speak(ours, Role::Server).await;
            let end = run(&mut socket, link, &Limits::default(), || true).await;
            close(socket, end).await;
            end
        });
        let mut client = speak(theirs, Role::Client).await;
        client.send(Message::binary(Bytes::from_static(b"up"))).await.unwrap();
        assert_eq!(from_client.next().await.unwrap(), "up");
        for _ in 0..5 {
            to_client.send(Bytes::from_static(b"down")).await.unwrap();
        }
        drop((to_client, from_client));
        let mut received = Vec::new();
        while let Some(Ok(message)) = client.next().await {
            received.push(message);
        }
        assert_eq!(received.iter().filter(|message| message.is_binary()).count(), 5);
        assert!(
            matches!(received.last(), Some(Message::Close(Some(close))) if close.code == CloseCode::Normal)
        );
        assert_eq!(serving.await.unwrap(), End::Done);
    }

    #[tokio::test]
    async fn limits_end_a_stream() {
        let short = Duration::from_millis(20);
        let limits = Limits { idle: short, silence: Duration::from_secs(60), check_every: short };
        for (limits, token, expected) in [
            (limits, true, End::Idle),
            (limits, false, End::Token),
            (Limits { silence: short, idle: limits.silence, ..limits }, true, End::ClientGone),
        ] {
            let (ours, _theirs) = tokio::io::duplex(1024);
            let (link, _host) = links();
            let mut socket = speak(ours, Role::Server).await;
            assert_eq!(run(&mut socket, link, &limits, || token).await, expected);
        }
    }
}
