//! Moves the limit by the instance's latency.
//!
//! As in Envoy's gradient controller, the limit is multiplied by the ratio of a baseline to the present latency, and the
//! baseline is measured at a lower limit from time to time. Latencies are averaged as logarithms, so that a few slow
//! endpoints weigh little, and a window stays open until its mean is precise enough to act on.

mod slowdown;

use slowdown::SlowdownDetector;
use std::time::Duration;

/// The latency that the limit aims at, as a multiple of the baseline. At twice the baseline, each of an instance's
/// workers has its next request at hand.
const TOLERANCE: f64 = 2.0;
/// From this multiple of the baseline on, an instance counts as being at its capacity.
const CONGESTED: f64 = 1.4;
/// The lowest limit outside of probes: with one request at a time, an instance idles between two.
const LIMIT_MIN: f64 = 2.0;
const LIMIT_MAX: f64 = 10_000.0;
/// The limit at which the baseline is measured anew after a slowdown that no queue explains.
const LIMIT_AFTER_SLOWDOWN: f64 = 20.0;
/// A probe divides the limit by more than [`TOLERANCE`], or it would confirm any baseline.
const PROBE_DIVISOR: f64 = 3.0;
/// Only an overload of this length is worth a probe, which would turn a burst into one.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// Least time between two routine probes.
const PROBE_EVERY: Duration = Duration::from_secs(15);
/// The same as a multiple of the last probe's length, which bounds the throughput that probes cost.
const PROBE_SPACING: u32 = 25;
/// Fewest and most samples of a window. Between them, it closes once its mean is precise enough.
const SAMPLES_MIN: f64 = 5.0;
const SAMPLES_MAX: f64 = 60.0;
/// The standard error of a mean that is precise enough, as a logarithm.
const PRECISE: f64 = 0.2;
/// Latencies below this say more about the scheduler than about the instance.
const LATENCY_MIN: Duration = Duration::from_millis(1);
/// An instance is silent for at least so long before it counts as waiting for something other than its own work.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// The same before its first response.
const FIRST_SILENCE: Duration = Duration::from_millis(250);

/// The limit of one instance. Times are relative to a start that the caller chooses.
#[derive(Debug, Clone)]
pub(super) struct GradientController {
    limit: f64,
    /// Whether the baseline is being measured, at a fraction of the limit.
    is_probing: bool,
    /// Latencies without a queue at the instance.
    baseline: Samples,
    /// Latencies at the present limit.
    window: Samples,
    window_start: Duration,
    noise: Noise,
    slowdown: SlowdownDetector,
    /// When a request has last found no room.
    last_reached: Option<Duration>,
    /// Since when requests have found no room again and again.
    saturated_since: Duration,
    /// Windows in a row that have cut the limit by much.
    cuts: u8,
    next_probe: Duration,
    /// The last window's latency.
    latency: Duration,
    /// When a response last came, or the instance had no request.
    last_progress: Duration,
    /// When the newest request that has been answered was admitted.
    newest_answered: Duration,
    admissions: u64,
    /// Requests that no longer count, and the lowest baseline since there were none.
    parked: u32,
    unparked_baseline: Duration,
}

/// What is known of a request when it is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    admitted: Duration,
    /// Requests at the instance, with this one.
    in_flight: u32,
    /// Whether the instance was idle, and has had room for all requests for a while.
    is_calm: bool,
    /// Tells apart requests of the same moment.
    number: u64,
}

impl Default for GradientController {
    /// Begins with a probe: the overload may be there from the first request.
    fn default() -> Self {
        Self {
            limit: LIMIT_MIN,
            is_probing: true,
            baseline: Samples::default(),
            window: Samples::default(),
            window_start: Duration::ZERO,
            noise: Noise::default(),
            slowdown: SlowdownDetector::default(),
            last_reached: None,
            saturated_since: Duration::ZERO,
            cuts: 0,
            next_probe: Duration::ZERO,
            latency: Duration::ZERO,
            last_progress: Duration::ZERO,
            newest_answered: Duration::ZERO,
            admissions: 0,
            parked: 0,
            unparked_baseline: Duration::ZERO,
        }
    }
}

impl GradientController {
    /// How many requests may wait for the instance's response at a time.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is from 1 to 10,000")]
    pub(super) fn limit(&self) -> u32 {
        (self.limit / if self.is_probing { PROBE_DIVISOR } else { 1.0 }).round().max(1.0) as u32
    }

    /// Notes that a request goes to the instance, which then has `in_flight`.
    pub(super) fn admitted(&mut self, now: Duration, in_flight: u32) -> Ticket {
        if in_flight == 1 {
            self.last_progress = now;
        }
        self.admissions += 1;
        let is_calm =
            in_flight == 1 && self.last_reached.is_none_or(|at| now.saturating_sub(at) > self.silence());
        Ticket { admitted: now, in_flight, is_calm, number: self.admissions }
    }

    /// Notes that a request has found no room. If the instance has answered nothing for long, its requests may be slow
    /// by nature, and the limit doubles.
    pub(super) fn reached(&mut self, now: Duration) {
        if self
            .last_reached
            .replace(now)
            .is_none_or(|last| now.saturating_sub(last) > self.latency.max(FIRST_SILENCE))
        {
            self.saturated_since = now;
        }
        let silence = if self.latency.is_zero() { FIRST_SILENCE } else { self.silence() };
        if now.saturating_sub(self.last_progress) >= silence {
            self.last_progress = now;
            self.limit = (self.limit * 2.0).min(LIMIT_MAX);
        }
    }

    /// The latency without a queue at the instance.
    pub(super) fn baseline(&self) -> Duration {
        if self.baseline.count > 0.0 { self.baseline.latency() } else { Duration::ZERO }
    }

    /// Decides whether a request waits for an event, as a long poll does: it takes long, and later ones have been
    /// answered. It then no longer counts towards the limit.
    pub(super) fn parks(&mut self, now: Duration, ticket: Ticket) -> bool {
        if self.newest_answered <= ticket.admitted || now.saturating_sub(ticket.admitted) < self.silence() {
            return false;
        }
        // It may as well be slow work that shares the processor with them. That shows in their latency, and in the
        // baseline too once such work is parked.
        let baseline =
            if self.parked == 0 { self.baseline() } else { self.baseline().min(self.unparked_baseline) };
        let parks = self.latency < baseline.mul_f64(CONGESTED)
            || now.saturating_sub(self.last_progress) >= self.silence();
        (self.parked, self.unparked_baseline) = (self.parked + u32::from(parks), baseline);
        parks
    }

    /// Notes that a parked request has ended.
    pub(super) fn unparked(&mut self) {
        self.parked = self.parked.saturating_sub(1);
    }

    fn silence(&self) -> Duration {
        SILENCE_MIN.max(self.latency * 8)
    }

    /// Notes a response that says nothing about the latency, such as an error.
    pub(super) fn failed(&mut self, now: Duration) {
        self.last_progress = now;
    }

    /// Notes that a client has given up. That counts as a response if the request had taken too long by then.
    pub(super) fn cancelled(&mut self, now: Duration, ticket: Ticket) {
        let took = now.saturating_sub(ticket.admitted);
        if !self.is_probing && took > self.baseline.latency().mul_f64(TOLERANCE * 2.0) {
            self.sample(now, ticket);
        }
    }

    /// Notes a response's head.
    pub(super) fn answered(&mut self, now: Duration, ticket: Ticket) {
        self.newest_answered = self.newest_answered.max(ticket.admitted);
        self.sample(now, ticket);
    }

    fn sample(&mut self, now: Duration, ticket: Ticket) {
        self.last_progress = now;
        let took = now.saturating_sub(ticket.admitted).max(LATENCY_MIN);
        if self.latency.is_zero() {
            self.latency = took;
        }
        let log = took.as_secs_f64().ln();
        self.noise.add(log);
        let is_limited = self.last_reached.is_some_and(|at| at >= ticket.admitted);
        if self.slowdown.sample(now, took, self.limit().max(ticket.in_flight)) && is_limited {
            // The instance now waits for something else, so the same load takes more requests at a time.
            self.limit = self.limit.max(LIMIT_AFTER_SLOWDOWN * PROBE_DIVISOR);
            (self.is_probing, self.slowdown) = (true, SlowdownDetector::default());
            self.begin_window(now);
        } else if self.is_probing {
            if ticket.admitted >= self.window_start {
                self.window.add(log);
                // The first probe is short, and the next one comes soon.
                let enough = if self.baseline.count > 0.0 {
                    self.window.is_precise(self.noise)
                } else {
                    self.window.count >= SAMPLES_MIN
                };
                if enough {
                    self.end_probe(now);
                }
            }
        } else if ticket.is_calm {
            self.baseline.add(log);
        } else if ticket.admitted >= self.window_start && f64::from(ticket.in_flight) > self.limit / 2.0 {
            self.window.add(log);
            self.adjust(now);
        }
    }

    /// Closes the window if it says enough, and moves the limit.
    fn adjust(&mut self, now: Duration) {
        if self.window.count < SAMPLES_MIN {
            return;
        }
        let baseline = self.baseline.mean + self.baseline.error(self.noise).min(PRECISE);
        let gradient = TOLERANCE.ln() + baseline - self.window.mean;
        let error = self.window.error(self.noise).hypot(self.baseline.error(self.noise));
        // In doubt, requests are served.
        let gradient =
            if gradient < 0.0 { (gradient + self.window.error(self.noise)).min(0.0) } else { gradient };
        if gradient.abs() < self.window.error(self.noise) && !self.window.is_precise(self.noise) {
            return;
        }
        let factor = gradient.exp().clamp(0.5, 2.0);
        let was_reached = self.last_reached.is_some_and(|at| at >= self.window_start);
        if factor < 1.0 || was_reached {
            self.limit = (self.limit * factor).round().clamp(LIMIT_MIN, LIMIT_MAX);
        }
        if self.window.is_precise(self.noise)
            && self.window.mean < self.baseline.mean - PRECISE.max(2.0 * error)
        {
            // The instance has become faster, perhaps by more than shows behind a queue.
            (self.baseline, self.next_probe) = (self.window, now);
        }
        self.latency = self.window.latency();
        let is_lasting = self.last_reached.is_some_and(|at| at >= self.saturated_since + PROBE_AFTER);
        let is_congested = factor < TOLERANCE / CONGESTED;
        // If less load does not help, the instance has become slower for another reason.
        self.cuts = if factor < 0.75 { self.cuts.saturating_add(1) } else { 0 };
        self.is_probing =
            is_congested && was_reached && is_lasting && (now >= self.next_probe || self.cuts >= 3);
        self.begin_window(now);
    }

    fn end_probe(&mut self, now: Duration) {
        let difference = (self.window.mean - self.baseline.mean).abs();
        let is_same = self.baseline.count > 0.0
            && difference
                <= PRECISE.max(2.0 * self.window.error(self.noise).hypot(self.baseline.error(self.noise)));
        let took = now.saturating_sub(self.window_start);
        // If the latency has fallen as much as the load, the instance has had a queue even now.
        let proportional = self.latency.mul_f64(f64::from(self.limit()) / self.limit).as_secs_f64().ln();
        let had_queue =
            self.limit() > 1 && self.window.mean + self.noise.variance.mean.sqrt() < proportional + PRECISE;
        self.next_probe =
            now + if is_same && !had_queue { PROBE_EVERY.max(took * PROBE_SPACING) } else { took * 4 };
        match is_same {
            true => self.baseline.merge(self.window),
            false => self.baseline = self.window,
        }
        (self.is_probing, self.cuts) = (false, 0);
        self.begin_window(now);
    }

    fn begin_window(&mut self, now: Duration) {
        (self.window, self.window_start) = (Samples::default(), now);
    }
}

/// The mean of the logarithms of latencies in seconds. Beyond [`SAMPLES_MAX`], older ones fade.
#[derive(Debug, Clone, Copy, Default)]
struct Samples {
    count: f64,
    mean: f64,
}

impl Samples {
    fn add(&mut self, log: f64) {
        self.merge(Self { count: 1.0, mean: log });
    }

    fn merge(&mut self, other: Self) {
        self.mean += (other.mean - self.mean) * other.count / (self.count + other.count);
        self.count = (self.count + other.count).min(SAMPLES_MAX);
    }

    /// The standard error of the mean.
    fn error(&self, noise: Noise) -> f64 {
        (noise.variance.mean / self.count.max(1.0)).sqrt()
    }

    fn is_precise(&self, noise: Noise) -> bool {
        self.count >= SAMPLES_MAX || (self.count >= SAMPLES_MIN && self.error(noise) <= PRECISE)
    }

    /// The geometric mean.
    fn latency(&self) -> Duration {
        Duration::try_from_secs_f64(self.mean.exp()).unwrap_or_default()
    }
}

/// How much the logarithms of latencies vary. A short window can't tell: it may lack the slow endpoints. Differences
/// between neighbours can, and hardly change when all latencies do.
#[derive(Debug, Clone, Copy, Default)]
struct Noise {
    variance: Samples,
    last: Option<f64>,
}

impl Noise {
    fn add(&mut self, log: f64) {
        if let Some(last) = self.last.replace(log) {
            self.variance.add((log - last).powi(2) / 2.0);
        }
    }
}
