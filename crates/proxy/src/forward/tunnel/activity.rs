//! Tells whether a worker uses its tunnels, so that idle ones can be pinged less often.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The use of all tunnels of a worker. A request on one keeps all of them active: when it fails over, the worker must
/// already know which of the others are dead. Clones share it.
#[derive(Debug, Clone)]
pub struct TunnelActivity(Rc<State>);

#[derive(Debug)]
struct State {
    idle_after: Duration,
    /// When the last use was noticed. `None` until then, so that requests don't read the clock.
    unused_since: Cell<Option<Instant>>,
    used: Notify,
    changed: Notify,
}

impl TunnelActivity {
    /// The tunnels are idle after this time without a request.
    #[must_use]
    pub fn new(idle_after: Duration) -> Self {
        Self(Rc::new(State {
            idle_after,
            unused_since: Cell::new(None),
            used: Notify::new(),
            changed: Notify::new(),
        }))
    }

    /// Notes a request.
    pub fn note_use(&self) {
        if self.0.unused_since.take().is_some() {
            self.0.used.notify_waiters();
        }
    }

    /// Notes that a tunnel has come up or gone down.
    pub(super) fn note_change(&self) {
        self.0.changed.notify_one();
    }

    /// Resolves after [`Self::note_change`]. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        let since = self.0.unused_since.get().unwrap_or(now);
        self.0.unused_since.set(Some(since));
        now.saturating_duration_since(since) > self.0.idle_after
    }

    /// Resolves once the tunnels are not idle.
    pub(super) async fn resumed(&self) {
        if self.is_idle(Instant::now()) {
            self.0.used.notified().await;
        }
    }
}

impl Default for TunnelActivity {
    fn default() -> Self {
        Self::new(IDLE_AFTER)
    }
}
