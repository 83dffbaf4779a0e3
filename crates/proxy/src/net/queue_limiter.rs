//! Decides how to cap a tunnel's pacing rate, so that its transfers keep the bottleneck's queue short (decision 94).
//!
//! BBRv1 keeps up to three times the bandwidth-delay product (BDP) in flight, and the excess delays all traffic on the
//! link. The limiter only ever lowers BBR's rate, and only while that removes the delay.

use std::time::{Duration, Instant};

/// The data in flight, in BDPs. BBR overestimates the bandwidth by a few percent.
const DRAIN_GAIN: f64 = 0.9;
/// Above 1, so that BBR finds bandwidth that becomes free.
const CRUISE_GAIN: f64 = 1.1;
/// A difference from the target is corrected within this part of a round trip.
const CORRECTION_RTTS: f64 = 0.25;
/// The bounds of the cap, relative to the bandwidth. The upper one is BBR's own gain for probing.
const RATE_GAIN_MIN: f64 = 0.125;
const RATE_GAIN_MAX: f64 = 1.25;
/// Queueing delays, in base RTTs: one that counts as none, one that starts a drain, and one that ends a cruise early.
const DELAY_LOW: f64 = 0.0625;
const DELAY_HIGH: f64 = 0.1;
const DELAY_MAX: f64 = 0.25;
/// Fewer than the ten round trips for which BBR remembers its bandwidth.
const DRAIN_RTTS_MAX: u32 = 4;
const CRUISE_RTTS: u32 = 8;
/// How long BBR empties the link to measure its RTT. That must not look like the end of a transfer.
const PROBE_RTT: Duration = Duration::from_millis(200);
const BACKOFF_MIN: Duration = Duration::from_secs(8);
const BACKOFF_MAX: Duration = Duration::from_secs(64);
/// A connection with less in flight is left alone: its RTT samples include delayed ACKs.
pub(crate) const IN_FLIGHT_BYTES_MIN: u64 = 64 * 1024;

/// The kernel's view of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TcpSample {
    /// The smoothed RTT.
    pub(crate) rtt: Duration,
    pub(crate) in_flight_bytes: u64,
    /// BBR's estimate, in bytes per second.
    pub(crate) bandwidth: u64,
    /// Whether lost segments are being recovered.
    pub(crate) has_loss: bool,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Unlimited,
    /// Empties the queue, which shows whether this connection causes the delay.
    Drain {
        until: Instant,
    },
    /// Keeps a short queue.
    Cruise {
        since: Instant,
        last_queue: Instant,
    },
    /// The link loses packets, or other traffic fills its queue. A lower rate would only give bandwidth away.
    Suspended {
        until: Instant,
    },
}

/// The limiter of one connection's sending direction.
#[derive(Debug)]
pub(crate) struct QueueLimiter {
    phase: Phase,
    /// The lowest RTT since the last drain that failed.
    base_rtt: Duration,
    /// The highest estimate while limiting. The latest one would fall with the cap, and take the cap with it.
    bandwidth: u64,
    backoff: Duration,
}

impl QueueLimiter {
    pub(crate) const fn new(base_rtt: Duration) -> Self {
        Self { phase: Phase::Unlimited, base_rtt, bandwidth: 0, backoff: BACKOFF_MIN }
    }

    /// The time until it needs the next sample.
    pub(crate) fn interval(&self) -> Duration {
        (self.base_rtt / 10).max(Duration::from_millis(2))
    }

    /// Returns the highest pacing rate until the next sample, in bytes per second.
    pub(crate) fn on_sample(&mut self, sample: TcpSample, now: Instant) -> Option<u64> {
        self.base_rtt = self.base_rtt.min(sample.rtt).max(Duration::from_micros(1));
        self.bandwidth = sample.bandwidth.max(self.target().map_or(1, |_| self.bandwidth));
        let bdps = sample.in_flight_bytes as f64 / (self.bandwidth as f64 * self.base_rtt.as_secs_f64());
        self.phase = self.next_phase(sample, bdps, now);
        let gain = 1.0 + (self.target()? - bdps) / CORRECTION_RTTS;
        Some((self.bandwidth as f64 * gain.clamp(RATE_GAIN_MIN, RATE_GAIN_MAX)).ceil() as u64)
    }

    /// The BDPs to keep in flight, if it is limiting.
    const fn target(&self) -> Option<f64> {
        match self.phase {
            Phase::Drain { .. } => Some(DRAIN_GAIN),
            Phase::Cruise { .. } => Some(CRUISE_GAIN),
            Phase::Unlimited | Phase::Suspended { .. } => None,
        }
    }

    fn next_phase(&mut self, sample: TcpSample, bdps: f64, now: Instant) -> Phase {
        let delay = sample.rtt.div_duration_f64(self.base_rtt) - 1.0;
        let drain = Phase::Drain { until: now + sample.rtt * DRAIN_RTTS_MAX };
        let fills_link = bdps > 1.0 && sample.in_flight_bytes >= IN_FLIGHT_BYTES_MIN;
        match self.phase {
            Phase::Suspended { until } if sample.has_loss => {
                Phase::Suspended { until: until.max(now + BACKOFF_MIN) }
            }
            _ if sample.has_loss => Phase::Suspended { until: now + BACKOFF_MIN },
            Phase::Suspended { until } if now >= until => Phase::Unlimited,
            Phase::Unlimited if fills_link && delay > DELAY_HIGH => drain,
            Phase::Drain { .. } if delay < DELAY_LOW => {
                self.backoff = (self.backoff / 2).max(BACKOFF_MIN);
                Phase::Cruise { since: now, last_queue: now }
            }
            // The transfer has ended, and with it the RTT's updates.
            Phase::Drain { .. } | Phase::Cruise { .. } if sample.in_flight_bytes == 0 => Phase::Unlimited,
            Phase::Drain { until } if now >= until => {
                let until = now + self.backoff;
                // The route may have changed.
                self.base_rtt = sample.rtt;
                self.backoff = (self.backoff * 4).min(BACKOFF_MAX);
                Phase::Suspended { until }
            }
            Phase::Cruise { since, .. } if delay >= DELAY_LOW => {
                let is_due = delay > DELAY_MAX || now >= since + self.base_rtt * CRUISE_RTTS;
                if is_due { drain } else { Phase::Cruise { since, last_queue: now } }
            }
            Phase::Cruise { last_queue, .. }
                if now >= last_queue + PROBE_RTT + self.base_rtt * CRUISE_RTTS =>
            {
                Phase::Unlimited
            }
            unchanged => unchanged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    const RUN_MS: u64 = 60_000;

    #[derive(Debug, Clone, Copy)]
    struct Link {
        rtt_ms: u64,
        bytes_per_ms: u64,
        /// By how many percent the sender overestimates the bandwidth.
        error: u64,
    }

    /// Parts of the run's time, and of the link's capacity.
    #[derive(Debug)]
    struct Shares {
        delayed: f64,
        limited: f64,
        delivered: f64,
    }

    fn links() -> impl Strategy<Value = Link> {
        (30..250_u64, 5_000..500_000_u64, 0..5_u64).prop_map(|(rtt_ms, bytes_per_ms, error)| Link {
            rtt_ms,
            bytes_per_ms,
            error,
        })
    }

    /// A sender that never leaves BBR's startup. `foreign_ms` gives the delay that it has no part in, by the time.
    fn transfer(link: Link, foreign_ms: impl Fn(u64) -> u64, has_loss: bool) -> Shares {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let (mut limiter, estimate) =
            (QueueLimiter::new(ms(link.rtt_ms)), link.bytes_per_ms * (100 + link.error) / 100);
        let mut sample =
            TcpSample { rtt: ms(link.rtt_ms), in_flight_bytes: 0, bandwidth: estimate * 1000, has_loss };
        let (mut unacked, mut queued, mut cap) = (VecDeque::new(), 0_u64, None);
        let (mut delayed, mut limited, mut delivered) = (0, 0, 0);
        for now in 0..RUN_MS {
            // Between a tick's ACKs and its sending, a millisecond of data would be missing that a real link has in flight.
            if now % limiter.interval().as_millis() as u64 == 0 {
                cap = limiter.on_sample(sample, start + ms(now));
            }
            while let Some((sent, _, bytes)) = unacked.pop_front_if(|(_, acked, _)| *acked <= now) {
                (sample.rtt, sample.in_flight_bytes) = (ms(now - sent), sample.in_flight_bytes - bytes);
                delivered += bytes;
            }
            let bytes = cap
                .map_or(2 * estimate, |cap| cap / 1000)
                .min(3 * estimate * link.rtt_ms - sample.in_flight_bytes);
            sample.in_flight_bytes += bytes;
            queued = (queued + bytes).saturating_sub(link.bytes_per_ms);
            let wait_ms = queued / link.bytes_per_ms;
            unacked.push_back((now, now + link.rtt_ms + wait_ms + foreign_ms(now), bytes));
            delayed += u64::from(wait_ms > link.rtt_ms / 5);
            limited += u64::from(cap.is_some());
        }
        let [delayed, limited, delivered] =
            [delayed, limited, delivered / link.bytes_per_ms].map(|part| part as f64 / RUN_MS as f64);
        Shares { delayed, limited, delivered }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn a_transfer_fills_the_link_but_not_its_queue(link in links()) {
            let shares = transfer(link, |_| 0, false);
            prop_assert!(shares.delayed < 0.015 && shares.delivered > 0.97, "{shares:?}");
        }

        #[test]
        fn a_longer_route_costs_no_throughput(link in links(), percent in 0..150_u64, from in 0..9_000_u64) {
            let shares = transfer(link, |now| if now < from { 0 } else { link.rtt_ms * percent / 100 }, false);
            prop_assert!(shares.delivered > 0.94, "{shares:?}");
        }

        #[test]
        fn it_does_not_yield_to_traffic_that_fills_the_queue(link in links()) {
            let shares = transfer(link, |now| link.rtt_ms / 4 + link.rtt_ms * now / RUN_MS, false);
            prop_assert!(shares.delivered > 0.9, "{shares:?}");
        }

        #[test]
        fn a_lossy_link_is_left_to_bbr(link in links()) {
            let shares = transfer(link, |_| 0, true);
            prop_assert!(shares.limited == 0.0 && shares.delayed > 0.9, "{shares:?}");
        }
    }

    #[test]
    fn a_short_link_with_an_overestimated_bandwidth_keeps_a_short_queue() {
        let shares = transfer(Link { rtt_ms: 34, bytes_per_ms: 5_000, error: 4 }, |_| 0, false);
        assert!(shares.delayed < 0.015 && shares.delivered > 0.97, "{shares:?}");
    }

    #[test]
    fn only_a_connection_that_fills_its_link_is_capped() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let mut limiter = QueueLimiter::new(ms(100));
        for (in_flight_bytes, cap) in [(700_000, None), (2_000_000, Some(1_000_000)), (0, None)] {
            let sample = TcpSample { rtt: ms(200), in_flight_bytes, bandwidth: 8_000_000, has_loss: false };
            assert_eq!(limiter.on_sample(sample, now), cap);
        }
    }
}
