//! Forwards a request to an instance's sidecar, and to another one where that is allowed.

use super::again::Again;
use super::pool::{Instances, Wanted};
use super::sidecar::Sidecar;
use super::sidecars::{Answer, Sidecars};
use crate::answer::{self, LocalReply};
use crate::body::Body;
use crate::breaker::Permit;
use crate::client::{Attempt, SendError, SendFault, SendTimeouts, timeout_margin};
use crate::headers;
use crate::outgoing::{Outgoing, Tries};
use atoll_model::balance::{Algorithm, WhenAllBad};
use atoll_model::{Hop, Reason};
use atoll_routing::endpoint::State;
use atoll_routing::hashing::key_of;
use atoll_routing::placed::{Endpoint, Endpoints};
use atoll_routing::retry::{MethodClass, Retry};
use atoll_routing::revisions::Among;
use http::{Response, StatusCode};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;

/// Most instances without room that are asked before the region counts as full.
const FULL_MAX: usize = 3;
/// How long an unsent request waits for a connection when no other instance is left.
const RECOVERY: Duration = Duration::from_millis(1500);
/// Interval at which a waiting request checks whether the instance has another sidecar.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// An instance's response.
#[derive(Debug)]
pub struct InstanceResponse {
    /// The response.
    pub response: Response<Body>,
    /// The instance, as `host/instance`.
    pub key: Arc<str>,
}

impl InstanceResponse {
    /// Keeps a permit until the response has ended.
    fn holding(self, permit: Permit) -> Self {
        match permit.counts() {
            true => Self { response: self.response.map(|body| body.holding(permit)), ..self },
            false => self,
        }
    }
}

/// Forwards until an instance has responded, or no further try is allowed. `endpoints` returns the instances known at
/// each try, of which only some may be asked.
///
/// # Errors
/// The answer to give instead, and whether any try may have reached an instance. Without any instance to call, the
/// reason is `no-instance`.
pub async fn forward(
    sidecars: &Sidecars,
    endpoints: impl Fn() -> Option<Arc<Endpoints>>,
    instances: Instances,
    outgoing: &Outgoing,
    tries: &Tries,
) -> Result<InstanceResponse, LocalReply> {
    let hop = sidecars.hop();
    let text = |name| outgoing.head.headers.get(name).and_then(|value| value.to_str().ok());
    let among = match text(headers::REVISIONS) {
        Some(revisions) => Among::Listed(revisions),
        None => outgoing.to.rules.shares.choose(rand::random()),
    };
    let hashed = match outgoing.to.rules.balance.algorithm {
        Algorithm::RingHash | Algorithm::Maglev => key_of(outgoing.head.uri.path()),
        // A service that calls has no client's address: each of its instances is a source.
        Algorithm::Source => text(headers::CLIENT_IP).map_or_else(|| sidecars.number(), key_of),
        _ => 0,
    };
    let client = text(headers::AFFINITY).and_then(|client| client.parse().ok());
    let wanted = Wanted { instances, among, client, hashed };
    let fails = outgoing.to.rules.balance.outlier.when_all_bad == WhenAllBad::Fail;
    let choose = |tried: &[Arc<str>]| {
        let endpoints = endpoints()?;
        let picked = sidecars.pick(&outgoing.to, &endpoints, tried, wanted, rand::random());
        picked.filter(|(_, state)| !fails || *state == State::Healthy)
    };
    let full = LocalReply { hop, reason: Reason::ServiceFull, sent: false };
    let permit = outgoing.to.breaker.admit(outgoing.is_stream()).ok_or(full)?;
    // The second one is held while the request may wait for an instance.
    let mut permits = (permit, None);
    let mut tried: Vec<Arc<str>> = Vec::new();
    let mut last = LocalReply { hop, reason: Reason::NoInstance, sent: false };
    // Whether any try may have reached an instance, which the hop before must know.
    let mut sent_any = false;
    let mut first = true;
    // Instances without room, and whether the request may wait for one by now.
    let (mut full, mut may_wait) = (0, false);
    // A response that another instance was to better.
    let mut poor: Option<InstanceResponse> = None;
    let mut again = Again::of(outgoing);
    while tries.left() > 0 {
        let Some((sidecar, state)) = choose(&tried) else { break };
        let Some(body) = outgoing.body.body() else { break };
        tries.spend(1);
        sidecars.note_asked(state);
        let hedge = again.as_ref().and_then(|again| again.hedge(outgoing));
        let asked = Instant::now();
        let (sidecar, answered) = match hedge {
            None => {
                let answered = ask(hop, &sidecar, outgoing, body, may_wait).await;
                (sidecar, answered)
            }
            Some(after) => {
                let other = || {
                    let asked: Vec<_> = tried.iter().chain([sidecar.key()]).cloned().collect();
                    choose(&asked).map(|(other, _)| other)
                };
                let is_poor = |status| again.as_ref().is_some_and(|again| again.is_on(status));
                let first = (&sidecar, ask(hop, &sidecar, outgoing, body, may_wait), after);
                // Boxed, because few requests need its room.
                let (sidecar, answered, unreached) =
                    Box::pin(ask_both(hop, first, other, is_poor, outgoing, tries)).await;
                if let Some(unreached) = unreached {
                    sidecars.connect_failed(&unreached);
                }
                (sidecar, answered)
            }
        };
        if let Some(said) = said_of(&answered) {
            // A request with a body waits for its client, and a hedged one may have come from either instance.
            let is_timed = hedge.is_none() && outgoing.body.is_empty();
            sidecars.note(&sidecar, said, is_timed.then(|| asked.elapsed()));
        }
        let made = match answered {
            Ok(mut response) => {
                sidecar.answered();
                sidecar.note_utilization(response.headers_mut());
                let status = response.status();
                let wait = again.as_mut().and_then(|again| again.after(status, outgoing, tries));
                let answered = InstanceResponse { response, key: Arc::clone(sidecar.key()) };
                let Some(wait) = wait else {
                    outgoing.body.release();
                    return Ok(answered.holding(permits.0));
                };
                debug!(cluster = %outgoing.to.text, instance = %sidecar.key(), %status, "its route wants another response");
                (poor, sent_any) = (Some(answered), true);
                tried.push(Arc::clone(sidecar.key()));
                if choose(&tried).is_none() {
                    if outgoing.method != MethodClass::Safe {
                        break;
                    }
                    tried.clear();
                }
                tokio::time::sleep(wait).await;
                continue;
            }
            Err(made) => made,
        };
        debug!(cluster = %outgoing.to.text, instance = %sidecar.key(), hop = %made.hop, reason = %made.reason,
               sent = made.sent, "a try failed");
        if is_unconnected(hop, &made) {
            sidecars.connect_failed(&sidecar);
        }
        sent_any |= made.sent;
        last = made;
        tried.push(Arc::clone(sidecar.key()));
        if made.is_full() && !sent_any {
            // It costs next to nothing to ask, and does not use up the tries.
            tries.refund();
            full += 1;
            if full < FULL_MAX && choose(&tried).is_some() {
                continue;
            }
            if may_wait || !outgoing.is_last_resort() {
                break;
            }
            permits.1 = outgoing.to.breaker.wait();
            if permits.1.is_none() {
                last.reason = Reason::ServiceFull;
                break;
            }
            may_wait = true;
            tried.clear();
            continue;
        }
        match outgoing.after(made.reason, sent_any, tries) {
            Retry::Stop(why) => {
                debug!(cluster = %outgoing.to.text, %why, "not tried again");
                break;
            }
            // A stale connection says nothing about the instance. If no other is left, it is called once more.
            Retry::Again { same_too: true } if first && is_stale(hop, &made) => {
                if choose(&tried).is_none() {
                    tried.clear();
                }
            }
            // The request never left. A sidecar that is starting, or hung for a moment, gets it a little later.
            Retry::Again { .. } if !sent_any && is_unconnected(hop, &made) => {
                if choose(&tried).is_none() && recovers(&sidecar, &endpoints).await {
                    tried.retain(|key| key != sidecar.key());
                }
            }
            Retry::Again { .. } => {}
        }
        first = false;
    }
    match poor {
        Some(answered) => Ok(answered.holding(permits.0)),
        None => Err(outgoing.or_client(hop, LocalReply { sent: sent_any, ..last })),
    }
}

/// Waits until a sidecar that could not be connected to accepts a connection, or another one takes its place. Does not
/// wait for an ejected sidecar, whose fault is known to last.
async fn recovers(sidecar: &Sidecar, endpoints: &impl Fn() -> Option<Arc<Endpoints>>) -> bool {
    let is_same =
        |endpoint: &Endpoint| endpoint.key == *sidecar.key() && endpoint.address == sidecar.peer().address();
    let begun = Instant::now();
    while begun.elapsed() < RECOVERY && !sidecar.is_left_out() {
        if sidecar.peer().ready(LOOK_EVERY).await
            || !endpoints().is_some_and(|all| all.all.iter().any(is_same))
        {
            return true;
        }
    }
    false
}

fn is_unconnected(hop: Hop, made: &LocalReply) -> bool {
    made.hop == hop && made.reason == Reason::SidecarUnreachable
}

fn is_stale(hop: Hop, made: &LocalReply) -> bool {
    made.hop == hop && made.reason == Reason::SidecarReset
}

type Answered = Result<Response<Body>, LocalReply>;

/// Waits for the first response, and asks another instance, too, if it takes longer than `after`. The first good
/// response counts, and the other request is cancelled. Also returns an instance that could not be connected to
/// although the other one has responded.
async fn ask_both(
    hop: Hop,
    (sidecar, first, after): (&Rc<Sidecar>, impl Future<Output = Answered>, Duration),
    other: impl Fn() -> Option<Rc<Sidecar>>,
    is_poor: impl Fn(StatusCode) -> bool,
    outgoing: &Outgoing,
    tries: &Tries,
) -> (Rc<Sidecar>, Answered, Option<Rc<Sidecar>>) {
    let mut first = pin!(first);
    if let Ok(answered) = tokio::time::timeout(after, &mut first).await {
        return (Rc::clone(sidecar), answered, None);
    }
    let Some(other) = other().filter(|_| outgoing.may_repeat(tries)) else {
        return (Rc::clone(sidecar), first.await, None);
    };
    tries.spend(1);
    debug!(cluster = %outgoing.to.text, slow = %sidecar.key(), other = %other.key(), "a second instance is asked");
    let mut second = pin!(ask(hop, &other, outgoing, Body::empty(), false));
    let is_good = |answered: &Answered| answered.as_ref().is_ok_and(|response| !is_poor(response.status()));
    let (answered, of, late, of_late) = tokio::select! {
        answered = &mut first => match is_good(&answered) {
            true => return (Rc::clone(sidecar), answered, None),
            false => { let late = rest(second, &answered, after).await; (answered, sidecar, late, &other) }
        },
        answered = &mut second => match is_good(&answered) {
            true => return (Rc::clone(&other), answered, None),
            false => { let late = rest(first, &answered, after).await; (answered, &other, late, sidecar) }
        },
    };
    let Some(late) = late else { return (Rc::clone(of), answered, None) };
    let unreached = |answered: &Answered, of: &Rc<Sidecar>| {
        answered.as_ref().is_err_and(|made| is_unconnected(hop, made)).then(|| Rc::clone(of))
    };
    match is_good(&late) || answered.is_err() {
        true => (Rc::clone(of_late), late, unreached(&answered, of)),
        false => (Rc::clone(of), answered, unreached(&late, of_late)),
    }
}

/// Waits for the other response. If there is a poor one already, not for long: another try may do better.
async fn rest(
    other: impl Future<Output = Answered>,
    answered: &Answered,
    after: Duration,
) -> Option<Answered> {
    match answered {
        Ok(_) => tokio::time::timeout(after, other).await.ok(),
        Err(_) => Some(other.await),
    }
}

/// What an answer says about the instance; `None` if nothing.
fn said_of(answered: &Answered) -> Option<Answer> {
    match answered {
        Ok(response) => Some(match response.status().as_u16() {
            502..=504 => Answer::Unavailable,
            500.. => Answer::Error,
            _ => Answer::Good,
        }),
        Err(made) => match made.reason {
            reason if reason.blames_instance() => Some(Answer::Unavailable),
            Reason::InstanceHeadTooLarge => Some(Answer::Error),
            _ => None,
        },
    }
}

async fn ask(
    hop: Hop,
    sidecar: &Rc<Sidecar>,
    outgoing: &Outgoing,
    body: Body,
    may_wait: bool,
) -> Result<Response<Body>, LocalReply> {
    let is_last_resort = may_wait && outgoing.is_last_resort();
    let attempt = Attempt { is_last_resort, ..Attempt::new(&outgoing.head, body) };
    let timeouts =
        SendTimeouts { head: outgoing.limits.response() + timeout_margin::TO_SIDECAR, body_idle: None };
    match sidecar.peer().forward(attempt, timeouts, &outgoing.interim).await {
        Err(error) => Err(lost_on_the_way(hop, &error)),
        Ok(response) => match answer::read_internal(response.headers()) {
            None => Ok(response),
            Some(made) => Err(made),
        },
    }
}

fn lost_on_the_way(hop: Hop, error: &SendError) -> LocalReply {
    let reason = match error.fault {
        SendFault::Connect | SendFault::ConnectTimeout => Reason::SidecarUnreachable,
        SendFault::Refused | SendFault::Reset | SendFault::Protocol => Reason::SidecarReset,
        SendFault::Full => Reason::InstanceFull,
        SendFault::Timeout => Reason::InstanceTimeout,
        SendFault::Client => Reason::ClientGone,
    };
    LocalReply { hop, reason, sent: error.sent }
}
