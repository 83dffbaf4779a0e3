//! Header fields at a proxy: which end here, which belong to the platform, and which are passed on. Pure functions.

mod forwarded;
mod limits;
mod retry;
mod status;
pub(crate) mod trace_context;
mod value;
mod wire_form;

pub use forwarded::{
    ClientFacts, LOOPS_MAX, LoopDetected, add_cdn_loop, add_via, keep_request_id, keep_trace_context,
    set_forwarded, strip_forwarded,
};
pub use limits::{limits_of, set_limits};
pub use retry::{retry_of, set_retry};
pub use status::{HopTimings, proxy_status};
pub use value::{ShortValue, number};
pub use wire_form::CheckedFields;
pub(crate) use wire_form::check_passed;

use atoll_mux::PassedFields;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

/// Called cluster, as `org/app/service`. Sent to gateway and sidecar.
pub const CLUSTER: HeaderName = HeaderName::from_static("atoll-cluster");
/// SPIFFE id of the calling workload, as a gateway has seen it in a certificate. Sent to gateway and sidecar, and
/// accepted from gateways alone.
pub const CALLER: HeaderName = HeaderName::from_static("atoll-caller");
/// `tcp` marks a byte stream, carried by the bodies of a POST and of its response. Sent to gateway and sidecar.
pub const PROTOCOL: HeaderName = HeaderName::from_static("atoll-protocol");
/// Protocol that the client asks to switch to, on a request; on a response, the one that the instance has switched to.
/// The bodies carry its bytes.
pub const UPGRADE: HeaderName = HeaderName::from_static("atoll-upgrade");
/// Number of tries left, including this one. Sent to the gateway.
pub const TRIES: HeaderName = HeaderName::from_static("atoll-tries");
/// `1` if no other region can take the request: it may wait for an instance, and go above its soft limit. Sent
/// to gateway and sidecar.
pub const LAST_RESORT: HeaderName = HeaderName::from_static("atoll-last-resort");
/// Ids of the revisions that may serve the request, separated by commas; `*` for those without a share of their own.
/// Sent to the gateway.
pub const REVISIONS: HeaderName = HeaderName::from_static("atoll-revisions");
/// A number that is the same for all requests of a client, which go to the same instance as long as it serves. Sent to
/// the gateway.
pub const AFFINITY: HeaderName = HeaderName::from_static("atoll-affinity");
/// Beside [`AFFINITY`]: a number that stands for the client's instance, or `0` for a returning client without one. The
/// gateway's response has the number of the instance at which the client is to stay.
pub const PIN: HeaderName = HeaderName::from_static("atoll-pin");
/// During a release, on a request whose revision was not drawn at random: the client's cohort, below
/// [`crate::forward::counts::COHORTS`]. Sent to gateway and sidecar.
pub const COHORT: HeaderName = HeaderName::from_static("atoll-cohort");
/// Limits that replace the service's own ones. Sent to gateway and sidecar.
pub const LIMITS: HeaderName = HeaderName::from_static("atoll-limits");
/// When the request is sent to another instance. Sent to the gateway.
pub const RETRY: HeaderName = HeaderName::from_static("atoll-retry");
/// `1` on a copy that a route's `mirror` has made. Sent to the instance.
pub const MIRROR: HeaderName = HeaderName::from_static("atoll-mirror");
/// Site of the edge. Sent to the instance.
pub const EDGE: HeaderName = HeaderName::from_static("atoll-edge");
/// Serving region. Sent both ways.
pub const REGION: HeaderName = HeaderName::from_static("atoll-region");
/// Path as the client has written it, if that differs from the request's normalized path. Sent to the sidecar, which
/// gives it to the instance. No hop decides by it.
pub const PATH: HeaderName = HeaderName::from_static("atoll-path");
/// Address of the client. Sent to the instance.
pub const CLIENT_IP: HeaderName = HeaderName::from_static("atoll-client-ip");
/// `<hop>;<reason code>`, on an answer that a hop has made.
pub const REASON: HeaderName = HeaderName::from_static("atoll-reason");
/// Beside [`REASON`]: a more precise reason code, which hops of earlier versions would take for a defect.
pub const CAUSE: HeaderName = HeaderName::from_static("atoll-cause");
/// Beside [`REASON`]: `0` when the request certainly reached no instance, else `1`.
pub const SENT: HeaderName = HeaderName::from_static("atoll-sent");
/// Number of tries that the gateway has used.
pub const TRIES_USED: HeaderName = HeaderName::from_static("atoll-tries-used");
/// Instance that has responded.
pub const INSTANCE: HeaderName = HeaderName::from_static("atoll-instance");
/// Revision of the instance that has responded.
pub const REVISION: HeaderName = HeaderName::from_static("atoll-revision");
/// Between edges, on a request: the role in which the calling edge asks (`location`, `far`).
pub const TIER: HeaderName = HeaderName::from_static("atoll-tier");
/// Between edges. On a request: the last purge of the app that the calling edge has applied. On the response: the last
/// purge that was known when the content was requested from the origin.
pub const PURGED: HeaderName = HeaderName::from_static("atoll-purged");
/// Between edges, on a response: what the called edge's cache did, in the form of `Cache-Status`.
pub const CACHE: HeaderName = HeaderName::from_static("atoll-cache");
/// On a response whose body the instance ends by closing the connection: when it breaks off, it looks complete (RFC
/// 9112, section 8).
pub const UNTIL_CLOSE: HeaderName = HeaderName::from_static("atoll-until-close");
/// Directives of an instance for this platform's caches alone (RFC 9213).
pub const CDN_CACHE_CONTROL: HeaderName = HeaderName::from_static("atoll-cdn-cache-control");
/// On an instance's response: where the edge is to send the request instead.
pub const REPLAY: HeaderName = HeaderName::from_static("atoll-replay");
/// On a replayed request: who has asked for that. Sent to the instance. Between edges, it marks the response.
pub const REPLAY_SOURCE: HeaderName = HeaderName::from_static("atoll-replay-src");
/// Where a service's request leaves the platform: `api.example.com:443`, or `https://api.example.com:443` if the
/// gateway is to begin TLS.
pub const EGRESS: HeaderName = HeaderName::from_static("atoll-egress");
/// The named port of the service that is to get the request. Sent to gateway and sidecar.
pub const PORT: HeaderName = HeaderName::from_static("atoll-port");
/// The only region or instance that may serve a call: an [`atoll_model::InstanceSelector`]. Sent to the gateway, which
/// confirms it on the response.
pub const SELECTOR: HeaderName = HeaderName::from_static("atoll-selector");
/// To a gateway, in place of [`CLUSTER`]: asks about that cluster. The response's content is a `ServiceLookup`.
pub const LOOKUP: HeaderName = HeaderName::from_static("atoll-lookup");
/// Beside [`LOOKUP`]: searches the organization for the instance with this address or id.
pub const LOOKUP_INSTANCE: HeaderName = HeaderName::from_static("atoll-lookup-instance");
/// The address of the calling instance. It authorizes nothing. For a declared port, a space and the number
/// that it has called follow: during a deploy, an instance may have other ports than its service. A field of its own would
/// add 1.5 % to each call.
pub const CALLER_ADDRESS: HeaderName = HeaderName::from_static("atoll-caller-address");
/// The [`PROTOCOL`] of an OPTIONS request that asks whether the undeclared TCP port in [`PORT`] has a listener.
pub const TCP_PORT_QUERY: &str = "tcp-port";
/// The same for a UDP port.
pub const UDP_PORT_QUERY: &str = "udp-port";
/// How busy the instance says it is, in percent.
pub const UTILIZATION: HeaderName = HeaderName::from_static("atoll-utilization");
/// The `traceparent` for the next hop. A gateway does not read the client's fields.
pub const TRACE: HeaderName = HeaderName::from_static("atoll-trace");
/// The context of a trace (W3C Trace Context).
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// Names a request in logs and spans, and to its client.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Microseconds spent at each hop.
pub const HOPS: HeaderName = HeaderName::from_static("atoll-hops");

/// Makes a field's value of text that may come from a user. `HeaderValue`'s own conversions from text refuse all that is
/// not ASCII, which HTTP allows (RFC 9110, section 5.5).
#[must_use]
pub fn text_value(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Sets a field, unless the value contains bytes that no field may have.
pub fn set(fields: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Some(value) = text_value(value) {
        fields.insert(name, value);
    }
}

/// Returns a field's value for the log: escaped, and at most `chars_max` characters long.
#[must_use]
pub fn printable(value: Option<&HeaderValue>, chars_max: usize) -> String {
    let bytes = value.map_or(&b""[..], HeaderValue::as_bytes);
    bytes.escape_ascii().take(chars_max).map(char::from).collect()
}

/// Whether a field concerns one connection alone.
fn is_hop_by_hop(name: &str) -> bool {
    is_forbidden_in_http2(name)
        || matches!(name, "te" | "proxy-authenticate" | "proxy-authorization" | "http2-settings")
}

/// RFC 9113, section 8.2.2.
fn is_forbidden_in_http2(name: &str) -> bool {
    matches!(name, "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade")
}

/// Removes fields by their names. One pass over a head costs less than hashing each name that it does not have, and
/// allocates nothing for most messages.
#[inline]
fn strip_if(headers: &mut HeaderMap, is_stripped: impl Fn(&str) -> bool) {
    let mut found = Vec::new();
    for name in headers.keys() {
        if is_stripped(name.as_str()) {
            found.push(name.clone());
        }
    }
    for name in found {
        headers.remove(name);
    }
}

/// Fields that `Connection` must not remove: without them, the message would mean something else.
const NEVER_NOMINATED: [&str; 4] = ["host", "content-length", "cache-control", "authorization"];

const NEVER_TRAILING: [&str; 20] = [
    "content-length",
    "content-encoding",
    "content-type",
    "content-range",
    "host",
    "trailer",
    "expect",
    "range",
    "max-forwards",
    "cache-control",
    "authorization",
    "www-authenticate",
    "cookie",
    "set-cookie",
    "location",
    "vary",
    "cdn-loop",
    "x-request-id",
    "traceparent",
    "tracestate",
];

/// Removes the fields that concern one connection alone, those that `Connection` names, and `Expect`, which the server
/// answers by itself. Keeps `TE: trailers`, which gRPC needs at each hop, and `Trailer`, because trailers are passed
/// on.
pub fn strip_hop_by_hop(headers: &mut HeaderMap) {
    let keeps_trailers = headers.get_all(header::TE).iter().any(accepts_trailers);
    strip_nominated(headers);
    strip_if(headers, |name| is_hop_by_hop(name) || name == "expect");
    if keeps_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
}

/// Removes `Connection` and the fields that it names. Hop-by-hop ones stay: they are removed by name later.
pub(crate) fn strip_nominated(headers: &mut HeaderMap) {
    if headers.contains_key(header::CONNECTION) {
        for name in nominated(headers) {
            headers.remove(name);
        }
        headers.remove(header::CONNECTION);
    }
}

/// Fields that framing depends on, or that the platform vouches for.
const TRUSTED: [&str; 8] = [
    "content-length",
    "content-type",
    "transfer-encoding",
    "x-request-id",
    "cdn-loop",
    "proxy-authorization",
    "proxy-connection",
    "keep-alive",
];

/// Removes fields such as `content_length`: programs that get fields as environment variables can't tell them from the
/// real ones.
pub(crate) fn strip_aliases(headers: &mut HeaderMap) {
    strip_if(headers, is_alias);
}

#[inline]
fn is_alias(name: &str) -> bool {
    TRUSTED.iter().any(|trusted| name.len() == trusted.len() && name != *trusted && begins(name, trusted))
}

/// Whether a field's values never repeat.
fn is_unique(name: &str) -> bool {
    matches!(name, "x-request-id" | "traceparent" | "cache-status" | "atoll-trace" | "atoll-hops")
}

/// Prepares a head for HTTP/2. Removes the fields that HTTP/2 forbids (RFC 9113, section 8.2.2). They were removed
/// before, but a single forgotten one would prevent the whole message from being sent. Also keeps values that never
/// repeat out of both ends' tables (RFC 7541, section 2.3.2), where they would push out useful ones.
pub(crate) fn ready_for_http2(headers: &mut HeaderMap) {
    let mut is_clean = true;
    for (name, value) in headers.iter_mut() {
        let name = name.as_str();
        if is_unique(name) {
            value.set_sensitive(true);
        }
        is_clean &= !is_forbidden_in_http2(name) && name != "te";
    }
    if is_clean {
        return;
    }
    strip_if(headers, is_forbidden_in_http2);
    if headers.get(header::TE).is_some_and(|te| te != "trailers") {
        headers.remove(header::TE);
    }
}

/// Prepares a request for a server outside of the mesh: it gets what the client sent, and no field of the hops.
pub fn leave_mesh(head: &mut http::request::Parts) {
    read_passed(head.extensions.remove::<PassedFields>(), &mut head.headers);
    strip_hop_by_hop(&mut head.headers);
    if let Some(parent) = head.headers.remove(TRACE) {
        head.headers.insert(TRACEPARENT, parent);
    }
    strip_internal_except(&mut head.headers, &[MIRROR]);
}

/// The protocol in which an egress request is sent: HTTP/1.1, which all servers speak, unless it is gRPC.
#[must_use]
pub fn egress_protocol(headers: &HeaderMap) -> atoll_model::Protocol {
    let subtype =
        headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    match subtype {
        Some([] | [b'+' | b';', ..]) => atoll_model::Protocol::Grpc,
        _ => atoll_model::Protocol::Http,
    }
}

/// Makes all fields of a request visible, also those that a hop would pass on unread.
pub fn read_all_fields<B>(request: &mut http::Request<B>) {
    read_passed(request.extensions_mut().remove::<PassedFields>(), request.headers_mut());
    if let Some(checked) = request.extensions_mut().remove::<CheckedFields>() {
        checked.read_into(request.headers_mut());
    }
}

/// Adds the fields that a hop has passed on unread: the next one speaks HTTP/2.
pub(crate) fn read_passed(passed: Option<PassedFields>, headers: &mut HeaderMap) {
    if let Some(passed) = passed {
        // They were written by a hop, from fields that it had read.
        let _written = passed.read_into(headers);
    }
}

fn nominated(headers: &HeaderMap) -> Vec<HeaderName> {
    headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|token| token.trim().parse::<HeaderName>().ok())
        .filter(|name| !NEVER_NOMINATED.contains(&name.as_str()) && !is_hop_by_hop(name.as_str()))
        .collect()
}

fn accepts_trailers(value: &HeaderValue) -> bool {
    value.to_str().is_ok_and(|value| {
        value
            .split(',')
            .any(|token| token.split(';').next().is_some_and(|t| t.trim().eq_ignore_ascii_case("trailers")))
    })
}

/// Removes from trailers what must not follow the content, because a reader may merge it into the head (RFC 9110,
/// section 6.5.1): framing, routing, the client's identity, and the platform's own fields.
pub fn strip_trailers(trailers: &mut HeaderMap) {
    strip_if(trailers, |name| NEVER_TRAILING.contains(&name) || is_hop_by_hop(name));
    strip_aliases(trailers);
    strip_internal(trailers);
    strip_forwarded(trailers);
}

/// Removes every `atoll-*` field.
pub fn strip_internal(headers: &mut HeaderMap) {
    strip_if(headers, is_internal);
}

/// Removes every `atoll-*` field but the first of each name in `kept`.
pub fn strip_internal_except(headers: &mut HeaderMap, kept: &[HeaderName]) {
    strip_if(headers, |name| is_internal(name) && !kept.iter().any(|kept| kept.as_str() == name));
    if headers.len() > headers.keys_len() {
        for name in kept {
            if let Some(first) = headers.get(name).cloned() {
                headers.insert(name, first);
            }
        }
    }
}

/// Removes every `atoll-*` field from a response, except those that an instance may set.
pub fn strip_internal_from_answer(headers: &mut HeaderMap) {
    strip_if(headers, |name| {
        is_internal(name) && name != CDN_CACHE_CONTROL.as_str() && name != REPLAY.as_str()
    });
}

/// Whether the edge removes a field from requests, because only the platform may say such a thing.
#[must_use]
pub fn is_untrusted(name: &str) -> bool {
    is_internal(name) || forwarded::is_forwarded(name)
}

/// Whether a field says how a message is framed or which hops it has passed, or could be taken for such a one.
#[must_use]
pub fn is_framing(name: &str) -> bool {
    is_hop_by_hop(name)
        || is_alias(name)
        || matches!(name, "host" | "via" | "cdn-loop" | "trailer" | "expect")
}

fn is_internal(name: &str) -> bool {
    matches!(name.as_bytes(), [b'a', b't', b'o', b'l', b'l', b'-' | b'_', ..])
}

/// Whether a name begins with a prefix in lower case. `_` counts as `-`: programs that get fields as environment
/// variables can't tell them apart.
#[inline]
fn begins(name: &str, prefix: &str) -> bool {
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte };
    name.len() >= prefix.len() && name.bytes().zip(prefix.bytes()).all(|(a, b)| plain(a) == b)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn map(fields: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn hop_by_hop_fields_end_here() {
        let mut headers = map(&[
            ("connection", "close, X-Private"),
            ("connection", "host, content-length"),
            ("x-private", "1"),
            ("x-public", "1"),
            ("host", "a.example"),
            ("content-length", "3"),
            ("te", "gzip, Trailers;q=0.5"),
            ("upgrade", "h2c"),
            ("expect", "100-continue"),
            ("transfer-encoding", "chunked"),
        ]);
        strip_hop_by_hop(&mut headers);
        let mut left: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        left.sort_unstable();
        assert_eq!(left, ["content-length", "host", "te", "x-public"]);
        assert_eq!(headers["te"], "trailers");
    }

    #[test]
    fn trailers_say_nothing_that_belongs_in_the_head() {
        let mut trailers = map(&[
            ("content-length", "99"),
            ("host", "evil"),
            ("authorization", "x"),
            ("x-forwarded-for", "6.6.6.6"),
            ("forwarded", "for=6.6.6.6"),
            ("atoll-client-ip", "6.6.6.6"),
            ("transfer-encoding", "chunked"),
            ("cookie", "a=b"),
            ("grpc-status", "0"),
            ("x-checksum", "1"),
        ]);
        strip_trailers(&mut trailers);
        let mut left: Vec<_> = trailers.keys().map(HeaderName::as_str).collect();
        left.sort_unstable();
        assert_eq!(left, ["grpc-status", "x-checksum"]);
    }

    #[test]
    fn a_hop_keeps_one_value_of_the_internal_fields_that_it_knows() {
        let mut headers = map(&[
            ("atoll-edge", "a"),
            ("atoll-edge", "b"),
            ("atoll_edge", "c"),
            ("atoll-caller", "d"),
            ("x", "1"),
            ("x", "2"),
        ]);
        strip_internal_except(&mut headers, &[EDGE, REGION]);
        assert_eq!(headers, map(&[("atoll-edge", "a"), ("x", "1"), ("x", "2")]));
    }

    #[test]
    fn http2_gets_no_forbidden_field_and_indexes_no_id() {
        let mut headers = map(&[("keep-alive", "1"), ("te", "gzip"), ("x-request-id", "1"), ("x", "1")]);
        ready_for_http2(&mut headers);
        assert_eq!(headers, map(&[("x-request-id", "1"), ("x", "1")]));
        assert!(headers[REQUEST_ID].is_sensitive() && !headers["x"].is_sensitive());
    }

    #[test]
    fn an_answer_may_speak_to_our_caches() {
        let mut headers = map(&[("atoll-region", "x"), ("atoll-cdn-cache-control", "max-age=1"), ("a", "b")]);
        strip_internal_from_answer(&mut headers);
        assert_eq!(headers, map(&[("a", "b"), ("atoll-cdn-cache-control", "max-age=1")]));
    }

    #[test]
    fn fields_that_look_like_trusted_ones_are_removed() {
        let mut headers = map(&[
            ("content_length", "5"),
            ("Transfer_Encoding", "chunked"),
            ("x_request-id", "1"),
            ("x-request-id", "2"),
            ("content-length", "3"),
            ("my_field", "4"),
        ]);
        strip_aliases(&mut headers);
        assert_eq!(headers, map(&[("x-request-id", "2"), ("content-length", "3"), ("my_field", "4")]));
    }

    #[test]
    fn internal_fields_are_removed_whatever_their_case() {
        let mut headers = map(&[
            ("Atoll-Cluster", "x"),
            ("atoll-anything", "y"),
            ("Atoll_Client-Ip", "y"),
            ("atollo", "z"),
        ]);
        strip_internal(&mut headers);
        assert_eq!(headers.len(), 1);
        assert!(headers.contains_key("atollo"));
    }
}
