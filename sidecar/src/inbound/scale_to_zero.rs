//! Lets the instance sleep while there are no requests, and holds those that come until it is awake.

use crate::state::ScaleToZeroConfig;
use atoll_model::Reason;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// How long requests are held if the limits don't say: they were set for a service that never sleeps.
const HOLD_DEFAULT: Duration = Duration::from_secs(20);

/// The requests that are here, whether they wait or are served.
#[derive(Debug)]
pub(crate) struct ActiveRequests {
    count: Cell<u32>,
    changed: Cell<Instant>,
    /// Time that requests have spent here, added up over all of them.
    total: Cell<Duration>,
}

/// Counts one request until it is dropped.
#[derive(Debug)]
pub(crate) struct ActiveRequestGuard(Rc<ActiveRequests>);

impl ActiveRequests {
    pub(crate) fn new(now: Instant) -> Rc<Self> {
        Rc::new(Self { count: Cell::new(0), changed: Cell::new(now), total: Cell::default() })
    }

    pub(crate) fn enter(self: &Rc<Self>) -> ActiveRequestGuard {
        self.change(Instant::now(), self.count.get() + 1);
        ActiveRequestGuard(Rc::clone(self))
    }

    fn change(&self, now: Instant, count: u32) {
        self.total.set(self.total(now));
        self.changed.set(now);
        self.count.set(count);
    }

    /// Time that requests have spent here until now, added up over all of them.
    pub(crate) fn total(&self, now: Instant) -> Duration {
        self.total.get() + now.saturating_duration_since(self.changed.get()) * self.count.get()
    }

    /// How many requests are here.
    pub(crate) fn count(&self) -> u32 {
        self.count.get()
    }

    /// How long there was no request.
    fn idle(&self, now: Instant) -> Duration {
        if self.count.get() > 0 { Duration::ZERO } else { now.saturating_duration_since(self.changed.get()) }
    }
}

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        self.0.change(Instant::now(), self.0.count.get().saturating_sub(1));
    }
}

/// The sleep of the instance.
#[derive(Debug)]
pub(crate) struct ScaleToZero {
    config: Cell<ScaleToZeroConfig>,
    /// How many times requests were held because there had been none for long. The host stops the program then.
    sleeps: Cell<u64>,
    /// Requests that are held.
    held: Cell<u32>,
    /// The most requests that are held.
    max: u32,
    /// When the first request came after a sleep.
    roused: Cell<Option<Instant>>,
    /// When the instance woke last, or began.
    awake_since: Cell<Instant>,
    awake: Notify,
    changed: Notify,
}

/// Counts a held request until it is dropped.
struct HeldRequestGuard<'r>(&'r ScaleToZero);

impl Drop for HeldRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.held.set(self.0.held.get().saturating_sub(1));
        if self.0.held.get() == 0 {
            self.0.changed.notify_one();
        }
    }
}

impl ScaleToZero {
    /// Holds `max` requests at most.
    pub(crate) fn new(config: ScaleToZeroConfig, max: usize) -> Self {
        Self {
            max: u32::try_from(max).unwrap_or(u32::MAX),
            awake_since: Cell::new(Instant::now()),
            config: Cell::new(config),
            sleeps: Cell::default(),
            held: Cell::default(),
            roused: Cell::default(),
            awake: Notify::default(),
            changed: Notify::default(),
        }
    }

    pub(crate) fn update(&self, config: ScaleToZeroConfig) {
        // A host that has restarted may not know yet which sleeps are over.
        let before = self.config.get();
        let woken = config.woken.max(before.woken);
        self.config.set(ScaleToZeroConfig { woken, ..config });
        let has_taken_over = before.takes_over && !config.takes_over;
        if woken > before.woken || (config.has_program && !before.has_program) || has_taken_over {
            self.awake_since.set(Instant::now());
        }
        if !self.holds() || config.is_ending {
            self.awake.notify_waiters();
        }
    }

    /// Begins to hold requests if there were none for long.
    pub(crate) fn look(&self, presence: &ActiveRequests, now: Instant) {
        let config = self.config.get();
        let idle = presence.idle(now).min(now.saturating_duration_since(self.awake_since.get()));
        let is_idle = config.after.is_some_and(|after| idle >= after);
        if is_idle && config.has_program && !self.holds() {
            self.sleeps.set(self.sleeps.get().max(config.woken) + 1);
        }
    }

    pub(crate) fn holds(&self) -> bool {
        let config = self.config.get();
        config.takes_over
            || self.sleeps.get() > config.woken
            || (config.after.is_some() && !config.has_program)
    }

    /// The numbers of sleeps, and whether the instance has to wake.
    pub(crate) fn demand(&self) -> (u64, bool) {
        // A service that must no longer sleep wakes without a request.
        let config = self.config.get();
        let is_over = config.after.is_none() && (self.holds() || !config.has_program);
        (self.sleeps.get(), self.held.get() > 0 || is_over)
    }

    /// Resolves when the host has to hear of [`Self::demand`]. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until the instance is awake, for `hold` at most.
    ///
    /// # Errors
    /// It was not awake in time. Nothing of the request was sent.
    pub(crate) async fn until_awake(&self, hold: Duration) -> Result<(), Reason> {
        if !self.holds() {
            return Ok(());
        }
        let hold = if hold.is_zero() { HOLD_DEFAULT } else { hold };
        if self.held.get() >= self.max {
            return Err(Reason::InstanceFull);
        }
        self.held.set(self.held.get() + 1);
        if self.held.get() == 1 {
            self.roused.set(Some(Instant::now()));
        }
        // The host hears at once how many there are, since more instances may have to start.
        if self.held.get().is_power_of_two() {
            self.changed.notify_one();
        }
        let _held = HeldRequestGuard(self);
        let awake = async {
            loop {
                let awake = self.awake.notified();
                if !self.holds() {
                    return Ok(());
                }
                if self.config.get().is_ending {
                    return Err(Reason::Draining);
                }
                awake.await;
            }
        };
        tokio::time::timeout(hold, awake).await.unwrap_or(Err(Reason::InstanceUnreachable))
    }

    /// How long requests may wait for their turn because the service has just begun to wake: other instances may still
    /// start for them.
    pub(crate) fn patience(&self, hold: Duration) -> Option<Duration> {
        hold.checked_sub(self.roused.get()?.elapsed())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    const AWAKE: ScaleToZeroConfig = ScaleToZeroConfig {
        after: Some(Duration::from_secs(60)),
        woken: 0,
        has_program: true,
        is_ending: false,
        takes_over: false,
    };

    #[tokio::test]
    async fn requests_wait_for_the_host_to_wake_the_instance() {
        let begun = Instant::now();
        let (rest, presence) = (ScaleToZero::new(AWAKE, 2), ActiveRequests::new(begun));
        let after = |seconds| Instant::now() + Duration::from_secs(seconds);
        rest.look(&presence, after(59));
        assert_eq!((rest.demand(), rest.until_awake(Duration::ZERO).await), ((0, false), Ok(())));
        let served = presence.enter();
        rest.look(&presence, after(600));
        assert_eq!(rest.demand(), (0, false), "a request is here");
        drop(served);
        rest.look(&presence, after(61));
        assert_eq!(rest.demand(), (1, false));
        let hold = Duration::from_secs(30);
        let host = async {
            rest.changed().await;
            assert_eq!(rest.demand(), (1, true));
            rest.update(ScaleToZeroConfig { has_program: false, ..AWAKE });
            tokio::task::yield_now().await;
            assert_eq!(rest.demand(), (1, true));
            rest.update(ScaleToZeroConfig { woken: 1, ..AWAKE });
        };
        assert_eq!(tokio::join!(rest.until_awake(hold), host).0, Ok(()));
        assert_eq!(rest.demand(), (1, false));
        // One that is about to end does not wake for them.
        rest.update(ScaleToZeroConfig { woken: 1, has_program: false, is_ending: true, ..AWAKE });
        assert_eq!(rest.until_awake(hold).await, Err(Reason::Draining));
        // Without a program, they wait in vain.
        rest.update(ScaleToZeroConfig { woken: 1, has_program: false, ..AWAKE });
        let moment = Duration::from_millis(10);
        assert_eq!(rest.until_awake(moment).await, Err(Reason::InstanceUnreachable));
    }

    #[tokio::test]
    async fn requests_wait_for_a_handover_and_go_elsewhere_if_it_is_given_up() {
        let serving = ScaleToZeroConfig { after: None, ..AWAKE };
        let holding = ScaleToZeroConfig { takes_over: true, ..serving };
        for (next, expected) in
            [(serving, Ok(())), (ScaleToZeroConfig { is_ending: true, ..holding }, Err(Reason::Draining))]
        {
            let rest = ScaleToZero::new(holding, 2);
            let host = async {
                rest.changed().await;
                rest.update(next);
            };
            assert_eq!(tokio::join!(rest.until_awake(Duration::from_secs(30)), host).0, expected);
        }
    }

    #[test]
    fn a_service_that_may_not_sleep_any_more_wakes_by_itself() {
        let begun = Instant::now();
        let (rest, presence) = (ScaleToZero::new(AWAKE, 2), ActiveRequests::new(begun));
        rest.look(&presence, Instant::now() + Duration::from_secs(61));
        rest.update(ScaleToZeroConfig { after: None, ..AWAKE });
        assert_eq!(rest.demand(), (1, true));
        // A host that knows nothing of the last sleep does not put it back to sleep.
        rest.update(ScaleToZeroConfig { woken: 1, ..AWAKE });
        rest.update(AWAKE);
        assert_eq!(rest.demand(), (1, false));
    }

    #[test]
    fn time_is_added_up_over_all_requests() {
        let begun = Instant::now();
        let presence = ActiveRequests::new(begun);
        presence.change(begun, 2);
        presence.change(begun + Duration::from_secs(3), 1);
        assert_eq!(presence.total(begun + Duration::from_secs(4)), Duration::from_secs(7));
    }
}
