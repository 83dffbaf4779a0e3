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

/// The regions for a new app: those with a live host, or all of them while none has one. Those that run
/// containers come first, because a manifest is written for the first.
pub(super) fn for_new_app(readiness: &Ready) -> Vec<RegionName> {
    let has_hosts = readiness.regions.values().any(|region| region.host);
    let mut usable: Vec<_> =
        readiness.regions.iter().filter(|(_, region)| region.host == has_hosts).collect();
    usable.sort_by_key(|(_, region)| region.lacks_container_engine);
    usable.into_iter().filter_map(|(name, _)| name.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_new_app_goes_to_a_region_that_runs_containers() {
        let asia = json!({ "host": true, "lacks_container_engine": true });
        let regions = json!({ "asia": asia, "cdg": {}, "fra": { "host": true } });
        let readiness = atoll_api_types::decode(&json!({ "regions": regions })).unwrap();
        assert_eq!(json!(for_new_app(&readiness)), json!(["fra", "asia"]));
    }
}
