//! Counts the instance's successes and failures, by which control judges a release.

use atoll_proxy::forward::counts::{COHORTS, Counts};
use atoll_proxy::{Body, ByteCount, Side};
use atoll_wire::stats::CohortStats;
use std::rc::Rc;
use std::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    all: Counts,
    /// The part of `all` from each cohort of clients.
    cohorts: [Counts; COHORTS],
}

impl Outcomes {
    pub(crate) const fn all(&self) -> &Counts {
        &self.all
    }

    /// The counts of each cohort of clients that has had requests.
    pub(crate) fn cohorts(&self) -> Vec<CohortStats> {
        let stats = (0..).zip(&self.cohorts).map(|(cohort, counts)| CohortStats {
            cohort,
            failures: counts.failures(),
            latency: counts.latency(),
        });
        stats.filter(|stats| !stats.latency.is_empty()).collect()
    }

    /// Counts a request without what its client has done: the time that the body took to arrive, and the failure of a
    /// request that was broken off.
    pub(super) fn count(
        &self,
        started: Instant,
        failed: bool,
        cohort: Option<usize>,
        upload: Option<&ByteCount>,
    ) {
        if failed && upload.is_some_and(|upload| upload.failed().is_some()) {
            return;
        }
        let took = started.elapsed().saturating_sub(upload.map(ByteCount::starved_for).unwrap_or_default());
        self.update(cohort, |counts| counts.answered(took, failed));
    }

    /// Counts a successful response as a failure after all, if the instance does not finish its body.
    pub(super) fn watch(self: &Rc<Self>, body: &mut Body, cohort: Option<usize>, upload: Option<ByteCount>) {
        let guard = BodyGuard { outcomes: Rc::clone(self), cohort, upload, download: body.counted() };
        *body = std::mem::take(body).holding(guard);
    }

    fn update(&self, cohort: Option<usize>, change: impl Fn(&Counts)) {
        change(&self.all);
        if let Some(counts) = cohort.and_then(|cohort| self.cohorts.get(cohort)) {
            change(counts);
        }
    }
}

struct BodyGuard {
    outcomes: Rc<Outcomes>,
    cohort: Option<usize>,
    upload: Option<ByteCount>,
    download: ByteCount,
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        // While the client still sends, as on a WebSocket, it may be the cause.
        if self.download.failed() == Some(Side::Upstream) && self.upload.as_ref().is_none_or(ByteCount::ended)
        {
            self.outcomes.update(self.cohort, Counts::broke_off);
        }
    }
}
