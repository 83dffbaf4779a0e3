//! Limits how many system tests of one process use the machine at a time, by their weights in `tests/schedule`. It
//! matters under plain `cargo test`: `tests/run` starts each test as a process, and applies the same weights itself.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;

/// Weights are percentages of the machine.
const CAPACITY: u32 = 100;

/// A test that uses the machine.
struct Holder {
    test: ThreadId,
    weight: u32,
    /// Number of turns that the test holds.
    turns: usize,
}

struct Machine {
    holders: Vec<Holder>,
    /// The tests that wait, in the order in which they start.
    waiting: VecDeque<ThreadId>,
}

static MACHINE: Mutex<Machine> = Mutex::new(Machine { holders: Vec::new(), waiting: VecDeque::new() });
static FREE: Condvar = Condvar::new();

/// A test's use of the machine, until it is dropped. A test may hold several turns.
#[derive(Debug)]
pub struct Turn(ThreadId);

impl Turn {
    /// Waits until the machine is free for this test.
    #[must_use]
    pub fn wait() -> Self {
        let thread = std::thread::current();
        // The thread of a test has the test's name.
        let weight = weight_of(thread.name().unwrap_or_default());
        crate::watchdog::without_limit(|| Self::take(thread.id(), weight))
    }

    fn take(test: ThreadId, weight: u32) -> Self {
        let mut machine = lock();
        if let Some(holder) = machine.holders.iter_mut().find(|holder| holder.test == test) {
            holder.turns += 1;
            return Self(test);
        }
        machine.waiting.push_back(test);
        let must_wait = |machine: &mut Machine| {
            let load: u32 = machine.holders.iter().map(|holder| holder.weight).sum();
            machine.waiting.front() != Some(&test) || load + weight > CAPACITY
        };
        machine = FREE.wait_while(machine, must_wait).unwrap_or_else(PoisonError::into_inner);
        machine.waiting.pop_front();
        machine.holders.push(Holder { test, weight, turns: 1 });
        FREE.notify_all();
        Self(test)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut machine = lock();
        if let Some(holder) = machine.holders.iter_mut().find(|holder| holder.test == self.0) {
            holder.turns -= 1;
        }
        machine.holders.retain(|holder| holder.turns > 0);
        FREE.notify_all();
    }
}

fn lock() -> MutexGuard<'static, Machine> {
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The weight in the row with the longest prefix of the test's name.
fn weight_of(test: &str) -> u32 {
    let (name, schedule) = (format!("system::{test}"), crate::table::rows("schedule", 5));
    let row = schedule.iter().filter(|row| name.starts_with(&row[0])).max_by_key(|row| row[0].len());
    row.expect("tests/schedule has a row `system::`")[2].parse().unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_row_gives_the_weight() {
        assert_eq!(weight_of("traffic::region_loss::any"), CAPACITY);
        assert!(weight_of("traffic::unlisted::any") < CAPACITY);
    }
}
