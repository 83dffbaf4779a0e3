//! A node's ledger of what apps have used, by day (decision 81).
//!
//! Amounts move from the open rows into one batch at a time, which keeps its id until control has confirmed it. If the
//! ledger is saved before each batch is sent, no crash of either side counts anything twice.

mod meter;

pub use meter::{ProgramId, ProgramSample};

use atoll_wire::stats::{HostMeter, UsageAmounts, UsageBatch, UsageLedger, UsageRow};
use std::collections::BTreeMap;

pub const DAY_MS: u64 = 24 * 3_600_000;
/// Maximum rows of a batch, which is one transaction of control's store.
pub const BATCH_ROWS_MAX: usize = 1_000;
/// Maximum rows that wait for control, about 150 bytes each. Beyond that, the oldest go.
const OPEN_ROWS_MAX: usize = 200_000;

/// What an edge's worker has counted since the last sample, by service. It has at most one entry for each of them.
pub type UsageTable = foldhash::HashMap<Box<str>, UsageAmounts>;

/// Days since 1970, in UTC.
#[must_use]
pub fn day_of(unix_ms: u64) -> u32 {
    u32::try_from(unix_ms / DAY_MS).unwrap_or(u32::MAX)
}

/// Adds `more` to `sum`.
pub const fn add(sum: &mut UsageAmounts, more: &UsageAmounts) {
    sum.cpu_ms = sum.cpu_ms.saturating_add(more.cpu_ms);
    sum.memory_byte_seconds = sum.memory_byte_seconds.saturating_add(more.memory_byte_seconds);
    sum.storage_byte_seconds = sum.storage_byte_seconds.saturating_add(more.storage_byte_seconds);
    sum.requests = sum.requests.saturating_add(more.requests);
    sum.received_bytes = sum.received_bytes.saturating_add(more.received_bytes);
    sum.sent_bytes = sum.sent_bytes.saturating_add(more.sent_bytes);
}

/// What a node has counted, and control has not confirmed.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    unconfirmed: Option<UsageBatch>,
    /// By day and `org/app`.
    open: BTreeMap<(u32, String), UsageAmounts>,
    meter: HostMeter,
    is_changed: bool,
    dropped: u64,
}

impl Ledger {
    /// Counts for the app of `owner`, which is `org/app` or `org/app/service`.
    pub fn add(&mut self, day: u32, owner: &str, amounts: &UsageAmounts) {
        if *amounts == UsageAmounts::default() {
            return;
        }
        let app = owner.match_indices('/').nth(1).map_or(owner, |(at, _)| &owner[..at]);
        add(self.open.entry((day, app.to_owned())).or_default(), amounts);
        self.is_changed = true;
        if self.open.len() > OPEN_ROWS_MAX {
            self.open.pop_first();
            self.dropped += 1;
        }
    }

    /// The batch to send: the unconfirmed one, or else a new one with this id. Save the ledger first.
    pub fn batch(&mut self, ledger: &str, id: u64) -> Option<UsageBatch> {
        if self.unconfirmed.is_none() && !self.open.is_empty() {
            let rows = std::iter::from_fn(|| self.open.pop_first()).take(BATCH_ROWS_MAX).map(row).collect();
            self.unconfirmed = Some(UsageBatch { ledger: ledger.to_owned(), id, rows });
            self.is_changed = true;
        }
        self.unconfirmed.clone()
    }

    /// Control has stored the batch.
    pub fn confirm(&mut self) {
        self.is_changed |= self.unconfirmed.take().is_some();
    }

    /// Saves the ledger with `write`, unless that has all of it already.
    ///
    /// # Errors
    /// That of `write`.
    pub fn save<E>(&mut self, write: impl FnOnce(UsageLedger) -> Result<(), E>) -> Result<(), E> {
        if self.is_changed {
            let open = self.open.clone().into_iter().map(row).collect();
            write(UsageLedger {
                unconfirmed: self.unconfirmed.clone(),
                open,
                meter: Some(self.meter.clone()),
            })?;
            self.is_changed = false;
        }
        Ok(())
    }

    /// The rows that had no room since the last call.
    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped)
    }
}

impl From<UsageLedger> for Ledger {
    fn from(UsageLedger { unconfirmed, open, meter }: UsageLedger) -> Self {
        let open =
            open.into_iter().map(|row| ((row.day, row.app), row.amounts.unwrap_or_default())).collect();
        Self { unconfirmed, open, meter: meter.unwrap_or_default(), ..Self::default() }
    }
}

fn row(((day, app), amounts): ((u32, String), UsageAmounts)) -> UsageRow {
    UsageRow { day, app, amounts: Some(amounts) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const PROGRAM: ProgramId = ProgramId { pid: 7, start_time: 1 };

    proptest::proptest! {
        /// Each step may fail to save, lose the batch, lose the answer, or end in a crash. The last ones do none of that.
        #[test]
        fn cpu_time_arrives_exactly_once(steps: Vec<(u8, [bool; 4])>) {
            let (mut ledger, mut file) = (Ledger::default(), UsageLedger::default());
            let (mut used_ms, mut counted_ms, mut seen) = (0, 0, BTreeSet::new());
            let calm = (0, [false; 4]);
            let steps = [(1, [false; 4])].into_iter().chain(steps).chain([calm, calm]);
            for (id, (more_ms, [is_full, is_unsent, is_unanswered, crashes])) in (1..).zip(steps) {
                used_ms += u64::from(more_ms);
                let sample = ProgramSample { id: PROGRAM, owner: "o/a/web".into(), age_ms: 0, cpu_ms: used_ms, memory_bytes: 0 };
                ledger.count_programs(&[sample], |_| true, id * DAY_MS / 3);
                let batch = ledger.batch("host-0", id);
                let saved = ledger.save(|new| (!is_full).then(|| file = new).ok_or(()));
                if let Some(batch) = batch.filter(|_| saved.is_ok() && !is_unsent) {
                    if seen.insert(batch.id) {
                        counted_ms += batch.rows.iter().filter_map(|row| row.amounts).map(|one| one.cpu_ms).sum::<u64>();
                    }
                    if !is_unanswered {
                        ledger.confirm();
                    }
                }
                if crashes {
                    ledger = file.clone().into();
                }
            }
            assert_eq!(counted_ms, used_ms);
        }
    }

    #[test]
    fn services_add_up_to_their_app_and_the_oldest_rows_make_room() {
        let (mut ledger, one) = (Ledger::default(), UsageAmounts { requests: 1, ..UsageAmounts::default() });
        for day in 0..=OPEN_ROWS_MAX as u32 {
            ledger.add(day, "o/a/web", &one);
            ledger.add(day, "o/a", &one);
        }
        let rows = ledger.batch("edge-0", 1).unwrap().rows;
        assert_eq!((ledger.take_dropped(), rows.len()), (1, BATCH_ROWS_MAX));
        assert_eq!(rows[0], row(((1, "o/a".to_owned()), UsageAmounts { requests: 2, ..one })));
    }
}
