//! Has an edge start an app's new filters before the deploy is accepted: one that can't start would fail all of its
//! requests. Control itself runs no tenant's code.

use super::DeployOptions;
use super::bundles::blocking;
use crate::api::problem::too_many;
use crate::api::{Api, Problem};
use crate::apps::fault::Fault;
use crate::apps::{DeployRejection, filters, plan_changes};
use crate::artifacts::bundles::Bundles;
use crate::state::attach::RequestPool;
use atoll_model::app::CompiledApp;
use atoll_model::protection::FilterRule;
use atoll_model::{OrgName, Role};
use atoll_wire::node::ask_cache::What;
use atoll_wire::node::{AskCache, FilterTrial};
use serde_json::Value;
use std::io::Read as _;
use std::time::Duration;

const TRIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// Edges that are asked, one after the other, until one answers.
const EDGES_MAX: usize = 3;

pub(super) async fn check(
    api: &Api,
    org: &OrgName,
    options: &DeployOptions,
    app: &CompiledApp,
) -> Result<(), Problem> {
    if options.service.is_some() || app.hosts.iter().all(|host| host.protection.filters.is_empty()) {
        return Ok(());
    }
    let _place = api.attached.admit(RequestPool::Cache, org).map_err(too_many)?;
    for (field, filter, trial) in trials(api, org.clone(), options.clone(), app.clone()).await? {
        let (bundles, org, path) = (api.bundles.clone(), org.clone(), filter.wasm.clone());
        let fault = match blocking(move || Ok(module_of(&bundles, &org, &filter))).await? {
            Ok(module) => ask_edges(api, FilterTrial { module, ..trial })
                .await
                .map(|why| format!("`{path}` does not start: {why}")),
            Err(error) => Some(error.to_string()),
        };
        if let Some(message) = fault {
            return Err(DeployRejection::Invalid(vec![Fault { field, message }]).into());
        }
    }
    Ok(())
}

/// The filters as they would be deployed: a preview has other hosts than its manifest names.
async fn trials(
    api: &Api,
    org: OrgName,
    options: DeployOptions,
    app: CompiledApp,
) -> Result<Vec<(String, FilterRule, FilterTrial)>, Problem> {
    let context = api.context();
    let trials = api.store.change(move |change| {
        let app = options.of(change, &context, &org, app)?;
        // No code runs for an app that is refused anyway.
        plan_changes(change, &context, &org, &app)?;
        let mut trials = Vec::new();
        for (i, host) in app.hosts.iter().enumerate() {
            for (j, filter) in host.protection.filters.iter().enumerate() {
                let secrets =
                    filters::open_secrets(change, &context, (&org, &app.app), filter).unwrap_or_default();
                let trial = FilterTrial {
                    module: Vec::new(),
                    name: filter.name().to_owned(),
                    config: filter.config.clone(),
                    secrets,
                };
                trials.push((filters::field(i, j), filter.clone(), trial));
            }
        }
        Ok::<_, Problem>(trials)
    });
    Ok(trials.await?.0)
}

/// Why control can't hand a filter's module to an edge.
#[derive(Debug, thiserror::Error)]
enum ModuleReadError {
    #[error("it has no `bundle`: upload the module first, by POST /v1/bundles")]
    NoBundle,
    #[error("{0}")]
    InvalidBundle(String),
    #[error("its bundle must have one file, the module")]
    NotOneFile,
    #[error("control can't read its module: {0}")]
    Io(#[from] std::io::Error),
}

/// Reads a filter's module from the disk. Blocks.
fn module_of(bundles: &Bundles, org: &OrgName, filter: &FilterRule) -> Result<Vec<u8>, ModuleReadError> {
    let bundle = filter.bundle.as_ref().ok_or(ModuleReadError::NoBundle)?;
    if let Some(fault) = filter.size_fault(bundle.size).or_else(|| bundles.fault(org, bundle)) {
        return Err(ModuleReadError::InvalidBundle(fault));
    }
    let list = bundle.digest.parse().ok().and_then(|digest| bundles.list(org, &digest));
    let Some([atoll_bundle::Entry::File { sha256, .. }]) = list.as_ref().map(atoll_bundle::List::entries)
    else {
        return Err(ModuleReadError::NotOneFile);
    };
    let mut module = Vec::new();
    bundles.content(org, sha256)?.read_to_end(&mut module)?;
    Ok(module)
}

/// Says why the filter does not start, or why that is unknown.
async fn ask_edges(api: &Api, trial: FilterTrial) -> Option<String> {
    let edges: Vec<_> =
        api.world().alive_with(Role::Edge).map(|(name, _)| name.clone()).take(EDGES_MAX).collect();
    for edge in &edges {
        let question = AskCache { what: Some(What::Filter(trial.clone())) };
        let answer = api.attached.ask_cache(edge, question, TRIAL_TIMEOUT).await.ok();
        if let Some(answer) = answer.and_then(|answer| serde_json::from_str::<Value>(&answer).ok()) {
            return answer["error"].as_str().map(str::to_owned);
        }
    }
    Some("no edge has answered to try it; deploy again when one is up".to_owned())
}
