//! Caches responses to QUERY (RFC 10008), which is a GET with a body. The cache sees a GET whose key has a digest of the
//! body; the instance gets the request as the client has sent it.

use super::buffer::reason_of;
use super::normalize::normalize_query;
use super::route::{RequestFacts, RouteTarget, rule_allows_cache, target_of};
use super::{CacheLookup, edge_reply};
use crate::state::EdgeState;
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::key::Key;
use atoll_cache::overrides_method;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::{Body, Exchange};
use aws_lc_rs::digest;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::Method;
use http::header::{CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, HeaderValue};
use http_body::Body as _;
use http_body_util::BodyExt as _;

pub(super) const METHOD: &str = "QUERY";
/// Larger bodies, and those of unknown length, bypass the cache.
const BODY_BYTES_MAX: u64 = 64 * 1024;

/// Reads a client's whole body.
pub(super) async fn whole(body: Body) -> Result<Bytes, LocalReply> {
    let whole = body.collect().await.map_err(|error| edge_reply(reason_of(error.fault)))?;
    Ok(whole.to_bytes())
}

/// Turns a QUERY into what the cache looks up. `None` if the request bypasses the cache.
pub(super) async fn lookup(
    shared: &EdgeState,
    exchange: &mut Exchange,
    routed: &RouteTarget,
    host: &str,
) -> Result<Option<CacheLookup>, LocalReply> {
    let rule_allows =
        rule_allows_cache(routed.rule.as_deref(), &RequestFacts::new(shared, exchange, &routed.host, host));
    let request = &mut exchange.request;
    let is_for_cache = request.method().as_str() == METHOD
        && request.body().size_hint().exact().is_some_and(|length| length <= BODY_BYTES_MAX)
        && !overrides_method(request.headers())
        && !super::normalize::has_own_spelling(request)
        && !super::is_personal(request)
        && routed.written_region.is_none()
        && rule_allows;
    if !is_for_cache {
        return Ok(None);
    }
    normalize_query(request.uri_mut(), routed.rule.as_deref())?;
    let body = whole(std::mem::take(request.body_mut())).await?;
    let mut content = digest::Context::new(&digest::SHA256);
    for name in [CONTENT_TYPE, CONTENT_ENCODING, CONTENT_LANGUAGE] {
        let value = request.headers().get(name).map_or(&b""[..], HeaderValue::as_bytes);
        content.update(&(value.len() as u64).to_be_bytes());
        content.update(value);
    }
    content.update(&body);
    *request.method_mut() = Method::GET;
    let accepted = AcceptedCodings::of(request.headers());
    // No target contains a space.
    let target = format!("{} {METHOD} {}", target_of(exchange), HEXLOWER.encode(content.finish().as_ref()));
    let key = Key::resource(&routed.key_host(), exchange.authority(), &target);
    Ok(Some(CacheLookup { key, accepted, query: Some(body) }))
}
