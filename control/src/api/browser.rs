//! `/session`: how the dashboard signs in under the API's public name (decision 80).
//!
//! The refresh token is in a cookie that scripts can't read, and only these routes look at it. The API itself takes no
//! cookies. Tenants' apps may be of the same site, so `SameSite` is not enough: cookies are `__Host-`, and each `POST`
//! must name this origin.

use super::changes::decode;
use super::{Api, Problem};
use crate::people::{ClientKind, Refusal};
use crate::state::tokens::new_secret;
use atoll_api_types::people::SessionTokens;
use atoll_auth::code_challenge;
use atoll_model::OrgName;
use atoll_process::clock::unix_ms;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, HeaderName, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::json;

const SESSION_COOKIE: &str = "__Host-atoll-dashboard";
const LOGIN_COOKIE: &str = "__Host-atoll-dashboard-login";
const LOGIN_PURPOSE: &str = "dashboard login";
/// How long a person may take at the provider.
const LOGIN_MS: u64 = 30 * 60_000;
const CALLBACK_PATH: &str = "/session/callback";
const BODY_BYTES_MAX: usize = 4 * 1024;

pub(super) fn router(api: &Api) -> Router {
    Router::new()
        .route("/session/invitation", post(accept_invitation))
        .route("/session/refresh", post(refresh))
        .route("/session/logout", post(logout))
        .route_layer(from_fn_with_state(api.clone(), only_own_page))
        .route("/session/login", get(login))
        .route(CALLBACK_PATH, get(callback))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(api.clone())
}

fn origin(api: &Api) -> String {
    api.config.url(api.config.public_name.as_deref().unwrap_or_default())
}

async fn only_own_page(State(api): State<Api>, request: Request, next: Next) -> Response {
    let own = origin(&api);
    if request.headers().get(header::ORIGIN).is_some_and(|named| *named == own) {
        return next.run(request).await;
    }
    api.metrics.forbidden.inc();
    let detail = format!("only the dashboard at {own} may ask for this");
    Problem::new(StatusCode::FORBIDDEN, "other-origin", "Not allowed", detail).into_response()
}

/// A sign-in that is under way, sealed in a cookie.
#[derive(Serialize, Deserialize)]
struct Login {
    state: String,
    verifier: String,
    org: Option<OrgName>,
    ends_ms: u64,
}

#[derive(Deserialize)]
struct LoginQuery {
    org: Option<OrgName>,
}

async fn login(State(api): State<Api>, Query(LoginQuery { org }): Query<LoginQuery>) -> Response {
    let begun = async {
        let login =
            Login { state: new_secret()?, verifier: new_secret()?, org, ends_ms: unix_ms() + LOGIN_MS };
        let (back, challenge) = (origin(&api) + CALLBACK_PATH, code_challenge(&login.verifier));
        let url = api
            .people
            .provider()?
            .ask(|client| client.authorization_url(&back, &login.state, &challenge))
            .await?;
        let sealed = api.sealer.seal(LOGIN_PURPOSE, json!(login).to_string().as_bytes())?;
        // `Lax`, since the browser comes back from the provider's site.
        Ok((AppendHeaders([set_cookie(LOGIN_COOKIE, &sealed, "Lax", LOGIN_MS)]), Redirect::to(&url)))
    };
    api.people.count(begun.await).map_or_else(refusal_page, IntoResponse::into_response)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Callback {
    state: String,
    code: Option<String>,
    iss: Option<String>,
    error: String,
}

async fn callback(State(api): State<Api>, Query(callback): Query<Callback>, fields: HeaderMap) -> Response {
    let open = |sealed| serde_json::from_slice::<Login>(&api.sealer.unseal(LOGIN_PURPOSE, sealed).ok()?).ok();
    // Without its own `state`, somebody else has sent the browser here, to be signed in as them.
    let login = cookie(&fields, LOGIN_COOKIE).and_then(open);
    let Some(login) = login.filter(|login| login.state == callback.state && unix_ms() < login.ends_ms) else {
        let why =
            "this browser has not begun the sign-in, has begun another since, or took more than 30 minutes";
        return refusal_page(Refusal::Denied(why.to_owned()));
    };
    let answer = async {
        let says = || Refusal::Denied(format!("the provider says `{:.64}`", callback.error));
        let (code, back) = (callback.code.as_deref().ok_or_else(says)?, origin(&api) + CALLBACK_PATH);
        let brought = (code, callback.iss.as_deref());
        api.people
            .provider()?
            .ask(|client| client.redeem_code(brought, &back, &login.verifier, unix_ms()))
            .await
    };
    match api.people.accept_person(answer.await, login.org, ClientKind::Browser).await {
        Ok(tokens) => {
            end_session(&api, &fields).await;
            let cookies = [session_cookie(&api, &tokens), set_cookie(LOGIN_COOKIE, "", "Lax", 0)];
            (AppendHeaders(cookies), Redirect::to("/")).into_response()
        }
        Err(refusal) => refusal_page(refusal),
    }
}

#[derive(Deserialize)]
struct Invitation {
    code: String,
    attempt: String,
}

async fn accept_invitation(
    State(api): State<Api>,
    fields: HeaderMap,
    body: Bytes,
) -> Result<Response, Problem> {
    let Invitation { code, attempt } = decode(&body)?;
    let tokens = api.people.accept_invitation(code, attempt, None, ClientKind::Browser).await?;
    end_session(&api, &fields).await;
    Ok(for_page(&api, &tokens))
}

async fn refresh(State(api): State<Api>, fields: HeaderMap) -> Result<Response, Problem> {
    let signed_out = || {
        Problem::new(StatusCode::FORBIDDEN, "no-session", "Not signed in", "this browser is not signed in")
    };
    match api.people.refresh(cookie(&fields, SESSION_COOKIE).ok_or_else(signed_out)?).await {
        Err(ended @ Refusal::Ended(_)) => Ok((without_session(), Problem::from(ended)).into_response()),
        tokens => Ok(for_page(&api, &tokens?)),
    }
}

async fn logout(State(api): State<Api>, fields: HeaderMap) -> Result<Response, Problem> {
    api.people.sign_out(cookie(&fields, SESSION_COOKIE).unwrap_or_default()).await?;
    Ok((StatusCode::NO_CONTENT, without_session()).into_response())
}

/// Ends the session whose cookie is about to be replaced. If that fails, it expires.
async fn end_session(api: &Api, fields: &HeaderMap) {
    let _ended = api.people.sign_out(cookie(fields, SESSION_COOKIE).unwrap_or_default()).await;
}

fn for_page(api: &Api, tokens: &SessionTokens) -> Response {
    let SessionTokens { access_token, expires_in_ms, other_orgs, .. } = tokens;
    let body =
        json!({ "access_token": access_token, "expires_in_ms": expires_in_ms, "other_orgs": other_orgs });
    (AppendHeaders([session_cookie(api, tokens)]), Json(body)).into_response()
}

fn refusal_page(refusal: Refusal) -> Response {
    let text = format!("You are not signed in to Atoll: {refusal}.\n\nGo back to try again.\n");
    (Problem::from(refusal).status(), text).into_response()
}

fn session_cookie(api: &Api, tokens: &SessionTokens) -> (HeaderName, String) {
    set_cookie(SESSION_COOKIE, &tokens.refresh_token, "Strict", api.config.sessions.idle_ms)
}

fn without_session() -> AppendHeaders<[(HeaderName, String); 1]> {
    AppendHeaders([set_cookie(SESSION_COOKIE, "", "Strict", 0)])
}

fn set_cookie(name: &str, value: &str, same_site: &str, lasts_ms: u64) -> (HeaderName, String) {
    let lasts_s = lasts_ms / 1_000;
    (
        header::SET_COOKIE,
        format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite={same_site}; Max-Age={lasts_s}"),
    )
}

/// Works on bytes, and trims only spaces: apps of the same site can add cookies with any other name.
fn cookie<'f>(fields: &'f HeaderMap, name: &str) -> Option<&'f str> {
    let mut pairs =
        fields.get_all(header::COOKIE).iter().flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    let value = pairs.find_map(|pair| {
        pair.strip_prefix(b" ").unwrap_or(pair).strip_prefix(name.as_bytes())?.strip_prefix(b"=")
    });
    std::str::from_utf8(value?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_of_other_apps_neither_hide_nor_replace_ours() {
        let text =
            format!("a=\u{e9}; \u{2000}{SESSION_COOKIE}=planted; {LOGIN_COOKIE}=login; {SESSION_COOKIE}=own");
        let fields =
            HeaderMap::from_iter([(header::COOKIE, http::HeaderValue::from_bytes(text.as_bytes()).unwrap())]);
        assert_eq!(cookie(&fields, SESSION_COOKIE), Some("own"));
    }
}
