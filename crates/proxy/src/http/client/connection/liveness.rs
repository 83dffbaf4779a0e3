//! Pings a mesh peer, and decides whether its connection is up, suspect or dead.

use crate::http::client::occupancy::Occupancy;
use crate::net::keep_alive::{KeepAlive, PeerKind, Ping, Traffic};
use crate::net::silence::SilenceTimers;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tracing::debug;

/// Interval of pings while requests wait for responses.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// Added to the time that a pong may take, so that a tunnel's control stream notices a silence first.
const MARGIN: Duration = Duration::from_millis(250);

pub(super) struct Liveness<P> {
    keep_alive: KeepAlive<P>,
    /// Interval of pings without requests.
    idle_interval: Duration,
    dead_after: Duration,
}

impl<P: Ping> Liveness<P> {
    pub(super) fn new(ping: P, (idle_interval, timers): (Duration, SilenceTimers)) -> Self {
        let keep_alive = KeepAlive::new(ping, idle_interval, timers.suspect + MARGIN, PeerKind::Mesh);
        Self { keep_alive, idle_interval, dead_after: timers.dead }
    }

    /// Ready when the connection is dead. `occupancy` is `None` once only its streams are left.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        occupancy: Option<&Occupancy>,
        mut traffic: impl FnMut() -> Traffic,
    ) -> Poll<()> {
        let is_busy = occupancy.is_some_and(|occupancy| occupancy.streams() > 0);
        self.keep_alive.set_interval(if is_busy {
            BUSY_INTERVAL.min(self.idle_interval)
        } else {
            self.idle_interval
        });
        loop {
            ready!(self.keep_alive.poll(context, &mut traffic));
            if !self.keep_alive.extend_timeout(self.dead_after) {
                debug!("a peer does not answer pings");
                return Poll::Ready(());
            }
            if let Some(occupancy) = occupancy {
                occupancy.suspect();
            }
        }
    }
}
