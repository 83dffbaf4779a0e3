//! API tokens: create, list, revoke. A token's text is shown only once; the store keeps its hash.

use super::orgs;
use super::orgs::tokens_of;
use crate::api::auth::{hash, new_token};
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::state::admin_token::is_admin;
use crate::state::caller::Caller;
use crate::state::revocation::{Withdrawals, withdraw_of_token};
use crate::state::store::Change;
use crate::state::store::objects::{ApiToken, ClientKind};
use atoll_api_types::tokens::{ApiTokenRequest, ApiTokenRevoked, ApiTokenView, NewApiToken, TokenRole};
use atoll_model::OrgName;
use atoll_process::clock::unix_ms;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use http::StatusCode;
use serde::Deserialize;

/// Maximum tokens of one organization.
const TOKENS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
/// Maximum apps to which a token can be limited.
const APPS_MAX: usize = 32;
const TTL_MS_MIN: u64 = 1_000;
const TTL_MS_MAX: u64 = 10 * 365 * 24 * 3_600 * 1_000;
/// How long expired tokens stay listed.
const ENDED_KEPT_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// Selects an organization.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct OfOrg {
    pub(super) org: Option<OrgName>,
}

/// The API tokens of the organization
#[utoipa::path(get, path = "/v1/tokens/api",
    params(("org" = Option<String>, Query, description = "another organization; for operators")),
    responses((status = 200, body = Vec<ApiTokenView>), (status = 404, body = Problem)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(of): Query<OfOrg>,
) -> Result<Json<Vec<ApiTokenView>>, Problem> {
    let org = orgs::meant(&api.store, &caller, of.org)?;
    let now_ms = unix_ms();
    let view = |token: ApiToken| ApiTokenView {
        id: token.id().to_owned(),
        name: token.name,
        org: token.org.to_string(),
        role: token.role,
        created_ms: token.created_ms,
        by: token.by,
        expires_ms: token.expires_ms,
        used_ms: token.used_ms,
        apps: token.apps.iter().map(ToString::to_string).collect(),
        state: if token.expires_ms.is_some_and(|at_ms| now_ms >= at_ms) { "expired" } else { "valid" }
            .to_owned(),
    };
    let mut tokens = tokens_of(&api.store, &org);
    tokens.sort_by_key(|token| token.created_ms);
    Ok(Json(tokens.into_iter().map(view).collect()))
}

/// Creates an API token
#[utoipa::path(post, path = "/v1/tokens/api", request_body = ApiTokenRequest,
    responses((status = 201, body = NewApiToken), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn create(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let input: ApiTokenRequest = decode(&request.body)?;
    check_name(&input.name)?;
    if input.ttl_ms.is_some_and(|ttl_ms| !(TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl_ms)) {
        return Err(Problem::invalid("ttl_ms", "a token lives between a second and ten years"));
    }
    if input.apps.len() > APPS_MAX {
        return Err(Problem::invalid("apps", format!("at most {APPS_MAX}; a token without any is for all")));
    }
    let org = orgs::meant(&api.store, &caller, input.org.clone())?;
    check_role(&caller, &org, input.role)?;
    let (asked, by) = (caller.asked.clone(), caller.name.clone());
    change(&api, request, move |change| {
        room_for(change, &org, &input.name)?;
        let text = new_token(&org).map_err(|error| Problem::internal(error.to_string()))?;
        let now_ms = unix_ms();
        let token = ApiToken {
            hash: hash(text.as_bytes()),
            name: input.name,
            role: input.role,
            created_ms: now_ms,
            by,
            expires_ms: input.ttl_ms.map(|ttl_ms| now_ms.saturating_add(ttl_ms)),
            used_ms: None,
            apps: input.apps,
            is_of_job: false,
            session: None, client: ClientKind::Program,
            org,
        };
        change.put(&token)?;
        asked.concern(&token.org);
        asked.note(&format!("token {} with role {} in {}", token.id(), token.role.as_str(), token.org));
        tracing::info!(token = token.id(), name = token.name, org = %token.org, by = token.by, "API token made");
        let made = NewApiToken {
            id: token.id().to_owned(),
            name: token.name,
            org: token.org.to_string(),
            role: token.role.as_str().to_owned(),
            token: text,
            expires_ms: token.expires_ms,
            apps: token.apps.iter().map(ToString::to_string).collect(),
        };
        Ok((StatusCode::CREATED, made))
    })
    .await
}

/// Revokes an API token; it stops working with this answer
#[utoipa::path(delete, path = "/v1/tokens/api/{id}",
    params(("id" = String, Path,), ("org" = Option<String>, Query, description = "another organization; for operators")),
    responses((status = 200, body = ApiTokenRevoked), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(id): Path<String>,
    Query(of): Query<OfOrg>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let org = orgs::meant(&api.store, &caller, of.org)?;
    let (asked, by, name, role) =
        (caller.asked.clone(), caller.name.clone(), caller.name.clone(), caller.role);
    let is_of_admin = tokens_of(&api.store, &org).iter().any(|token| token.id() == id && is_admin(token));
    let replacement = is_of_admin.then(|| api.admin_token.replacement()).transpose();
    let replacement = replacement.map_err(|error| Problem::internal(error.to_string()))?;
    let is_own = caller.hash.starts_with(&id);
    let response = change(&api, request, move |change| {
        let of_org = change.list::<ApiToken>(&format!("{org}/"));
        let token = of_org.into_iter().find(|token| token.id() == id);
        let token = token
            .ok_or_else(|| {
 let id = id.escape_debug();
 Problem::not_found(format!("there is no API token `{id}` in the organization {org}")) })?;
        if token.role > role {
            return Err(Problem::role_needed(token.role, &name, role));
        }
        let Withdrawals { invitations, join_tokens } = withdraw_of_token(change, &token);
        if let Some(replacement) = replacement {
            if is_own {
                let detail = "the admin token can't revoke itself: create another one with `atoll tokens api create NAME --role operator`, and use that";
                return Err(Problem::conflict("admin-token", "Not revocable", detail));
            }
            replacement.apply(change, unix_ms())?;
        }
        change.remove::<ApiToken>(&format!("{}/{}", token.org, token.hash));
        let tokens = created_by(change, &token);
        asked.concern(&token.org);
        asked.note(&format!("token {} of {}", token.name, token.org));
        tracing::info!(token = token.id(), name = token.name, org = %token.org, by, "API token revoked");
        let (id, name) = (token.id().to_owned(), token.name);
        Ok((StatusCode::OK, ApiTokenRevoked { id, name, revoked: true, invitations, join_tokens, tokens }))
    })
    .await?;
    if is_of_admin && let Err(error) = api.admin_token.refresh(&api.store) {
        tracing::error!(%error, "the new admin token can't be written; control tries again when it starts");
    }
    Ok(response)
}

/// The names of the API tokens that a token has created. They stay, since that is how a token is rotated.
fn created_by(change: &Change<'_>, creator: &ApiToken) -> Vec<String> {
    let prefix =
        if creator.role == TokenRole::Operator { String::new() } else { format!("{}/", creator.org) };
    let is_its = |token: &ApiToken| {
        token.by == creator.name
            && token.created_ms >= creator.created_ms
            && !token.is_of_job
            && !is_admin(token)
    };
    let name = |token: ApiToken| match token.org == creator.org {
        true => token.name,
        false => format!("{} of {}", token.name, token.org),
    };
    change.list::<ApiToken>(&prefix).into_iter().filter(is_its).map(name).collect()
}

/// Whether the caller may give this role in the organization.
pub(super) fn check_role(caller: &Caller, org: &OrgName, role: TokenRole) -> Result<(), Problem> {
    if role > caller.role {
        return Err(Problem::role_needed(role, &caller.name, caller.role));
    }
    if role == TokenRole::Operator && *org != OrgName::default_org() {
        let detail = "operators are of the organization `default`: make it there, or give the role `admin`";
        return Err(Problem::invalid("role", detail));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), Problem> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || b"._@-".contains(&b);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed) {
        return Ok(());
    }
    let detail = format!("a token's name has 1 to {NAME_BYTES_MAX} of the characters A-Z a-z 0-9 . _ @ -");
    Err(Problem::invalid("name", detail))
}

fn room_for(change: &Change<'_>, org: &OrgName, name: &str) -> Result<(), Problem> {
    if !orgs::exists(change, org) {
        return Err(orgs::no_such(org));
    }
    let mut tokens = change.list::<ApiToken>(&format!("{org}/"));
    tokens.retain(|token| !token.is_of_job && token.session.is_none());
    if tokens.iter().any(|token| token.name == name) {
        let detail =
            format!("there is a token `{name}` in this organization: revoke it, or choose another name");
        return Err(Problem::conflict("name-taken", "The name is taken", detail));
    }
    if tokens.len() >= TOKENS_MAX {
        let detail = format!("an organization has at most {TOKENS_MAX} tokens: revoke what is not used");
        return Err(Problem::conflict("limit-reached", "There is no room", detail));
    }
    Ok(())
}

/// Removes tokens that expired long ago.
pub(in crate::api) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    let is_old = |token: &ApiToken| {
        let kept_ms = if token.is_of_job || token.session.is_some() { 0 } else { ENDED_KEPT_MS };
        token.expires_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) > kept_ms)
    };
    for token in change.list::<ApiToken>("").into_iter().filter(is_old) {
        change.remove::<ApiToken>(&format!("{}/{}", token.org, token.hash));
    }
}
