//! What the cache holds, and what it would do with a request, decided by the same functions as for real requests.
//! Looking changes nothing, except that it may count as a request for the entry.
//!
//! The results are JSON that control passes on. Members may be added, so that edges of different versions work
//! together.

use super::Inspector;
use super::route::{ResolveError, resolve};
use crate::request::route::{RouteDecision, port_of, rule_allows_cache};
use crate::state::views::Snapshot;
use atoll_cache::answer::{RequestView, from_object};
use atoll_cache::encoding::accepted::AcceptedCodings;
use atoll_cache::index::LookupResult;
use atoll_cache::key::Key;
use atoll_cache::object::Object;
use atoll_cache::purge::PurgeEffect;
use atoll_cache::rfc9111::app_rules;
use atoll_cache::rfc9111::directives::RequestDirectives;
use atoll_cache::rfc9111::freshness::Usability;
use atoll_cache::serve::{usable, why_validate};
use atoll_cache::status::{CacheStatus, ForwardReason};
use atoll_cache::{Cache, is_for_cache};
use atoll_model::explanation::{CacheDecision, CacheKey, StoredResponse};
use atoll_model::{CacheRule, Reason};
use atoll_process::clock::unix_ms;
use atoll_proxy::Body;
use atoll_proxy::http::headers;
use atoll_routing::hosts::normalize_host;
use atoll_routing::sample::SampleRequest;
use http::header::{ETAG, HeaderMap, HeaderName};
use http::{Method, Request, Uri};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

impl Inspector {
    /// Counts of an organization's requests, or of one app's (`org/app`): `apps`, each with `app` and `requests` (their
    /// numbers by what the cache did); what is stored for the `organization`: `entries` and `bytes`; and for the whole
    /// edge `entries`, `bytes` and `bytes_max`, which is 0 if nothing is cached.
    #[must_use]
    pub fn cache_stats(&self, org: &str, app: Option<&str>) -> Value {
        let Some(cache) = &self.shared.cache.store else {
            return json!({ "apps": [], "entries": 0, "bytes": 0, "bytes_max": 0 });
        };
        let counts = cache.counts.with_prefix(&format!("{org}/"));
        let selected = counts.iter().filter(|(name, _)| app.is_none_or(|app| **name == *app));
        let apps = selected.map(
            |(name, counts)| json!({ "app": &**name, "requests": counts.read().collect::<HashMap<_, _>>() }),
        );
        let organizations = cache.index.organizations();
        let stored = organizations.iter().find(|owned| &*owned.owner == org);
        json!({
            "apps": apps.collect::<Vec<_>>(),
            "organization": {
                "entries": stored.map_or(0, |stored| stored.entries),
                "bytes": stored.map_or(0, |stored| stored.bytes),
            },
            "entries": cache.index.count(),
            "bytes": cache.index.bytes(),
            "bytes_max": cache.index.capacity(),
        })
    }

    /// Explains what the cache would do with a GET that has these fields. `host` is as clients write it, with a port if
    /// they do, and `target` is the path with query. Hosts of other apps are not explained.
    #[must_use]
    pub fn cache_explain(
        &self,
        app: &str,
        host: &str,
        target: &str,
        fields: &[(String, String)],
    ) -> CacheDecision {
        let Some(cache) = &self.shared.cache.store else {
            return would("pass", "this edge has no cache: `edge.cache_bytes_max` is 0");
        };
        match resolve_request(&self.shared.views.load(), app, host, target, fields) {
            Err(refused) => *refused,
            Ok(resolved) => {
                let key = Key::resource(&resolved.key_host, host, &resolved.target);
                let decision = explain(cache, &key, &resolved, &as_forwarded(fields), unix_ms());
                let ResolvedRequest { virtual_host, target, rule, .. } = resolved;
                let key = Some(CacheKey { virtual_host, host: host.to_owned(), target });
                CacheDecision { key, rule: rule.as_deref().cloned(), ..decision }
            }
        }
    }
}

/// The request to explain, as the cache would look it up.
struct ResolvedRequest {
    /// The virtual host's id.
    virtual_host: String,
    /// The first part of the cache key.
    key_host: String,
    /// The request, for the rule's condition.
    sample: SampleRequest,
    /// Path and query, as in the cache key.
    target: String,
    /// The app's cache rule for the path.
    rule: Option<Arc<CacheRule>>,
    /// Whether a rule of `host.auth` wants credentials.
    is_authenticated: bool,
}

/// Resolves an address. If it leads nowhere, returns the explanation.
fn resolve_request(
    snapshot: &Snapshot,
    app: &str,
    host: &str,
    target: &str,
    fields: &[(String, String)],
) -> Result<ResolvedRequest, Box<CacheDecision>> {
    let name = normalize_host(host).ok_or_else(|| refused(Reason::BadRequest, "that is no host name"))?;
    let uri: Uri = target.parse().map_err(|_| refused(Reason::BadRequest, "that is no path with query"))?;
    let mut sample =
        SampleRequest::get(&name, target).map_err(|why| refused(Reason::AmbiguousPath, &why.to_string()))?;
    sample.port = port_of(host, true);
    for (name, value) in fields {
        sample = sample.with_header(name, value);
    }
    let (_, decided) = resolve(snapshot, &sample, |_, _| {})
        .map_err(|ResolveError { reason, why }| refused(reason, &why))?;
    let routed = match decided {
        RouteDecision::Forward(routed) => routed,
        RouteDecision::Answer(route) => {
            return Err(would("refuse", &format!("route `{}` answers at the edge", route.name)).into());
        }
    };
    if *routed.cluster.app != *app {
        return Err(would("unknown", &format!("here the address is not of {app}, or not yet")).into());
    }
    if routed.cluster.site.is_some() {
        return Err(would(
            "static",
            "a static site's files are cached by their content, not by their address",
        )
        .into());
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let target = app_rules::target(&format!("{}{query}", sample.path), routed.rule.as_deref()).into_owned();
    let (virtual_host, key_host) = (routed.host.id.to_string(), routed.key_host().into_owned());
    let rules = snapshot.protection.hosts.get(&routed.host.id);
    let is_authenticated =
        rules.is_some_and(|rules| rules.authenticates(routed.host.domain_of(&name), &sample));
    Ok(ResolvedRequest { virtual_host, key_host, sample, target, rule: routed.rule, is_authenticated })
}

/// The request's fields as the cache sees them, without those that the edge adds itself, such as the client's address.
fn as_forwarded(fields: &[(String, String)]) -> HeaderMap {
    let mut map = HeaderMap::new();
    for (name, value) in fields {
        if let (Ok(name), Some(value)) = (name.parse::<HeaderName>(), headers::text_value(value)) {
            // No request may have more fields than a map can hold.
            let _full = map.try_append(name, value).is_err();
        }
    }
    headers::strip_hop_by_hop(&mut map);
    headers::strip_internal(&mut map);
    headers::strip_forwarded(&mut map);
    map
}

/// Explains what the cache would do with a GET for this key.
fn explain(
    cache: &Cache,
    key: &Key,
    resolved: &ResolvedRequest,
    fields: &HeaderMap,
    now_ms: u64,
) -> CacheDecision {
    let rule = resolved.rule.as_deref();
    let request = request(&resolved.target, fields);
    if !rule_allows_cache(rule, &resolved.sample) {
        let off = rule.is_some_and(|rule| rule.off);
        let why = if off {
            "the app's rule for the path is `off`"
        } else {
            "the condition of the rule's `bypass` holds"
        };
        return with_status(would("bypass", why), CacheStatus::forwarded(ForwardReason::Bypass));
    }
    if resolved.is_authenticated {
        let why = "the edge authenticates such requests, so that the answer may be for one user";
        return with_status(would("bypass", why), CacheStatus::forwarded(ForwardReason::Bypass));
    }
    if !is_for_cache(&request) {
        let why = "a field of the request overrides its method, so that it may not be a GET";
        return with_status(would("bypass", why), CacheStatus::forwarded(ForwardReason::Bypass));
    }
    let directives = RequestDirectives::of(fields);
    let found = cache.index.find(key, fields, now_ms);
    let mut answer = match &found {
        LookupResult::Unshareable | LookupResult::Passed => {
            let why = "nothing is stored; the last answer was for one client alone, so that for some seconds nobody waits for another's";
            let status =
                CacheStatus { detail: Some("pass"), ..CacheStatus::forwarded(ForwardReason::UriMiss) };
            with_status(would("pass", why), status)
        }
        LookupResult::TooLong => {
            let why =
                "answers differ by fields of the request, and what it has in them is too long for a key";
            let status = CacheStatus {
                detail: Some("variant-too-long"),
                ..CacheStatus::forwarded(ForwardReason::VaryMiss)
            };
            with_status(would("pass", why), status)
        }
        LookupResult::Absent(missing) if missing == key => absent(ForwardReason::UriMiss, "not stored"),
        LookupResult::Absent(_) => absent(
            ForwardReason::VaryMiss,
            "answers differ by fields of the request, and none is stored for these",
        ),
        LookupResult::Object(object) => stored(cache, object, fields, rule, &directives, now_ms),
    };
    if directives.only_if_cached && answer.would != "hit" {
        answer = refused(
            Reason::NotCached,
            "the request says `only-if-cached`, and there is nothing that it can have",
        );
    }
    if let LookupResult::Object(object) = &found {
        answer.stored = Some(described(cache, object, key, now_ms));
    }
    answer
}

fn request(target: &str, fields: &HeaderMap) -> Request<Body> {
    let mut request = Request::new(Body::empty());
    *request.headers_mut() = fields.clone();
    *request.uri_mut() = target.parse().unwrap_or_default();
    request
}

fn absent(why: ForwardReason, text: &str) -> CacheDecision {
    with_status(would("miss", text), CacheStatus::forwarded(why))
}

fn stored(
    cache: &Cache,
    object: &Arc<Object>,
    fields: &HeaderMap,
    rule: Option<&CacheRule>,
    directives: &RequestDirectives,
    now_ms: u64,
) -> CacheDecision {
    let freshness = &object.head.freshness;
    let ttl_s = freshness.ttl_s(now_ms);
    let used = usable(cache, object, directives, now_ms);
    let validate = |text: &str| {
        with_status(would("validate", text), CacheStatus::forwarded(why_validate(cache, object, now_ms)))
    };
    let why = match used {
        None => return absent(ForwardReason::UriMiss, "what is stored was purged"),
        Some(Usability::Validate) if object.fate(&cache.purges.load()) == PurgeEffect::Stale => {
            return validate("a soft purge names it");
        }
        Some(Usability::Fresh) => format!("it is fresh for {ttl_s} s more"),
        Some(Usability::WhileRevalidate) => {
            format!(
                "it is stale, and may be used while the instance is asked behind the answer ({} s in all)",
                freshness.while_revalidate_s
            )
        }
        Some(Usability::Validate) if freshness.always_validate => {
            return validate("the answer said `no-cache`: it is validated each time");
        }
        Some(Usability::Validate) if ttl_s > 0 => {
            return validate("it is fresh, but the request wants it newer");
        }
        Some(Usability::Validate) => return validate(&format!("it is stale since {} s", -ttl_s)),
    };
    let accepted = AcceptedCodings::of(fields);
    let view = RequestView { method: &Method::GET, headers: fields, accepted, rule, is_edge: false, now_ms };
    match from_object(object, view) {
        Some(response) => {
            let hit = with_status(would("hit", &why), CacheStatus::hit(ttl_s));
            CacheDecision { status: Some(response.status().as_u16()), ..hit }
        }
        None => {
            let status =
                CacheStatus { detail: Some("condition"), ..CacheStatus::forwarded(ForwardReason::Request) };
            with_status(would("pass", "the request has a condition that is the instance's to judge"), status)
        }
    }
}

fn described(cache: &Cache, object: &Object, key: &Key, now_ms: u64) -> StoredResponse {
    let head = &object.head;
    let freshness = &head.freshness;
    let purged = match object.fate(&cache.purges.load()) {
        PurgeEffect::Kept => "no",
        PurgeEffect::Stale => "softly",
        PurgeEffect::Gone => "yes",
    };
    StoredResponse {
        status: head.status.as_u16(),
        age_s: freshness.age_s(now_ms),
        ttl_s: freshness.ttl_s(now_ms),
        lifetime_s: freshness.lifetime_s,
        lifetime_guessed: freshness.heuristic,
        always_validated: freshness.always_validate,
        stale_while_revalidate_s: freshness.while_revalidate_s,
        stale_if_error_s: freshness.if_error_s,
        vary: head.vary.iter().map(ToString::to_string).collect(),
        tags: head.tags.iter().map(ToString::to_string).collect(),
        fields: head.headers.len(),
        etag: head.headers.get(ETAG).and_then(|tag| tag.to_str().ok()).map(str::to_owned),
        body_bytes: object.body.length,
        encoded_bytes: object.codings().map(|(coding, bytes)| (coding.token().to_owned(), bytes)).collect(),
        bytes: object.weight(key.bytes()),
        purged: purged.to_owned(),
    }
}

fn refused(reason: Reason, why: &str) -> CacheDecision {
    CacheDecision { reason: Some(reason.code().to_owned()), ..would("refuse", why) }
}

fn with_status(decision: CacheDecision, status: CacheStatus) -> CacheDecision {
    let text = String::from_utf8_lossy(status.to_value(None).as_bytes()).into_owned();
    CacheDecision { cache_status: Some(text), ..decision }
}

fn would(would: &str, why: &str) -> CacheDecision {
    CacheDecision { would: would.to_owned(), why: why.to_owned(), ..CacheDecision::default() }
}

#[cfg(test)]
mod tests;
