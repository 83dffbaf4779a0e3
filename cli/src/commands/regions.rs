//! The platform's regions, which every role may list.

use crate::args::Global;
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::nodes::Ready;
use atoll_model::RegionName;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    Column("REGION", "region"),
    Column("READY", "ready"),
    Column("HOST", "host"),
    Column("GATEWAY", "gateway"),
    Column("EDGE", "edge"),
];

pub(super) async fn run(global: &Global) -> Outcome {
    let rows = rows(&super::api(global)?.readiness().await?);
    match global.output {
        Format::Json => out::json(&Value::Array(rows)),
        Format::Table => {
            out::table(COLUMNS, &rows, "no regions yet; an operator adds one with `atoll nodes add`")
        }
    }
    Ok(())
}

pub(super) fn rows(readiness: &Ready) -> Vec<Value> {
    let rows = readiness.regions.iter().map(|(name, region)| {
        json!({ "region": name, "ready": region.warm, "host": region.host, "gateway": region.gateway, "edge": region.edge })
    });
    rows.collect()
}

/// The regions for a new app: those with a live host, or all of them while none has one.
pub(super) fn for_new_app(readiness: &Ready) -> Vec<RegionName> {
    let has_hosts = readiness.regions.values().any(|region| region.host);
    let usable = readiness.regions.iter().filter(|(_, region)| region.host == has_hosts);
    usable.filter_map(|(name, _)| name.parse().ok()).collect()
}
