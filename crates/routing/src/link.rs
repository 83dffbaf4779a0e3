//! Judges a link between two sites by its outages and its late pongs.

use std::time::Duration;

/// The hold-down time after the second outage. It doubles with each further one, like BGP's penalty (RFC 2439).
const HOLD_DOWN_MIN: Duration = Duration::from_secs(5);
const HOLD_DOWN_MAX: Duration = Duration::from_secs(120);
/// Outages are forgotten once the link has worked for this long after its hold-down time.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// A pong that is this much later than the shortest has waited for a retransmission: Linux's least timeout for one.
const LATE_BY: Duration = Duration::from_millis(200);
/// A link is lossy from so many late pongs among the last 32, until there are only so many.
const LOSSY_FROM: u32 = 8;
const LOSSY_UNTIL: u32 = 2;

/// The history of one link. Times are relative to a start that the caller chooses.
#[derive(Debug, Default)]
pub struct LinkHealth {
    outages: u32,
    is_silent: bool,
    held_until: Duration,
    /// One bit for each of the last pongs.
    late_pongs: u32,
    is_lossy: bool,
}

impl LinkHealth {
    /// Notes that the link's last connection has become suspect.
    pub fn on_silence(&mut self, now: Duration) {
        if !std::mem::replace(&mut self.is_silent, true) {
            self.outages =
                if now > self.held_until + FORGET_AFTER { 1 } else { self.outages.saturating_add(1) };
        }
    }

    /// Notes a pong, with its delay beyond the shortest round trip; `None` if it may have waited behind data.
    pub fn on_pong(&mut self, now: Duration, delay: Option<Duration>) {
        if std::mem::take(&mut self.is_silent) {
            let factor = self.outages.checked_sub(2).map_or(0, |doublings| 2_u32.saturating_pow(doublings));
            self.held_until = now + HOLD_DOWN_MAX.min(HOLD_DOWN_MIN * factor);
        }
        if let Some(delay) = delay {
            self.late_pongs = self.late_pongs << 1 | u32::from(delay >= LATE_BY);
            let late = self.late_pongs.count_ones();
            self.is_lossy = late >= LOSSY_FROM || (self.is_lossy && late > LOSSY_UNTIL);
        }
    }

    /// Whether requests should prefer any other path.
    #[must_use]
    pub fn is_degraded(&self, now: Duration) -> bool {
        self.is_lossy || now < self.held_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_hold_down_time_doubles_and_is_forgotten() {
        let (mut link, mut now) = (LinkHealth::default(), Duration::ZERO);
        for (up_s, held_s) in
            [(3, 0), (3, 5), (3, 10), (3, 20), (3, 40), (3, 80), (3, 120), (149, 120), (151, 0)]
        {
            now += SECOND * up_s;
            (0..2).for_each(|_| link.on_silence(now));
            now += SECOND * 3;
            link.on_pong(now, None);
            assert_eq!((0..200).find(|second| !link.is_degraded(now + SECOND * *second)), Some(held_s));
        }
    }

    #[test]
    fn only_frequent_loss_counts() {
        let mut link = LinkHealth::default();
        for (one_in, is_degraded) in [(8, false), (3, true), (8, true), (50, false)] {
            (0..100).for_each(|ping| link.on_pong(SECOND, Some(LATE_BY * u32::from(ping % one_in == 0))));
            assert_eq!(link.is_degraded(SECOND), is_degraded, "one in {one_in}");
        }
    }
}
