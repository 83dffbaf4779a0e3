//! Counts the instance's successes, failures and stalls, by which control judges a release.

use atoll_proxy::forward::counts::{COHORTS, Counts};
use atoll_proxy::http::headers::HOPS;
use atoll_proxy::{Body, ByteCount, Side};
use atoll_stats::diagnosis::CANCELLED_STALL;
use atoll_wire::stats::CohortStats;
use http::Response;
use http::header::CONTENT_TYPE;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A request has stalled once it has waited this long for the instance.
const STALL: Duration = Duration::from_secs(10);
/// Stalls are counted by a hash of their path, so that long polls don't hide another URL's hang.
const PATH_BUCKETS: usize = 31;

#[derive(Debug, Default)]
pub(crate) struct OutcomeCounts {
    pub responses: Counts,
    stalls: [Cell<u64>; PATH_BUCKETS],
}

impl OutcomeCounts {
    pub(crate) fn stalls(&self) -> Vec<u64> {
        self.stalls.iter().map(Cell::get).collect()
    }
}

/// Hashes the first three segments without digits; those with digits are mostly ids. Control compares the buckets of
/// different versions, so this must not change.
pub(super) fn path_bucket(path: &str) -> usize {
    let segments = path.as_bytes().split(|byte| *byte == b'/').skip(1);
    let bytes = segments.filter(|segment| !segment.iter().any(u8::is_ascii_digit)).take(3).flatten();
    bytes.fold(0_u32, |hash, byte| hash.wrapping_mul(131).wrapping_add((*byte).into())) as usize
        % PATH_BUCKETS
}

#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    pub all: OutcomeCounts,
    /// The part of `all` from each cohort of clients.
    cohorts: [OutcomeCounts; COHORTS],
    /// The limits of the sidecar's connections and streams bound it.
    requests: RefCell<Slab<RequestState>>,
}

#[derive(Debug)]
pub(super) struct RequestState {
    pub started: Instant,
    pub cohort: Option<usize>,
    pub upload: Option<ByteCount>,
    /// The response's body, once its head has arrived.
    pub download: Option<ByteCount>,
    pub path_bucket: usize,
    /// False once it has stalled, or if waiting is its purpose.
    pub may_stall: bool,
    /// Whether it carries a TCP connection.
    pub is_byte_stream: bool,
}

impl RequestState {
    /// The wait for the response's head without that for the client's body, or else the wait for the response's body.
    fn wait(&self) -> Duration {
        match &self.download {
            None => self
                .started
                .elapsed()
                .saturating_sub(self.upload.as_ref().map(ByteCount::starved_for).unwrap_or_default()),
            Some(download) if download.ended() || self.is_uploading() => Duration::ZERO,
            Some(download) => download.starved_for(),
        }
    }

    /// Whether the instance has not finished its response.
    fn has_broken_off(&self) -> bool {
        let Some(download) = &self.download else { return false };
        let has_failed = download.failed() == Some(Side::Upstream);
        if !self.is_byte_stream {
            return has_failed && !self.is_uploading();
        }
        // A connection may end in any way once it has had a reply, or has lasted: not every protocol has replies.
        let is_request_open =
            self.is_uploading() && self.upload.as_ref().is_some_and(|upload| upload.bytes() > 0);
        download.bytes() == 0
            && self.upload.as_ref().is_none_or(|upload| upload.failed().is_none())
            && (has_failed || (download.ended() && is_request_open))
            && self.started.elapsed() < STALL
    }

    /// While the client still sends, as on a WebSocket, it may be the cause of a wait or a reset.
    fn is_uploading(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.ended())
    }
}

impl Outcomes {
    /// The counts of each cohort of clients that has had requests.
    pub(crate) fn cohorts(&self) -> Vec<CohortStats> {
        let stats = (0..).zip(&self.cohorts).map(|(cohort, counts)| CohortStats {
            cohort,
            failures: counts.responses.failures(),
            stalls: counts.stalls(),
            latency: counts.responses.latency(),
        });
        stats
            .filter(|stats| !stats.latency.is_empty() || stats.stalls.iter().any(|count| *count > 0))
            .collect()
    }

    pub(super) fn begin(self: &Rc<Self>, request: RequestState) -> PendingRequest {
        PendingRequest { key: self.requests.borrow_mut().insert(request), outcomes: Rc::clone(self) }
    }

    /// Counts the stalls of requests whose callers still wait.
    pub(super) fn count_stalls(&self) {
        self.requests.borrow_mut().iter_mut().for_each(|(_, request)| self.count_stall(request, STALL));
    }

    fn count_stall(&self, request: &mut RequestState, wait_min: Duration) {
        if request.may_stall && request.wait() >= wait_min {
            request.may_stall = false;
            self.update(request, |counts| counts.stalls[request.path_bucket].update(|count| count + 1));
        }
    }

    fn update(&self, request: &RequestState, change: impl Fn(&OutcomeCounts)) {
        change(&self.all);
        if let Some(counts) = request.cohort.and_then(|cohort| self.cohorts.get(cohort)) {
            change(counts);
        }
    }
}

/// A request until its response has ended. It is dropped before that if its caller leaves.
pub(super) struct PendingRequest {
    outcomes: Rc<Outcomes>,
    key: usize,
}

impl PendingRequest {
    /// Ends a request that says nothing about the instance.
    pub(super) fn ignore(self) {
        self.outcomes.requests.borrow_mut()[self.key].may_stall = false;
    }

    /// Counts a failure, unless the client has broken its request off.
    pub(super) fn fail(self) {
        let request = &mut self.outcomes.requests.borrow_mut()[self.key];
        request.may_stall = false;
        if request.upload.as_ref().is_none_or(|upload| upload.failed().is_none()) {
            self.outcomes.update(request, |counts| counts.responses.answered(request.wait(), true));
        }
    }

    /// Counts a response. It becomes a failure later if the instance does not finish its body.
    pub(super) fn respond(self, response: &mut Response<Body>) {
        if response.status().is_server_error() {
            return self.fail();
        }
        let mut requests = self.outcomes.requests.borrow_mut();
        let request = &mut requests[self.key];
        self.outcomes.update(request, |counts| counts.responses.answered(request.wait(), false));
        request.may_stall &= !request.is_byte_stream;
        // Datagrams have no timings, and their flows may end with a reset.
        if response.body().is_buffered()
            || !response.status().is_success()
            || !(request.is_byte_stream || response.headers().contains_key(HOPS))
        {
            request.may_stall = false;
            return;
        }
        let content_type = response.headers().get(CONTENT_TYPE);
        request.may_stall &=
            !content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
        request.download = Some(response.body_mut().counted());
        drop(requests);
        *response.body_mut() = std::mem::take(response.body_mut()).holding(self);
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let mut request = self.outcomes.requests.borrow_mut().remove(self.key);
        if request.has_broken_off() {
            self.outcomes.update(&request, |counts| counts.responses.broke_off());
        } else {
            self.outcomes.count_stall(&mut request, CANCELLED_STALL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_do_not_change_a_path_s_bucket() {
        assert_eq!(path_bucket("/v1/rooms/17/poll"), path_bucket("/v1/rooms/4f1c/poll"));
        assert_ne!(path_bucket("/v1/rooms/17/poll"), path_bucket("/v1/rooms/17/members"));
    }
}
