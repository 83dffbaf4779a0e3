//! How much an organization's filters may run on one worker.

use std::time::{Duration, Instant};

/// An organization gets 250 million units a second.
const NANOS_PER_FUEL: u64 = 4;
/// Some instructions take far longer than their fuel says, so time counts too: at most half of the worker's.
const TIME_FACTOR: u32 = 2;
const BURST: Duration = Duration::from_secs(2);

/// What some callbacks have used.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) fuel: u64,
    /// Since when they have run without a pause.
    pub(crate) resumed: Instant,
}

impl Usage {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { fuel: 0, resumed: now }
    }
}

/// A token bucket, kept as the time at which it is full again (GCRA).
#[derive(Debug, Default)]
pub(crate) struct FuelBudget(Option<Instant>);

impl FuelBudget {
    /// Pays for what was used until `now`, and begins to count anew.
    pub(crate) fn charge(&mut self, usage: &mut Usage, now: Instant) {
        let busy = now.saturating_duration_since(usage.resumed);
        let cost = Duration::from_nanos(usage.fuel * NANOS_PER_FUEL).max(busy * TIME_FACTOR);
        self.0 = Some(self.0.map_or(now, |full| full.max(now)) + cost);
        *usage = Usage::new(now);
    }

    /// How long the next callback has to wait.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        self.0.map_or(Duration::ZERO, |full| full.saturating_duration_since(now + BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_the_burst_fuel_or_time_has_to_be_waited_for() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let mut budget = FuelBudget::default();
        for (fuel, busy, delay) in [(500_000_000, 0, 0), (25_000_000, 1, 100), (1, 50, 200)] {
            budget.charge(&mut Usage { fuel, resumed: now - ms(busy) }, now);
            assert_eq!(budget.delay(now), ms(delay));
        }
        assert_eq!(budget.delay(now + ms(200)), Duration::ZERO);
    }
}
