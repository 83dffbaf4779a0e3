//! Brings a request's path, query and `Accept-Encoding` into the form by which routes and the cache decide.

use super::edge_reply;
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::rfc9111::app_rules;
use atoll_model::{CacheRule, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::text_value;
use atoll_proxy::{Body, WrittenTarget};
use atoll_routing::path::normalize;
use http::header::{ACCEPT_ENCODING, HeaderMap, HeaderValue};
use http::{Request, Uri};
use std::borrow::Cow;

/// Whether the instance sees the target as the client wrote it, which is not in the cache key. Its response may then not
/// suit other clients.
pub(super) fn has_own_spelling(request: &Request<Body>) -> bool {
    request.extensions().get::<WrittenPath>().is_some()
        || request.extensions().get::<WrittenTarget>().is_some()
}

/// A request extension: the path as the client wrote it.
#[derive(Debug, Clone)]
pub(super) struct WrittenPath(pub(super) HeaderValue);

/// Normalizes the path, so that the route, the cache and the called sidecar's rules all decide by the same form. The
/// instance still gets the client's own bytes if they name the same segments: a signature over the path would break
/// otherwise.
pub(super) fn normalize_path(request: &mut Request<Body>) -> Result<(), LocalReply> {
    let uri = request.uri();
    // `OPTIONS *` has no path.
    if uri.path() == "*" {
        return Ok(());
    }
    let normal = normalize(uri.path()).map_err(|_| edge_reply(Reason::AmbiguousPath))?;
    if normal.is_changed() {
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let changed = Uri::try_from(format!("{}{query}", normal.as_str()))
            .map_err(|_| edge_reply(Reason::AmbiguousPath))?;
        let written = text_value(uri.path()).filter(|_| normal.has_same_segments());
        *request.uri_mut() = changed;
        if let Some(written) = written {
            request.extensions_mut().insert(WrittenPath(written));
        }
    }
    Ok(())
}

/// Rewrites the query by the app's rule. The key and the instance get the same form.
pub(super) fn normalize_query(uri: &mut Uri, rule: Option<&CacheRule>) -> Result<(), LocalReply> {
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    if let Cow::Owned(target) = app_rules::target(target, rule) {
        *uri = Uri::try_from(target).map_err(|_| edge_reply(Reason::BadRequest))?;
    }
    Ok(())
}

/// Reduces `Accept-Encoding` to one of a few forms, also for the instance, so that responses that vary by it have few
/// variants.
pub(super) fn normalize_accept_encoding(fields: &mut HeaderMap, accepted: AcceptedCodings) {
    if fields.contains_key(ACCEPT_ENCODING) {
        accepted.canonical().apply(fields);
    }
}
