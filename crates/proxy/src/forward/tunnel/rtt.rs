//! Estimates distance from round-trip times.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// How far back the minimum is taken, as in BBR (draft-ietf-ccwg-bbr, `MinRTTFilterLen`). A shorter path counts at
/// once, a longer one after this time.
const WINDOW: Duration = Duration::from_secs(10);
/// The window also holds as many samples as a tunnel in use takes in [`WINDOW`]. An idle one takes only a few, and a
/// busy machine can delay all of those, which would send requests to another region.
const SAMPLES_MIN: u64 = 20;

/// Minimum of the round-trip times of the last [`WINDOW`]. A sample is never too short. A large body ahead of the ping,
/// or a busy machine, can make it too long by any amount, and neither is distance.
#[derive(Debug, Default)]
pub(crate) struct Rtt {
    /// Samples that may still become the minimum: each is newer and longer than the one before. There are no more than
    /// pings answered within the window.
    least: VecDeque<Sample>,
    count: u64,
}

#[derive(Debug)]
struct Sample {
    number: u64,
    at: Instant,
    rtt: Duration,
}

impl Rtt {
    /// Adds a sample, and returns the minimum.
    pub(crate) fn add(&mut self, now: Instant, measured: Duration) -> Duration {
        while self.least.back().is_some_and(|sample| sample.rtt >= measured) {
            self.least.pop_back();
        }
        self.count += 1;
        self.least.push_back(Sample { number: self.count, at: now, rtt: measured });
        let has_expired = |sample: &Sample| {
            now.saturating_duration_since(sample.at) > WINDOW && self.count - sample.number >= SAMPLES_MIN
        };
        while self.least.front().is_some_and(has_expired) {
            self.least.pop_front();
        }
        self.least.front().map_or(measured, |sample| sample.rtt)
    }

    /// Whether the window has yet to fill.
    pub(crate) const fn is_provisional(&self) -> bool {
        self.count < SAMPLES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NEAR: Duration = Duration::from_millis(10);
    const FAR: Duration = Duration::from_millis(80);

    #[test]
    fn a_queue_is_not_distance_and_a_longer_way_is_learnt() {
        let (mut rtt, start) = (Rtt::default(), Instant::now());
        let mut now = start;
        rtt.add(now, NEAR);
        while now < start + WINDOW {
            now += Duration::from_millis(250);
            assert_eq!(rtt.add(now, FAR), NEAR);
        }
        assert_eq!(rtt.add(now + Duration::from_millis(1), FAR), FAR, "it lasted: the way is longer");
        assert_eq!(rtt.add(now + Duration::from_millis(2), NEAR), NEAR, "a shorter way counts at once");
    }

    #[test]
    fn a_few_late_pongs_of_an_idle_tunnel_are_not_distance() {
        let (mut rtt, start) = (Rtt::default(), Instant::now());
        rtt.add(start, NEAR);
        for ping in 1..=10 {
            assert_eq!(rtt.add(start + Duration::from_secs(4) * ping, FAR), NEAR);
        }
    }

    proptest! {
        #[test]
        fn it_is_the_least_of_the_window(times in proptest::collection::vec((0_u64..4000, 1_u64..100), 1..100)) {
            let (mut rtt, mut now) = (Rtt::default(), Instant::now());
            let mut all = Vec::new();
            for (pause, time) in times {
                now += Duration::from_millis(pause);
                all.push((now, Duration::from_millis(time)));
                let window = all.iter().rev().zip(0..).filter(|((at, _), age)| now - *at <= WINDOW || *age < SAMPLES_MIN);
                let least = window.map(|((_, time), _)| *time).min();
                prop_assert_eq!(Some(rtt.add(now, Duration::from_millis(time))), least);
            }
        }
    }
}
