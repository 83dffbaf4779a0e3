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
    /// Whether the newest backup without a warning stays too, however old it is.
    pub unmarked: bool,
}

impl Retention {
    /// Keeps only the newest backups.
    #[must_use]
    pub const fn last(last: usize) -> Self {
        Self { last, daily: 0, unmarked: false }
    }

    /// Returns a predicate that takes each backup's time and whether it has a warning, the newest first.
    pub(super) fn keeps(self) -> impl FnMut((u64, bool)) -> bool {
        let (mut count, mut days, mut needs_unmarked) = (0, BTreeSet::new(), self.unmarked);
        move |(at_ms, is_marked)| {
            count += 1;
            let is_last_unmarked = !is_marked && std::mem::take(&mut needs_unmarked);
            (days.len() < self.daily && days.insert(at_ms / DAY_MS))
                || count <= self.last.max(1)
                || is_last_unmarked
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
            times.map(|at_ms| (at_ms, false)).map(Retention { daily: 2, ..Retention::last(2) }.keeps()),
            [true, true, false, true, false, false]
        );
    }

    #[test]
    fn marked_backups_do_not_push_out_the_last_unmarked_one() {
        let retention = Retention { unmarked: true, ..Retention::last(2) };
        let keeps = |marks: [bool; 5]| marks.map(|is_marked| (0, is_marked)).map(retention.keeps());
        assert_eq!(keeps([true, true, true, false, false]), [true, true, false, true, false]);
        assert_eq!(keeps([true, false, true, false, false]), [true, true, false, false, false]);
    }
}
