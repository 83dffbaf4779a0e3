//! Chooses the backups that stay.

use std::collections::BTreeSet;

const DAY_MS: u64 = 86_400_000;

/// As restic's `--keep-last` and `--keep-daily`.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// The newest backups that stay; at least one does.
    pub last: usize,
    /// The number of days with backups, in UTC, whose last one stays.
    pub daily: usize,
}

impl Retention {
    /// Returns a predicate that takes the times of all backups, the newest first.
    pub(super) fn keeps(self) -> impl FnMut(u64) -> bool {
        let (mut count, mut days) = (0, BTreeSet::new());
        move |at_ms| {
            count += 1;
            (days.len() < self.daily && days.insert(at_ms / DAY_MS)) || count <= self.last.max(1)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_day_does_not_push_out_the_days_before() {
        let times = [9 * DAY_MS + 2, 9 * DAY_MS + 1, 9 * DAY_MS, 5 * DAY_MS + 1, 5 * DAY_MS, 0];
        assert_eq!(
            times.map(Retention { last: 2, daily: 2 }.keeps()),
            [true, true, false, true, false, false]
        );
    }
}
