//! Names what a running app has, and the manifest lacks. Somebody may have added it in the dashboard.

use crate::api::Api;
use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_model::ServiceName;
use atoll_model::app::CompiledApp;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const ALL_DOMAINS: &str = "all domains";

pub(super) async fn note(api: &Api, app: &CompiledApp, only: Option<&ServiceName>) {
    // The deploy itself reports a control that does not answer.
    let Ok(Some(running)) = api.get_if_known(&format!("/v1/apps/{}", app.app)).await else { return };
    for removal in removals(&running["spec"], &json!(app.services), only) {
        out::note(&out::harmless(&format!("this deploy removes {removal}")));
    }
    let is_private = |name: &ServiceName| running["spec"][name.as_str()]["spec"]["public"] == false;
    let opened = app.services.iter().filter(|(name, spec)| spec.public && is_private(name));
    for (name, _) in opened.filter(|(name, _)| only.is_none_or(|only| only == *name)) {
        out::note(&format!("warning: this deploy makes `{name}` public"));
    }
    for removal in lost_protections(&running["hosts"], &json!(app.hosts)).iter().filter(|_| only.is_none()) {
        out::note(&out::harmless(&format!("warning: this deploy removes {removal}")));
    }
}

/// Refuses a Compose file for an app with protections: it can't name them, so their absence is nobody's decision.
pub(super) fn refuse_lost_protections(running: &Value) -> Outcome {
    let mut lost = lost_protections(&running["hosts"], &Value::Null);
    for (name, revision) in running["spec"].as_object().into_iter().flatten() {
        let keys = ["egress", "allow"].into_iter().filter(|key| revision["spec"][key].get(0).is_some());
        lost.extend(keys.map(|key| format!("the `{key}` rules of `{name}`")));
    }
    if lost.is_empty() {
        return Ok(());
    }
    Err(Failure::usage("a Compose file would remove the app's protections; nothing was changed")
        .details(lost.iter().map(|line| out::harmless(line)))
        .fix("deploy the app's atoll.toml; to go without them, remove them from that first"))
}

/// The kinds of rules that some domains have before a deploy, and lack after it.
fn lost_protections(before: &Value, after: &Value) -> Vec<String> {
    let (before, after) = (protections(before), protections(after));
    let is_lost = |(kind, domain): &&(&str, &str)| {
        !after.contains(&(kind, domain)) && !after.contains(&(kind, ALL_DOMAINS))
    };
    before.iter().filter(is_lost).map(|(kind, domain)| format!("the `{kind}` rules of {domain}")).collect()
}

/// Each kind of rule with each domain that has it.
fn protections(hosts: &Value) -> BTreeSet<(&str, &str)> {
    let mut all = BTreeSet::new();
    for host in hosts.as_array().into_iter().flatten() {
        let kinds = host["protection"].as_object().into_iter().flat_map(Map::keys).map(String::as_str);
        let mut domains =
            Vec::from_iter(host["domains"].as_array().into_iter().flatten().filter_map(Value::as_str));
        domains.extend(domains.is_empty().then_some(ALL_DOMAINS));
        let kinds = kinds.chain(host["routes"].get(0).map(|_| "route"));
        for kind in kinds.chain(host["tls"]["client"].is_object().then_some("tls.client")) {
            all.extend(domains.iter().map(|domain| (kind, *domain)));
        }
    }
    all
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protection_counts_as_lost_unless_its_domain_keeps_one_of_that_kind() {
        let named = json!([{ "domains": ["a.example"], "protection": { "auth": [1], "access": [2] } }]);
        let general = json!([{ "protection": { "auth": [3] } }]);
        assert_eq!(lost_protections(&named, &general), ["the `access` rules of a.example"]);
        assert_eq!(lost_protections(&general, &named), ["the `auth` rules of all domains"]);
        assert!(refuse_lost_protections(&json!({ "hosts": general })).is_err());
        assert!(
            refuse_lost_protections(&json!({ "spec": { "web": { "spec": { "egress": ["none"] } } } }))
                .is_err()
        );
        assert!(refuse_lost_protections(&json!({ "hosts": [{ "cache": [4] }] })).is_ok());
    }
}
