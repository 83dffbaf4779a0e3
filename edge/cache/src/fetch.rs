//! Fetches a response from the origin for every request that waits for it. The fetch runs in its own task, so
//! the client that caused it may leave.

use super::encoding::accepted::AcceptedCodings;
use super::encoding::worth::worth;
use super::in_flight::{InFlightResponse, Progress, Reader};
use super::index::Leader;
use super::key::Key;
use super::object::{Head, Object, Resource};
use super::purge::PurgeEffect;
use super::rfc9111::directives::{RequestDirectives, ResponseDirectives};
use super::rfc9111::freshness::{ExchangeTimes, Freshness};
use super::rfc9111::storing::{NotStored, StoringRequest, may_store, private_fields, strip_unstored};
use super::rfc9111::{app_rules, conditional, update, vary};
use super::{Cache, tags};
use atoll_model::{CacheRule, Hop, Reason};
use atoll_process::clock::unix_ms;
use atoll_proxy::Body;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{REVISION, UNTIL_CLOSE};
use http::header::{CONTENT_LENGTH, HeaderMap, RANGE, SET_COOKIE};
use http::{Method, Response, StatusCode, request};
use http_body::Body as _;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Bodies of this length are worth compressing, if their content type is.
const COMPRESSIBLE_BYTES: u64 = 64 * 1024;
/// When all readers have left, the rest of a body is still fetched if it is at most this long, in bytes.
const UNREAD_BYTES_MAX: u64 = 256 * 1024;

/// New requests don't join a body that has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_millis(if cfg!(test) { 500 } else { 10_000 });

/// Where the cache fetches from.
pub trait Origin: Clone + 'static {
    /// Fetches a response from an instance.
    fn fetch(&self, head: request::Parts) -> impl Future<Output = Result<OriginResponse, LocalReply>>;

    /// Fetches a response that may be shared, possibly from another edge's cache. `last_purge` is the app's last purge
    /// known here; what another edge returns must not be older.
    fn fetch_shared(
        &self,
        head: request::Parts,
        key: &Key,
        last_purge: u64,
    ) -> impl Future<Output = Result<OriginResponse, LocalReply>>;

    /// Tells the origin whether the response could be shared.
    fn learn(&self, shared: bool);
}

/// The origin's response.
#[derive(Debug)]
pub struct OriginResponse {
    /// The response as clients may see it.
    pub response: Response<Body>,
    /// The hops' internal fields: which region and instance responded, after how long, and what other caches did.
    pub hop_fields: HeaderMap,
    /// Set if another edge responded from its cache: the last purge that edge knew of when it asked the
    /// origin.
    pub last_purge: Option<u64>,
    /// Whether another edge responded.
    pub from_edge: bool,
    /// Whether another revision has responded than the one that the request is for. Such a response is not stored.
    pub is_stand_in: bool,
}

/// What the leader, whose request caused the fetch, gets.
#[derive(Debug)]
pub(crate) enum LeaderResult {
    /// The response is for this client only.
    Unshareable(OriginResponse, NotStored),
    /// The response is shared. The reader is set unless the whole body is stored already.
    Shared(PrivateFields, Option<Reader>),
    /// The stored response turned out to be useless; try again.
    Retry,
    /// The origin gave no response.
    Failed(LocalReply),
}

/// The part of a shared response that only the leader gets.
#[derive(Debug, Default)]
pub(crate) struct PrivateFields {
    /// The hops' internal fields about the response.
    pub(crate) hop_fields: HeaderMap,
    /// Response fields meant for one client, which are never stored.
    pub(crate) fields: HeaderMap,
}

/// A request on its way through the cache.
#[derive(Debug)]
pub struct CacheRequest {
    /// The client's request, without hop-by-hop fields.
    pub head: request::Parts,
    /// The requested resource.
    pub resource: Resource,
    /// The resource's cache key, without a variant.
    pub key: Key,
    /// The app's cache rule for this path.
    pub rule: Option<Arc<CacheRule>>,
    /// Content codings that the client accepts.
    pub accepted: AcceptedCodings,
    /// Whether another edge sent the request.
    pub is_edge: bool,
}

impl CacheRequest {
    /// Copies the request for a fetch.
    pub(crate) fn for_fetch(&self) -> Self {
        let Self { resource, key, rule, .. } = self;
        let (resource, key, rule) = (resource.clone(), key.clone(), rule.clone());
        Self { head: self.copy_head(), resource, key, rule, ..*self }
    }

    /// Copies the request's head without its extensions: the fetch needs none.
    pub(crate) fn copy_head(&self) -> request::Parts {
        let (mut copy, ()) = http::Request::new(()).into_parts();
        copy.method = self.head.method.clone();
        copy.uri = self.head.uri.clone();
        copy.version = self.head.version;
        copy.headers = self.head.headers.clone();
        copy
    }
}

/// What the cache knows about the resource before the fetch.
#[derive(Debug, Clone)]
pub(crate) enum PriorState {
    /// Nothing is stored.
    Nothing,
    /// The last response could not be shared; this one may be.
    Unshareable,
    /// A stored response that needs validation.
    Stale(Arc<Object>),
}

/// Fetches from the origin, hands the response to all waiting requests, and stores it where allowed. `leader_reply`
/// goes to the request that caused the fetch; a background refresh has none.
pub(crate) fn fetch<O: Origin>(
    cache: Arc<Cache>,
    origin: O,
    leader: Leader,
    request: CacheRequest,
    prior: PriorState,
    leader_reply: Option<oneshot::Sender<LeaderResult>>,
) -> impl Future<Output = ()> {
    Fetch { cache, origin, leader, request, leader_reply }.run(prior)
}

struct Fetch<O> {
    cache: Arc<Cache>,
    origin: O,
    leader: Leader,
    request: CacheRequest,
    leader_reply: Option<oneshot::Sender<LeaderResult>>,
}

/// The state of things when the request was sent to the origin.
#[derive(Clone, Copy)]
struct RequestedAt {
    times: ExchangeTimes,
    /// The app's last purge that the response reflects.
    last_purge: u64,
}

impl<O: Origin> Fetch<O> {
    async fn run(mut self, prior: PriorState) {
        let (stale, is_unshareable) = match prior {
            PriorState::Nothing => (None, false),
            PriorState::Unshareable => (None, true),
            PriorState::Stale(stale) => (Some(stale), false),
        };
        let (head, validates) = self.origin_request(stale.as_deref());
        let last_purge = self.last_purge();
        let request_ms = unix_ms();
        let Some(answered) = self.ask(head, is_unshareable, last_purge).await else { return };
        let times = ExchangeTimes { request_ms, response_ms: unix_ms() };
        let request_directives = RequestDirectives::of(&self.request.head.headers);
        let stand_in =
            stale.as_ref().filter(|stale| self.may_stand_in(stale, &request_directives, times.response_ms));
        let fetched = match (answered, stand_in) {
            (Ok(fetched), Some(stale)) if is_failure(fetched.response.status()) => {
                let private = PrivateFields { hop_fields: fetched.hop_fields, ..PrivateFields::default() };
                return self.share_stored(Progress::StaleIfError(Arc::clone(stale)), private);
            }
            (Ok(fetched), _) => fetched,
            (Err(_), Some(stale)) => {
                let progress = Progress::StaleIfError(Arc::clone(stale));
                return self.share_stored(progress, PrivateFields::default());
            }
            (Err(refusal), None) => {
                self.leader.response().set_progress(Progress::Failed(refusal));
                if let Some(leader_reply) = self.leader_reply {
                    let _gone = leader_reply.send(LeaderResult::Failed(refusal));
                }
                return;
            }
        };
        // Another edge's response may predate purges that don't name it. Assume the older of both marks: at
        // worst a fresh response is purged, and no edge can claim that its response outlives every purge.
        let last_purge = fetched.last_purge.map_or(last_purge, |theirs| theirs.min(self.last_purge()));
        let requested_at = RequestedAt { times, last_purge };
        if validates && fetched.response.status() == StatusCode::NOT_MODIFIED {
            self.origin.learn(true);
            return self.validated(stale, fetched, requested_at);
        }
        let response_directives = self.response_directives(&fetched);
        match self.may_store(&fetched, &request_directives, &response_directives) {
            Ok(()) => self.stream(fetched, &response_directives, requested_at).await,
            Err(why) => {
                // One request's own properties say nothing about the resource.
                if why.is_of_response(fetched.response.status()) && !is_unshareable {
                    self.origin.learn(false);
                }
                self.not_stored(fetched, why, stale.is_some(), times.response_ms);
            }
        }
    }

    fn last_purge(&self) -> u64 {
        self.cache.purges.load().last_of(&self.request.resource.app)
    }

    /// The request to the origin, and whether it validates the stored response.
    fn origin_request(&self, stale: Option<&Object>) -> (request::Parts, bool) {
        let mut head = self.request.copy_head();
        head.method = Method::GET;
        head.headers.remove(RANGE);
        let validates = match stale {
            Some(stale) => conditional::make_conditional(&mut head.headers, &stale.head.headers),
            None => {
                conditional::strip(&mut head.headers);
                false
            }
        };
        (head, validates)
    }

    /// Sends the request. Returns `None` once no request waits for the response any more.
    async fn ask(
        &mut self,
        head: request::Parts,
        is_unshareable: bool,
        last_purge: u64,
    ) -> Option<Result<OriginResponse, LocalReply>> {
        let Self { origin, request, leader, leader_reply, .. } = self;
        let asking = async {
            // Other edges don't have what can't be stored.
            match is_unshareable {
                true => origin.fetch(head).await,
                false => origin.fetch_shared(head, &request.key, last_purge).await,
            }
        };
        tokio::select! {
            answered = asking => Some(answered),
            () = nobody_waits(leader.response(), leader_reply.as_mut()) => None,
        }
    }

    /// Whether the stored response may be served although the origin fails.
    fn may_stand_in(&self, stored: &Object, directives: &RequestDirectives, now_ms: u64) -> bool {
        // An edge that asks for validation knows of a change; the stored response may predate it.
        if self.request.is_edge && directives.no_cache {
            return false;
        }
        let freshness = &stored.head.freshness;
        let is_allowed = match stored.fate(&self.cache.purges.load()) {
            PurgeEffect::Gone => false,
            // A soft purge makes the response stale, whatever its lifetime.
            PurgeEffect::Stale => freshness.if_error_s > 0,
            PurgeEffect::Kept => true,
        };
        is_allowed && freshness.usable_on_error(now_ms)
    }

    /// The response's directives, as the app's rule changes them.
    fn response_directives(&self, fetched: &OriginResponse) -> ResponseDirectives {
        let response = &fetched.response;
        let directives = ResponseDirectives::of(response.headers());
        let mut directives =
            app_rules::apply_rule(directives, response.status(), self.request.rule.as_deref());
        if fetched.last_purge.is_some() && !directives.forced {
            // What another edge stores is for everybody. It has just validated the response, and the cookie
            // belongs to that validation.
            directives.private.add_field(SET_COOKIE);
        }
        directives
    }

    fn may_store(
        &self,
        fetched: &OriginResponse,
        request_directives: &RequestDirectives,
        response_directives: &ResponseDirectives,
    ) -> Result<(), NotStored> {
        let OriginResponse { response, hop_fields, from_edge, .. } = fetched;
        let request = StoringRequest {
            method: &Method::GET,
            headers: &self.request.head.headers,
            directives: request_directives,
        };
        may_store(request, response.status(), response.headers(), response_directives)?;
        if length_of(response).is_some_and(|length| length > self.cache.index.object_max()) {
            return Err(NotStored::TooLarge);
        }
        if hop_fields.contains_key(atoll_proxy::http::headers::REPLAY_SOURCE) {
            return Err(NotStored::Replayed);
        }
        if fetched.is_stand_in {
            return Err(NotStored::StandIn);
        }
        // A body that ends with the connection may be truncated without anybody noticing.
        if hop_fields.contains_key(UNTIL_CLOSE) {
            return Err(NotStored::UntilClose);
        }
        let tag_field = app_rules::tag_field(self.request.rule.as_deref());
        let are_few = tags::are_few(response.headers(), tag_field.as_ref(), *from_edge);
        if are_few { Ok(()) } else { Err(NotStored::Tags) }
    }

    /// Streams the response to all who wait, and stores it when it is complete.
    async fn stream(
        self,
        fetched: OriginResponse,
        directives: &ResponseDirectives,
        requested_at: RequestedAt,
    ) {
        self.origin.learn(true);
        let Self { leader, request, leader_reply, .. } = self;
        let OriginResponse { response, hop_fields, from_edge, .. } = fetched;
        let (parts, body) = response.into_parts();
        let fields = private_fields(&parts.headers, directives);
        let head = stored_head(&request, parts.status, parts.headers, from_edge, directives, requested_at);
        let head = Arc::new(Head { revision: revision_of(&hop_fields), ..head });
        let variant = vary::variant(&head.vary, &request.head.headers).unwrap_or_default();
        // Taken before the fetch goes on, or the body would seem to have no readers.
        let reader = leader_reply.as_ref().and_then(|_| leader.response().reader());
        leader.response().set_progress(Progress::Streaming(Arc::clone(&head), variant.into()));
        let is_refresh = leader_reply.is_none();
        if let Some(leader_reply) = leader_reply {
            let _gone = leader_reply.send(LeaderResult::Shared(PrivateFields { hop_fields, fields }, reader));
        }
        if let Some(object) = receive(&leader, &head, body, is_refresh).await {
            leader.keep(&request.head.headers, Arc::new(object));
        }
    }

    /// Gives the response to the leader alone. If it is an error, waiting requests try again. Otherwise they go to the
    /// origin by themselves, and later ones won't wait for each other.
    fn not_stored(self, fetched: OriginResponse, why: NotStored, was_stored: bool, now_ms: u64) {
        let Self { cache, leader, request, leader_reply, .. } = self;
        let status = fetched.response.status();
        if is_failure(status) {
            leader.response().set_progress(Progress::Failed(FETCH_FAILED));
        } else {
            // The stored response no longer matches the origin.
            if was_stored && why.is_of_response(status) {
                cache.index.remove(&request.key);
            }
            let passed = match why {
                NotStored::Authorization => Some(request.key.with_authorization()),
                _ => cache.index.key_of(&request.key, &request.head.headers),
            };
            if let Some(key) = passed {
                cache.index.pass(&key, &request.resource, now_ms);
            }
            leader.response().set_progress(Progress::Unshareable);
        }
        if let Some(leader_reply) = leader_reply {
            // The leader may have left.
            let _gone = leader_reply.send(LeaderResult::Unshareable(fetched, why));
        }
    }

    /// Handles a 304: updates the stored response's fields.
    fn validated(self, stale: Option<Arc<Object>>, fetched: OriginResponse, requested_at: RequestedAt) {
        let OriginResponse { response, hop_fields, from_edge, .. } = fetched;
        let received = response.headers();
        let updated =
            |stale: Arc<Object>| self.updated(&stale, (received, &hop_fields), from_edge, requested_at);
        let Some(object) = stale.and_then(updated) else {
            // The 304 is about another stored response, or makes this one private. Remove it; waiting requests
            // ask again.
            self.cache.index.remove(&self.request.key);
            self.leader.response().set_progress(Progress::Unshareable);
            if let Some(leader_reply) = self.leader_reply {
                let _gone = leader_reply.send(LeaderResult::Retry);
            }
            return;
        };
        self.leader.keep(&self.request.head.headers, Arc::clone(&object));
        let mut fields = private_fields(received, &ResponseDirectives::of(received));
        received.get_all(SET_COOKIE).iter().for_each(|cookie| {
            fields.append(SET_COOKIE, cookie.clone());
        });
        self.share_stored(Progress::Validated(object), PrivateFields { hop_fields, fields });
    }

    /// The stored response with the fields of a 304; `None` if the two don't belong together, or it may not be stored
    /// any more.
    fn updated(
        &self,
        stale: &Object,
        (received, hop_fields): (&HeaderMap, &HeaderMap),
        from_edge: bool,
        requested_at: RequestedAt,
    ) -> Option<Arc<Object>> {
        if !update::is_about(received, &stale.head.headers) {
            return None;
        }
        let (status, rule) = (stale.head.status, self.request.rule.as_deref());
        let headers = update::updated(&stale.head.headers, received);
        let directives = app_rules::apply_rule(ResponseDirectives::of(&headers), status, rule);
        // The 304 may have made the response private. The leader's own access was checked when it was stored.
        let (none, plain) = (HeaderMap::new(), RequestDirectives::default());
        let request = StoringRequest { method: &Method::GET, headers: &none, directives: &plain };
        may_store(request, status, &headers, &directives).ok()?;
        let head = stored_head(&self.request, status, headers, from_edge, &directives, requested_at);
        // A 304 need not repeat them (RFC 9110, section 15.4.5).
        let tags = if head.tags.is_empty() { stale.head.tags.clone() } else { head.tags };
        // With the body of one revision and the fields of another, it must go when either is purged.
        let revision = revision_of(hop_fields).filter(|id| stale.head.revision.as_ref() == Some(id));
        Some(Arc::new(stale.with_head(Head { vary: Arc::clone(&stale.head.vary), tags, revision, ..head })))
    }

    /// Answers all waiting requests from a stored response.
    fn share_stored(self, progress: Progress, private: PrivateFields) {
        self.leader.response().set_progress(progress);
        if let Some(leader_reply) = self.leader_reply {
            let _gone = leader_reply.send(LeaderResult::Shared(private, None));
        }
    }
}

/// What waiting requests get when the origin responded with an error.
pub(crate) const FETCH_FAILED: LocalReply =
    LocalReply { hop: Hop::Edge, reason: Reason::FetchFailed, sent: true };

/// Resolves when no request waits for the response any more.
async fn nobody_waits(
    in_flight: &InFlightResponse,
    leader_reply: Option<&mut oneshot::Sender<LeaderResult>>,
) {
    match leader_reply {
        Some(leader_reply) => leader_reply.closed().await,
        // A background refresh is stored whether anybody waits or not.
        None => std::future::pending().await,
    }
    in_flight.abandoned().await;
}

fn revision_of(hop_fields: &HeaderMap) -> Option<Box<str>> {
    Some(hop_fields.get(REVISION)?.to_str().ok()?.into())
}

fn stored_head(
    request: &CacheRequest,
    status: StatusCode,
    mut headers: HeaderMap,
    from_edge: bool,
    directives: &ResponseDirectives,
    requested_at: RequestedAt,
) -> Head {
    let freshness = Freshness::of(status, &headers, directives, requested_at.times);
    let rule = request.rule.as_deref();
    let tags = tags::take(&mut headers, app_rules::tag_field(rule).as_ref(), from_edge);
    strip_unstored(&mut headers, directives);
    app_rules::strip_forced(&mut headers, directives);
    // The length is checked once the body is complete.
    let compressible = rule.is_none_or(|rule| rule.compress)
        && worth(status, &headers, COMPRESSIBLE_BYTES, directives.no_transform);
    Head {
        resource: request.resource.clone(),
        status,
        vary: vary::names(&headers).unwrap_or_default().into(),
        headers,
        freshness,
        tags,
        revision: None,
        last_purge: requested_at.last_purge,
        compressible,
    }
}

/// Receives the body for its readers and returns the object to store. A background refresh needs no readers.
async fn receive(leader: &Leader, head: &Head, mut body: Body, is_refresh: bool) -> Option<Object> {
    let (in_flight, mut trailers) = (leader.response(), None);
    loop {
        if !in_flight.room().await
            || (!is_refresh && in_flight.is_unread() && too_much_is_left(head, in_flight))
        {
            in_flight.abort();
            return None;
        }
        let frame = loop {
            let next = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
            match tokio::time::timeout(SILENCE_MAX, next).await {
                Ok(frame) => break frame,
                // New requests must not join a stalled fetch; they start a fresh one.
                Err(_) => {
                    leader.leave();
                    in_flight.outdate();
                }
            }
            if in_flight.is_unread() {
                in_flight.abort();
                return None;
            }
        };
        match frame {
            None => break,
            Some(Err(_)) => {
                in_flight.abort();
                return None;
            }
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => in_flight.push(data),
                Err(frame) => trailers = frame.into_trailers().ok(),
            },
        }
    }
    let object = Object::new(head.clone(), in_flight.finish(trailers)?);
    // A body whose length contradicts `Content-Length` is incomplete.
    content_length(&head.headers).is_none_or(|length| length == object.body.length).then_some(object)
}

/// Whether the rest is too long to fetch without readers.
fn too_much_is_left(head: &Head, in_flight: &InFlightResponse) -> bool {
    content_length(&head.headers)
        .is_none_or(|length| length.saturating_sub(in_flight.received()) > UNREAD_BYTES_MAX)
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok())
}

fn length_of(response: &Response<Body>) -> Option<u64> {
    content_length(response.headers()).or_else(|| response.body().size_hint().exact())
}

/// Statuses for which a stored response may be served instead (RFC 5861, section 4).
fn is_failure(status: StatusCode) -> bool {
    matches!(status.as_u16(), 500 | 502 | 503 | 504)
}
