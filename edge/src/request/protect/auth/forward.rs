//! Asks a service of the app whether a request may pass, as Traefik's and Caddy's forward authentication does.

use super::{Attempt, AuthenticatedUser, EMAIL, USER};
use crate::request::context::RequestContext;
use crate::request::describe_client;
use crate::request::origin::RegionalOrigin;
use crate::request::protect::check::CheckResult;
use crate::request::route::target_of;
use crate::tls::host_settings::VerifiedClient;
use atoll_auth::User;
use atoll_model::Reason;
use atoll_model::protection::ForwardAuth;
use atoll_proxy::http::headers;
use atoll_proxy::{Body, Downstream, UpstreamRequest};
use atoll_routing::fields::are_alike;
use http::header::{self, HeaderMap, HeaderName, SET_COOKIE};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const ANSWER_WAIT: Duration = Duration::from_secs(10);
/// Fields about the client's body or its copy of the resource. A service that heeded them would wait, or answer 304.
const NOT_ASKED: [HeaderName; 10] = [
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::EXPECT,
    header::RANGE,
    header::IF_RANGE,
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];

/// A 2xx lets the request in. The client gets any other response as it is.
pub(crate) async fn ask(
    attempt: &Attempt<'_>,
    service: &ForwardAuth,
    context: &mut RequestContext,
) -> CheckResult<AuthenticatedUser> {
    let answered = context
        .await_authentication(pin!(tokio::time::timeout(ANSWER_WAIT, send(attempt, service))))
        .await
        .unwrap_or(Err(Reason::InstanceTimeout));
    let response = answered.map_err(|why| {
        attempt.refusal(Reason::CheckUnavailable, format!("{} gives no answer: {why}", service.to))
    })?;
    let reason = match response.status().as_u16() {
        200..=299 => return Ok(admitted(response.headers(), service, context)),
        300..=399 | 401 => Reason::Unauthenticated,
        500.. => Reason::CheckUnavailable,
        _ => Reason::AccessDenied,
    };
    let mut refusal = attempt.refusal(reason, format!("{} answers {}", service.to, response.status()));
    refusal.response = Some(response);
    Err(refusal)
}

async fn send(
    Attempt { check, rules, exchange, .. }: &Attempt<'_>,
    service: &ForwardAuth,
) -> Result<Response<Body>, Reason> {
    let cluster =
        check.snapshot.clusters.get(&format!("{}/{}", rules.app.name, service.to)).ok_or(Reason::NoRegion)?;
    let question =
        Request::get(service.path.as_deref().unwrap_or("/")).version(exchange.request.version()).body(());
    let (mut head, ()) = question.map_err(|_| Reason::Internal)?.into_parts();
    head.headers = exchange.request.headers().clone();
    let (shared, fields) = (&check.worker.shared, &mut head.headers);
    NOT_ASKED.iter().for_each(|name| drop(fields.remove(name)));
    // A service that swaps a token for another one must see the client's.
    remove_forged(
        service.headers.iter().filter(|name| !["authorization", "cookie"].contains(&name.as_str())),
        fields,
    );
    let client = headers::ClientFacts {
        ip: shared.client_of(exchange),
        scheme: "https",
        authority: exchange.authority(),
    };
    describe_client(shared, client, head.version, cluster, fields).map_err(|refusal| refusal.reason)?;
    if let Some(client) = exchange.request.extensions().get::<VerifiedClient>() {
        client.clone().describe(fields);
    }
    headers::set(fields, HeaderName::from_static("x-forwarded-method"), exchange.request.method().as_str());
    headers::set(fields, HeaderName::from_static("x-forwarded-uri"), target_of(exchange));
    let outgoing = UpstreamRequest::new(head, Body::empty(), Arc::clone(&cluster.to), Downstream::default());
    let fetched = RegionalOrigin::of_cluster(check.worker, cluster).forward(&outgoing).await;
    let mut response = fetched.map_err(|refusal| refusal.reason)?.response;
    if response.status().is_success() {
        // A body that is dropped unread costs the sidecar its connection to the instance.
        let _unwanted = Limited::new(std::mem::take(response.body_mut()), 16 * 1024).collect().await;
    }
    Ok(response)
}

fn admitted(said: &HeaderMap, service: &ForwardAuth, context: &mut RequestContext) -> AuthenticatedUser {
    let claim = |(claim, field): (&str, HeaderName)| {
        Some((claim.to_owned(), str::from_utf8(said.get(field)?.as_bytes()).ok()?.into()))
    };
    let claims: serde_json::Map<_, _> =
        [("sub", USER), ("email", EMAIL)].into_iter().filter_map(claim).collect();
    let mut known =
        AuthenticatedUser::by("forward", (!claims.is_empty()).then(|| Arc::new(User::new(claims))));
    for (name, value) in
        said.iter().filter(|(name, _)| service.headers.iter().any(|wanted| wanted == name.as_str()))
    {
        known.fields.append(name, value.clone());
    }
    // The service may have renewed its session.
    context.note_fields(said.get_all(SET_COOKIE).iter().map(|cookie| (SET_COOKIE, cookie.clone())));
    known
}

/// Removes the client's own fields of these names, also with `_` for `-`: programs that get fields as environment
/// variables can't tell them apart.
pub(crate) fn remove_forged<'n>(names: impl IntoIterator<Item = &'n String>, fields: &mut HeaderMap) {
    for name in names {
        let is_it = |field: &&HeaderName| are_alike(field.as_str(), name);
        let forged: Vec<HeaderName> = fields.keys().filter(is_it).cloned().collect();
        forged.iter().for_each(|field| drop(fields.remove(field)));
    }
}
