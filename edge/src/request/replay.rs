//! Sends a request once more, to the region, instance or service that its first instance names (decision 89).

use super::buffer::BufferPermit;
use super::edge_reply;
use crate::state::Worker;
use crate::state::views::Cluster;
use atoll_model::{Hop, InstanceSelector, Reason, RegionName};
use atoll_process::clock::unix_ms;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, UpstreamRequest};
use atoll_routing::authorize::{AuthorizationPolicy, Caller, Operation, authorize};
use atoll_routing::path::normalize;
use atoll_routing::replay::ReplayDirective;
use atoll_stats::CountedRequest;
use http::header::{HeaderMap, HeaderName, HeaderValue, IF_MODIFIED_SINCE, IF_NONE_MATCH};
use http::{Response, request};
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

const BODY_BYTES_MAX: usize = 1 << 20;
const FLY_REPLAY: HeaderName = HeaderName::from_static("fly-replay");
const FLY_REPLAY_SOURCE: HeaderName = HeaderName::from_static("fly-replay-src");

/// Keeps the body until the response begins. It still streams to the instance meanwhile.
#[inline]
pub(super) fn keep_body(worker: &Worker, cluster: &Cluster, outgoing: &UpstreamRequest) {
    let reserve = || BufferPermit::new(&worker.kept_for_replay, cluster.to.name.org.as_str());
    outgoing.body.keep_for_rewind(BODY_BYTES_MAX, reserve);
}

/// The field by which a response asks for a replay.
#[inline]
pub(super) fn directive_of(fields: &HeaderMap) -> Option<&HeaderValue> {
    fields.get(headers::REPLAY).or_else(|| fields.get(FLY_REPLAY))
}

/// Carries out the directive of `response`, and returns the target's response.
pub(super) async fn replay(
    worker: &Worker,
    source: &Cluster,
    first: &UpstreamRequest,
    response: Response<Body>,
    tries: &AttemptCounter,
) -> Result<Response<Body>, LocalReply> {
    worker.shared.observe.routes.replays.inc();
    let asked = response.into_parts().0.headers;
    let replayed = async {
        let directive = directive_of(&asked).and_then(|value| value.to_str().ok()?.parse().ok());
        let directive: ReplayDirective = directive.ok_or(edge_reply(Reason::ReplayInvalid))?;
        let target = target_of(worker, source, &directive, &first.head).map_err(edge_reply)?;
        let mut head = head_for(&target, source, first.head.clone());
        describe_source(source, &asked, &directive, &mut head.headers);
        let outgoing =
            UpstreamRequest::new(head, body_of(first)?, Arc::clone(&target.to), first.interim.clone());
        tries.remote.borrow_mut().replay(&target.to.text);
        let started = Instant::now();
        let response = send(worker, &target, outgoing, directive.candidates(&target.regions), tries).await;
        if target.to.name != source.to.name {
            let region = tries.remote.borrow().region.clone();
            let request = CountedRequest {
                cluster: &target.to.text,
                region: region.as_ref().map_or("", RegionName::as_str),
                route: "",
                method: first.head.method.as_str(),
                path: first.head.uri.path(),
                status: response
                    .as_ref()
                    .map_or_else(|reply| reply.reason.status(), |done| done.status().as_u16()),
                is_from_app: response.is_ok(),
                is_cache_hit: false,
                is_edge_error: false,
                track: None,
                took: started.elapsed(),
            };
            // `[[allow]]` treats it as a call, so it must show as one.
            worker.recorder.count_call(&source.to.text, &request);
        }
        let response = response?;
        if directive_of(response.headers()).is_some() {
            return Err(edge_reply(Reason::ReplayLoop));
        }
        Ok(response)
    };
    // The first instance has had the request, whatever has failed since.
    replayed.await.map_err(|reply| LocalReply { sent: true, ..reply })
}

/// Finds the service. A replay passes none of its domains' protections, so it is allowed only where a call would be.
fn target_of(
    worker: &Worker,
    source: &Cluster,
    directive: &ReplayDirective,
    head: &request::Parts,
) -> Result<Arc<Cluster>, Reason> {
    // Somebody else may run it.
    if source.is_external {
        return Err(Reason::ReplayDenied);
    }
    let name = directive.cluster(&source.to.name);
    let target = worker.shared.views.load().clusters.get(&name.to_string()).cloned();
    let target = target.filter(|target| target.site.is_none()).ok_or(Reason::ReplayUnknownTarget)?;
    if name == source.to.name {
        return Ok(target);
    }
    let policy =
        atoll_wire::allow_rules(&target.allow).ok().map(|rules| AuthorizationPolicy::new(name, true, &rules));
    let path = normalize(head.uri.path()).ok();
    let operation = Operation::Http { method: head.method.as_str(), path: path.as_ref() };
    let may_call = authorize(policy.as_ref(), Caller::Service(&source.to.name), operation).is_ok();
    if may_call && target.is_public { Ok(target) } else { Err(Reason::ReplayDenied) }
}

fn body_of(first: &UpstreamRequest) -> Result<Body, LocalReply> {
    if first.body.bytes_min() > BODY_BYTES_MAX as u64 {
        return Err(edge_reply(Reason::ReplayTooLarge));
    }
    first.body.rewind().ok_or_else(|| first.or_client(Hop::Edge, edge_reply(Reason::EdgeFull)))
}

fn head_for(target: &Cluster, source: &Cluster, mut head: request::Parts) -> request::Parts {
    let fields = &mut head.headers;
    fields.remove(headers::PIN);
    if target.to.name != source.to.name {
        for name in [headers::REVISIONS, headers::COHORT, headers::PORT, headers::LIMITS, headers::RETRY] {
            fields.remove(name);
        }
        fields.insert(headers::CLUSTER, target.to.value.clone());
    }
    // The target's 304 would renew what the cache has stored.
    if head.method.is_safe() {
        fields.remove(IF_NONE_MATCH);
        fields.remove(IF_MODIFIED_SINCE);
    }
    head
}

fn describe_source(source: &Cluster, asked: &HeaderMap, directive: &ReplayDirective, fields: &mut HeaderMap) {
    let [instance, region] = [headers::INSTANCE, headers::REGION]
        .map(|name| asked.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default());
    let state = directive.state.as_ref().map(|state| format!(";state={state}")).unwrap_or_default();
    let common = format!("instance={instance};region={region};t={}{state}", unix_ms().saturating_mul(1_000));
    let name = &source.to.name;
    headers::set(
        fields,
        headers::REPLAY_SOURCE,
        &format!("app={};service={};{common}", name.app, name.service),
    );
    if asked.contains_key(FLY_REPLAY) {
        headers::set(fields, FLY_REPLAY_SOURCE, &common);
    }
}

/// Tries the candidates in turn, until the request may have reached one.
async fn send(
    worker: &Worker,
    target: &Cluster,
    mut outgoing: UpstreamRequest,
    candidates: Vec<Option<InstanceSelector>>,
    first_tries: &AttemptCounter,
) -> Result<Response<Body>, LocalReply> {
    let mut failure = edge_reply(Reason::ReplayUnknownTarget);
    outgoing.turn_to_last_resort();
    outgoing.has_one_region.set(candidates.len() == 1);
    for candidate in candidates {
        let instance = candidate.as_ref().filter(|candidate| candidate.hostname.is_some());
        if let Some(instance) = instance {
            headers::set(&mut outgoing.head.headers, headers::SELECTOR, &instance.to_string());
        }
        let tries = AttemptCounter::new(first_tries.used() + first_tries.left());
        tries.remote.replace(first_tries.remote.borrow().clone());
        let summaries = || worker.shared.views.load().summaries.of(&target.to.text).cloned();
        let attempts = pin!(async {
            match &candidate {
                Some(candidate) => worker.regions.forward_to(&candidate.region, &outgoing, &tries).await,
                None => worker.regions.forward(summaries, &target.regions, &outgoing, &tries).await,
            }
        });
        let answered = outgoing.within_limits(Hop::Edge, attempts).await;
        first_tries.remote.swap(&tries.remote);
        first_tries.spend(tries.used());
        match answered.map(|answered| answered.response) {
            // COMPAT(bc98f79): an older gateway ignores the selector, and does not confirm it.
            Ok(response) if instance.is_some() && !response.headers().contains_key(headers::SELECTOR) => {
                break;
            }
            Ok(response) => return Ok(outgoing.limited(response)),
            Err(reply) if reply.sent => return Err(reply),
            Err(reply) if instance.is_some() && reply.reason == Reason::NoInstance => {}
            Err(reply) => failure = reply,
        }
    }
    Err(failure)
}
