//! CI jobs: which repositories an organization trusts, and the tokens that their jobs get.

use super::orgs;
use crate::api::app_filter::app_name;
use crate::api::auth::{hash, new_token};
use crate::api::changes::{ChangeRequest, change, decode};
use crate::api::{Api, Problem};
use crate::apps::ci::{Grant, Job, Refusal, grant};
use crate::apps::object_id;
use crate::artifacts::git::url::is_branch;
use crate::state::caller::{AuditedRequest, Caller};
use crate::state::store::Change;
use crate::state::store::objects::{ApiToken, CiTrust, ClientKind};
use atoll_api_types::tokens::{IdToken, JobToken, TokenRole, TrustRequest, TrustView};
use atoll_model::{ObjectId, OrgName};
use atoll_process::clock::unix_ms;
use axum::Extension;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use std::sync::Arc;

/// Lifetime of a job's token. The CLI gets another one in time.
const TOKEN_LIFE_MS: u64 = 15 * 60 * 1_000;
/// Maximum trusted repositories and branches of one organization.
const TRUSTS_MAX: usize = 200;
/// Maximum valid tokens of jobs of one organization.
const TOKENS_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 255;

fn view(trust: CiTrust) -> TrustView {
    TrustView {
        id: trust.id.to_string(),
        provider: trust.provider,
        repository: trust.repository,
        branch: trust.branch,
        role: trust.role,
        app: trust.app.map(|app| app.to_string()),
        any_event: trust.any_event,
        created_ms: trust.created_ms,
        by: trust.by,
    }
}

/// The repositories whose CI jobs get tokens
#[utoipa::path(get, path = "/v1/ci/trusts", responses((status = 200, body = Vec<TrustView>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<TrustView>> {
    Json(api.store.list::<CiTrust>(&format!("{}/", caller.org)).into_iter().map(view).collect())
}

/// Lets the CI jobs of a repository's branch in
#[utoipa::path(post, path = "/v1/ci/trusts", request_body = TrustRequest,
    responses((status = 201, body = TrustView), (status = 409, body = Problem)))]
pub(in crate::api) async fn trust(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    let input: TrustRequest = decode(&request.body)?;
    if !api.ci.names().any(|name| name == input.provider) {
        let known = api.ci.names().collect::<Vec<_>>().join(", ");
        return Err(Problem::invalid("provider", format!("the providers are {known}")));
    }
    check(&input)?;
    let role = input.role.unwrap_or(TokenRole::Deploy);
    if role > TokenRole::Deploy {
        let detail = "a job may `read` or `deploy`: with more, it could make itself a token that stays";
        return Err(Problem::invalid("role", detail));
    }
    if role > caller.role {
        return Err(Problem::role_needed(role, &caller.name, caller.role));
    }
    let app = input.app.as_deref().map(app_name).transpose()?;
    change(&api, request, move |change| {
        let known = change.list::<CiTrust>(&format!("{}/", caller.org));
        let is_same = |trust: &&CiTrust| {
            trust.provider == input.provider
                && trust.repository.eq_ignore_ascii_case(&input.repository)
                && trust.branch == input.branch
                && trust.app == app
        };
        if let Some(same) = known.iter().find(is_same) {
            let detail = format!(
                "it is trusted already, as {}; remove that first to change its role or events",
                same.id
            );
            return Err(Problem::conflict("trusted-already", "Trusted already", detail));
        }
        if known.len() >= TRUSTS_MAX {
            let detail =
                format!("an organization trusts at most {TRUSTS_MAX} branches: remove what is not used");
            return Err(Problem::conflict("limit-reached", "There is no room", detail));
        }
        let now_ms = unix_ms();
        let trust = CiTrust {
            id: object_id(now_ms),
            org: caller.org.clone(),
            provider: input.provider,
            repository: input.repository,
            repository_id: None,
            branch: input.branch,
            role,
            app,
            any_event: input.any_event,
            created_ms: now_ms,
            by: caller.name.clone(),
        };
        change.put(&trust)?;
        caller.asked.note(&format!("{} with role {}", named(&trust), role.as_str()));
        Ok((StatusCode::CREATED, view(trust)))
    })
    .await
}

fn named(trust: &CiTrust) -> String {
    format!("{}:{}@{}", trust.provider, trust.repository, trust.branch)
}

fn check(input: &TrustRequest) -> Result<(), Problem> {
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
    };
    let repository = &input.repository;
    if repository.len() > NAME_BYTES_MAX || !repository.contains('/') || !repository.split('/').all(is_part) {
        return Err(Problem::invalid("repository", "write it as OWNER/NAME, as in its address"));
    }
    if !is_branch(&input.branch) {
        return Err(Problem::invalid("branch", "it must be the name of one branch, such as `main`"));
    }
    Ok(())
}

/// Removes a trusted branch; tokens that its jobs have stop working
#[utoipa::path(delete, path = "/v1/ci/trusts/{id}", params(("id" = String, Path,)),
    responses((status = 200, body = TrustView), (status = 404, body = Problem)))]
pub(in crate::api) async fn distrust(
    State(api): State<Api>,
    Path(id): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let caller = request.caller.clone();
    change(&api, request, move |change| {
        let missing = || Problem::not_found(format!("there is no trusted branch `{}`", id.escape_debug()));
        let id: ObjectId = id.parse().map_err(|_| missing())?;
        let tail = format!("{}/{id}", caller.org);
        let trust = change.get::<CiTrust>(&tail).ok_or_else(missing)?;
        change.remove::<CiTrust>(&tail);
        let name = named(&trust).to_lowercase();
        for token in of_jobs(change, &caller.org).iter().filter(|token| token.name.to_lowercase() == name) {
            crate::state::revocation::revoke_token(change, token);
        }
        caller.asked.note(&name);
        Ok((StatusCode::OK, view(trust)))
    })
    .await
}

fn of_jobs(change: &Change<'_>, org: &OrgName) -> Vec<ApiToken> {
    change.list::<ApiToken>(&format!("{org}/")).into_iter().filter(|token| token.is_of_job).collect()
}

/// Exchanges the ID token of a CI job for a token that is valid for 15 minutes
#[utoipa::path(post, path = "/v1/ci/tokens", request_body = IdToken,
    responses((status = 201, body = JobToken), (status = 403, body = Problem), (status = 429, body = Problem)))]
pub(in crate::api) async fn exchange(State(api): State<Api>, body: Bytes) -> Result<Response, Problem> {
    let input: IdToken = decode(&body)?;
    let org = input.org.unwrap_or_else(OrgName::default_org);
    let (provider, job) = api.ci.verify(&input.id_token).await.map_err(|refusal| refused(&api, &refusal))?;
    let name = format!("{provider}:{}@{}", job.repository, job.branch.as_deref().unwrap_or_default());
    let given = {
        let (org, name) = (org.clone(), name.clone());
        api.store.change(move |change| give(change, &org, &provider, &job, name)).await
    };
    match given {
        Ok((made, _revision)) => {
            api.ci.exchanged.inc();
            tracing::info!(%org, name, "a CI job got a token");
            Ok(axum::response::IntoResponse::into_response((StatusCode::CREATED, Json(made))))
        }
        Err(problem) => {
            api.ci.refused.inc();
            tracing::warn!(%org, name, ?problem, "a CI job got no token");
            Err(problem)
        }
    }
}

fn refused(api: &Api, refusal: &Refusal) -> Problem {
    api.ci.refused.inc();
    tracing::warn!(%refusal, "a CI provider's token was refused");
    match refusal {
        Refusal::Token(atoll_auth::TokenError::NoKeys(_)) => {
            not_trusted(format!("the job's ID token can't be verified now: {refusal}"))
        }
        refusal => not_trusted(format!("the job's ID token was refused: {refusal}")),
    }
}

fn not_trusted(detail: String) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "ci-job-refused", "The CI job gets no token", detail)
}

/// Makes the token, if the organization trusts the job.
fn give(
    change: &mut Change<'_>,
    org: &OrgName,
    provider: &str,
    job: &Job,
    name: String,
) -> Result<JobToken, Problem> {
    let now_ms = unix_ms();
    let trusts = change.list::<CiTrust>(&format!("{org}/"));
    let Grant { role, apps } = grant(&trusts, provider, job).map_err(|why| {
        not_trusted(format!("{why}; `atoll ci trust` adds a branch, and ATOLL_ORG names the organization"))
    })?;
    if !orgs::exists(change, org) {
        return Err(orgs::no_such(org));
    }
    for trust in trusts.iter().filter(|trust| trust.repository_id.is_none()) {
        if trust.provider == provider && trust.repository.eq_ignore_ascii_case(&job.repository) {
            change.put(&CiTrust { repository_id: Some(job.repository_id.clone()), ..trust.clone() })?;
        }
    }
    let (ended, valid): (Vec<_>, Vec<_>) = of_jobs(change, org)
        .into_iter()
        .partition(|token| token.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms));
    for token in ended {
        change.remove::<ApiToken>(&format!("{}/{}", token.org, token.hash));
    }
    if valid.len() >= TOKENS_MAX {
        let detail = format!("CI jobs have {TOKENS_MAX} valid tokens; each ends after 15 minutes");
        return Err(Problem::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too-many-tokens",
            "Too many tokens",
            detail,
        ));
    }
    let text = new_token(org).map_err(|error| Problem::internal(error.to_string()))?;
    let expires_ms = now_ms + TOKEN_LIFE_MS;
    let token = ApiToken {
        org: org.clone(),
        hash: hash(text.as_bytes()),
        name,
        role,
        created_ms: now_ms,
        by: provider.to_owned(),
        expires_ms: Some(expires_ms),
        used_ms: None,
        apps,
        is_of_job: true,
        session: None,
        client: ClientKind::Program,
    };
    change.put(&token)?;
    log(change, &token)?;
    let apps = token.apps.iter().map(ToString::to_string).collect();
    Ok(JobToken { token: text, org: org.to_string(), role, apps, expires_ms })
}

fn log(change: &mut Change<'_>, token: &ApiToken) -> Result<(), Problem> {
    let (method, path) = ("POST".to_owned(), "/v1/ci/tokens".to_owned());
    let asked = AuditedRequest::new(String::new(), method, path, token.id().to_owned(), None);
    let caller = Caller::of(token, Arc::new(asked));
    crate::api::audit_calls::of_call(change, &caller, StatusCode::CREATED, &Value::Null)
        .map_err(Problem::from)
}
