//! One attempt to reach a cluster through a gateway.

use crate::forward::request::UpstreamRequest;
use crate::http::answer::{self, LocalReply};
use crate::http::body::Body;
use crate::http::client::{Attempt, Failover, MeshPeer, SendError, SendFault, SendTimeouts};
use crate::http::headers;
use atoll_model::{Hop, Reason};
use http::Response;
use http::header::HeaderMap;
use std::time::Duration;

/// An attempt that got no response of an instance.
#[derive(Debug, Clone, Copy)]
pub struct FailedAttempt {
    /// What a hop has answered instead.
    pub answer: LocalReply,
    /// Number of tries that it took from the request's budget.
    pub tries: u8,
}

/// Sends the request to one gateway. `own` is the calling hop. `margin` is added to the instance's
/// response timeout for the way there.
///
/// # Errors
/// When no instance has responded.
pub async fn ask_gateway(
    own: Hop,
    margin: Duration,
    outgoing: &UpstreamRequest,
    body: Body,
    tries_left: u8,
    gateway: &MeshPeer,
    failover: Failover<'_>,
) -> Result<Response<Body>, FailedAttempt> {
    let attempt = Attempt {
        head: &outgoing.head,
        body,
        tries: Some(tries_left),
        is_last_resort: outgoing.is_last_resort(),
        failover,
    };
    let timeouts = SendTimeouts { head: outgoing.limits.response() + margin, body_idle: None };
    match gateway.forward(attempt, timeouts, &outgoing.interim).await {
        Err(error) => Err(unanswered(own, &error)),
        Ok(response) => match answer::read_internal(response.headers()) {
            None => Ok(response),
            Some(answer) => Err(FailedAttempt { answer, tries: tries_used(response.headers(), tries_left) }),
        },
    }
}

fn unanswered(own: Hop, error: &SendError) -> FailedAttempt {
    let reason = match error.fault {
        SendFault::Connect
        | SendFault::ConnectTimeout
        | SendFault::Refused
        | SendFault::Reset
        | SendFault::Protocol => Reason::TunnelLost,
        SendFault::Full => Reason::GatewayFull,
        SendFault::Timeout => Reason::GatewayTimeout,
        SendFault::Client => Reason::ClientGone,
    };
    // The gateway may have used more tries, but can't report them any more.
    let answer = LocalReply { hop: own, reason, sent: error.sent };
    FailedAttempt { answer, tries: u8::from(error.sent) }
}

/// Number of tries that a response reports as used; one if it reports none.
pub(super) fn tries_used(fields: &HeaderMap, tries_left: u8) -> u8 {
    let used = fields.get(headers::TRIES_USED).and_then(|value| value.to_str().ok());
    used.and_then(|used| used.parse().ok()).unwrap_or(1).min(tries_left)
}
