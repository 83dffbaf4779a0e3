//! `atoll apps`, `services`, `instances`, `revisions`, `nodes`, `sites`, `routes`, `held`.

use super::api;
use crate::api::decode_all;
use crate::api::{Api, encode};
use crate::args::Global;
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::apps::{AppView, CrashView, InstanceView, RegionView, ServiceView};
use atoll_api_types::decode;
use atoll_api_types::nodes::{AnycastView, NodeView, SiteNode, SiteView};
use atoll_api_types::states::{AnycastState, NodeState};
use atoll_os::clock::unix_ms;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A list of one kind of object.
#[derive(Debug)]
pub(super) struct List {
    path: &'static str,
    columns: &'static [Column],
    empty: &'static str,
    /// What the table shows beyond the API's rows.
    enrich: Enrichment,
}

/// Data that a table needs beyond its rows.
#[derive(Debug, Clone, Copy)]
enum Enrichment {
    Nothing,
    /// Health and URLs of apps, from the services at this path.
    Services(&'static str),
    /// Revision numbers instead of ids.
    Revisions,
    /// The address at which a node serves.
    NodeAddresses,
    /// A site's location and nodes, each as one text.
    Sites,
}

const APPS: List = List {
    path: "/v1/apps",
    columns: &[
        Column("APP", "app"),
        Column("SERVICES", "services"),
        Column("HEALTHY/WANTED", "health"),
        Column("URL", "urls"),
        Column("AGE", "created_ms"),
    ],
    empty: "no apps yet; run `atoll deploy` in a folder with an atoll.toml to deploy one",
    enrich: Enrichment::Services("/v1/services"),
};

const APPS_OF_ALL_ORGS: List = List {
    path: "/v1/apps?all_orgs=true",
    columns: &[
        Column("ORG", "org"),
        Column("APP", "app"),
        Column("SERVICES", "services"),
        Column("HEALTHY/WANTED", "health"),
        Column("URL", "urls"),
        Column("AGE", "created_ms"),
    ],
    enrich: Enrichment::Services("/v1/services?all_orgs=true"),
    ..APPS
};

pub(super) const fn apps(of_all_orgs: bool) -> &'static List {
    if of_all_orgs { &APPS_OF_ALL_ORGS } else { &APPS }
}

pub(super) const SERVICES: List = List {
    path: "/v1/services",
    columns: &[
        Column("APP", "app"),
        Column("SERVICE", "service"),
        Column("PUBLIC", "public"),
        Column("REVISION", "number"),
        Column("HEALTHY/WANTED", "regions"),
        Column("URL", "url"),
    ],
    empty: "no services yet; `atoll deploy` deploys an app",
    enrich: Enrichment::Nothing,
};

/// The columns of an app's instances.
pub(super) const INSTANCE_COLUMNS: [Column; 8] = [
    Column("SERVICE", "service"),
    Column("REGION", "region"),
    Column("REVISION", "number|revision"),
    Column("STATE", "state"),
    Column("RESTARTS", "restarts"),
    Column("AGE", "placed_ms"),
    Column("HOST", "host"),
    Column("DETAIL", "detail"),
];

pub(super) const INSTANCES: List = List {
    path: "/v1/instances",
    columns: &[
        Column("INSTANCE", "id"),
        Column("APP", "app"),
        INSTANCE_COLUMNS[0],
        INSTANCE_COLUMNS[1],
        INSTANCE_COLUMNS[2],
        INSTANCE_COLUMNS[3],
        INSTANCE_COLUMNS[4],
        INSTANCE_COLUMNS[5],
        INSTANCE_COLUMNS[6],
        INSTANCE_COLUMNS[7],
    ],
    empty: "no instances yet; `atoll deploy` deploys an app",
    enrich: Enrichment::Revisions,
};

pub(super) const REVISIONS: List = List {
    path: "/v1/revisions",
    columns: &[
        Column("APP", "app"),
        Column("SERVICE", "service"),
        Column("REVISION", "number"),
        Column("STATE", "state"),
        Column("CHANGED", "changed"),
        Column("BY", "by"),
        Column("AGE", "created_ms"),
        Column("ID", "id"),
    ],
    empty: "no revisions yet; `atoll deploy` creates them",
    enrich: Enrichment::Nothing,
};

pub(super) const NODES: List = List {
    path: "/v1/nodes",
    columns: &[
        Column("NODE", "name"),
        Column("SITE", "site"),
        Column("REGION", "region"),
        Column("ROLES", "roles"),
        Column("STATE", "state"),
        Column("ADDRESS", "address"),
        Column("UP", "started_ms"),
        Column("CLOCK", "clock"),
        Column("CERT EXPIRES IN", "certificate_not_after_ms"),
        Column("VERSION", "software_version"),
    ],
    empty: "no nodes yet; `atoll nodes add` adds one",
    enrich: Enrichment::NodeAddresses,
};

pub(super) const SITES: List = List {
    path: "/v1/sites",
    columns: &[
        Column("SITE", "site"),
        Column("REGION", "region"),
        Column("HEALTH", "health"),
        Column("ROLES", "roles"),
        Column("NODES", "nodes"),
        Column("ANNOUNCED", "announced"),
        Column("PLACE", "place"),
    ],
    empty: "no sites yet; a site appears when its first node joins",
    enrich: Enrichment::Sites,
};

pub(super) const ROUTES: List = List {
    path: "/v1/routes",
    columns: &[
        Column("DOMAIN", "domain"),
        Column("PATH", "path"),
        Column("APP", "app"),
        Column("SERVICE", "service"),
        Column("REGIONS", "regions"),
        Column("OWN", "own"),
        Column("SERVED", "served"),
        Column("RULES", "cache_rules"),
    ],
    empty: "no routes yet; each public service gets one",
    enrich: Enrichment::Nothing,
};

pub(super) async fn run(list: &List, app: Option<String>, global: &Global) -> Outcome {
    let api = api(global)?;
    let path = match &app {
        Some(app) => format!("{}?app={}", list.path, encode(app)),
        None => list.path.to_owned(),
    };
    let mut rows = api.list(&path).await?;
    if let Some(app) = app.filter(|_| rows.is_empty()) {
        // An unknown app is an error; the API then names it.
        api.get(&format!("/v1/status/{}", encode(&app))).await?;
    }
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    let mut warnings = Vec::new();
    match list.enrich {
        Enrichment::Nothing => {}
        Enrichment::Services(_) if rows.is_empty() => {}
        Enrichment::Services(path) => add_services(&mut rows, &api.list_as(path).await?)?,
        Enrichment::Revisions => number_revisions(&api, &mut rows).await?,
        Enrichment::NodeAddresses => {
            warnings = alarms(&decode_all(&rows)?);
            rows.iter_mut().try_for_each(add_node_address)?;
        }
        Enrichment::Sites => rows.iter_mut().try_for_each(shorten_site)?,
    }
    for_people(&mut rows);
    out::table(list.columns, &rows, list.empty);
    warnings.iter().for_each(|warning| out::note(warning));
    if list.path == APPS.path {
        super::undeployed::note_all(&api).await;
    }
    Ok(())
}

/// Adds revision numbers to instances, and sorts them.
pub(super) async fn number_revisions(api: &Api, instances: &mut [Value]) -> Outcome {
    let mut apps: Vec<&str> = instances.iter().filter_map(|row| row["app"].as_str()).collect();
    apps.dedup();
    let path = match apps.as_slice() {
        [] => return Ok(()),
        [app] => format!("/v1/revisions?app={}", encode(app)),
        _ => "/v1/revisions".to_owned(),
    };
    let revisions = api.list(&path).await?;
    let numbers: BTreeMap<&str, &Value> =
        revisions.iter().filter_map(|row| Some((row["id"].as_str()?, &row["number"]))).collect();
    for row in instances.iter_mut() {
        let number = row["revision"].as_str().and_then(|id| numbers.get(id));
        row["number"] = number.map_or(Value::Null, |number| (*number).clone());
    }
    instances.sort_by_cached_key(|row| {
        let instance: InstanceView = decode(row).unwrap_or_default();
        (instance.app, instance.service, instance.region, instance.placed_ms, instance.id)
    });
    Ok(())
}

/// Adds the services' health counts and URLs to their apps.
fn add_services(apps: &mut [Value], services: &[ServiceView]) -> Outcome {
    let mut by_app: BTreeMap<&str, Vec<&ServiceView>> = BTreeMap::new();
    for service in services {
        by_app.entry(&service.app).or_default().push(service);
    }
    for row in apps {
        let own = by_app.remove(decode::<AppView>(row)?.app.as_str()).unwrap_or_default();
        let regions = || own.iter().flat_map(|service| service.regions.values());
        let healthy: usize = regions().map(|region| region.healthy).sum();
        let wanted: u64 = regions().map(|region| u64::from(region.wanted)).sum();
        row["health"] = format!("{healthy}/{wanted}").into();
        row["urls"] = own.iter().filter_map(|service| service.url.as_deref()).collect();
    }
    Ok(())
}

/// Adds a node's serving address and its clock error.
fn add_node_address(row: &mut Value) -> Outcome {
    let node: NodeView = decode(row)?;
    // A wildcard says nothing, and behind NAT gossip has the public address.
    let public = node.gossip_address.parse().ok().map(|address: SocketAddr| address.ip());
    let edge =
        node.edge_https_address.parse().ok().map(|address: SocketAddr| match address.ip().is_unspecified() {
            true => SocketAddr::new(public.unwrap_or_else(|| address.ip()), address.port()).to_string(),
            false => address.to_string(),
        });
    row["address"] = edge.into_iter().chain([node.gateway_address]).find(|text| !text.is_empty()).into();
    if let Some(control) = node.control.filter(|control| control.etcd.is_some()) {
        let role = if control.leads { "leader".to_owned() } else { control.etcd.unwrap_or_default() };
        let named =
            |name: &String| if name == "control" { format!("control ({role})") } else { name.clone() };
        row["roles"] = node.roles.iter().map(named).collect();
    }
    let off = |ms: i64| out::age(ms.unsigned_abs(), 0);
    row["clock"] = match node.clock_correction_ms {
        0 => Value::Null,
        others_ahead @ 1.. => format!("{} behind", off(others_ahead)).into(),
        others_behind => format!("{} ahead", off(others_behind)).into(),
    };
    Ok(())
}

/// Turns a site's nodes, with their state if not alive, and its location into texts.
fn shorten_site(row: &mut Value) -> Outcome {
    let site: SiteView = decode(row)?;
    let node = |node: &SiteNode| match &node.state {
        NodeState::Alive => out::cell(&node.name),
        state => format!("{} ({})", out::cell(&node.name), out::cell(state)),
    };
    let announced: Vec<String> = site.nodes.iter().flat_map(|node| &node.anycast).map(announcement).collect();
    row["nodes"] = site.nodes.iter().map(node).collect::<Vec<_>>().join(", ").into();
    row["announced"] = if announced.is_empty() { Value::Null } else { announced.join(", ").into() };
    row["place"] = site.latitude.zip(site.longitude).map(|(lat, long)| format!("{lat:.2}, {long:.2}")).into();
    Ok(())
}

/// An anycast address of a node, and why the node does not announce it.
fn announcement(anycast: &AnycastView) -> String {
    let address = out::cell(&anycast.address);
    let state = (anycast.state != AnycastState::Announced).then_some(anycast.state.as_str());
    let notes: Vec<_> = state.into_iter().chain(anycast.reason.as_deref()).map(out::harmless).collect();
    if notes.is_empty() { address } else { format!("{address} ({})", notes.join(": ")) }
}

/// Formats rows for tables: times as ages, counts by region as text. After that, they no longer decode as API types.
pub(super) fn for_people(rows: &mut [Value]) {
    let now = unix_ms();
    for row in rows.iter_mut() {
        // Rows of other lists are no services.
        if let Some(summary) = decode(row).ok().and_then(|service| super::external::summary(&service)) {
            row["regions"] = summary.into();
        }
    }
    for row in rows.iter_mut().filter_map(Value::as_object_mut) {
        if let Some(Ok(CrashView { restarts, ended, at_ms })) =
            row.get("crashing").filter(|crash| crash.is_object()).map(decode)
        {
            let text = format!("{restarts} restarts, {}, {} ago", out::cell(&ended), out::age(now, at_ms));
            row.insert("state".to_owned(), "crashing".into());
            row.insert("detail".to_owned(), text.into());
        }
        let is_healthy = row.get("state").is_some_and(|state| state == "healthy");
        for state in ["asleep", "completed"] {
            if is_healthy && row.get(state) == Some(&Value::Bool(true)) {
                row.insert("state".to_owned(), state.into());
            }
        }
        if let Some(text) = row.get("regions").and_then(Value::as_object).map(counts) {
            row.insert("regions".to_owned(), Value::String(text));
        }
        for (key, value) in row.iter_mut().filter(|(key, _)| key.ends_with("_ms")) {
            // Deadlines are in the future: shows the time that is left.
            if let Some(at) = value.as_u64().filter(|at| *at > 1_000_000_000_000) {
                let is_ahead = ["expires", "renews"].iter().any(|start| key.starts_with(start));
                *value = Value::String(if is_ahead || key.ends_with("not_after_ms") {
                    out::age(at, now)
                } else {
                    out::age(now, at)
                });
            }
        }
    }
}

/// Formats healthy and wanted instances by region: `fra 2/2, was 1/1`.
fn counts(regions: &serde_json::Map<String, Value>) -> String {
    let count = |(region, counts): (&String, &Value)| match decode(counts) {
        Ok(RegionView { healthy, wanted, .. }) => format!("{region} {healthy}/{wanted}"),
        Err(_) => format!("{region} ?"),
    };
    regions.iter().map(count).collect::<Vec<_>>().join(", ")
}

/// Returns a warning for each listed node that needs an operator's attention.
pub(super) fn alarms(nodes: &[NodeView]) -> Vec<String> {
    let alarm = |node: &NodeView| {
        let addresses: Vec<String> = node.identity_conflict.iter().map(out::cell).collect();
        (!addresses.is_empty()).then(|| {
            format!(
                "{}: two machines run with this node's identity, at {}; stop one of them, empty its data folder, \
                 and join it again under another name",
                out::cell(&node.name),
                addresses.join(" and ")
            )
        })
    };
    nodes.iter().filter_map(alarm).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn an_identity_on_two_machines_is_an_alarm() {
        let rows = [
            json!({ "name": "fra1-a", "identity_conflict": [] }),
            json!({ "name": "fra1-b", "identity_conflict": ["192.0.2.1:7402", "192.0.2.9:7402"] }),
            json!({ "name": "fra1-c" }),
        ];
        let alarms = alarms(&decode_all(&rows).unwrap());
        assert_eq!(alarms.len(), 1);
        assert!(alarms[0].starts_with("fra1-b:") && alarms[0].contains("192.0.2.1:7402 and 192.0.2.9:7402"));
    }

    #[test]
    fn a_wrong_clock_is_shown() {
        let clock = |ms: i64| {
            let mut node = json!({ "clock_correction_ms": ms });
            add_node_address(&mut node).unwrap();
            node["clock"].clone()
        };
        assert_eq!(clock(0), Value::Null);
        assert_eq!(clock(86_400_000), "1d behind");
        assert_eq!(clock(-7_200_000), "2h ahead");
    }

    #[test]
    fn a_site_names_what_is_wrong_with_its_nodes() {
        let mut site = json!({ "latitude": 50.11, "longitude": 8.682, "nodes": [
            { "name": "a", "state": "alive", "anycast": [{ "address": "198.51.100.7/32", "state": "announced" }] },
            { "name": "b", "state": "gone", "anycast": [
                { "address": "198.51.100.7/32", "state": "withdrawn", "reason": "the node is gone" },
            ] },
        ]});
        shorten_site(&mut site).unwrap();
        assert_eq!((&site["nodes"], &site["place"]), (&json!("a, b (gone)"), &json!("50.11, 8.68")));
        assert_eq!(site["announced"], "198.51.100.7/32, 198.51.100.7/32 (withdrawn: the node is gone)");
    }

    #[test]
    fn an_app_sums_up_its_services() {
        let mut apps = [json!({ "app": "shop" })];
        let services = [
            json!({ "app": "shop", "url": "https://a", "regions": { "fra": { "healthy": 1, "wanted": 2 } } }),
            json!({ "app": "shop", "url": null, "regions": { "was": { "healthy": 1, "wanted": 1 } } }),
            json!({ "app": "other", "url": null, "regions": { "was": { "healthy": 9, "wanted": 9 } } }),
        ];
        add_services(&mut apps, &decode_all(&services).unwrap()).unwrap();
        assert_eq!(apps[0], json!({ "app": "shop", "health": "2/3", "urls": ["https://a"] }));
    }

    #[test]
    fn a_program_that_ends_again_and_again_is_said_to_crash() {
        let crashing = json!({ "restarts": 5, "ended": "exit 3", "at_ms": unix_ms() - 4_000 });
        let mut rows = [json!({ "state": "starting", "detail": "", "crashing": crashing })];
        for_people(&mut rows);
        assert_eq!(
            (&rows[0]["state"], &rows[0]["detail"]),
            (&json!("crashing"), &json!("5 restarts, exit 3, 4s ago"))
        );
    }

    #[test]
    fn rows_are_made_for_people() {
        let now = unix_ms();
        let mut rows = [json!({
            "created_ms": now - 125_000,
            "expires_ms": now + 125_000,
            "drain_ms": 5,
            "regions": { "fra": { "healthy": 1, "wanted": 2 }, "was": { "healthy": 1, "wanted": 1 } },
        })];
        for_people(&mut rows);
        assert_eq!(
            rows[0],
            json!({ "created_ms": "2m", "expires_ms": "2m", "drain_ms": 5, "regions": "fra 1/2, was 1/1" })
        );
    }
}
