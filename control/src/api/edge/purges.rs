//! Purges what the edges have stored for an app.
//!
//! A purge is a mark in the app's record, which gossip carries to the edges. An edge that was offline finds it when it
//! returns. To wait for the edges, control asks each of them.

use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::problem::too_many;
use crate::api::{Api, Problem};
use crate::apps::purges;
use crate::state::attach::RequestPool;
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::objects::{App, AppPurges, Purged};
use atoll_api_types::cache::{AcceptedPurge, EdgePurge, PurgeRequest, PurgeState};
use atoll_model::{AppName, NodeName, OrgName, Role};
use atoll_process::clock::unix_ms;
use atoll_routing::hosts::{normalize_host, wildcard_of};
use atoll_routing::path::normalize;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::{Extension, Json};
use futures_util::{StreamExt, stream};
use http::{StatusCode, Uri};
use std::time::{Duration, Instant};

/// Maximum tags, URLs and prefixes in one request.
const NAMED_MAX: usize = 256;
/// Maximum length of each, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// How long to wait for a live edge, and how often to ask it.
const APPLIED_WAIT: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(25);
/// Maximum edges that are asked at the same time.
const ASKED_MAX: usize = 64;

/// Purges cached responses at all edges
#[utoipa::path(post, path = "/v1/apps/{app}/purges",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = PurgeRequest,
    responses((status = 202, body = AcceptedPurge), (status = 404, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let app = app_name(&app)?;
    let input: PurgeRequest = decode(&request.body)?;
    let soft = input.soft;
    let named = named(input)?;
    change(&api, request, move |change| {
        let tail = format!("{}/{app}", caller.org);
        change.get_raw::<App>(&tail).ok_or_else(|| Problem::not_found(format!("there is no app `{app}`")))?;
        refuse_strange(change, &caller.org, &app, &named)?;
        let how = if soft { "purge softly" } else { "purge" };
        named.iter().for_each(|what| caller.asked.note(&format!("{how} {what}")));
        let published = purges::publish(change, (&caller.org, &app), |purges| {
            purges.add(named, soft, unix_ms());
        });
        let seq = published?.seq;
        Ok((StatusCode::ACCEPTED, AcceptedPurge { seq }))
    })
    .await
}

/// Which edges have applied a purge
#[utoipa::path(get, path = "/v1/apps/{app}/purges/{seq}",
    params(("app" = String, Path,), ("seq" = u64, Path,)),
    responses((status = 200, body = PurgeState), (status = 404, body = Problem), (status = 422, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn show(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path((app, seq)): Path<(String, u64)>,
) -> Result<Json<PurgeState>, Problem> {
    let app = app_name(&app)?;
    let key = format!("{}/{app}", caller.org);
    let known = api.store.get::<AppPurges>(&key).is_some_and(|purges| purges.last() >= seq);
    if !known {
        return Err(Problem::not_found(format!("there is no purge {seq} of an app `{app}`")));
    }
    let _place = api.attached.admit(RequestPool::Purges, &caller.org).map_err(too_many)?;
    let alive: Vec<NodeName> = api.world().alive_with(Role::Edge).map(|(name, _)| name.clone()).collect();
    let asked = stream::iter(alive).map(|edge| ask(&api, edge, &key, seq)).buffer_unordered(ASKED_MAX);
    let mut edges: Vec<EdgePurge> = asked.collect().await;
    edges.sort_by(|a, b| a.edge.cmp(&b.edge));
    let everywhere = edges.iter().all(|edge| edge.applied);
    Ok(Json(PurgeState { edges, everywhere }))
}

/// Rejects URLs on domains that the app does not have. Otherwise a typo would look like a successful purge.
fn refuse_strange(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    named: &[Purged],
) -> Result<(), Problem> {
    let known = crate::apps::domain_ownership::of_app(change, org, app);
    for what in named {
        let Purged::Url { host, .. } = what else { continue };
        let wildcard = wildcard_of(host);
        if !known.iter().any(|known| known.domain == *host || Some(&known.domain) == wildcard.as_ref()) {
            let detail = format!("`{host}` is no domain of {app}; `atoll domains list {app}` shows those");
            return Err(Problem::invalid("urls", detail));
        }
    }
    Ok(())
}

/// Asks an edge repeatedly until it has applied the purge or the time is up.
async fn ask(api: &Api, edge: NodeName, app: &str, seq: u64) -> EdgePurge {
    let started = Instant::now();
    loop {
        let left = APPLIED_WAIT.saturating_sub(started.elapsed());
        let why_not = match api.attached.has_purged(&edge, app, seq, left).await {
            Ok(()) => None,
            Err(error) => Some(error.to_string()),
        };
        if why_not.is_none() || started.elapsed() + ASK_EVERY >= APPLIED_WAIT {
            let waited_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
            return EdgePurge { edge: edge.into(), applied: why_not.is_none(), waited_ms, why_not };
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Validates and normalizes what a request names.
fn named(input: PurgeRequest) -> Result<Vec<Purged>, Problem> {
    let PurgeRequest { all, tags, urls, prefixes, soft: _ } = input;
    let count = tags.len() + urls.len() + prefixes.len();
    if all != (count == 0) {
        return Err(Problem::invalid(
            "all",
            "name tags, urls or prefixes, or all of it; not both, and not nothing",
        ));
    }
    if count > NAMED_MAX {
        return Err(Problem::invalid(
            "tags",
            format!("one purge names at most {NAMED_MAX} things; this one has {count}"),
        ));
    }
    let mut named = Vec::new();
    for tag in tags {
        let is_word = tag.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
        if tag.is_empty() || tag.len() > NAME_BYTES_MAX || !is_word {
            return Err(Problem::invalid(
                "tags",
                "a tag is 1 to 256 visible ASCII characters without commas",
            ));
        }
        named.push(Purged::Tag(tag));
    }
    for url in urls {
        named.push(of_url(&url).ok_or_else(|| {
            let shown: String = url.escape_debug().take(100).collect();
            Problem::invalid(
                "urls",
                format!("`{shown}` is not an address such as https://shop.example.com/p?x=1"),
            )
        })?);
    }
    for prefix in prefixes {
        let normal =
            normalize(&prefix).ok().filter(|_| prefix.starts_with('/') && prefix.len() <= NAME_BYTES_MAX);
        let normal = normal.ok_or_else(|| {
            Problem::invalid("prefixes", "a prefix is a path such as /p/, of at most 256 bytes")
        })?;
        named.push(Purged::Prefix(normal.as_str().to_owned()));
    }
    if all {
        named.push(Purged::All);
    }
    Ok(named)
}

/// Normalizes a URL to the form in which edges store it: the domain, and the path with its query.
fn of_url(url: &str) -> Option<Purged> {
    let uri: Uri = url.parse().ok().filter(|_| url.len() <= 2 * NAME_BYTES_MAX)?;
    let host = normalize_host(uri.authority()?.as_str())?.into_owned();
    let path = normalize(uri.path()).ok()?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some(Purged::Url { host, target: format!("{}{query}", path.as_str()) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use http::Method;

    fn of(json: &str) -> Result<Vec<Purged>, Problem> {
        named(serde_json::from_str(json).unwrap())
    }

    #[test]
    fn wishes_come_in_their_normal_form() {
        let named = of(
            r#"{"urls": ["https://Shop.Example.com:8443/a/../%62?c=%2f"], "tags": ["p-1"], "prefixes": ["/x/"]}"#,
        );
        let url = Purged::Url { host: "shop.example.com".to_owned(), target: "/b?c=%2f".to_owned() };
        assert_eq!(named.unwrap(), [Purged::Tag("p-1".to_owned()), url, Purged::Prefix("/x/".to_owned())]);
        assert_eq!(of(r#"{"all": true}"#).unwrap(), [Purged::All]);
        for wrong in [
            "{}",
            r#"{"all": true, "tags": ["a"]}"#,
            r#"{"tags": [""]}"#,
            r#"{"tags": ["a b"]}"#,
            r#"{"urls": ["/p"]}"#,
            r#"{"urls": ["https://user@shop.example.com/p"]}"#,
            r#"{"prefixes": ["p"]}"#,
            r#"{"prefixes": ["/../.."]}"#,
        ] {
            assert!(of(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_record_keeps_the_newest_that_fit() {
        use atoll_wire::Message;
        let (org, app) = (OrgName::default_org(), "shop".parse().unwrap());
        let mut purges = AppPurges { org, app, floor: 0, marks: Vec::new() };
        let tag = |name: String| Purged::Tag(name);
        let url = |target: String| Purged::Url { host: "h".repeat(250), target };
        let mut last = 0;
        for n in 0..40 {
            for named in [
                (0..NAMED_MAX).map(|n| tag(format!("\"{n}"))).collect::<Vec<_>>(),
                (0..NAMED_MAX).map(|n| url(format!("/{n}{}", "x".repeat(240)))).collect(),
            ] {
                let seq = purges.add(named, n % 2 == 0, 1_000);
                assert!(seq >= last + NAMED_MAX as u64, "each has a place of its own");
                last = seq;
                let bytes = purges.to_record().encoded_len();
                assert!((1..60 * 1024).contains(&bytes), "{bytes}");
                assert_eq!(purges.marks.last().unwrap().seq, seq);
            }
        }
        // What is left out is purged as a whole.
        assert_eq!(purges.floor + 1, purges.marks[0].seq);
    }

    #[tokio::test]
    async fn a_purge_is_logged_and_names_what_the_app_has() {
        use crate::testing::{Platform, shop};
        let platform = Platform::start().await;
        let purge = |body: serde_json::Value| {
            let platform = &platform;
            async move { platform.call(Method::POST, "/v1/apps/shop/purges", None, body).await }
        };
        let soft = serde_json::json!({ "tags": ["p-1"], "urls": ["https://shop.localhost/p"], "soft": true });
        assert_eq!(purge(soft.clone()).await.0, 404);
        assert_eq!(platform.call(Method::PUT, "/v1/apps/shop", None, shop(&[("fra", 1)])).await.0, 202);
        let strange = serde_json::json!({ "urls": ["https://shop.example.com/p"] });
        let (status, problem) = purge(strange).await;
        assert_eq!((status, problem["where"].as_str()), (422, Some("urls")), "{problem}");
        let (status, accepted) = purge(soft).await;
        assert_eq!(status, 202, "{accepted}");
        let log = platform.store.list::<crate::state::store::objects::AuditEntry>("default/");
        assert_eq!(
            log.last().unwrap().detail,
            "purge softly tag p-1; purge softly url https://shop.localhost/p"
        );
        let seq = accepted["seq"].as_u64().unwrap();
        let (status, state) = platform.get(&format!("/v1/apps/shop/purges/{seq}")).await;
        assert_eq!((status, &state["everywhere"]), (200, &true.into()), "{state}");
        assert_eq!(platform.get(&format!("/v1/apps/shop/purges/{}", seq + 1)).await.0, 404);
        assert_eq!(platform.get("/v1/apps/shop/purges/x").await.0, 400);
    }
}
