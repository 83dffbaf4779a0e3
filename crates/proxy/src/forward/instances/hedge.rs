//! Hedging: sends a slow request to a second instance, too.

use super::pool::member::{AttemptResult, Member, Peer};
use crate::forward::request::{AttemptCounter, UpstreamRequest};
use crate::http::body::Body;
use crate::http::client::Failover;
use atoll_model::Hop;
use http::StatusCode;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tracing::debug;

/// Waits for the first response, and asks another instance, too, if it takes longer than `after`. The first good
/// response counts, and the other request is cancelled. Also returns an instance that could not be connected to
/// although the other one has responded.
pub(super) async fn race<P: Peer>(
    hop: Hop,
    (member, first, after): (&Rc<Member<P>>, impl Future<Output = AttemptResult>, Duration),
    other: impl Fn() -> Option<Rc<Member<P>>>,
    is_retriable: impl Fn(StatusCode) -> bool,
    outgoing: &UpstreamRequest,
    tries: &AttemptCounter,
) -> (Rc<Member<P>>, AttemptResult, Option<Rc<Member<P>>>) {
    let mut first = pin!(first);
    if let Ok(answered) = tokio::time::timeout(after, &mut first).await {
        return (Rc::clone(member), answered, None);
    }
    let Some(other) = other().filter(|_| outgoing.may_repeat(tries)) else {
        return (Rc::clone(member), first.await, None);
    };
    tries.spend(1);
    debug!(cluster = %outgoing.to.text, slow = %member.key, other = %other.key, "a second instance is asked");
    let mut second = pin!(other.peer.send(hop, outgoing, Body::empty(), false, Failover::ALWAYS));
    let is_good =
        |answered: &AttemptResult| answered.as_ref().is_ok_and(|response| !is_retriable(response.status()));
    let (answered, of, late, of_late) = tokio::select! {
        answered = &mut first => match is_good(&answered) {
            true => return (Rc::clone(member), answered, None),
            false => { let late = other_response(second, &answered, after).await; (answered, member, late, &other) }
        },
        answered = &mut second => match is_good(&answered) {
            true => return (Rc::clone(&other), answered, None),
            false => { let late = other_response(first, &answered, after).await; (answered, &other, late, member) }
        },
    };
    let Some(late) = late else { return (Rc::clone(of), answered, None) };
    let unreached = |answered: &AttemptResult, of: &Rc<Member<P>>| {
        answered.as_ref().is_err_and(|reply| P::is_unconnected(hop, reply)).then(|| Rc::clone(of))
    };
    match is_good(&late) || answered.is_err() {
        true => (Rc::clone(of_late), late, unreached(&answered, of)),
        false => (Rc::clone(of), answered, unreached(&late, of_late)),
    }
}

/// Waits for the other response. If there is a retriable one already, not for long: another try may do better.
async fn other_response(
    other: impl Future<Output = AttemptResult>,
    answered: &AttemptResult,
    after: Duration,
) -> Option<AttemptResult> {
    match answered {
        Ok(_) => tokio::time::timeout(after, other).await.ok(),
        Err(_) => Some(other.await),
    }
}
