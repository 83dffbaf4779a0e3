//! Keep-alive pings on silent connections.

use h2::PingPong;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Slowest reader that is tolerated, in bytes a second. A ping waits behind data that the peer has not read yet.
const PACE_MIN: u64 = 8 * 1024;
/// Most data that can be ahead of a ping in the buffers of both ends.
const BUFFERED_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Kind of peer that is pinged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerKind {
    /// A mesh peer, which reads its connection at once, whatever its own clients do.
    Mesh,
    /// Any other peer, which may read as slowly as [`PACE_MIN`].
    Anyone,
}

/// Activity of a connection since the last check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    /// Whether anything was received.
    pub(crate) heard: bool,
    /// Bytes written since the connection began.
    pub(crate) written: u64,
}

/// Asks a peer for signs of life.
pub(crate) trait Ping {
    /// Returns whether the ping was sent.
    fn send_ping(&mut self) -> bool;

    /// Resolves once the last ping is answered.
    fn poll_pong(&mut self, context: &mut Context<'_>) -> Poll<()>;
}

impl Ping for PingPong {
    fn send_ping(&mut self) -> bool {
        self.send_ping(h2::Ping::opaque()).is_ok()
    }

    fn poll_pong(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_pong(context).map(|_answered| ())
    }
}

impl Ping for atoll_mux::Connection {
    fn send_ping(&mut self) -> bool {
        self.ping();
        true
    }

    /// The task that drives the connection asks whenever something has arrived.
    fn poll_pong(&mut self, _context: &mut Context<'_>) -> Poll<()> {
        if self.is_answered() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Ping for atoll_http2::Connection {
    fn send_ping(&mut self) -> bool {
        self.ping();
        true
    }

    fn poll_pong(&mut self, _context: &mut Context<'_>) -> Poll<()> {
        if self.is_answered() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Pings a connection after a time of silence.
pub(crate) struct KeepAlive<P> {
    ping: P,
    interval: Duration,
    timeout: Duration,
    reader: PeerKind,
    timer: Pin<Box<Sleep>>,
    /// Ping without an answer so far.
    asked: Option<SentPing>,
    /// Bytes that the peer has certainly read: those written before the last ping that it answered.
    read: u64,
}

struct SentPing {
    at: Instant,
    /// Bytes written before the ping.
    written: u64,
}

impl<P: Ping> KeepAlive<P> {
    /// Pings after `interval` of silence. The peer counts as dead when nothing arrives for `timeout` after that.
    pub(crate) fn new(ping: P, interval: Duration, timeout: Duration, reader: PeerKind) -> Self {
        let timer = Box::pin(tokio::time::sleep(interval));
        Self { ping, interval, timeout, reader, timer, asked: None, read: 0 }
    }

    /// Changes the interval. A shorter one takes effect at once.
    pub(crate) fn set_interval(&mut self, interval: Duration) {
        let is_sooner = interval < std::mem::replace(&mut self.interval, interval);
        if !is_sooner {
            return;
        }
        let now = Instant::now();
        let next = match &mut self.asked {
            // The timer fires soon enough. Requests in quick succession do not reset it.
            None if self.timer.deadline() <= now + interval => return,
            None => now + interval,
            // A request that starts now must not lose the connection to an earlier ping.
            Some(asked) => {
                asked.at = now;
                now + self.timeout
            }
        };
        self.timer.as_mut().reset(next);
    }

    /// Lengthens the time that the peer has to answer. Returns false if it was that long already.
    pub(crate) fn extend_timeout(&mut self, timeout: Duration) -> bool {
        let is_longer = timeout > self.timeout;
        self.timeout = self.timeout.max(timeout);
        is_longer
    }

    /// Gives a peer that [`Self::poll`] has found dead another interval.
    pub(crate) fn postpone(&mut self) {
        self.timer.as_mut().reset(Instant::now() + self.interval);
    }

    /// Whether a ping is unanswered: the peer may still be reading what was sent before it.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.asked.is_some()
    }

    /// Ready when the peer is dead. `traffic` returns the activity since its last call.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        mut traffic: impl FnMut() -> Traffic,
    ) -> Poll<()> {
        loop {
            if self.asked.is_some()
                && self.ping.poll_pong(context).is_ready()
                && let Some(asked) = self.asked.take()
            {
                self.read = asked.written;
                self.timer.as_mut().reset(Instant::now() + self.interval);
            }
            std::task::ready!(self.timer.as_mut().poll(context));
            let (now, traffic) = (Instant::now(), traffic());
            // A thread or machine that was suspended did not wait for the peer in that time.
            let held_up = now.saturating_duration_since(self.timer.deadline());
            let next = match &mut self.asked {
                // The pong may be queued behind the data that arrives: the peer is alive.
                _ if traffic.heard => now + self.interval,
                None => {
                    let sent = self.ping.send_ping();
                    self.asked = sent.then_some(SentPing { at: now, written: traffic.written });
                    now + self.timeout
                }
                Some(asked) => {
                    asked.at += held_up;
                    let before = asked.written.saturating_sub(self.read);
                    let until = asked.at + self.timeout + time_to_read(before, self.reader);
                    if now >= until {
                        return Poll::Ready(());
                    }
                    until
                }
            };
            self.timer.as_mut().reset(next);
        }
    }
}

/// Time that the slowest reader may need for the data ahead of a ping.
fn time_to_read(bytes: u64, reader: PeerKind) -> Duration {
    match reader {
        PeerKind::Mesh => Duration::ZERO,
        PeerKind::Anyone => Duration::from_secs(bytes.min(BUFFERED_BYTES_MAX) / PACE_MIN),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::future::{Future as _, poll_fn};

    /// The time after which a peer that never answers counts as dead, when so much was written before.
    async fn given_up_after(written: u64, reader: PeerKind) -> Duration {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        let (client, server) = tokio::join!(h2::client::handshake(ours), h2::server::handshake(theirs));
        let ((_requests, mut connection), _silent) = (client.unwrap(), server.unwrap());
        let ping = connection.ping_pong().unwrap();
        let short = Duration::from_millis(20);
        let mut keep_alive = KeepAlive::new(ping, short, short, reader);
        let begun = Instant::now();
        poll_fn(|context| {
            let _lives = Pin::new(&mut connection).poll(context);
            keep_alive.poll(context, || Traffic { heard: false, written })
        })
        .await;
        begun.elapsed()
    }

    #[tokio::test]
    async fn who_has_much_to_read_may_take_longer_to_answer() {
        let (silent, of_mesh, reads) = tokio::join!(
            given_up_after(0, PeerKind::Anyone),
            given_up_after(PACE_MIN, PeerKind::Mesh),
            given_up_after(PACE_MIN, PeerKind::Anyone),
        );
        let second = Duration::from_secs(1);
        assert!(silent < second && of_mesh < second && reads >= second, "{silent:?} {of_mesh:?} {reads:?}");
        assert_eq!(time_to_read(u64::MAX, PeerKind::Anyone).as_secs(), BUFFERED_BYTES_MAX / PACE_MIN);
    }
}
