//! The requests of the last minutes, for `atoll explain`.
//!
//! Each worker has a ring for each service, so that a busy app does not push the requests of others out. Failed and slow
//! requests move on to a second ring, where they outlast the ordinary ones.

use super::record::{Record, Text};
use atoll_stats::diagnosis::{RecentRequest, Summary};
use atoll_wire::node::RecentRequests;
use foldhash::HashMap;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// How long a request is kept at most, and how long it counts for a summary.
const KEPT_MS: u64 = 15 * 60_000;
const SUMMED_MS: u64 = 5 * 60_000;
/// Requests of one ring in a summary. Its worker may have to wait while they are read.
const SUMMED_MAX: usize = 2048;
/// Requests with the same id in an answer.
const FOUND_MAX: usize = 10;

/// The rings of all workers. Only questions and the sweep compete with a worker for its lock.
#[derive(Debug)]
pub(crate) struct RecentRequestLog(Box<[OfWorker]>);

/// Aligned, so that workers share no cache line.
#[derive(Debug)]
#[repr(align(128))]
struct OfWorker(Mutex<Rings>);

#[derive(Debug)]
struct Rings {
    /// Requests of no app have the empty name.
    by_cluster: HashMap<Box<str>, Ring>,
    len: usize,
    len_max: usize,
    /// The length at which a ring stops growing.
    share: usize,
}

/// The requests to one service, oldest first.
#[derive(Debug, Default)]
struct Ring {
    latest: VecDeque<Record>,
    problems: VecDeque<Record>,
}

impl RecentRequestLog {
    /// Keeps at most `requests_max` in all.
    pub(crate) fn new(workers: usize, requests_max: usize) -> Self {
        let len_max = requests_max / workers.max(1);
        let rings = || Rings {
            by_cluster: HashMap::default(),
            len: 0,
            len_max,
            share: fair_share(Vec::new(), len_max),
        };
        Self((0..workers).map(|_| OfWorker(Mutex::new(rings()))).collect())
    }

    pub(crate) fn push(&self, worker: usize, cluster: &str, record: Record) {
        let Rings { by_cluster, len, len_max, share } = &mut *self.0[worker].lock();
        let ring = match by_cluster.get_mut(cluster) {
            Some(ring) => ring,
            None if len >= len_max => return,
            None => by_cluster.entry(cluster.into()).or_default(),
        };
        if ring.len() >= *share || len >= len_max {
            ring.remove_one();
        } else {
            *len += 1;
        }
        ring.latest.push_back(record);
    }

    /// Forgets old requests, and divides the room anew. Returns how many are kept.
    pub(crate) fn sweep(&self, now_ms: u64) -> usize {
        self.0.iter().map(|worker| worker.lock().sweep(now_ms)).sum()
    }

    /// Finds requests by their id.
    pub(crate) fn find(&self, question: &RecentRequests) -> Vec<RecentRequest> {
        let mut found = Vec::new();
        self.for_each_ring(question, |cluster, ring| {
            let same = ring.problems.iter().chain(&ring.latest).rev().filter(|record| {
                record.texts.get(Text::Id) == question.id && record.ended_ms >= question.since_ms
            });
            found.extend(same.take(FOUND_MAX - found.len()).map(|record| record.describe(cluster)));
        });
        found
    }

    /// Sums up the latest requests that went to a region; with `is_here`, also those that went to none.
    pub(crate) fn summary(&self, question: &RecentRequests, is_here: bool, now_ms: u64) -> Summary {
        let is_wanted = |record: &&Record| {
            let is_there =
                record.region.as_ref().map_or(is_here, |region| region.as_str() == question.region);
            record.ended_ms >= question.since_ms
                && (question.region.is_empty() || is_there)
                && now_ms.saturating_sub(record.ended_ms) < SUMMED_MS
        };
        let mut all = Summary::default();
        self.for_each_ring(question, |cluster, ring| {
            let mut own = Summary::default();
            for record in ring.latest.iter().rev().take(SUMMED_MAX).filter(is_wanted) {
                own.count(&record.outcome, || record.describe(cluster));
            }
            // They are examples, but no fair sample.
            own.examples.extend(
                ring.problems
                    .iter()
                    .rev()
                    .take(FOUND_MAX)
                    .filter(is_wanted)
                    .map(|record| record.describe(cluster)),
            );
            all.merge(own);
        });
        all
    }

    /// Holds a worker's lock for one ring at a time.
    fn for_each_ring(&self, question: &RecentRequests, mut read: impl FnMut(&str, &Ring)) {
        for worker in &self.0 {
            let clusters: Vec<_> = worker
                .lock()
                .by_cluster
                .keys()
                .filter(|cluster| cluster.starts_with(&question.prefix))
                .cloned()
                .collect();
            for cluster in clusters {
                worker.lock().by_cluster.get(&cluster).into_iter().for_each(|ring| read(&cluster, ring));
            }
        }
    }
}

impl OfWorker {
    fn lock(&self) -> MutexGuard<'_, Rings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Rings {
    fn sweep(&mut self, now_ms: u64) -> usize {
        self.share = fair_share(self.by_cluster.values().map(Ring::len).collect(), self.len_max);
        self.by_cluster.retain(|_, ring| {
            (self.share..ring.len()).for_each(|_| ring.remove_one());
            for records in [&mut ring.latest, &mut ring.problems] {
                while records.pop_front_if(|record| now_ms.abs_diff(record.ended_ms) >= KEPT_MS).is_some() {}
                records.shrink_to(2 * records.len());
            }
            ring.len() > 0
        });
        self.len = self.by_cluster.values().map(Ring::len).sum();
        self.len
    }
}

/// The length to which rings may grow so that an eighth of the room stays free for new ones.
fn fair_share(mut lengths: Vec<usize>, len_max: usize) -> usize {
    lengths.sort_unstable();
    let (mut room, mut rings) = (len_max - len_max / 8, lengths.len().max(1));
    for length in lengths {
        if rings == 1 || length >= room / rings {
            break;
        }
        (room, rings) = (room - length, rings - 1);
    }
    (room / rings).max(1)
}

impl Ring {
    fn len(&self) -> usize {
        self.latest.len() + self.problems.len()
    }

    /// Removes the oldest ordinary request, or the oldest problem once those take half of the ring.
    fn remove_one(&mut self) {
        while self.problems.len() < self.latest.len() {
            match self.latest.pop_front() {
                Some(oldest) if oldest.outcome.is_problem() => self.problems.push_back(oldest),
                _ => return,
            }
        }
        self.problems.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(recent: &RecentRequestLog, prefix: &str, id: &str) -> usize {
        recent
            .find(&RecentRequests {
                prefix: prefix.to_owned(),
                id: id.to_owned(),
                ..RecentRequests::default()
            })
            .len()
    }

    #[test]
    fn a_flood_pushes_out_neither_other_apps_nor_its_own_failures() {
        let recent = RecentRequestLog::new(2, 200);
        recent.push(0, "o/busy/web", Record::sample("failed", "/", 500));
        for n in 0..5000 {
            recent.push(0, "o/busy/web", Record::sample(&n.to_string(), "/", 200));
            if n % 500 == 499 {
                recent.push(0, "p/quiet/web", Record::sample("rare", "/", 200));
                assert!(recent.sweep(0) <= 100);
            }
        }
        assert_eq!(
            [("o/", "failed"), ("o/", "4999"), ("o/", "0"), ("p/", "rare"), ("o/", "rare")]
                .map(|(of, id)| found(&recent, of, id)),
            [1, 1, 0, 10, 0]
        );
        let later = RecentRequests { id: "failed".to_owned(), since_ms: 1, ..RecentRequests::default() };
        assert!(recent.find(&later).is_empty() && recent.summary(&later, true, 0).requests == 0);
        assert_eq!(recent.sweep(KEPT_MS), 0);
    }

    #[test]
    fn failures_and_many_services_stay_within_the_bound() {
        for (services, requests_max) in [(1, 100), (7, 100), (1000, 100), (3, 0)] {
            let recent = RecentRequestLog::new(1, requests_max);
            (0..3000).for_each(|n| {
                recent.push(0, &format!("o/a/s{}", n % services), Record::sample("id", "/", 500))
            });
            let kept: usize = recent.0[0].lock().by_cluster.values().map(Ring::len).sum();
            assert!((requests_max / 2..=requests_max).contains(&kept), "{kept} of {services} services");
        }
    }
}
