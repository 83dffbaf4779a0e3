//! Follows the instances of a Consul service by blocking queries. It uses those that Consul's own DNS would return.

use super::server::{Secret, Server, escaped, field};
use super::{CatalogListing, Entry, WatchEnd, at};
use crate::external::fault::{Fault, FaultKind};
use http::HeaderMap;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// How long the server may hold a query that has no news. It adds up to a sixteenth.
const HOLD: Duration = Duration::from_secs(55);
const WAIT: Duration = Duration::from_secs(75);
/// Longest wait for a query that is not held.
const FIRST_WAIT: Duration = Duration::from_secs(30);
/// Time between queries that the server does not hold.
const EVERY: Duration = Duration::from_secs(5);
/// Time between others: a busy service has news all the time.
const BETWEEN: Duration = Duration::from_millis(200);
const RIGHTS: &str = "it needs `service:read` and `node:read`";

/// Tagged addresses are not read: Consul itself puts the `wan` address into `Address` where it applies.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Option<Node>,
    service: Service,
    /// Those of the node, and those of this instance.
    checks: Option<Vec<Check>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    address: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    /// Empty: that of the node.
    address: Option<String>,
    /// Omitted or 0 if the service has none.
    port: Option<u16>,
    weights: Option<Weights>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: Option<u64>,
    warning: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    status: String,
}

impl Instance {
    /// 0 if it must get no requests. Maintenance is a check that is `critical`.
    fn weight(&self) -> u16 {
        let states = || self.checks.iter().flatten().map(|check| check.status.as_str());
        let weights = self.service.weights.as_ref();
        let weight = if states().all(|state| state == "passing") {
            weights.and_then(|weights| weights.passing).unwrap_or(1).max(1)
        } else if states().all(|state| matches!(state, "passing" | "warning")) {
            weights.and_then(|weights| weights.warning).unwrap_or(1)
        } else {
            0
        };
        u16::try_from(weight).unwrap_or(u16::MAX)
    }

    fn entry(&self) -> Option<Entry> {
        let own = self.service.address.as_deref().filter(|address| !address.is_empty());
        let host = own.or_else(|| self.node.as_ref()?.address.as_deref())?;
        Some(Entry { endpoint: at(host, self.service.port?)?, weight: self.weight() })
    }
}

/// Consul answers a token without rights with an empty list. Only newer versions say that they did, in a field.
fn listed(instances: &[Value], fields: &HeaderMap) -> Result<CatalogListing, String> {
    let is_filtered = fields.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true");
    if is_filtered && instances.is_empty() {
        return Err(format!("the token may not read the service's instances: {RIGHTS}"));
    }
    let mut warning = is_filtered.then(|| format!("the token may not read all instances: {RIGHTS}"));
    let mut entries = Vec::new();
    for value in instances {
        match Instance::deserialize(value).ok().and_then(|instance| instance.entry()) {
            Some(entry) => entries.extend((entry.weight > 0).then_some(entry)),
            None => {
                let id = value["Service"]["ID"].as_str().unwrap_or_default();
                warning.get_or_insert_with(|| format!("the instance `{id}` has no valid address and port"));
            }
        }
    }
    let if_empty = match instances.len() {
        0 => format!("it lists no instance; if there are some, check the token: {RIGHTS}"),
        count => format!("no instance passes its checks ({count} registered)"),
    };
    Ok(CatalogListing::new(
        entries,
        warning.map(|message| Fault::new(FaultKind::Partial, message)),
        &if_empty,
    ))
}

/// The index for the next query, and the pause before it. An index that goes back belongs to another history, which is
/// read from its start. Without an index above 0 no query is held.
fn next_query(before: u64, fields: &HeaderMap) -> (u64, Duration) {
    match fields.get("x-consul-index").and_then(|value| value.to_str().ok()?.parse().ok()) {
        None | Some(0) => (0, EVERY),
        Some(index) if index < before => (0, BETWEEN),
        Some(index) => (index, BETWEEN),
    }
}

pub(super) async fn follow(
    server: &Server,
    service: &str,
    tag: &str,
    report: &(impl Fn(CatalogListing) + Sync),
) -> Result<!, WatchEnd> {
    let fields = match &server.secret {
        Secret::Text(token) => field("x-consul-token", token)?,
        _ => HeaderMap::new(),
    };
    let tag = if tag.is_empty() { String::new() } else { format!("&tag={}", escaped(tag)) };
    let mut index = 0;
    loop {
        let target =
            format!("/v1/health/service/{}?wait={}s{tag}&index={index}", escaped(service), HOLD.as_secs());
        let wait = if index == 0 { FIRST_WAIT } else { WAIT };
        let (head, instances) =
            server.read::<Option<Vec<Value>>>(&target, fields.clone(), None, wait).await?;
        report(listed(&instances.unwrap_or_default(), &head)?);
        let (next_index, pause) = next_query(index, &head);
        index = next_index;
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn fields(name: &'static str, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(http::HeaderName::from_static(name), value.parse().unwrap())])
    }

    fn instance(service: &Value, states: &[&str]) -> Value {
        let checks: Vec<Value> = states.iter().map(|state| json!({ "Status": state })).collect();
        let node = json!({ "Address": "10.0.0.1", "TaggedAddresses": { "wan": "192.0.2.1" } });
        json!({ "Node": node, "Service": service, "Checks": checks })
    }

    #[test]
    fn an_index_that_goes_back_begins_anew() {
        let next = |before, index| next_query(before, &fields("x-consul-index", index));
        assert_eq!([next(0, "7"), next(7, "7"), next(7, "3")], [(7, BETWEEN), (7, BETWEEN), (0, BETWEEN)]);
        assert_eq!([next(7, "0"), next(7, "-1"), next_query(7, &HeaderMap::new())], [(0, EVERY); 3]);
    }

    #[test]
    fn the_worst_check_decides_the_weight() {
        let weight = |weights: Value, states: &[&str]| {
            Instance::deserialize(instance(&json!({ "Port": 80, "Weights": weights }), states))
                .unwrap()
                .weight()
        };
        let usual = || json!({ "Passing": 10, "Warning": 2 });
        assert_eq!(weight(usual(), &[]), 10);
        assert_eq!(weight(usual(), &["passing", "warning"]), 2);
        assert_eq!(weight(usual(), &["warning", "critical"]), 0);
        assert_eq!(weight(usual(), &["maintenance"]), 0);
        assert_eq!(weight(json!({ "Passing": 10, "Warning": 0 }), &["warning"]), 0);
        assert_eq!(weight(json!({ "Passing": 100_000 }), &["passing"]), u16::MAX);
        assert_eq!(weight(Value::Null, &["warning"]), 1);
    }

    #[test]
    fn a_bad_instance_costs_no_other() {
        let tagged = json!({ "virtual": { "Address": "240.0.0.1", "Port": 1 } });
        let instances = [
            instance(&json!({ "ID": "socket", "SocketPath": "/run/db" }), &[]),
            instance(&json!({ "Port": 0 }), &[]),
            instance(&json!({ "Port": 70_000 }), &[]),
            Value::Null,
            instance(&json!({ "Address": "", "Port": 80, "TaggedAddresses": tagged }), &[]),
            instance(&json!({ "Port": 81 }), &["critical"]),
            json!({ "Service": { "Address": "db.example.com", "Port": 82 }, "Checks": null }),
        ];
        let expected =
            "10.0.0.1:80 db.example.com:82 Partial: the instance `socket` has no valid address and port";
        assert_eq!(listed(&instances, &HeaderMap::new()).unwrap().summary(), expected);
        let failing = listed(&instances[5..6], &HeaderMap::new()).unwrap();
        assert_eq!(failing.summary(), "Empty: no instance passes its checks (1 registered)");
    }

    #[test]
    fn a_list_that_acls_have_emptied_is_an_error() {
        let filtered = fields("x-consul-results-filtered-by-acls", "true");
        assert!(listed(&[], &filtered).unwrap_err().contains("service:read"));
        let some = listed(&[instance(&json!({ "Port": 80 }), &[])], &filtered).unwrap();
        assert!(some.summary().starts_with("10.0.0.1:80 Partial: the token may not read all"));
    }
}
