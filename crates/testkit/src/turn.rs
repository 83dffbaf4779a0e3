//! Decides which tests use the machine at a time. Whole platforms choose regions by measured times, and tests send loads,
//! so what runs beside a test changes its result. A test says by its module how much it bears: modules in `alone` run by
//! themselves, modules in `quiet` in pairs, and all others [`SIDE_BY_SIDE`] at a time.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::Instant;

/// Most platforms side by side. They wait more than they compute, so there are more of them than cores.
/// `RUST_TEST_THREADS` in `.cargo/config.toml` allows some more.
const SIDE_BY_SIDE: usize = 4;
const QUIET: usize = 2;
const ALONE: usize = 1;

/// A test that uses the machine.
struct Holder {
    test: ThreadId,
    /// Most tests that may run at a time while this one does.
    most: usize,
    /// Number of turns that the test holds.
    turns: usize,
    since: Instant,
}

struct Machine {
    holders: Vec<Holder>,
    /// How much each waiting test bears.
    waiting: Vec<usize>,
}

static MACHINE: Mutex<Machine> = Mutex::new(Machine { holders: Vec::new(), waiting: Vec::new() });
static FREE: Condvar = Condvar::new();

impl Machine {
    /// Whether a test that bears `most` tests at a time may start. It starts only beside its like, and not before tests
    /// that need more quiet: these would otherwise wait until no other is left.
    fn is_free(&self, most: usize) -> bool {
        self.holders.len() < most
            && self.holders.iter().all(|holder| holder.most == most)
            && self.waiting.iter().all(|waiting| *waiting >= most)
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
        let most = match () {
            () if is_in("alone") => ALONE,
            () if is_in("quiet") => QUIET,
            () => SIDE_BY_SIDE,
        };
        Self::take(me.id(), most)
    }

    fn take(test: ThreadId, most: usize) -> Self {
        let mut machine = lock();
        if let Some(holder) = machine.holders.iter_mut().find(|holder| holder.test == test) {
            holder.turns += 1;
            return Self(test);
        }
        machine.waiting.push(most);
        machine = FREE
            .wait_while(machine, |machine| !machine.is_free(most))
            .unwrap_or_else(PoisonError::into_inner);
        let at = machine.waiting.iter().position(|waiting| *waiting == most);
        machine.waiting.swap_remove(at.unwrap_or_default());
        machine.holders.push(Holder { test, most, turns: 1, since: Instant::now() });
        // The next test of the same kind may have waited for this one to start.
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
