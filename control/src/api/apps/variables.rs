//! The variables of an app. The list of its secrets shows them, and no answer contains a value.

use super::secrets::{decode, view};
use crate::api::app_filter::app_name;
use crate::api::changes::{ChangeRequest, change};
use crate::api::{Api, Problem};
use crate::apps::declared::DeclaredApp;
use crate::apps::secret_users::UsedBy;
use crate::apps::variables::{self, VariableEdit};
use crate::state::store::objects::AppSource;
use atoll_api_types::dotenv;
use atoll_api_types::secrets::{VariablesRequest, VariablesResponse};
use atoll_api_types::sources::SourceDatabase;
use atoll_model::variable::{is_platform_variable, secret_of_variable};
use atoll_model::{NameError, SecretName, ServiceName};
use axum::extract::{Path, State};
use axum::response::Response;
use http::StatusCode;
use std::collections::BTreeMap;

/// Sets and unsets variables that outlast an app's deploys; the app need not exist yet
#[utoipa::path(patch, path = "/v1/apps/{app}/variables",
    params(("app" = String, Path,), ("Idempotency-Key" = Option<String>, Header,)), request_body = VariablesRequest,
    responses((status = 200, body = VariablesResponse), (status = 404, body = Problem), (status = 409, body = Problem),
        (status = 422, body = Problem)))]
pub(in crate::api) async fn edit(
    State(api): State<Api>,
    Path(app): Path<String>,
    request: ChangeRequest,
) -> Result<Response, Problem> {
    let (app, caller, context) = (app_name(&app)?, request.caller.clone(), api.context());
    let body: VariablesRequest = decode(&request, r#"{"set": {"NAME": "…"}, "unset": ["NAME"]}"#)?;
    let pasted = body.dotenv.as_deref().map(of_dotenv).transpose()?.unwrap_or_default();
    let local = pasted.into_iter().filter(|(name, value)| dotenv::is_development_database(name, value));
    let local = Vec::from_iter(
        local.map(|(name, value)| (name.contains("REDIS") || value.starts_with("redis"), name)),
    );
    let (deploys, edit, metrics) = (body.deploy, checked(body)?, api.metrics.clone());
    change(&api, request.with_secret(), move |change| {
        let source = change.get::<AppSource>(&AppSource::tail(&caller.org, &app));
        let databases = source.map(|source| source.spec.databases).unwrap_or_default();
        let is_added = |is_redis: bool| databases.iter().any(|one| (*one == SourceDatabase::Redis) == is_redis);
        if let Some((_, name)) = local.iter().find(|(is_redis, _)| is_added(*is_redis)) {
            let why = format!(
                "{name} names a database for development, and would hide the app's own: remove the lines with its address, user and password"
            );
            return Err(Problem::invalid("dotenv", why));
        }
        let releases = DeclaredApp::read(change, &caller.org, &app).map(|declared| declared.releases);
        if let Some(service) = releases.iter().flat_map(|releases| releases.keys()).next().filter(|_| deploys)
        {
            let what = format!("a revision of {service} is being released: promote or abort it first");
            return Err(Problem::conflict("release-under-way", "A release is under way", what));
        }
        variables::edit(change, &context, &caller, &app, &edit)?;
        let started =
            if deploys { variables::redeploy(change, &context, &caller, &app, &edit)? } else { None };
        metrics.deploys.inc_by(u64::from(started.is_some()));
        edit.set.keys().for_each(|name| caller.asked.note(&format!("set {name}")));
        edit.unset.iter().for_each(|name| caller.asked.note(&format!("unset {name}")));
        let users = UsedBy::read(change, &caller.org);
        let stored = variables::of_app(change, &caller.org, &app).into_iter();
        let variables = stored.map(|secret| view(secret, &users)).collect();
        Ok((StatusCode::OK, VariablesResponse { variables, deploy: started.map(Into::into) }))
    })
    .await
}

/// The variables of a dotenv file. One for development often has `PORT`, which is no reason to refuse it.
fn of_dotenv(text: &str) -> Result<BTreeMap<String, String>, Problem> {
    let entries = dotenv::parse(text.trim_start_matches('\u{feff}'));
    let entries =
        entries.map_err(|(line, error)| Problem::invalid("dotenv", format!("line {line}: {error}")))?;
    let mut values = BTreeMap::new();
    for dotenv::Entry { line, name, value, .. } in entries {
        if !value.is_empty() && !is_platform_variable(name.as_str()) {
            secret_of_variable(name.as_str())
                .map_err(|why| Problem::invalid("dotenv", format!("line {line}: {why}")))?;
        }
        values.insert(name.to_string(), value);
    }
    values.retain(|name, value| !value.is_empty() && !is_platform_variable(name));
    if values.is_empty() {
        return Err(Problem::invalid("dotenv", "it sets no variable: write one NAME=value in each line"));
    }
    Ok(values)
}

fn checked(
    VariablesRequest { set, dotenv, unset, services, .. }: VariablesRequest,
) -> Result<VariableEdit, Problem> {
    let set = dotenv.as_deref().map(of_dotenv).transpose()?.into_iter().flatten().chain(set);
    let name = |field: &str, text: &str| -> Result<SecretName, Problem> {
        secret_of_variable(text).map_err(|why| Problem::invalid(field, why))
    };
    let mut edit = VariableEdit::default();
    for (text, value) in set {
        let name = name("set", &text)?;
        if value.contains('\0') {
            return Err(Problem::invalid("set", format!("the value of {text} has a NUL character")));
        }
        edit.set.insert(name, value.into_bytes());
    }
    edit.unset = unset.iter().map(|text| name("unset", text)).collect::<Result<_, _>>()?;
    if let Some(both) = edit.unset.iter().find(|name| edit.set.contains_key(*name)) {
        return Err(Problem::invalid("unset", format!("{both} is in `set` too")));
    }
    let service = |text: &String| {
        text.parse::<ServiceName>()
            .map_err(|error: NameError| Problem::invalid("services", error.to_string()))
    };
    edit.services = services.map(|names| names.iter().map(service).collect()).transpose()?;
    Ok(edit)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_dotenv_file_loses_only_empty_values_and_the_platform_variables() {
        assert_eq!(Vec::from_iter(of_dotenv("PORT=1\nA=\nB=2").unwrap().into_keys()), ["B"]);
        let refusal = format!("{:?}", of_dotenv(&format!("B=2\n{}=1", "A".repeat(61))).unwrap_err());
        assert!(refusal.contains("line 2"), "{refusal}");
    }
}
