//! What a request's attempts through tunnels say about where its time went.

use crate::http::answer::LocalReply;
use atoll_model::RegionName;
use atoll_stats::diagnosis::Place;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The attempts of one request.
#[derive(Debug, Clone, Default)]
pub struct AttemptLog {
    /// The region that was asked last.
    pub region: Option<RegionName>,
    /// The region through which that attempt went, if its tunnel was relayed.
    pub relay: Option<RegionName>,
    /// How long the attempt took that got a response.
    pub answered: Option<Duration>,
    /// Whether the request found no open tunnel to any region of its service.
    pub found_no_tunnel: bool,
    /// The service to which an instance has had the request replayed.
    pub replay_target: Option<Arc<str>>,
    /// The time of failed attempts, with the place that has caused most of it.
    lost: Option<(Place, Duration)>,
    /// When the attempt began that is under way.
    open: Option<Instant>,
}

impl AttemptLog {
    pub(crate) fn begin(&mut self, region: &RegionName, relay: Option<&RegionName>, now: Instant) {
        (self.region, self.relay, self.open) = (Some(region.clone()), relay.cloned(), Some(now));
    }

    pub(crate) fn succeed(&mut self, now: Instant) {
        self.answered = self.open.take().map(|since| now - since);
    }

    /// Notes that the response asks for a replay. The time for it was the first instance's.
    pub fn replay(&mut self, target: &Arc<str>) {
        if let Some(time) = self.answered.take() {
            self.lose(Place::Instance, time);
        }
        self.replay_target = Some(Arc::clone(target));
    }

    pub(crate) fn fail(&mut self, answer: LocalReply) {
        if let Some(since) = self.open.take() {
            self.lose(Place::blamed(answer.hop, answer.reason), since.elapsed());
        }
    }

    pub(crate) fn lose(&mut self, place: Place, time: Duration) {
        let (earlier, before) = self.lost.unwrap_or((place, Duration::ZERO));
        self.lost = Some((if time >= before { place } else { earlier }, before + time));
    }

    /// Whether an attempt still waits for its response. It is not among those counted yet.
    #[must_use]
    pub const fn has_open_attempt(&self) -> bool {
        self.open.is_some()
    }

    /// The time that brought no response, once the request waits no more. An attempt that is still open counts for the
    /// instance: a tunnel or a gateway that stalls is cut by its pings.
    pub fn lost(&mut self) -> Option<(Place, Duration)> {
        if let Some(since) = self.open.take() {
            self.lose(Place::Instance, since.elapsed());
        }
        self.lost
    }
}
