//! Reads the name of an app from a path or a query.

use super::Problem;
use crate::apps::DeployRejection;
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Org, TokenRole};
use atoll_model::{AppName, OrgName};
use serde::Deserialize;

/// Selects the objects of one app, or of all.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct OfApp {
    app: Option<String>,
}

impl OfApp {
    /// What the keys of the objects begin with.
    pub(super) fn prefix(&self, org: &OrgName) -> Result<String, Problem> {
        match &self.app {
            Some(app) => Ok(format!("{org}/{}/", app_name(app)?)),
            None => Ok(format!("{org}/")),
        }
    }
}

pub(super) fn app_name(text: &str) -> Result<AppName, Problem> {
    text.parse().map_err(|error: atoll_model::NameError| Problem::invalid("app", error.to_string()))
}

/// The error for an app that the caller's organization lacks. Only an operator learns that another one has it.
pub(super) fn no_app(store: &Change<'_>, caller: &Caller, app: &AppName) -> Problem {
    let orgs = if caller.role >= TokenRole::Operator { store.list::<Org>("") } else { Vec::new() };
    match orgs.iter().find(|other| store.get::<App>(AppKey(&other.org, app)).is_some()) {
        Some(Org { org, .. }) => Problem::not_found(format!(
            "there is no app `{app}` in `{}`, but `{org}` has one. To act there, set ATOLL_TOKEN to the output of `atoll \
             tokens api create NAME --org {org} --role deploy --ttl 1h`. `atoll orgs suspend {org}` stops all its apps",
            caller.org
        )),
        None => DeployRejection::NoApp(app.clone()).into(),
    }
}
