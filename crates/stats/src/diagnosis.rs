//! Says where the problem of a request is, or that of many.

mod summary;
mod times;

pub use summary::{HopSummary, Summary};
pub use times::{EdgeTimings, HopTimes};

use atoll_model::{Hop, Reason};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const COLLAPSING: &str =
    " Its time at the edge was a wait for another request for the same URL (request collapsing).";
const COLLAPSING_ADVICE: &str = "If this URL's responses are personal, give it a `[[host.cache]]` rule with `off = true`: nobody waits then.";

/// A request has stalled if its caller leaves after this wait.
pub const CANCELLED_STALL: Duration = Duration::from_millis(100);

/// A part of a request's way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// The client and its network.
    Client,
    Edge,
    /// The line between the edge and the region.
    Tunnel,
    /// The gateway, and the region's network behind it.
    Gateway,
    Sidecar,
    Instance,
}

impl Place {
    /// In the order in which a request passes them.
    pub const ALL: [Self; 6] =
        [Self::Client, Self::Edge, Self::Tunnel, Self::Gateway, Self::Sidecar, Self::Instance];

    /// The place that has failed. That is often the one behind the hop that reports it.
    #[must_use]
    pub const fn blamed(hop: Hop, reason: Reason) -> Self {
        use Reason::*;
        match (reason, hop) {
            (
                BadRequest | HeadTooLarge | UriTooLong | BodyTooLarge | MethodRefused | RequestTimeout
                | AmbiguousPath | Misdirected | NotCached | ClientGone,
                _,
            ) => Self::Client,
            (TunnelLost | GatewayTimeout, _) => Self::Tunnel,
            (GatewayFull, _) => Self::Gateway,
            (SidecarUnreachable | SidecarReset, _) => Self::Sidecar,
            (
                NoRegion | NoInstance | FetchFailed | InstanceHeadTooLarge | IdleTimeout | DeadlineExceeded
                | InstanceFull | ServiceFull | PortClosed | PortPrivate,
                _,
            ) => Self::Instance,
            _ if reason.blames_instance() => Self::Instance,
            (_, Hop::Edge) => Self::Edge,
            (_, Hop::Gateway) => Self::Gateway,
            (_, Hop::Sidecar) => Self::Sidecar,
        }
    }

    const fn phrase(self) -> &'static str {
        match self {
            Self::Client => "at the client or in its network",
            Self::Edge => "at the edge",
            Self::Tunnel => "in the tunnel to the region",
            Self::Gateway => "at the gateway",
            Self::Sidecar => "at the sidecar",
            Self::Instance => "at the instance",
        }
    }

    /// What to do if requests spend their time here.
    const fn advice(self) -> &'static str {
        match self {
            Self::Client => "The client sent or read slowly. Smaller bodies help, or an edge nearer to it.",
            Self::Edge => {
                "Look for a route with a delay and for protections that wait, such as forward auth, with \
                 `atoll explain URL`. An operator sees a busy edge in `atoll top`."
            }
            Self::Tunnel => {
                "The region is far away, the line loses packets, or the gateway stalls. `atoll explain URL` shows round trips, and why nearer regions lost."
            }
            Self::Gateway => {
                "The gateway tried several instances because one hung or failed, or waited for a host or a sidecar \
                 that stalls. Look at `atoll instances`; an operator can run `atoll doctor`."
            }
            Self::Sidecar => {
                "Requests waited for an instance that was asleep or at its limit. Raise `concurrency`, or add instances with `atoll scale`."
            }
            Self::Instance => {
                "The app, or something that it calls, is slow. `atoll endpoints` shows which paths are, `atoll top` the instances' load."
            }
        }
    }
}

/// How a request has ended.
#[derive(Debug, Clone, Copy)]
pub struct Outcome {
    /// The status of the response; 499 if the client did not wait for one.
    pub status: u16,
    /// Why the platform answered itself, or why the body broke off, with the place that is to blame.
    pub reason: Option<(Place, Reason)>,
    /// Whether a route of the app made the response at the edge.
    pub is_from_route: bool,
    /// Whether it waited for another request for the same URL, and was then forwarded itself.
    pub has_waited_in_vain: bool,
    /// Where its time went.
    pub times: HopTimes,
    /// The time from which the service's requests are slow.
    pub slow: Duration,
}

/// Where a problem is, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Verdict {
    /// Null if there is no problem.
    pub hop: Option<Place>,
    pub summary: String,
    pub advice: Option<String>,
}

impl Outcome {
    /// Where the request has failed. Refusals with a status below 500 are no failures.
    #[must_use]
    pub fn failed_at(&self) -> Option<Place> {
        match self.reason {
            Some((place, reason)) if reason.status() >= 500 => Some(place),
            _ if self.status < 500 => None,
            _ => Some(if self.is_from_route { Place::Edge } else { Place::Instance }),
        }
    }

    /// Where the request has spent most of its time, if it was slow.
    #[must_use]
    pub fn slow_at(&self) -> Option<Place> {
        (self.times.total() >= self.slow).then(|| self.times.longest().0)
    }

    /// Whether somebody may come to ask about the request.
    #[must_use]
    pub fn is_problem(&self) -> bool {
        self.failed_at().is_some() || self.slow_at().is_some()
    }

    /// Describes the outcome for people.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let at = |place, summary, advice: &str| Verdict {
            hop: Some(place),
            summary,
            advice: Some(advice.to_owned()),
        };
        let (status, total_ms) = (self.status, self.times.total().as_millis());
        let is_gone = matches!(self.reason, Some((_, Reason::ClientGone)));
        // A client that gives up on a slow request is not to blame.
        let has_stalled =
            is_gone && status == Reason::ClientGone.status() && self.times.total() >= CANCELLED_STALL;
        let reason = self.reason.filter(|_| !(has_stalled || is_gone && self.is_problem()));
        let slow_at = self.slow_at().or_else(|| has_stalled.then(|| self.times.longest().0));
        match (reason, self.failed_at(), slow_at) {
            (Some((Place::Tunnel, Reason::NoRegion)), ..) => {
                let summary = "The edge reaches none of the service's regions.".to_owned();
                at(
                    Place::Tunnel,
                    summary,
                    "An operator can run `atoll doctor`. An app in two regions outlives the loss of one.",
                )
            }
            (Some((place, reason)), ..) => {
                at(place, reason.text().to_owned(), &format!("`atoll help {reason}` says what to do."))
            }
            (_, Some(Place::Edge), _) => at(
                Place::Edge,
                format!("A route of the app answered with {status}."),
                "Look at `respond` and `fault` in the app's routes.",
            ),
            (_, Some(place), _) => {
                at(place, format!("The app answered with {status}."), "`atoll logs` shows what it wrote.")
            }
            (_, _, Some(place)) => {
                let (there_ms, phrase) = (self.times.longest().1.as_millis(), place.phrase());
                let start = if is_gone { "The client gave up after" } else { "The request took" };
                let mut summary = format!("{start} {total_ms} ms, {there_ms} of them {phrase}.");
                if self.has_waited_in_vain {
                    summary.push_str(COLLAPSING);
                }
                let is_cause = self.has_waited_in_vain && place == Place::Edge;
                at(place, summary, if is_cause { COLLAPSING_ADVICE } else { place.advice() })
            }
            _ => Verdict {
                hop: None,
                summary: format!("No hop failed or was slow: the client got {status}."),
                advice: None,
            },
        }
    }
}

/// A request of the last minutes.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RecentRequest {
    /// Its `X-Request-Id`.
    pub id: String,
    /// When it arrived, ms since 1970.
    pub at_ms: u64,
    pub edge: String,
    pub site: String,
    /// Empty if no app has the host.
    pub app: String,
    pub service: Option<String>,
    pub route: Option<String>,
    pub method: String,
    pub host: String,
    /// Without the query.
    pub path: String,
    pub protocol: String,
    /// The client's address.
    pub client: String,
    pub status: u16,
    /// The reason code, if the platform answered itself or the body broke off.
    pub reason: Option<String>,
    /// What the cache did, as in the access log.
    pub cache: Option<String>,
    /// The region that was asked last.
    pub region: Option<String>,
    pub instance: Option<String>,
    pub revision: Option<String>,
    /// All attempts: the first, retries, hedges and those of a replay.
    pub tries: u8,
    /// The `app/service` to which the first instance has had it replayed. `instance` is then that service's.
    #[serde(default)]
    pub replay: Option<String>,
    /// The region whose gateway relayed the last attempt, because the direct link was down or slower.
    #[serde(default)]
    pub relay: Option<String>,
    pub trace_id: Option<String>,
    /// Until the end of the response. Unlike `hops`, this includes the time in which the app streams its body.
    pub duration_ms: f64,
    pub hops: Vec<HopTime>,
    pub verdict: Verdict,
}

/// The time that a request has spent at one place, without the places behind it.
#[derive(Debug, Clone, Serialize, Deserialize, utoipa::ToSchema)]
pub struct HopTime {
    pub hop: Place,
    pub ms: f64,
}

#[cfg(test)]
mod tests;
