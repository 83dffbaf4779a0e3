//! Decides which tests use the machine at a time. Whole platforms choose regions by measured times, and tests send loads,
//! so what runs beside a test changes its result. A test says by its module how much it bears: see [`Kind`].
//!
//! Platforms wait more than they compute. So more of them run while the machine has time to spare, and a slow machine gets
//! no more than the least.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// How long the machine is watched before it takes a test beyond the least. A platform is busiest while it starts.
const WATCH_FOR: Duration = Duration::from_millis(1500);

/// How many tests of a kind run at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Kind {
    least: usize,
    /// `RUST_TEST_THREADS` in `.cargo/config.toml` limits this, too.
    most: usize,
    /// How much of the processors' time must be idle for one more than the least, in percent.
    idle_min: u64,
}

const ORDINARY: Kind = Kind { least: 4, most: 8, idle_min: 25 };
const QUIET: Kind = Kind { least: 2, most: 4, idle_min: 50 };
const ALONE: Kind = Kind { least: 1, most: 1, idle_min: 100 };

/// A test that uses the machine.
struct Holder {
    test: ThreadId,
    kind: Kind,
    /// Number of turns that the test holds.
    turns: usize,
    since: Instant,
}

struct Machine {
    holders: Vec<Holder>,
    /// The tests that wait, in the order in which they start.
    waiting: VecDeque<ThreadId>,
}

static MACHINE: Mutex<Machine> = Mutex::new(Machine { holders: Vec::new(), waiting: VecDeque::new() });
static FREE: Condvar = Condvar::new();

impl Machine {
    /// Whether a test may start, if the machine was so `idle` lately. It starts only beside its like.
    fn is_free(&self, kind: Kind, idle: u64) -> bool {
        let most = if idle >= kind.idle_min { kind.most } else { kind.least };
        self.holders.len() < most && self.holders.iter().all(|holder| holder.kind == kind)
    }
}

/// A test's use of the machine, until it is dropped. A test may hold several turns.
#[derive(Debug)]
pub struct Turn(ThreadId);

impl Turn {
    /// Waits until the machine is free for this test.
    #[must_use]
    pub fn wait() -> Self {
        let me = std::thread::current();
        // The thread of a test has the test's name.
        let is_in = |module| me.name().is_some_and(|name| name.split("::").any(|part| part == module));
        let kind = match () {
            () if is_in("alone") => ALONE,
            () if is_in("quiet") => QUIET,
            () => ORDINARY,
        };
        crate::watchdog::without_limit(|| Self::take(me.id(), kind))
    }

    fn take(test: ThreadId, kind: Kind) -> Self {
        let mut machine = lock();
        if let Some(holder) = machine.holders.iter_mut().find(|holder| holder.test == test) {
            holder.turns += 1;
            return Self(test);
        }
        machine.waiting.push_back(test);
        let is_behind = |machine: &mut Machine| machine.waiting.front() != Some(&test);
        machine = FREE.wait_while(machine, is_behind).unwrap_or_else(PoisonError::into_inner);
        let mut idle = 0;
        while !machine.is_free(kind, idle) {
            let before = Ticks::now();
            let is_full = |machine: &mut Machine| !machine.is_free(kind, 0);
            (machine, _) =
                FREE.wait_timeout_while(machine, WATCH_FOR, is_full).unwrap_or_else(PoisonError::into_inner);
            idle = Ticks::now().idle_percent_since(before);
        }
        machine.waiting.pop_front();
        machine.holders.push(Holder { test, kind, turns: 1, since: Instant::now() });
        FREE.notify_all();
        Self(test)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut machine = lock();
        if let Some(holder) = machine.holders.iter_mut().find(|holder| holder.test == self.0) {
            holder.turns -= 1;
            if holder.turns == 0 {
                // The test's own time includes the wait for its turn.
                println!("{:.1} s: the whole turn", holder.since.elapsed().as_secs_f32());
            }
        }
        machine.holders.retain(|holder| holder.turns > 0);
        FREE.notify_all();
    }
}

fn lock() -> MutexGuard<'static, Machine> {
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The processors' time since the machine started.
#[derive(Debug, Clone, Copy, Default)]
struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    /// Nothing if a cgroup limits this process: the machine's idle time is then not ours to use.
    fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let processors = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
        let is_ours = std::thread::available_parallelism().is_ok_and(|ours| ours.get() == processors);
        // User, nice, system, idle, iowait, irq, softirq, steal: proc_stat(5).
        let ticks: Vec<u64> = stat.split_ascii_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        match ticks.get(3) {
            Some(&idle) if is_ours => Self { idle, all: ticks.iter().sum() },
            _ => Self::default(),
        }
    }

    fn idle_percent_since(self, before: Self) -> u64 {
        (self.idle.saturating_sub(before.idle) * 100)
            .checked_div(self.all.saturating_sub(before.all))
            .unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_machine_gets_the_least_and_no_machine_gets_two_kinds() {
        let with = |kind, count| {
            let holder =
                |_| Holder { test: std::thread::current().id(), kind, turns: 1, since: Instant::now() };
            Machine { holders: (0..count).map(holder).collect(), waiting: VecDeque::new() }
        };
        let room = |kind, idle| (0..20).take_while(|count| with(kind, *count).is_free(kind, idle)).count();
        assert_eq!([ORDINARY, QUIET, ALONE].map(|kind| room(kind, 10)), [4, 2, 1]);
        assert_eq!([ORDINARY, QUIET, ALONE].map(|kind| room(kind, 100)), [8, 4, 1]);
        assert!(!with(QUIET, 1).is_free(ORDINARY, 100) && !with(ORDINARY, 1).is_free(QUIET, 100));
    }
}
