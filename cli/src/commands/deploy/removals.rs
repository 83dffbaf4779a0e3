//! Names what a running app has, and the manifest lacks. Somebody may have added it in the dashboard.

use crate::api::Api;
use crate::out;
use atoll_model::ServiceName;
use atoll_model::app::CompiledApp;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(super) async fn note(api: &Api, app: &CompiledApp, only: Option<&ServiceName>) {
    // The deploy itself reports a control that does not answer.
    let Ok(Some(running)) = api.get_if_known(&format!("/v1/apps/{}", app.app)).await else { return };
    for removal in removals(&running["spec"], &json!(app.services), only) {
        out::note(&out::harmless(&format!("this deploy removes {removal}")));
    }
}

/// Compares JSON, because control's specifications may be of a newer version.
fn removals(revisions: &Value, specs: &Value, only: Option<&ServiceName>) -> Vec<String> {
    let all = revisions.as_object().into_iter().flatten();
    all.filter(|(name, revision)| !revision.is_null() && only.is_none_or(|only| only.as_str() == *name))
        .filter_map(|(name, revision)| {
            let Some(spec) = specs.get(name) else { return Some(format!("the service `{name}`")) };
            let names = Vec::from_iter(&variables(&revision["spec"]) - &variables(spec)).join(", ");
            (!names.is_empty()).then(|| format!("{names} from the variables of `{name}`"))
        })
        .collect()
}

fn variables(spec: &Value) -> BTreeSet<&str> {
    let tables = ["env", "secrets", "templates"].into_iter().filter_map(|key| spec[key].as_object());
    tables.flat_map(Map::keys).map(String::as_str).collect()
}
