//! Inspects the edges' caches: their counters, and what each edge would do with a request.
//!
//! Every live edge is asked. It answers in JSON of its own, so that newer edges can report more. Nothing is stored
//! here.

use crate::api::app_filter::app_name;
use crate::api::auth::has_app;
use crate::api::problem::too_many;
use crate::api::{Api, Problem};
use crate::state::attach::{AskError, RequestPool};
use crate::state::caller::Caller;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Domain};
use atoll_api_types::cache::{
    CacheExplanation, CacheStatsView, CacheTotal, EdgeCacheExplanation, EdgeCacheStats,
};
use atoll_api_types::tokens::TokenRole;
use atoll_model::{NodeName, OrgName, Role};
use atoll_routing::hosts::{normalize_host, wildcard_of};
use atoll_wire::node::ask_cache::What;
use atoll_wire::node::{AskCache, CacheExplain, CacheField, CacheStats};
use axum::extract::{Query, State};
use axum::{Extension, Json};
use futures_util::{StreamExt, stream};
use http::uri::Scheme;
use http::{HeaderName, HeaderValue, Uri};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum wait for an edge.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Maximum edges that are asked at the same time.
const ASKED_MAX: usize = 64;
/// Maximum size of all edges' answers together.
const ANSWERS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum header fields in a request to explain, and maximum bytes of its URL.
const FIELDS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 8 * 1024;
/// Figures of the whole edge, which other organizations use as well.
const OF_WHOLE_EDGE: [&str; 3] = ["entries", "bytes", "bytes_max"];

/// Selects an app.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct AppQuery {
    app: Option<String>,
}

/// Cache hits and misses at each edge
#[utoipa::path(get, path = "/v1/cache/stats",
    params(("app" = Option<String>, Query, description = "only this app"),),
    responses((status = 200, body = CacheStatsView), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn stats(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<AppQuery>,
) -> Result<Json<CacheStatsView>, Problem> {
    let app = match &of.app {
        None => String::new(),
        Some(name) => {
            let app = app_name(name)?;
            let known = api.store.get::<App>(AppKey(&caller.org, &app));
            known.ok_or_else(|| Problem::not_found(format!("there is no app `{app}`")))?;
            format!("{}/{app}", caller.org)
        }
    };
    let question = What::Stats(CacheStats { org: caller.org.to_string(), app });
    let answers = ask(&api, &caller.org, question).await?;
    let edges = answers.into_iter().map(|EdgeAnswer { edge, site, said }| {
        let (mut stats, why_not) = either(said);
        if caller.role < TokenRole::Operator
            && let Some(Value::Object(stats)) = &mut stats
        {
            OF_WHOLE_EDGE.iter().for_each(|name| drop(stats.remove(*name)));
        }
        EdgeCacheStats { edge, site, stats, why_not }
    });
    let edges: Vec<EdgeCacheStats> = edges.collect();
    let total = total(edges.iter().filter_map(|edge| edge.stats.as_ref()));
    Ok(Json(CacheStatsView { edges, total }))
}

/// What each edge's cache would do with a request
#[utoipa::path(get, path = "/v1/cache/explain",
    params(("url" = String, Query, description = "an address of an app: `https://shop.example.com/p?x=1`, with a port where clients have one"),
        ("header" = Option<Vec<String>>, Query, description = "a field of the request, `Name: value`; can be given more than once")),
    responses((status = 200, body = CacheExplanation), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn explain(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Result<Json<CacheExplanation>, Problem> {
    let ExplainedRequest { host, target, fields } = ExplainedRequest::of(&parameters)?;
    let domain = domain_of(&api, &caller, &host)?;
    let app = domain.cluster.app.to_string();
    let question = What::Explain(CacheExplain { app: format!("{}/{app}", caller.org), host, target, fields });
    let answers = ask(&api, &caller.org, question).await?;
    let edges = answers.into_iter().map(|EdgeAnswer { edge, site, said }| {
        let (explanation, why_not) = either(said);
        EdgeCacheExplanation { edge, site, explanation, why_not }
    });
    Ok(Json(CacheExplanation { app, edges: edges.collect() }))
}

/// The request to explain.
#[derive(Debug, PartialEq)]
pub(in crate::api) struct ExplainedRequest {
    /// The `Host` as the client would send it.
    pub(in crate::api) host: String,
    pub(in crate::api) target: String,
    pub(in crate::api) fields: Vec<CacheField>,
}

impl ExplainedRequest {
    /// Reads the request from the query's parameters, whose names were checked before.
    pub(in crate::api) fn of(parameters: &[(String, String)]) -> Result<Self, Problem> {
        let mut urls = parameters.iter().filter(|(name, _)| name == "url").map(|(_, value)| value);
        let (Some(url), None) = (urls.next(), urls.next()) else {
            return Err(Problem::invalid("url", "give one address, such as https://shop.example.com/p"));
        };
        let (host, target) = of_url(url)?;
        let fields = parameters.iter().filter(|(name, _)| name == "header").map(|(_, value)| field(value));
        let fields: Vec<CacheField> = fields.collect::<Result<_, _>>()?;
        if fields.len() > FIELDS_MAX {
            return Err(Problem::invalid("header", format!("there may be at most {FIELDS_MAX}")));
        }
        Ok(Self { host, target, fields })
    }
}

/// Splits a URL into the host, as written, and the path with its query.
fn of_url(url: &str) -> Result<(String, String), Problem> {
    let wrong = || {
        let shown: String = url.escape_debug().take(100).collect();
        let detail = format!("`{shown}` is not an address such as https://shop.example.com/p?x=1");
        Problem::invalid("url", detail)
    };
    let uri: Uri = url.parse().ok().filter(|_| url.len() <= URL_BYTES_MAX).ok_or_else(wrong)?;
    let authority = uri.authority().filter(|_| uri.scheme() == Some(&Scheme::HTTPS)).ok_or_else(wrong)?;
    normalize_host(authority.as_str()).ok_or_else(wrong)?;
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    Ok((authority.to_string(), target.to_owned()))
}

/// Parses a header field, such as `Accept-Language: de`.
fn field(line: &str) -> Result<CacheField, Problem> {
    let read = || {
        let (name, value) = line.split_once(':')?;
        let (name, value) = (name.trim().parse::<HeaderName>().ok()?, value.trim());
        // The field is passed on as text.
        HeaderValue::from_str(value).ok()?.to_str().ok()?;
        Some(CacheField { name: name.to_string(), value: value.to_owned() })
    };
    read().ok_or_else(|| {
        let shown: String = line.escape_debug().take(100).collect();
        Problem::invalid("header", format!("`{shown}` is not a field such as `Accept-Language: de`"))
    })
}

/// Finds the organization's domain that matches a host, directly or by a wildcard.
pub(in crate::api) fn domain_of(api: &Api, caller: &Caller, host: &str) -> Result<Domain, Problem> {
    let org = &caller.org;
    let name = normalize_host(host).map(std::borrow::Cow::into_owned).unwrap_or_default();
    let names = [Some(name.clone()), wildcard_of(&name)];
    let domain = names.into_iter().flatten().find_map(|name| {
        api.store.get::<Domain>(&format!("{org}/{name}")).filter(|found| found.domain == name)
    });
    // A token that is limited to apps does not learn which other domains exist.
    let domain = domain.filter(|domain| has_app(&api.store, caller, domain.cluster.app.as_str()));
    if domain.is_none() && !caller.apps.is_empty() {
        return Err(Problem::not_of_app(&caller.name, &caller.apps));
    }
    domain.ok_or_else(|| {
        Problem::not_found(format!("`{name}` is no domain of an app; `atoll domains` shows those there are"))
    })
}

/// An edge's answer, or the reason why it is missing.
pub(in crate::api) struct EdgeAnswer {
    pub(in crate::api) edge: String,
    pub(in crate::api) site: String,
    pub(in crate::api) said: Result<Value, EdgeAnswerError>,
}

/// Why an edge's answer is missing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::api) enum EdgeAnswerError {
    #[error(transparent)]
    Unanswered(#[from] AskError),
    #[error("the other edges' answers have {} MiB already; ask for one app", ANSWERS_BYTES_MAX >> 20)]
    NoRoom,
    #[error("the edge's answer can't be read")]
    Unreadable,
}

/// Asks all live edges concurrently.
pub(in crate::api) async fn ask(api: &Api, org: &OrgName, what: What) -> Result<Vec<EdgeAnswer>, Problem> {
    let _place = api.attached.admit(RequestPool::Cache, org).map_err(too_many)?;
    let world = api.world();
    let alive = world.alive_with(Role::Edge).map(|(name, seen)| (name.clone(), seen.facts.site.clone()));
    let alive: Vec<(NodeName, String)> = alive.collect();
    let collected = AtomicUsize::new(0);
    let asked = stream::iter(alive).map(|(edge, site)| {
        let question = AskCache { what: Some(what.clone()) };
        let collected = &collected;
        async move {
            let said = api.attached.ask_cache(&edge, question, ANSWER_WAIT).await;
            let said = said.map_err(EdgeAnswerError::from).and_then(|said| read(&said, collected));
            EdgeAnswer { edge: edge.to_string(), site, said }
        }
    });
    let mut answers: Vec<EdgeAnswer> = asked.buffer_unordered(ASKED_MAX).collect().await;
    answers.sort_by(|a, b| a.edge.cmp(&b.edge));
    Ok(answers)
}

/// Parses an edge's answer, if the size limit of all answers allows it.
fn read(said: &str, collected: &AtomicUsize) -> Result<Value, EdgeAnswerError> {
    if collected.fetch_add(said.len(), Ordering::Relaxed) + said.len() > ANSWERS_BYTES_MAX {
        return Err(EdgeAnswerError::NoRoom);
    }
    match serde_json::from_str(said) {
        Ok(said @ Value::Object(_)) => Ok(said),
        Ok(_) | Err(_) => Err(EdgeAnswerError::Unreadable),
    }
}

pub(in crate::api) fn either(said: Result<Value, EdgeAnswerError>) -> (Option<Value>, Option<String>) {
    match said {
        Ok(said) => (Some(said), None),
        Err(why_not) => (None, Some(why_not.to_string())),
    }
}

/// Sums up over edges and apps. Unreadable parts of an answer count as 0.
fn total<'a>(answers: impl Iterator<Item = &'a Value>) -> CacheTotal {
    let apps = answers.filter_map(|stats| stats["apps"].as_array()).flatten();
    let mut requests = BTreeMap::<String, u64>::new();
    for (word, count) in apps.filter_map(|app| app["requests"].as_object()).flatten() {
        let sum = requests.entry(word.clone()).or_default();
        *sum = sum.saturating_add(count.as_u64().unwrap_or(0));
    }
    let all = requests.values().fold(0u64, |all, count| all.saturating_add(*count));
    // A stale response that may be used comes from memory, so it counts as a hit.
    let hits = ["hit", "stale"]
        .iter()
        .filter_map(|word| requests.get(*word))
        .fold(0u64, |all, count| all.saturating_add(*count));
    // Four decimal places are enough.
    let hit_ratio = (all > 0).then(|| (hits as f64 / all as f64 * 10_000.0).round() / 10_000.0);
    CacheTotal { requests, hit_ratio }
}

#[cfg(test)]
mod tests;
