//! Refuses new work before an overloaded process fails: first new connections, then also new requests. What is under way
//! goes on.

use atoll_process::memory::{self, MemoryUsage};
use atoll_process::usage;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// How often the load is judged.
const PERIOD: Duration = Duration::from_secs(1);
/// How often each worker measures its delay.
const TICK: Duration = Duration::from_millis(100);
/// Memory must be short for this many periods: a cache that has just filled it gives it back within one or two.
const SHORT_MEMORY_PERIODS: usize = 3;
/// Tasks must be late for this many periods: a burst of ten thousand requests is over sooner, on a slow machine too.
const DELAY_PERIODS: usize = 30;
/// A process that uses less than one part in this many of the memory can't help when that runs out.
const SMALL_PART: u64 = 4;

/// What an overloaded process refuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[repr(u8)]
pub enum OverloadAction {
    /// Nothing: it is not overloaded.
    #[default]
    Nothing,
    /// New connections.
    Connections,
    /// New connections and new requests.
    Requests,
}

/// The load of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Load {
    /// Memory in use, in percent of the limit.
    memory_percent: u64,
    /// How late every worker's tasks run at least.
    delay: Duration,
}

/// From which load on something is refused. It ends at a load that is clearly lower, so that it does not flap.
///
/// A TLS handshake takes two turns of its task and may take ten seconds: with tasks that are five seconds late a new
/// connection would come to nothing anyway. Before that, a slow answer is better than none.
const LEVELS: [(OverloadAction, u64, Duration); 2] = [
    (OverloadAction::Requests, 98, Duration::from_secs(10)),
    (OverloadAction::Connections, 95, Duration::from_secs(5)),
];

fn judge(before: OverloadAction, load: Load) -> OverloadAction {
    let holds = |(refuses, memory_percent, delay): &(OverloadAction, u64, Duration)| {
        let (memory_less, delay_part) = if before >= *refuses { (3, 2) } else { (0, 1) };
        load.memory_percent >= memory_percent - memory_less || load.delay >= *delay / delay_part
    };
    LEVELS.iter().find(|level| holds(level)).map_or(OverloadAction::Nothing, |(refuses, ..)| *refuses)
}

/// The load that was never fallen short of. `recent` ends with the latest.
fn lasting(recent: &[Load; DELAY_PERIODS]) -> Load {
    let latest = recent.iter().rev();
    Load {
        memory_percent: latest
            .clone()
            .take(SHORT_MEMORY_PERIODS)
            .map(|load| load.memory_percent)
            .min()
            .unwrap_or(0),
        delay: latest.map(|load| load.delay).min().unwrap_or_default(),
    }
}

/// Whether a process is overloaded. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Overload(Arc<State>);

#[derive(Debug, Default)]
struct State {
    refuses: AtomicU8,
    /// The shortest delay that any worker has measured in this period, plus one, in µs; 0 before the first.
    delay: AtomicU64,
}

impl Overload {
    /// Whether the process refuses this, or something less.
    #[must_use]
    pub fn refuses(&self, what: OverloadAction) -> bool {
        self.0.refuses.load(Ordering::Relaxed) >= what as u8
    }

    /// Measures how late a worker's tasks run; never returns.
    pub async fn measure(&self) {
        loop {
            let due = Instant::now() + TICK;
            tokio::time::sleep_until(due.into()).await;
            let late = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX - 1) + 1;
            let shorter = |known: u64| (known == 0 || late < known).then_some(late);
            let _longer = self.0.delay.try_update(Ordering::Relaxed, Ordering::Relaxed, shorter);
        }
    }

    /// Judges the load once a second; never returns. `memory_limit` is the memory limit of the process in bytes, or 0 to
    /// find out which one applies.
    pub async fn follow(&self, memory_limit: u64, shown: Gauge) {
        let mut refused = OverloadAction::Nothing;
        let mut recent = [Load::default(); DELAY_PERIODS];
        let mut delay = Duration::ZERO;
        loop {
            tokio::time::sleep(PERIOD).await;
            // Without a measurement no worker has run for the whole period.
            delay = match self.0.delay.swap(0, Ordering::Relaxed) {
                0 => delay + PERIOD,
                late => Duration::from_micros(late - 1),
            };
            let memory_percent = tokio::task::spawn_blocking(move || memory_percent(memory_limit)).await;
            recent.rotate_left(1);
            recent[DELAY_PERIODS - 1] = Load { memory_percent: memory_percent.unwrap_or(0), delay };
            let load = lasting(&recent);
            let refuses = judge(refused, load);
            if refuses != refused {
                match refuses {
                    OverloadAction::Nothing => info!(?load, "no longer overloaded"),
                    _ => warn!(?load, ?refuses, "overloaded: refusing new work"),
                }
                self.0.refuses.store(refuses as u8, Ordering::Relaxed);
                shown.set(refuses as i64);
                refused = refuses;
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn set(&self, refuses: OverloadAction) {
        self.0.refuses.store(refuses as u8, Ordering::Relaxed);
    }
}

/// Memory in use in percent of the limit, if this process is one of those that use much of it.
fn memory_percent(limit: u64) -> u64 {
    let Some(MemoryUsage { used, limit }) = memory::read_with((limit > 0).then_some(limit)) else { return 0 };
    if limit == 0 || usage::of_self().memory_bytes < limit / SMALL_PART {
        return 0;
    }
    used.saturating_mul(100) / limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_refused_first_and_admitted_last() {
        let mut refuses = OverloadAction::Nothing;
        for (memory_percent, delay_ms, expected) in [
            (94, 0, OverloadAction::Nothing),
            (95, 0, OverloadAction::Connections),
            (98, 0, OverloadAction::Requests),
            (96, 0, OverloadAction::Requests),
            (94, 0, OverloadAction::Connections),
            (92, 0, OverloadAction::Connections),
            (91, 0, OverloadAction::Nothing),
            (50, 4_999, OverloadAction::Nothing),
            (50, 5_000, OverloadAction::Connections),
            (50, 10_000, OverloadAction::Requests),
            (50, 5_000, OverloadAction::Requests),
            (50, 2_501, OverloadAction::Connections),
            (50, 2_499, OverloadAction::Nothing),
        ] {
            refuses = judge(refuses, Load { memory_percent, delay: Duration::from_millis(delay_ms) });
            assert_eq!(refuses, expected, "{memory_percent} % {delay_ms} ms");
        }
    }
}
