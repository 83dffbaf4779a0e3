//! Draining: a process first accepts no new work, then finishes what it has, and is finally forced to end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd)]
enum Phase {
    Running,
    Draining,
    /// The deadline is near.
    Closing,
    Forced,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress {
    phase: Phase,
    /// How often open connections were asked to end.
    round: u32,
}

/// Starts a drain, and forces its end.
#[derive(Debug)]
pub struct DrainTrigger {
    progress: watch::Sender<Progress>,
    shared: Arc<Shared>,
}

/// Tells a task when to stop taking work and when to give up.
#[derive(Debug, Clone)]
pub struct Drain {
    progress: watch::Receiver<Progress>,
    /// For a connection: the round in which it began.
    round: Option<u32>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Whether another process accepts connections from now on.
    has_successor: AtomicBool,
    listeners: TaskTracker,
}

/// Creates a trigger and the drain that it controls.
#[must_use]
pub fn channel() -> (DrainTrigger, Drain) {
    let (sender, _) = watch::channel(Progress { phase: Phase::Running, round: 0 });
    let trigger = DrainTrigger { progress: sender, shared: Arc::default() };
    let drain = trigger.subscribe();
    (trigger, drain)
}

impl DrainTrigger {
    /// Starts the drain: no new work is accepted.
    pub fn start(&self) {
        self.advance(Phase::Draining);
    }

    /// Starts the drain of a process whose successor accepts connections. Waits until this process accepts none.
    pub async fn start_for_successor(&self) {
        self.shared.has_successor.store(true, Ordering::Release);
        self.start();
        self.shared.listeners.close();
        self.shared.listeners.wait().await;
    }

    /// Announces that the deadline is near: long-lived connections should end at their next harmless moment.
    pub fn announce_deadline(&self) {
        self.advance(Phase::Closing);
    }

    /// Ends the drain: its deadline has passed, and remaining work is dropped.
    pub fn force(&self) {
        self.advance(Phase::Forced);
    }

    /// Asks the connections that are open now to end as in a drain, while new ones are accepted: their clients are to
    /// find another way.
    pub fn end_connections(&self) {
        self.progress.send_modify(|progress| progress.round = progress.round.wrapping_add(1));
    }

    /// Returns another handle to the same drain.
    #[must_use]
    pub fn subscribe(&self) -> Drain {
        Drain { progress: self.progress.subscribe(), round: None, shared: Arc::clone(&self.shared) }
    }

    fn advance(&self, to: Phase) {
        self.progress.send_if_modified(|progress| {
            let moves = progress.phase < to;
            if moves {
                progress.phase = to;
            }
            moves
        });
    }
}

impl Drain {
    /// Returns the drain of a connection that begins now. It also starts with [`DrainTrigger::end_connections`].
    #[must_use]
    pub fn of_connection(&self) -> Self {
        Self { round: Some(self.progress.borrow().round), ..self.clone() }
    }

    /// Resolves once no new work may be accepted. Cancel-safe. A dropped trigger counts as forced.
    pub async fn draining(&self) {
        self.reached(|progress| self.has_started(progress)).await;
    }

    /// Resolves after [`DrainTrigger::announce_deadline`]. Cancel-safe.
    pub async fn closing(&self) {
        self.reached(|progress| progress.phase >= Phase::Closing).await;
    }

    /// Resolves once remaining work must be dropped. Cancel-safe.
    pub async fn forced(&self) {
        self.reached(|progress| progress.phase >= Phase::Forced).await;
    }

    /// Counts as a listener of this process until it is dropped.
    pub fn listener(&self) -> TaskTrackerToken {
        self.shared.listeners.token()
    }

    /// Whether another process accepts the connections that are still queued.
    #[must_use]
    pub fn has_successor(&self) -> bool {
        self.shared.has_successor.load(Ordering::Acquire)
    }

    /// Whether no new work may be accepted.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.has_started(&self.progress.borrow())
    }

    /// Whether remaining work must be dropped.
    #[must_use]
    pub fn is_forced(&self) -> bool {
        self.progress.borrow().phase >= Phase::Forced
    }

    fn has_started(&self, progress: &Progress) -> bool {
        progress.phase >= Phase::Draining || self.round.is_some_and(|round| round != progress.round)
    }

    async fn reached(&self, wanted: impl Fn(&Progress) -> bool) {
        let mut progress = self.progress.clone();
        // An error means that the trigger is gone, so nothing could force the end any more.
        let _gone = progress.wait_for(wanted).await.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn phases_only_move_on() {
        let (trigger, drain) = channel();
        assert!(!drain.is_draining());
        trigger.start();
        drain.draining().await;
        assert!(!drain.is_forced());
        trigger.force();
        trigger.start();
        drain.forced().await;
        assert!(drain.is_forced());
    }

    #[tokio::test]
    async fn connections_end_and_new_ones_begin() {
        let (trigger, drain) = channel();
        let open = drain.of_connection();
        trigger.end_connections();
        open.clone().draining().await;
        let next = drain.of_connection();
        assert!(open.is_draining() && !open.is_forced() && !next.is_draining() && !drain.is_draining());
        trigger.start();
        next.draining().await;
    }

    #[tokio::test]
    async fn a_lost_trigger_does_not_hang() {
        let (trigger, drain) = channel();
        drop(trigger);
        drain.forced().await;
    }
}
