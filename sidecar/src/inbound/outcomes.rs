//! Counts the instance's successes and failures, by which control judges a release.

use atoll_proxy::forward::counts::{COHORTS, Counts};
use atoll_proxy::http::headers::HOPS;
use atoll_proxy::{Body, ByteCount, Side};
use atoll_wire::stats::CohortStats;
use http::Response;
use http::header::CONTENT_TYPE;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A caller that leaves after waiting this long has given up on the instance. Many clients wait for 5 s.
const HANG: Duration = Duration::from_secs(4);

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
            abandoned: counts.abandoned(),
            latency: counts.latency(),
        });
        stats.filter(|stats| !stats.latency.is_empty()).collect()
    }

    fn update(&self, cohort: Option<usize>, change: impl Fn(&Counts)) {
        change(&self.all);
        if let Some(counts) = cohort.and_then(|cohort| self.cohorts.get(cohort)) {
            change(counts);
        }
    }
}

/// A request until it has a result. It is dropped before that if its caller leaves.
pub(super) struct PendingRequest<'a> {
    /// `None` once it is counted.
    pub outcomes: Option<&'a Rc<Outcomes>>,
    pub started: Instant,
    pub cohort: Option<usize>,
    pub upload: Option<ByteCount>,
    /// The service's `timeout.total`, which the first hop enforces by leaving.
    pub total_ms: Option<u64>,
}

impl PendingRequest<'_> {
    /// The time so far, without that which the client's body took to arrive.
    fn wait(&self) -> Duration {
        self.started
            .elapsed()
            .saturating_sub(self.upload.as_ref().map(ByteCount::starved_for).unwrap_or_default())
    }

    /// A little less than the deadline, whose clock has started at an earlier hop.
    fn deadline(&self) -> Duration {
        self.total_ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms) * 3 / 4)
    }

    pub(super) fn fail(&mut self) {
        self.end(Counts::broke_off);
    }

    /// Counts the request with this outcome, unless the client has broken its body off.
    fn end(&mut self, outcome: fn(&Counts)) {
        let is_whole = self.upload.as_ref().is_none_or(|upload| upload.failed().is_none());
        if let Some(outcomes) = self.outcomes.take().filter(|_| is_whole) {
            outcomes.update(self.cohort, |counts| counts.answered(self.wait(), false));
            outcomes.update(self.cohort, outcome);
        }
    }

    /// Counts a response. It becomes a failure later if the instance does not finish its body.
    pub(super) fn respond(&mut self, response: &mut Response<Body>) {
        if response.status().is_server_error() {
            return self.fail();
        }
        let Some(outcomes) = self.outcomes.take() else { return };
        outcomes.update(self.cohort, |counts| counts.answered(self.wait(), false));
        // Byte streams and datagrams have no timings, and may end with a reset.
        if response.body().is_buffered()
            || !response.status().is_success()
            || !response.headers().contains_key(HOPS)
        {
            return;
        }
        // Only its client ends a stream of events.
        let content_type = response.headers().get(CONTENT_TYPE);
        let is_endless = content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
        let stall = if is_endless { Duration::MAX } else { HANG };
        let guard = BodyGuard {
            outcomes: Rc::clone(outcomes),
            cohort: self.cohort,
            stall: stall.min(self.deadline()),
            upload: self.upload.take(),
            download: response.body_mut().counted(),
        };
        *response.body_mut() = std::mem::take(response.body_mut()).holding(guard);
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if self.outcomes.is_some() && self.wait() >= HANG.min(self.deadline()) {
            self.end(Counts::abandon);
        }
    }
}

struct BodyGuard {
    outcomes: Rc<Outcomes>,
    cohort: Option<usize>,
    /// A caller that has waited this long for the instance has left because of it.
    stall: Duration,
    upload: Option<ByteCount>,
    download: ByteCount,
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        // While the client still sends, as on a WebSocket, it may be the cause.
        if self.upload.as_ref().is_some_and(|upload| !upload.ended()) {
            return;
        }
        if self.download.failed() == Some(Side::Upstream) {
            self.outcomes.update(self.cohort, Counts::broke_off);
        } else if !self.download.ended() && self.download.starved_for() >= self.stall {
            self.outcomes.update(self.cohort, Counts::abandon);
        }
    }
}
