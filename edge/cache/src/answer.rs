//! Builds the response for a client or another edge from a stored response or one in flight.

use super::encoding::accepted::AcceptedCodings;
use super::encoding::{self, Coding};
use super::in_flight::{Piece, Reader};
use super::object::{self, Head, HitHead, Object};
use super::rfc9111::app_rules;
use super::rfc9111::conditional::{self, Precondition};
use super::rfc9111::range::{self, Selection};
use super::tags;
use atoll_model::CacheRule;
use atoll_proxy::http::headers::{CDN_CACHE_CONTROL, CheckedFields, PURGED, REVISION, number, set};
use atoll_proxy::{Body, BodyError, Side};
use bytes::Bytes;
use http::header::{
    ACCEPT_RANGES, AGE, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_LOCATION, CONTENT_RANGE,
    CONTENT_TYPE, DATE, ETAG, EXPIRES, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED, RANGE, VARY,
};
use http::{Method, Response, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The stored fields that a 304 repeats (RFC 9110, section 15.4.5).
const IN_NOT_MODIFIED: [HeaderName; 7] =
    [CACHE_CONTROL, CONTENT_LOCATION, DATE, ETAG, EXPIRES, VARY, LAST_MODIFIED];

/// Number of fields that most responses get beside the stored ones.
const ADDED_FIELDS: usize = 8;

/// Digests of this message's content (RFC 9530, section 2; RFC 1864). They are wrong once the content is compressed or
/// cut.
static ABOUT_CONTENT: [HeaderName; 2] =
    [HeaderName::from_static("content-digest"), HeaderName::from_static("content-md5")];
/// Digests of the whole representation (RFC 9530, section 3; RFC 3230). They are wrong once it is compressed, but right
/// on its parts.
static ABOUT_REPRESENTATION: [HeaderName; 2] =
    [HeaderName::from_static("repr-digest"), HeaderName::from_static("digest")];

/// The properties of a request that decide how a stored response is sent.
#[derive(Debug, Clone, Copy)]
pub struct RequestView<'a> {
    /// GET or HEAD.
    pub method: &'a Method,
    pub headers: &'a HeaderMap,
    /// The content codings that the response may have. None for other edges, which compress for themselves.
    pub accepted: AcceptedCodings,
    /// The app's cache rule for the path.
    pub rule: Option<&'a CacheRule>,
    /// Whether another edge sent the request. It gets what it needs to store the response as this edge does.
    pub is_edge: bool,
    /// The current time, in ms since 1970.
    pub now_ms: u64,
}

/// Responds from a stored response. Returns `None` if the origin must evaluate the request's condition.
pub fn from_object(object: &Arc<Object>, request: RequestView<'_>) -> Option<Response<Body>> {
    let head = &object.head;
    let has_range = head.status == StatusCode::OK && request.headers.contains_key(RANGE);
    // Ranges are served from the uncompressed body: compressed lengths differ between edges.
    let encoded = if has_range { None } else { object.encoded_for(request.accepted) };
    let varies = object.is_worth_compressing();
    if let Some(not_modified) = evaluate_condition(head, request, varies, encoded.is_some())? {
        return Some(not_modified);
    }
    let mut response = with_fields(head);
    response.headers_mut().insert(AGE, number(head.freshness.age_s(request.now_ms)));
    adapt_fields(response.headers_mut(), head, request, varies);
    if let Some((coding, body)) = encoded {
        mark_encoded(response.headers_mut(), coding, body.length);
        return Some(response.map(|_| body_of(body)));
    }
    let length = object.body.length;
    let part = (has_range && *request.method == Method::GET).then(|| request.headers.get(RANGE)).flatten();
    // If the response is also served compressed, a date does not say which of the two the client has a part of.
    let part = part.filter(|_| {
        conditional::if_range_matches(request.headers, &head.headers)
            && !(varies && conditional::has_if_range_date(request.headers))
    });
    let selection = part.map_or(Selection::Whole, |range| range::select(range.as_bytes(), length));
    Some(match selection {
        Selection::Whole => response.map(|_| body_of(&object.body)),
        Selection::Unsatisfiable => unsatisfiable(response, length),
        Selection::Parts(parts) => in_parts(response, &object.body, &parts),
    })
}

/// Responds as [`from_object`] and then `edit` would, but without a copy of the stored fields. Returns `None` unless the
/// request is a plain GET. An object must always get the same `edit`.
pub(crate) fn plain_hit(
    object: &Arc<Object>,
    request: RequestView<'_>,
    edit: fn(&mut HeaderMap),
) -> Option<Response<Body>> {
    let head = &object.head;
    let is_plain = head.status == StatusCode::OK
        && object.body.length > 0
        && *request.method == Method::GET
        && !request.is_edge
        && request.rule.is_none_or(|rule| rule.browser_ttl_s.is_none() && !rule.show_tags)
        && !request.headers.contains_key(RANGE)
        && conditional::evaluate(request.headers, &head.headers, head.freshness.response_ms)
            == Precondition::Send;
    if !is_plain {
        return None;
    }
    let (index, body) = object
        .encoded_for(request.accepted)
        .map_or((0, &object.body), |(coding, body)| (1 + coding.index(), body));
    let shared = object.hit_heads[index].get_or_init(|| {
        let mut fields = from_object(object, request)?.into_parts().0.headers;
        edit(&mut fields);
        // Servers state the length of the body.
        fields.remove(CONTENT_LENGTH);
        let has_age = fields.remove(AGE).is_some();
        Some(HitHead { fields: CheckedFields::of_response(&fields)?, has_age })
    });
    let HitHead { fields, has_age } = shared.as_ref()?;
    let mut response = Response::new(body_of(body));
    response.extensions_mut().insert(fields.clone());
    if *has_age {
        response.headers_mut().insert(AGE, number(head.freshness.age_s(request.now_ms)));
    }
    Some(response)
}

/// Adapts the stored fields to the request. `varies` is set if other clients may get the response compressed.
fn adapt_fields(fields: &mut HeaderMap, head: &Head, request: RequestView<'_>, varies: bool) {
    if request.is_edge {
        tags::write(fields, &tags::CACHE_TAG, &head.tags);
        fields.insert(PURGED, HeaderValue::from(head.last_purge));
        if let Some(revision) = &head.revision {
            set(fields, REVISION, revision);
        }
        return;
    }
    fields.remove(CDN_CACHE_CONTROL);
    if varies {
        encoding::add_vary(fields);
    }
    if let Some(rule) = request.rule {
        app_rules::set_browser_ttl(fields, Some(rule));
        if rule.show_tags {
            let field = app_rules::tag_field(Some(rule)).unwrap_or(tags::CACHE_TAG);
            tags::write(fields, &field, &head.tags);
        }
    }
}

/// Marks the response as compressed. Its entity tag becomes weak, because its bytes are not the origin's (RFC 9110,
/// section 8.8.1).
fn mark_encoded(fields: &mut HeaderMap, coding: Coding, length: u64) {
    fields.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.token()));
    fields.insert(CONTENT_LENGTH, HeaderValue::from(length));
    for name in ABOUT_CONTENT.iter().chain(&ABOUT_REPRESENTATION) {
        fields.remove(name);
    }
    // Ranges are served from the uncompressed body.
    fields.remove(ACCEPT_RANGES);
    if let Some(tag) = fields.get(ETAG).map(encoding::weakened) {
        fields.insert(ETAG, tag);
    }
}

/// Responds from a response in flight. A range is served if it is a single one and the body's length is known.
pub(crate) fn from_in_flight(
    head: &Head,
    reader: Reader,
    request: RequestView<'_>,
) -> Option<Response<Body>> {
    let length = head.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    // Without a length, nobody knows yet whether the response is worth compressing. This one suits all clients, so it
    // needs no `Vary`.
    let varies = length.is_some_and(|length| head.is_worth_compressing(length));
    if let Some(not_modified) = evaluate_condition(head, request, varies, false)? {
        return Some(not_modified);
    }
    let mut response = with_fields(head);
    let age_s = head.freshness.age_s(request.now_ms);
    if age_s > 0 {
        response.headers_mut().insert(AGE, HeaderValue::from(age_s));
    }
    adapt_fields(response.headers_mut(), head, request, varies);
    let range = request.headers.get(RANGE).filter(|_| head.status == StatusCode::OK);
    let range = range.filter(|_| conditional::if_range_matches(request.headers, &head.headers));
    let selection = range.zip(length).map(|(range, length)| range::select(range.as_bytes(), length));
    let (skip, left) = match (selection, length) {
        (Some(Selection::Unsatisfiable), Some(length)) => return Some(unsatisfiable(response, length)),
        (Some(Selection::Parts(parts)), Some(length)) if parts.len() == 1 => {
            let (first, last) = parts[0];
            mark_part(&mut response, (first, last), length);
            (first, Some(last - first + 1))
        }
        _ => (0, length),
    };
    Some(response.map(|_| Body::boxed(InFlightBody { reader, skip, left, ended: false })))
}

/// Evaluates the request's condition. Returns a 304 if the client has the response already, `Some(None)` if it gets the
/// response, and `None` if the origin must decide.
fn evaluate_condition(
    head: &Head,
    request: RequestView<'_>,
    varies: bool,
    encoded: bool,
) -> Option<Option<Response<Body>>> {
    if head.status != StatusCode::OK {
        return Some(None);
    }
    match conditional::evaluate(request.headers, &head.headers, head.freshness.response_ms) {
        Precondition::Send => Some(None),
        Precondition::Forward => None,
        Precondition::NotModified => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            if request.is_edge {
                // The other edge updates its stored response from these fields, including those that its copy lacks.
                *response.headers_mut() = head.headers.clone();
                response.headers_mut().remove(CONTENT_LENGTH);
            } else {
                for name in &IN_NOT_MODIFIED {
                    for value in head.headers.get_all(name) {
                        response.headers_mut().append(name, value.clone());
                    }
                }
            }
            let fields = response.headers_mut();
            fields.insert(AGE, HeaderValue::from(head.freshness.age_s(request.now_ms)));
            if let Some(tag) = fields.get(ETAG).filter(|_| encoded).map(encoding::weakened) {
                fields.insert(ETAG, tag);
            }
            adapt_fields(fields, head, request, varies);
            Some(Some(response))
        }
    }
}

fn with_fields(head: &Head) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = head.status;
    // A clone would have no room for the fields that the edge adds.
    let mut fields = HeaderMap::with_capacity(head.headers.keys_len() + ADDED_FIELDS);
    for (name, value) in &head.headers {
        fields.append(name, value.clone());
    }
    *response.headers_mut() = fields;
    response
}

fn unsatisfiable(mut response: Response<Body>, length: u64) -> Response<Body> {
    *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
    let of_another_body = [CONTENT_TYPE, ETAG, LAST_MODIFIED];
    for name in of_another_body.iter().chain(&ABOUT_CONTENT).chain(&ABOUT_REPRESENTATION) {
        response.headers_mut().remove(name);
    }
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(0));
    set(response.headers_mut(), CONTENT_RANGE, &format!("bytes */{length}"));
    response
}

fn mark_part(response: &mut Response<Body>, (first, last): (u64, u64), length: u64) {
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    let fields = response.headers_mut();
    ABOUT_CONTENT.iter().for_each(|name| drop(fields.remove(name)));
    fields.insert(CONTENT_LENGTH, HeaderValue::from(last - first + 1));
    set(fields, CONTENT_RANGE, &format!("bytes {first}-{last}/{length}"));
}

fn in_parts(mut response: Response<Body>, body: &object::StoredBody, parts: &[(u64, u64)]) -> Response<Body> {
    if let [part] = parts {
        mark_part(&mut response, *part, body.length);
        let pieces = slices(&body.bytes, *part).collect();
        return response.map(|_| Body::boxed(PartialBody(pieces)));
    }
    let boundary = format!("{:032x}", rand::random::<u128>());
    ABOUT_CONTENT.iter().for_each(|name| drop(response.headers_mut().remove(name)));
    let content_type = response.headers_mut().remove(CONTENT_TYPE);
    let mut pieces = VecDeque::new();
    for (first, last) in parts {
        let mut before = format!("\r\n--{boundary}\r\n").into_bytes();
        if let Some(content_type) = &content_type {
            before.extend_from_slice(b"Content-Type: ");
            before.extend_from_slice(content_type.as_bytes());
            before.extend_from_slice(b"\r\n");
        }
        before.extend_from_slice(
            format!("Content-Range: bytes {first}-{last}/{}\r\n\r\n", body.length).as_bytes(),
        );
        pieces.push_back(Bytes::from(before));
        pieces.extend(slices(&body.bytes, (*first, *last)));
    }
    pieces.push_back(Bytes::from(format!("\r\n--{boundary}--\r\n")));
    *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    let length: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
    set(response.headers_mut(), CONTENT_TYPE, &format!("multipart/byteranges; boundary={boundary}"));
    response.map(|_| Body::boxed(PartialBody(pieces)))
}

/// The stored bytes from `first` to `last`, without a copy.
fn slices(body: &[Bytes], (first, last): (u64, u64)) -> impl Iterator<Item = Bytes> + '_ {
    let mut at = 0u64;
    body.iter().filter_map(move |piece| {
        let (begin, end) = (at, at + piece.len() as u64);
        at = end;
        let (from, to) = (first.max(begin), (last + 1).min(end));
        let within = |offset: u64| usize::try_from(offset - begin).unwrap_or(usize::MAX);
        (from < to).then(|| piece.slice(within(from)..within(to)))
    })
}

fn body_of(body: &object::StoredBody) -> Body {
    match &*body.bytes {
        [] => Body::empty(),
        [only] => Body::full(only.clone()),
        _ => Body::boxed(WholeBody { bytes: Arc::clone(&body.bytes), next: 0, left: body.length }),
    }
}

/// Sends a whole stored body.
struct WholeBody {
    bytes: Arc<[Bytes]>,
    next: usize,
    left: u64,
}

impl HttpBody for WholeBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let Some(piece) = this.bytes.get(this.next).cloned() else { return Poll::Ready(None) };
        this.next += 1;
        this.left -= piece.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

/// Sends ranges of a stored body, with the text between them.
struct PartialBody(VecDeque<Bytes>);

impl HttpBody for PartialBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(self.get_mut().0.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.iter().map(|piece| piece.len() as u64).sum())
    }
}

/// Sends a body in flight, or one range of it.
struct InFlightBody {
    reader: Reader,
    /// Bytes to skip before the range begins.
    skip: u64,
    /// Bytes still to send, if the length is known.
    left: Option<u64>,
    ended: bool,
}

impl HttpBody for InFlightBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        loop {
            if this.ended || this.left == Some(0) {
                return Poll::Ready(None);
            }
            match ready!(this.reader.poll_piece(cx)) {
                Piece::Data(mut bytes) => {
                    let skipped = bytes.len().min(usize::try_from(this.skip).unwrap_or(usize::MAX));
                    this.skip -= skipped as u64;
                    let mut bytes = bytes.split_off(skipped);
                    if let Some(left) = &mut this.left {
                        bytes.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
                        *left -= bytes.len() as u64;
                    }
                    if !bytes.is_empty() {
                        return Poll::Ready(Some(Ok(Frame::data(bytes))));
                    }
                }
                Piece::End(trailers) => {
                    this.ended = true;
                    let too_short = this.left.is_some_and(|left| left > 0);
                    return Poll::Ready(match trailers {
                        _ if too_short => Some(Err(broken())),
                        Some(trailers) => Some(Ok(Frame::trailers(trailers))),
                        None => None,
                    });
                }
                Piece::Broken => {
                    this.ended = true;
                    return Poll::Ready(Some(Err(broken())));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

fn broken() -> BodyError {
    BodyError::new(Side::Upstream, "the response broke off on its way to the cache", BodyError::CANCEL)
}
