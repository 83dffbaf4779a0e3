//! Secrets of the organization and of its apps. No answer contains a value.

use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::secret_users::UsedBy;
use crate::apps::secrets::{self, SecretChange, SecretRefusal};
use crate::state::caller::Caller;
use crate::state::store::objects::Secret;
use atoll_api_types::secrets::{NewSecret, NewSecrets, SecretResponse, SecretView, SecretsResponse};
use atoll_model::variable::variable_of_secret;
use atoll_model::{AppName, NameError, SecretName};
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::{Extension, Json};
use data_encoding::BASE64;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::api) struct ListOptions {
    all: bool,
}

fn value_of(new: NewSecret) -> Result<Vec<u8>, Problem> {
    match (new.value, new.base64) {
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(text)) => BASE64
            .decode(text.as_bytes())
            .map_err(|error| Problem::invalid("base64", format!("it is no base64: {error}"))),
        _ => Err(Problem::invalid("value", "give either `value` or `base64`")),
    }
}

pub(super) fn view(secret: Secret, users: &UsedBy) -> SecretView {
    SecretView {
        name: secret.name.to_string(),
        app: secret.app.as_ref().map(ToString::to_string),
        version: secret.version,
        set_ms: secret.set_ms,
        used_by: users.names(&secret),
        apps_to_restart: users.apps_to_restart(&secret).iter().map(ToString::to_string).collect(),
        variable: secret.variable_for.is_some().then(|| variable_of_secret(&secret.name).to_owned()),
        variable_for: secret.variable_for.map(|services| services.into_iter().map(String::from).collect()),
        by: secret.by,
    }
}

fn response(changed: SecretChange, users: &UsedBy) -> SecretsResponse {
    SecretsResponse {
        secrets: changed.secrets.into_iter().map(|secret| view(secret, users)).collect(),
        restarts: changed
            .restarts
            .iter()
            .map(|(app, deploy)| (app.to_string(), deploy.to_string()))
            .collect(),
    }
}

/// The response to a change of one secret.
fn single(SecretsResponse { mut secrets, restarts }: SecretsResponse) -> SecretResponse {
    SecretResponse { secret: secrets.pop().unwrap_or_default(), restarts }
}

fn named(name: &str) -> Result<SecretName, Problem> {
    name.parse().map_err(|error: NameError| Problem::invalid("name", error.to_string()))
}

/// Parses a body with values. What is wrong is not repeated, since errors are logged.
pub(super) fn decode<T: DeserializeOwned>(request: &ChangeRequest, example: &str) -> Result<T, Problem> {
    serde_json::from_slice(&request.body).map_err(|error| {
        let at = error.column();
        Problem::invalid("body", format!("it must be like {example}, and is not at character {at}"))
    })
}

fn listed(api: &Api, caller: &Caller, is_wanted: impl Fn(&Secret) -> bool) -> Json<Vec<SecretView>> {
    let users = UsedBy::read_store(&api.store, &caller.org);
    let secrets = api.store.list::<Secret>(&format!("{}/", caller.org));
    Json(secrets.into_iter().filter(is_wanted).map(|secret| view(secret, &users)).collect())
}

async fn set_one(
    api: &Api,
    app: Option<AppName>,
    name: &str,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (name, caller) = (named(name)?, request.caller.clone());
    let new: NewSecret = decode(&request, r#"{"value": "…"}"#)?;
    let (restart, context) = (new.restart, api.context());
    let values = BTreeMap::from([(name, value_of(new)?)]);
    change(api, request.with_secret(), move |change| {
        let set = secrets::set(change, &context, &caller, app.as_ref(), &values, restart)?;
        let answer = single(response(set, &UsedBy::read(change, &caller.org)));
        caller.asked.note(&format!("version {}", answer.secret.version));
        Ok((StatusCode::OK, answer))
    })
    .await
}

async fn set_several(api: &Api, app: Option<AppName>, request: ChangeRequest) -> Result<Response, Problem> {
    let (caller, context) = (request.caller.clone(), api.context());
    let NewSecrets { values, restart, create_only } = decode(&request, r#"{"values": {"NAME": "…"}}"#)?;
    let values = values.into_iter().map(|(name, value)| Ok((named(&name)?, value.into_bytes())));
    let values = values.collect::<Result<BTreeMap<_, _>, Problem>>()?;
    change(api, request.with_secret(), move |change| {
        let version = |name: &SecretName| {
            Some(change.get::<Secret>(&Secret::tail(&caller.org, app.as_ref(), name))?.version)
        };
        let protected = values.keys().filter(|name| create_only.iter().any(|only| only == name.as_str()));
        let versions = BTreeMap::from_iter(protected.filter_map(|name| Some((name, version(name)?))));
        let set = secrets::set(change, &context, &caller, app.as_ref(), &values, restart)?;
        let changed =
            set.secrets.iter().filter(|new| versions.get(&new.name).is_some_and(|old| *old != new.version));
        let changed = Vec::from_iter(changed.map(|secret| format!("`{}`", secret.name)));
        if !changed.is_empty() {
            let what = format!("nothing was changed: another value is stored for {}", changed.join(" and "));
            return Err(Problem::conflict("secret-exists", "The secret has another value", what));
        }
        for secret in &set.secrets {
            caller.asked.note(&format!("{} version {}", secret.name, secret.version));
        }
        Ok((StatusCode::OK, response(set, &UsedBy::read(change, &caller.org))))
    })
    .await
}

/// Lists the organization's secrets, without their values
#[utoipa::path(get, path = "/v1/secrets",
    params(("all" = Option<bool>, Query, description = "also list those that belong to its apps")),
    responses((status = 200, body = Vec<SecretView>)))]
pub(in crate::api) async fn list(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<ListOptions>,
) -> Json<Vec<SecretView>> {
    listed(&api, &caller, |secret| options.all || secret.app.is_none())
}

/// Lists an app's own secrets, without their values
#[utoipa::path(get, path = "/v1/apps/{app}/secrets", params(("app" = String, Path,)),
    responses((status = 200, body = Vec<SecretView>), (status = 422, body = Problem)))]
pub(in crate::api) async fn list_of_app(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(app): Path<String>,
) -> Result<Json<Vec<SecretView>>, Problem> {
    let app = Some(app_name(&app)?);
    Ok(listed(&api, &caller, |secret| secret.app == app))
}

/// Sets a secret of the organization
#[utoipa::path(put, path = "/v1/secrets/{name}",
    params(("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)), request_body = NewSecret,
    responses((status = 200, body = SecretResponse), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn set(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set_one(&api, None, &name, request).await
}

/// Sets a secret of an app, which overrides the organization's; the app need not exist yet
#[utoipa::path(put, path = "/v1/apps/{app}/secrets/{name}",
    params(("app" = String, Path,), ("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    request_body = NewSecret,
    responses((status = 200, body = SecretResponse), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn set_of_app(
    State(api): State<Api>,
    Path((app, name)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set_one(&api, Some(app_name(&app)?), &name, request).await
}

/// Sets several secrets of the organization at once
#[utoipa::path(patch, path = "/v1/secrets",
    params(("Idempotency-Key" = Option<String>, Header,)), request_body = NewSecrets,
    responses((status = 200, body = SecretsResponse), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn import(
    State(api): State<Api>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set_several(&api, None, request).await
}

/// Sets several secrets of an app at once
#[utoipa::path(patch, path = "/v1/apps/{app}/secrets",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)), request_body = NewSecrets,
    responses((status = 200, body = SecretsResponse), (status = 409, body = Problem), (status = 422, body = Problem)))]
pub(in crate::api) async fn import_of_app(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    set_several(&api, Some(app_name(&app)?), request).await
}

/// Removes a secret of the organization
#[utoipa::path(delete, path = "/v1/secrets/{name}",
    params(("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = SecretView), (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (name, caller, context) = (named(&name)?, request.caller.clone(), api.context());
    change(&api, request, move |change| {
        let removed = secrets::remove(change, &context, &caller, None, &name)?;
        Ok((StatusCode::OK, single(response(removed, &UsedBy::default())).secret))
    })
    .await
}

/// Removes a secret of an app; services that use it restart with the organization's
#[utoipa::path(delete, path = "/v1/apps/{app}/secrets/{name}",
    params(("app" = String, Path,), ("name" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)),
    responses((status = 200, body = SecretResponse), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn remove_of_app(
    State(api): State<Api>,
    Path((app, name)): Path<(String, String)>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, name) = (app_name(&app)?, named(&name)?);
    let (caller, context) = (request.caller.clone(), api.context());
    change(&api, request, move |change| {
        let removed = secrets::remove(change, &context, &caller, Some(&app), &name)?;
        Ok((StatusCode::OK, single(response(removed, &UsedBy::default()))))
    })
    .await
}

impl From<SecretRefusal> for Problem {
    fn from(refusal: SecretRefusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            SecretRefusal::None(_) | SecretRefusal::NoVariable(_) => Self::not_found(text),
            SecretRefusal::TooLong(..) | SecretRefusal::NotText(..) | SecretRefusal::NotForEdges { .. } => {
                Self::invalid("value", text)
            }
            SecretRefusal::TooMany(_) => Self::conflict("too-many-secrets", "Too many secrets", text),
            SecretRefusal::InUse { .. } | SecretRefusal::OfPreview(_) => {
                Self::conflict("secret-in-use", "The secret is in use", text)
            }
            SecretRefusal::Seal(cause) => Self::internal(format!("{text}: {cause}")),
            SecretRefusal::Deploy(refusal) => refusal.into(),
        }
    }
}
