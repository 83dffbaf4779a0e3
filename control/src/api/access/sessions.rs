//! Signing in and out. These operations need no token: each brings a proof of its own.

use crate::api::changes::decode;
use crate::api::{Api, Problem};
use crate::people::{ClientKind, Refusal};
use atoll_api_types::people::{
    AuthorizationPage, AuthorizationRequest, DeviceCode, RefreshRequest, SessionRequest, SessionRevoked,
    SessionTokens, SignInMethods, SignInPending, SignInProof,
};
use atoll_auth::DeviceAuthorization;
use atoll_process::clock::unix_ms;
use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use serde::de::DeserializeOwned;

/// Parts of a body go on to the provider.
const BODY_BYTES_MAX: usize = 16 * 1024;
const PARAMETER_BYTES_MAX: usize = 128;

/// How people sign in
#[utoipa::path(get, path = "/v1/sign-in", responses((status = 200, body = SignInMethods)))]
pub(in crate::api) async fn methods(State(api): State<Api>) -> Json<SignInMethods> {
    let oidc = api.config.oidc.as_ref();
    Json(SignInMethods {
        provider: oidc.map(|oidc| oidc.issuer.clone()),
        redirect_port: oidc.map_or(0, |oidc| oidc.redirect_port),
    })
}

/// Begins a sign-in at the OpenID provider, with a browser on the client's machine
#[utoipa::path(post, path = "/v1/sign-in/browser", request_body = AuthorizationRequest,
    responses((status = 200, body = AuthorizationPage), (status = 409, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn authorize(
    State(api): State<Api>,
    body: Bytes,
) -> Result<Json<AuthorizationPage>, Problem> {
    let AuthorizationRequest { port, state, code_challenge } = read(&body)?;
    if state.len().max(code_challenge.len()) > PARAMETER_BYTES_MAX {
        let detail = format!("`state` and `code_challenge` have at most {PARAMETER_BYTES_MAX} bytes");
        return Err(Problem::invalid("body", detail));
    }
    let back = redirect_uri(port);
    let url =
        api.people.provider()?.ask(|client| client.authorization_url(&back, &state, &code_challenge)).await;
    Ok(Json(AuthorizationPage { url: api.people.count(url)? }))
}

/// Begins a sign-in at the OpenID provider, with a browser on another machine
#[utoipa::path(post, path = "/v1/sign-in/device",
    responses((status = 200, body = DeviceCode), (status = 403, body = Problem), (status = 409, body = Problem),
        (status = 429, body = Problem)))]
pub(in crate::api) async fn authorize_device(State(api): State<Api>) -> Result<Json<DeviceCode>, Problem> {
    let begun = api.people.provider()?.ask(|client| client.begin_device()).await;
    let DeviceAuthorization { device_code, user_code, url, expires_in_s, interval_s } =
        api.people.count(begun)?;
    Ok(Json(DeviceCode { device_code, user_code, url, expires_in_s, interval_s }))
}

/// Begins a person's session
#[utoipa::path(post, path = "/v1/sessions", request_body = SessionRequest,
    responses((status = 201, body = SessionTokens), (status = 202, body = SignInPending),
        (status = 403, body = Problem), (status = 409, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn create(State(api): State<Api>, body: Bytes) -> Result<Response, Problem> {
    let SessionRequest { proof, org } = read(&body)?;
    let (people, now_ms) = (&api.people, unix_ms());
    let begun = match proof {
        SignInProof::Invitation { code, attempt } => {
            people.accept_invitation(code, attempt, org, ClientKind::Program).await
        }
        SignInProof::AuthorizationCode { code, issuer, port, code_verifier } => {
            let (callback, back) = ((code.as_str(), issuer.as_deref()), redirect_uri(port));
            let answer =
                people.provider()?.ask(|client| client.redeem_code(callback, &back, &code_verifier, now_ms));
            people.accept_person(answer.await, org, ClientKind::Program).await
        }
        SignInProof::DeviceCode(code) => {
            let answer = people.provider()?.ask(|client| client.redeem_device(&code, now_ms));
            people.accept_person(answer.await, org, ClientKind::Program).await
        }
    };
    match begun {
        Err(Refusal::Pending { slow_down }) => {
            Ok((StatusCode::ACCEPTED, Json(SignInPending { slow_down })).into_response())
        }
        begun => Ok(secret(StatusCode::CREATED, begun?)),
    }
}

/// Exchanges a refresh token for the session's next tokens
#[utoipa::path(post, path = "/v1/sessions/refresh", request_body = RefreshRequest,
    responses((status = 200, body = SessionTokens), (status = 403, body = Problem)))]
pub(in crate::api) async fn refresh(State(api): State<Api>, body: Bytes) -> Result<Response, Problem> {
    let RefreshRequest { refresh_token } = read(&body)?;
    Ok(secret(StatusCode::OK, api.people.refresh(&refresh_token).await?))
}

/// Ends a session; its tokens stop working with this answer
#[utoipa::path(post, path = "/v1/sessions/revoke", request_body = RefreshRequest,
    responses((status = 200, body = SessionRevoked)))]
pub(in crate::api) async fn revoke(
    State(api): State<Api>,
    body: Bytes,
) -> Result<Json<SessionRevoked>, Problem> {
    let RefreshRequest { refresh_token } = read(&body)?;
    Ok(Json(SessionRevoked { revoked: api.people.sign_out(&refresh_token).await? }))
}

/// Only ever the client's own machine (RFC 8252, section 7.3), so that nobody can have a code sent elsewhere.
fn redirect_uri(port: u16) -> String {
    format!("http://127.0.0.1:{port}/callback")
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    if body.len() > BODY_BYTES_MAX {
        return Err(Problem::invalid("body", format!("it has at most {BODY_BYTES_MAX} bytes")));
    }
    decode(body)
}

fn secret(status: StatusCode, tokens: SessionTokens) -> Response {
    (status, [(header::CACHE_CONTROL, "no-store")], Json(tokens)).into_response()
}
