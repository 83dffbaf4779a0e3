//! Turns a host's samples into amounts. How far it has counted is saved together with the amounts, so a host that
//! restarts counts what its programs have used meanwhile, once.

use super::{DAY_MS, Ledger, day_of};
use atoll_wire::stats::{CountedProgram, ResourceStats, UsageAmounts};
use std::collections::BTreeMap;

/// How long a program is remembered after its end, for the report of that end.
const ENDED_KEPT_MS: u64 = 600_000;
/// The longest time between two samples that counts. More is likelier a clock that was set.
const GAP_MS_MAX: u64 = 31 * DAY_MS;
/// The longest time between two samples that says something about the present.
const CURRENT_MS: u64 = 30_000;

/// The first process of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProgramId {
    pub pid: u32,
    /// In clock ticks since boot.
    pub start_time: u64,
}

/// A program with all of its processes, now or at its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramSample {
    pub id: ProgramId,
    /// `org/app/service`
    pub owner: String,
    /// The time since its start.
    pub age_ms: u64,
    /// CPU time since its start.
    pub cpu_ms: u64,
    pub memory_bytes: u64,
}

impl Ledger {
    /// Counts what programs have used since the last samples. `runs` tells whether a program without one is still there.
    /// Returns the same by service.
    pub fn count_programs(
        &mut self,
        samples: &[ProgramSample],
        runs: impl Fn(ProgramId) -> bool,
        now_ms: u64,
    ) -> Vec<ResourceStats> {
        if self.meter.begun_ms == 0 {
            (self.meter.begun_ms, self.meter.memory_ms) = (now_ms, now_ms);
        }
        let id_of = |known: &CountedProgram| ProgramId { pid: known.pid, start_time: known.start_time };
        let mut programs: BTreeMap<_, _> =
            self.meter.programs.drain(..).map(|one| (id_of(&one), one)).collect();
        let since_ms = std::mem::replace(&mut self.meter.memory_ms, now_ms);
        let mut services = BTreeMap::<&str, (u64, u64)>::new();
        for sample in samples {
            let (ProgramId { pid, start_time }, started_ms) =
                (sample.id, now_ms.saturating_sub(sample.age_ms));
            // Of a program that is older than the ledger, the past belongs to no known day, or to a lost ledger.
            let cpu_ms = if started_ms < self.meter.begun_ms { sample.cpu_ms } else { 0 };
            let known =
                programs.entry(sample.id).or_insert(CountedProgram { pid, start_time, cpu_ms, seen_ms: 0 });
            // A child that ends while it is read is missing once, and back in its parent's time afterwards.
            let cpu_ms = sample.cpu_ms.saturating_sub(known.cpu_ms);
            (known.cpu_ms, known.seen_ms) = (known.cpu_ms + cpu_ms, now_ms);
            let service = services.entry(&sample.owner).or_default();
            *service = (service.0 + cpu_ms, service.1 + sample.memory_bytes);
            self.add(day_of(now_ms), &sample.owner, &UsageAmounts { cpu_ms, ..UsageAmounts::default() });
            for (day, memory_byte_seconds) in by_day(sample.memory_bytes, since_ms.max(started_ms), now_ms) {
                self.add(
                    day,
                    &sample.owner,
                    &UsageAmounts { memory_byte_seconds, ..UsageAmounts::default() },
                );
            }
        }
        for (_, known) in programs.iter_mut().filter(|(id, known)| known.seen_ms != now_ms && runs(**id)) {
            known.seen_ms = now_ms;
        }
        let is_recent = |known: &CountedProgram| now_ms.abs_diff(known.seen_ms) < ENDED_KEPT_MS;
        self.meter.programs = programs.into_values().filter(is_recent).collect();
        // What programs have used while the host was away would look like a spike.
        let is_current = now_ms.abs_diff(since_ms) <= CURRENT_MS;
        let stats = |(cluster, (cpu_ms, memory_bytes)): (&str, _)| ResourceStats {
            cluster: cluster.to_owned(),
            cpu_ms,
            memory_bytes,
        };
        services.into_iter().filter(|_| is_current).map(stats).collect()
    }

    /// Counts that volumes, by their service, have had these sizes since the last call.
    pub fn count_storage<'v>(&mut self, volumes: impl IntoIterator<Item = (&'v str, u64)>, now_ms: u64) {
        let since_ms = Some(std::mem::replace(&mut self.meter.storage_ms, now_ms)).filter(|ms| *ms > 0);
        for (owner, bytes) in volumes {
            for (day, storage_byte_seconds) in by_day(bytes, since_ms.unwrap_or(now_ms), now_ms) {
                self.add(day, owner, &UsageAmounts { storage_byte_seconds, ..UsageAmounts::default() });
            }
        }
    }
}

/// Byte-seconds between two times, on each of their days.
fn by_day(bytes: u64, from_ms: u64, to_ms: u64) -> impl Iterator<Item = (u32, u64)> {
    let from_ms = from_ms.max(to_ms.saturating_sub(GAP_MS_MAX));
    (day_of(from_ms)..=day_of(to_ms)).map(move |day| {
        let midnight_ms = u64::from(day) * DAY_MS;
        let span_ms = to_ms.min(midnight_ms + DAY_MS).saturating_sub(from_ms.max(midnight_ms));
        (day, u64::try_from(u128::from(bytes) * u128::from(span_ms) / 1_000).unwrap_or(u64::MAX))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(pid: u32, age_ms: u64, cpu_ms: u64) -> ProgramSample {
        let id = ProgramId { pid, start_time: 1 };
        ProgramSample { id, owner: format!("o/app{pid}/web"), age_ms, cpu_ms, memory_bytes: 10 }
    }

    fn counted(ledger: &Ledger, day: u32, app: &str) -> [u64; 3] {
        let amounts = ledger.open.get(&(day, app.to_owned())).copied().unwrap_or_default();
        [amounts.cpu_ms, amounts.memory_byte_seconds, amounts.storage_byte_seconds]
    }

    #[test]
    fn a_program_counts_from_its_start_or_from_the_ledger_s() {
        let mut ledger = Ledger::default();
        ledger.count_programs(&[sample(1, 500, 900)], |_| true, 1_000);
        ledger.count_programs(&[sample(1, 5_500, 950), sample(2, 2_000, 70)], |_| true, 6_000);
        assert_eq!(
            [counted(&ledger, 0, "o/app1"), counted(&ledger, 0, "o/app2")],
            [[50, 50, 0], [70, 20, 0]]
        );
    }

    #[test]
    fn a_dip_or_a_missing_sample_counts_nothing_twice() {
        let mut ledger = Ledger::default();
        for (hour, cpu_ms) in (1..).zip([Some(100), Some(40), None, None, Some(120)]) {
            let samples: Vec<_> = cpu_ms.map(|cpu_ms| sample(1, 0, cpu_ms)).into_iter().collect();
            ledger.count_programs(&samples, |_| true, hour * 3_600_000);
        }
        assert_eq!(counted(&ledger, 0, "o/app1")[0], 120);
        ledger.count_programs(&[], |_| false, DAY_MS);
        assert_eq!(ledger.meter.programs, []);
    }

    #[test]
    fn time_is_divided_at_midnight_and_a_clock_that_goes_back_counts_nothing() {
        let mut ledger = Ledger::default();
        for now_ms in [DAY_MS - 2_000, 2 * DAY_MS + 3_000, DAY_MS + 5] {
            ledger.count_storage([("o/a/db", 10)], now_ms);
        }
        assert_eq!([0, 1, 2].map(|day| counted(&ledger, day, "o/a")[2]), [20, 864_000, 30]);
    }
}
