//! Waits for conditions, with a deadline.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// A condition may start a process each time it is checked. On few cores, that must not distort what is measured.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(300);

/// Work that takes longer gets a line in the test's output.
const WORTH_A_LINE: Duration = Duration::from_millis(300);

/// Runs `work`. Prints a line if it takes long, to explain failed and slow tests.
pub(crate) fn timed<T>(what: &str, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let done = work();
    if began.elapsed() >= WORTH_A_LINE {
        println!("{:.1} s: {what}", began.elapsed().as_secs_f32());
    }
    done
}

/// Waits until `condition` returns a value, and returns that value.
///
/// # Panics
/// When there is no value after `timeout`.
pub fn wait_for<T>(what: &str, timeout: Duration, condition: impl FnMut() -> Option<T>) -> T {
    timed(what, || poll(what, timeout, condition))
}

fn poll<T>(what: &str, timeout: Duration, mut condition: impl FnMut() -> Option<T>) -> T {
    let until = Instant::now() + timeout;
    let mut pause = PAUSE_MIN;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < until, "not within {timeout:?}: {what}");
        std::thread::sleep(pause);
        pause = (pause * 3 / 2).min(PAUSE_MAX);
    }
}

/// Waits until `condition` holds.
///
/// # Panics
/// When it does not hold after `timeout`.
pub fn wait_until(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
    wait_for(what, timeout, || condition().then_some(()));
}

/// Waits until `actual` returns `expected`, and prints each other value that it returns on the way.
///
/// # Panics
/// When they still differ after `timeout`.
pub fn wait_until_equal<T: PartialEq + Debug>(
    what: &str,
    timeout: Duration,
    expected: &T,
    mut actual: impl FnMut() -> T,
) {
    let mut previous = None;
    wait_until(what, timeout, || {
        let value = actual();
        let is_equal = value == *expected;
        if !is_equal && previous.as_ref() != Some(&value) {
            println!("{what}: {value:?} is not yet {expected:?}");
        }
        previous = Some(value);
        is_equal
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_is_given() {
        let mut n = 0;
        let third = wait_for("the third", Duration::from_secs(5), || {
            n += 1;
            (n == 3).then_some(n)
        });
        assert_eq!(third, 3);
    }

    #[test]
    #[should_panic(expected = "what never comes")]
    fn what_does_not_come_is_named() {
        wait_until("what never comes", Duration::from_millis(60), || false);
    }
}
