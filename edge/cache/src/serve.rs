//! A request's path through the cache: look up, use the stored response, or join or start a fetch.

use super::Cache;
use super::answer::{RequestView, from_in_flight, from_object, plain_hit};
use super::compressing::compress_in_background;
use super::fetch::{
    CacheRequest, FETCH_FAILED, LeaderResult, Origin, OriginResponse, PriorState, PrivateFields, fetch,
};
use super::in_flight::{InFlightResponse, Progress, Reader};
use super::index::{FetchRole, LookupResult};
use super::key::Key;
use super::object::Object;
use super::purge::PurgeEffect;
use super::rfc9111::directives::RequestDirectives;
use super::rfc9111::freshness::Usability;
use super::rfc9111::storing::NotStored;
use super::rfc9111::vary;
use super::status::{CacheStatus, ForwardReason, NOT_AWAITED, NOT_SHARED};
use atoll_model::{Hop, Reason};
use atoll_process::clock::unix_ms;
use atoll_process::fair_share::FairPermit;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::in_place::boxed;
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{Body, ProxyMetrics};
use http::header::{
    AUTHORIZATION, COOKIE, HeaderMap, HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    IF_UNMODIFIED_SINCE, RANGE,
};
use http::{Method, Response};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

/// Maximum number of attempts, including the first. A request tries again if the fetch that it had joined failed.
const ATTEMPTS_MAX: usize = 2;

/// How long a request with cookies waits for another one, if nothing says that the response will be shared. Most slow
/// pages are personal, and the wait would be added to the request's own time.
const UNPROVEN_WAIT: Duration = Duration::from_millis(250);

/// The age of a fetch without a response, from which others no longer wait for it. One request that hangs must neither
/// block its URL, nor hide from a release how many would.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Lets a request bypass a shared fetch. All organizations share the early permits; each fetch has its own late ones.
enum BypassPermit<'f> {
    Early { _permit: FairPermit },
    Late { _permit: SemaphorePermit<'f> },
}

/// A response, and how the cache produced it.
#[derive(Debug)]
pub struct CacheResponse {
    pub response: Response<Body>,
    /// The hops' internal fields, if this request caused the fetch.
    pub hop_fields: HeaderMap,
    pub status: CacheStatus,
}

/// Responds to a GET or HEAD. [`quick`] comes first: it counts the request for eviction.
#[expect(clippy::manual_async_fn, reason = "see `in_place`")]
pub fn respond<O: Origin>(
    cache: &Arc<Cache>,
    origin: &O,
    request: CacheRequest,
    metrics: &ProxyMetrics,
) -> impl Future<Output = Result<CacheResponse, LocalReply>> {
    async move {
        let directives = RequestDirectives::of(&request.head.headers);
        let exchange = CacheExchange { cache, origin, request: &request, metrics, directives };
        let mut failed = None;
        for _ in 0..ATTEMPTS_MAX {
            match exchange.attempt().await {
                Attempt::Served(served) => return Ok(served),
                Attempt::Direct(why, detail) => return direct(origin, request, why, detail).await,
                Attempt::Refused(refusal) => return Err(refusal),
                Attempt::Failed(refusal) => failed = Some(refusal),
            }
        }
        let failed = failed.unwrap_or(FETCH_FAILED);
        // The shared fetch may have failed because of its leader's request. Let a few others try by themselves.
        if failed.reason == Reason::FetchFailed
            && let Some(_permit) = cache.direct_fetches.try_acquire(request.resource.organization())
        {
            return direct(origin, request, ForwardReason::UriMiss, Some(Reason::FetchFailed.code())).await;
        }
        Err(failed)
    }
}

/// How the stored response may be used; `None` if it was purged.
pub fn usable(
    cache: &Cache,
    object: &Object,
    directives: &RequestDirectives,
    now_ms: u64,
) -> Option<Usability> {
    match cache.fate(object) {
        PurgeEffect::Gone => None,
        PurgeEffect::Stale => Some(Usability::Validate),
        PurgeEffect::Kept => Some(object.head.freshness.usable(now_ms, directives)),
    }
}

/// Why the stored response needs validation.
pub fn why_validate(cache: &Cache, object: &Object, now_ms: u64) -> ForwardReason {
    let freshness = &object.head.freshness;
    let purged = cache.fate(object) != PurgeEffect::Kept;
    let stale = purged || freshness.always_validate || freshness.ttl_s(now_ms) <= 0;
    if stale { ForwardReason::Stale } else { ForwardReason::Request }
}

/// Fast path for a fresh response without variants. If it returns `None`, [`respond`] does the full lookup.
pub fn quick(cache: &Arc<Cache>, key: &Key, request: RequestView<'_>) -> Option<CacheResponse> {
    fresh_hit(cache, key, request, |object| from_object(object, request))
}

/// Like [`quick`] followed by `edit`, for a client. The response's fields may be in wire form, as `CheckedFields`. A key
/// must always come with the same `edit`.
pub fn quick_for_client(
    cache: &Arc<Cache>,
    key: &Key,
    request: RequestView<'_>,
    edit: fn(&mut HeaderMap),
) -> Option<CacheResponse> {
    fresh_hit(cache, key, request, |object| {
        plain_hit(object, request, edit).or_else(|| {
            let mut response = from_object(object, request)?;
            edit(response.headers_mut());
            Some(response)
        })
    })
}

fn fresh_hit(
    cache: &Arc<Cache>,
    key: &Key,
    request: RequestView<'_>,
    respond: impl FnOnce(&Arc<Object>) -> Option<Response<Body>>,
) -> Option<CacheResponse> {
    let object = cache.index.find_plain(key)?;
    if cache.fate(&object) != PurgeEffect::Kept {
        return None;
    }
    let usable = object.head.freshness.usable(request.now_ms, &RequestDirectives::of(request.headers));
    if usable != Usability::Fresh {
        return None;
    }
    let response = respond(&object)?;
    compress_in_background(cache, key, &object, request);
    let status = CacheStatus::hit(object.head.freshness.ttl_s(request.now_ms));
    Some(CacheResponse { response, hop_fields: HeaderMap::new(), status })
}

const NOT_CACHED: LocalReply = LocalReply { hop: Hop::Edge, reason: Reason::NotCached, sent: false };

enum Attempt {
    Served(CacheResponse),
    /// Forward the request to the origin as it is.
    Direct(ForwardReason, Option<&'static str>),
    Refused(LocalReply),
    /// The fetch that this request had joined failed; try again.
    Failed(LocalReply),
}

struct CacheExchange<'a, O> {
    cache: &'a Arc<Cache>,
    origin: &'a O,
    request: &'a CacheRequest,
    metrics: &'a ProxyMetrics,
    directives: RequestDirectives,
}

impl<O: Origin> CacheExchange<'_, O> {
    async fn attempt(&self) -> Attempt {
        let CacheRequest { head, key, .. } = self.request;
        let now_ms = unix_ms();
        let found = self.cache.index.find(key, &head.headers, now_ms);
        let was_shared = matches!(found, LookupResult::Object(_));
        let (why, prior) = match found {
            LookupResult::Unshareable => (ForwardReason::UriMiss, PriorState::Unshareable),
            LookupResult::Passed if !self.directives.only_if_cached => {
                return Attempt::Direct(ForwardReason::UriMiss, Some("pass"));
            }
            LookupResult::Passed => return Attempt::Refused(NOT_CACHED),
            LookupResult::TooLong => {
                return Attempt::Direct(ForwardReason::VaryMiss, Some("variant-too-long"));
            }
            LookupResult::Absent(missing) if missing == *key => (ForwardReason::UriMiss, PriorState::Nothing),
            LookupResult::Absent(_) => (ForwardReason::VaryMiss, PriorState::Nothing),
            LookupResult::Object(object) => match usable(self.cache, &object, &self.directives, now_ms) {
                Some(Usability::Fresh) => return self.hit(&object, now_ms),
                Some(Usability::WhileRevalidate) => {
                    self.refresh(&object);
                    return self.hit(&object, now_ms);
                }
                Some(Usability::Validate) => {
                    (why_validate(self.cache, &object, now_ms), PriorState::Stale(object))
                }
                None => (ForwardReason::UriMiss, PriorState::Nothing),
            },
        };
        if self.directives.only_if_cached {
            return Attempt::Refused(NOT_CACHED);
        }
        if head.method == Method::HEAD {
            return Attempt::Direct(why, None);
        }
        if let Some(detail) = self.direct_reason(&prior, now_ms) {
            return Attempt::Direct(why, Some(detail));
        }
        let Some(shared) = self.cache.index.key_of(key, &head.headers) else {
            return Attempt::Direct(why, Some("variant-too-long"));
        };
        match self.cache.index.join(key, &shared) {
            // The response was not shareable last time. One request checks whether that has changed; the
            // others don't wait for it.
            FetchRole::Follower(_) if matches!(prior, PriorState::Unshareable) => {
                Attempt::Direct(why, Some("pass"))
            }
            // That fetch began before the change that the asking edge knows of.
            FetchRole::Follower(_) if self.request.is_edge && self.directives.no_cache => {
                Attempt::Direct(why, Some("no-cache"))
            }
            FetchRole::Follower(in_flight) => Box::pin(self.follow(&in_flight, why, was_shared)).await,
            FetchRole::Leader(leader) => {
                let (leader_reply, outcome) = oneshot::channel();
                let in_flight = Arc::clone(leader.response());
                let (cache, origin, request) =
                    (Arc::clone(self.cache), self.origin.clone(), self.request.for_fetch());
                let task = boxed(|| fetch(cache, origin, leader, request, prior, Some(leader_reply)));
                spawn_task("cache fetch", self.metrics, task);
                match outcome.await {
                    Ok(LeaderResult::Unshareable(fetched, reason)) => self.private(fetched, reason, why),
                    Ok(LeaderResult::Shared(private, reader)) => {
                        self.shared(&in_flight, why, Some(private), reader).await
                    }
                    Ok(LeaderResult::Failed(reply)) => Attempt::Refused(reply),
                    // The task ends without a result only if it panicked.
                    Ok(LeaderResult::Retry) | Err(_) => Attempt::Failed(FETCH_FAILED),
                }
            }
        }
    }

    /// Why the request's own fields rule out a shared or stored response.
    fn direct_reason(&self, prior: &PriorState, now_ms: u64) -> Option<&'static str> {
        let CacheRequest { head, key, .. } = self.request;
        let has = |name: HeaderName| head.headers.contains_key(name);
        if self.directives.no_store {
            return Some("request-no-store");
        }
        if has(IF_MATCH) || has(IF_UNMODIFIED_SINCE) {
            return Some("condition");
        }
        // Range and conditional requests want little data; don't fetch a whole body that probably can't be
        // stored.
        let asks_for_less = [RANGE, IF_NONE_MATCH, IF_MODIFIED_SINCE].into_iter().any(has);
        let passed = (matches!(prior, PriorState::Unshareable) && asks_for_less)
            || (has(AUTHORIZATION) && self.cache.index.passes(&key.with_authorization(), now_ms));
        passed.then_some("pass")
    }

    fn hit(&self, object: &Arc<Object>, now_ms: u64) -> Attempt {
        let view = self.request_view(now_ms);
        let Some(response) = from_object(object, view) else {
            return Attempt::Direct(ForwardReason::Request, Some("condition"));
        };
        compress_in_background(self.cache, &self.request.key, object, view);
        let status = CacheStatus::hit(object.head.freshness.ttl_s(now_ms));
        Attempt::Served(CacheResponse { response, hop_fields: HeaderMap::new(), status })
    }

    fn request_view(&self, now_ms: u64) -> RequestView<'_> {
        let CacheRequest { head, rule, accepted, is_edge, .. } = self.request;
        RequestView {
            method: &head.method,
            headers: &head.headers,
            accepted: *accepted,
            rule: rule.as_deref(),
            is_edge: *is_edge,
            now_ms,
        }
    }

    /// Validates a stale response in the background, unless a fetch is under way.
    fn refresh(&self, object: &Arc<Object>) {
        let CacheRequest { head, key, .. } = self.request;
        let prior = PriorState::Stale(Arc::clone(object));
        if self.direct_reason(&prior, unix_ms()).is_some() {
            return;
        }
        let Some(shared) = self.cache.index.key_of(key, &head.headers) else { return };
        if let FetchRole::Leader(leader) = self.cache.index.join(key, &shared) {
            let task = fetch(
                Arc::clone(self.cache),
                self.origin.clone(),
                leader,
                self.request.for_fetch(),
                prior,
                None,
            );
            spawn_task("cache refresh", self.metrics, task);
        }
    }

    fn may_be_personal(&self) -> bool {
        let has_ttl = self.request.rule.as_ref().is_some_and(|rule| rule.ttl_s.is_some());
        !has_ttl && self.request.head.headers.contains_key(COOKIE)
    }

    /// Waits for a fetch, and returns a permit if the request is to stop waiting.
    async fn bypass_permit<'f>(&self, in_flight: &'f InFlightResponse) -> Option<BypassPermit<'f>> {
        if self.may_be_personal()
            && timeout_at(Instant::now() + UNPROVEN_WAIT, in_flight.progressed()).await.is_err()
            && let Some(_permit) = self.cache.early_fetches.try_acquire(self.request.resource.organization())
        {
            return Some(BypassPermit::Early { _permit });
        }
        timeout_at(in_flight.started + LOCK_TIMEOUT, in_flight.progressed()).await.err()?;
        Some(BypassPermit::Late { _permit: in_flight.bypasses.try_acquire().ok()? })
    }

    /// Follows a fetch, and asks the origin itself if that takes too long. Only so many requests do that at a time: the
    /// response may be a popular one that is not stored yet.
    async fn follow(
        &self,
        in_flight: &Arc<InFlightResponse>,
        why: ForwardReason,
        was_shared: bool,
    ) -> Attempt {
        // The shared fetch can fall back on the stored response.
        if !was_shared && let Some(_permit) = self.bypass_permit(in_flight).await {
            let fetched = direct(self.origin, self.request.for_fetch(), why, Some(NOT_AWAITED)).await;
            return fetched.map_or_else(Attempt::Refused, Attempt::Served);
        }
        match in_flight.progressed().await {
            Progress::Pending | Progress::Unshareable => Attempt::Direct(why, Some(NOT_SHARED)),
            Progress::Failed(refusal) => Attempt::Failed(refusal),
            Progress::Streaming(head, _) if !head.freshness.is_reusable() => {
                Attempt::Direct(why, Some(NOT_SHARED))
            }
            Progress::Validated(object) if !object.head.freshness.is_reusable() => {
                Attempt::Direct(why, Some(NOT_SHARED))
            }
            Progress::Streaming(..) | Progress::Validated(_) | Progress::StaleIfError(_) => {
                self.shared(in_flight, why, None, None).await
            }
        }
    }

    /// Responds from a shared fetch. `private` is set for the leader.
    async fn shared(
        &self,
        in_flight: &Arc<InFlightResponse>,
        why: ForwardReason,
        private: Option<PrivateFields>,
        reader: Option<Reader>,
    ) -> Attempt {
        let CacheRequest { head, .. } = self.request;
        let now_ms = unix_ms();
        let collapsed = private.is_none();
        let private = private.unwrap_or_default();
        // A follower may have arrived after a purge that the fetch predates.
        let fate = |entry| if collapsed { self.cache.purges.load().fate(entry) } else { PurgeEffect::Kept };
        let status = CacheStatus { collapsed, ..CacheStatus::forwarded(why) };
        match in_flight.progressed().await {
            Progress::Streaming(stored, variant) => {
                if fate(stored.for_purges()) != PurgeEffect::Kept {
                    return Attempt::Direct(why, Some("purged"));
                }
                if vary::variant(&stored.vary, &head.headers).as_deref() != Some(&*variant) {
                    return Attempt::Direct(ForwardReason::VaryMiss, None);
                }
                let Some(reader) = reader.or_else(|| in_flight.reader()) else {
                    return Attempt::Direct(why, Some("late"));
                };
                let Some(mut response) = from_in_flight(&stored, reader, self.request_view(now_ms)) else {
                    return Attempt::Direct(why, Some("condition"));
                };
                response.headers_mut().extend(private.fields);
                let status = CacheStatus {
                    forwarded_status: Some(stored.status.as_u16()),
                    ttl_s: Some(stored.freshness.ttl_s(now_ms)),
                    stored: true,
                    ..status
                };
                Attempt::Served(CacheResponse { response, hop_fields: private.hop_fields, status })
            }
            Progress::Validated(object) if fate(object.head.for_purges()) != PurgeEffect::Kept => {
                Attempt::Direct(why, Some("purged"))
            }
            // After a soft purge, a stale response is still allowed here.
            Progress::StaleIfError(object) if fate(object.head.for_purges()) == PurgeEffect::Gone => {
                Attempt::Direct(why, Some("purged"))
            }
            Progress::Validated(object) => {
                let status = CacheStatus { forwarded_status: Some(304), stored: true, ..status };
                self.stored(&object, why, private, status)
            }
            Progress::StaleIfError(object) => {
                let status = CacheStatus { detail: Some("stale-if-error"), ..status };
                self.stored(&object, why, private, status)
            }
            Progress::Failed(refusal) => Attempt::Failed(refusal),
            Progress::Pending | Progress::Unshareable => Attempt::Direct(why, Some(NOT_SHARED)),
        }
    }

    fn stored(
        &self,
        object: &Arc<Object>,
        why: ForwardReason,
        private: PrivateFields,
        status: CacheStatus,
    ) -> Attempt {
        let now_ms = unix_ms();
        let Some(mut response) = from_object(object, self.request_view(now_ms)) else {
            return Attempt::Direct(why, Some("condition"));
        };
        response.headers_mut().extend(private.fields);
        let status = CacheStatus { ttl_s: Some(object.head.freshness.ttl_s(now_ms)), ..status };
        Attempt::Served(CacheResponse { response, hop_fields: private.hop_fields, status })
    }

    fn private(&self, fetched: OriginResponse, reason: NotStored, why: ForwardReason) -> Attempt {
        // The client wanted a range; the whole body was fetched only to store it, which is not allowed.
        if self.request.head.headers.contains_key(RANGE) {
            return Attempt::Direct(why, Some(reason.as_str()));
        }
        let status = CacheStatus {
            forwarded_status: Some(fetched.response.status().as_u16()),
            detail: Some(reason.as_str()),
            ..CacheStatus::forwarded(why)
        };
        Attempt::Served(CacheResponse { response: fetched.response, hop_fields: fetched.hop_fields, status })
    }
}

/// Passes the request on to the origin, and its response to the client alone.
#[inline(always)]
fn direct<O: Origin>(
    origin: &O,
    request: CacheRequest,
    why: ForwardReason,
    detail: Option<&'static str>,
) -> impl Future<Output = Result<CacheResponse, LocalReply>> {
    // The rest of the request is dropped now, while the processor still has it cached.
    let mut head = request.head;
    head.extensions.clear();
    async move {
        let fetched = origin.fetch(head).await?;
        let status = CacheStatus {
            forwarded_status: Some(fetched.response.status().as_u16()),
            detail,
            ..CacheStatus::forwarded(why)
        };
        Ok(CacheResponse { response: fetched.response, hop_fields: fetched.hop_fields, status })
    }
}

#[cfg(test)]
mod tests;
