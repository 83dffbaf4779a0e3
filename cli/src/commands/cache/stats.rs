//! `atoll cache stats`

use crate::api::encode;
use crate::args::{CacheStatsArgs, Global};
use crate::commands::api;
use crate::failure::Outcome;
use crate::out::{self, Column, Format};
use atoll_api_types::cache::{CacheStatsView, EdgeCacheStats};
use atoll_api_types::decode;
use atoll_model::size::format_size;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const COLUMNS: [Column; 9] = [
    Column("EDGE", "edge"),
    Column("SITE", "site"),
    Column("HITS", "hits"),
    Column("MISSES", "misses"),
    Column("OTHER", "other"),
    Column("HIT RATIO", "hit_ratio"),
    Column("STORED", "entries"),
    Column("MEMORY", "memory"),
    Column("WHOLE EDGE", "whole"),
];

pub(super) async fn run(args: CacheStatsArgs, global: &Global) -> Outcome {
    let filter = args.app.map(|app| format!("?app={}", encode(&app))).unwrap_or_default();
    let answer = api(global)?.get(&format!("/v1/cache/stats{filter}")).await?;
    if global.output == Format::Json {
        out::json(&answer);
        return Ok(());
    }
    let CacheStatsView { edges, total } = decode(&answer)?;
    let mut rows: Vec<Value> = edges.iter().map(row).collect();
    if rows.len() > 1 {
        rows.push(counted("all", "", Some(&total.requests)));
    }
    out::table(&COLUMNS, &rows, "no edge is alive; `atoll nodes` shows the state of the nodes");
    super::note_unanswered(edges.iter().map(|edge| (&edge.edge, &edge.why_not)));
    Ok(())
}

/// Returns one edge's row. Missing values are shown as a dash.
fn row(edge: &EdgeCacheStats) -> Value {
    let stats = edge.stats.as_ref().unwrap_or(&Value::Null);
    let apps = stats["apps"].as_array().map_or(&[][..], |apps| apps);

    let mut requests = BTreeMap::new();
    for (word, count) in apps.iter().filter_map(|app| app["requests"].as_object()).flatten() {
        *requests.entry(word.clone()).or_default() += count.as_u64().unwrap_or(0);
    }
    let mut row = counted(&edge.edge, &edge.site, stats.is_object().then_some(&requests));
    if let Some(entries) = stats["organization"]["entries"].as_u64() {
        row["entries"] = entries.into();
    }
    row["memory"] = stats["organization"]["bytes"].as_u64().map(format_size).into();
    row["whole"] = match (stats["bytes"].as_u64(), stats["bytes_max"].as_u64()) {
        (Some(_), Some(0)) => "no cache".into(),
        (Some(bytes), Some(most)) => format!("{} of {}", format_size(bytes), format_size(most)).into(),
        _ => Value::Null,
    };
    row
}

/// Counts requests as hits, misses and others.
fn counted(edge: &str, site: &str, requests: Option<&BTreeMap<String, u64>>) -> Value {
    let Some(requests) = requests else { return json!({ "edge": edge, "site": site }) };
    let of = |word: &str| requests.get(word).copied().unwrap_or(0);
    let all: u64 = requests.values().sum();
    // Usable stale responses come from memory too.
    let (hits, misses) = (of("hit") + of("stale"), of("miss"));
    let ratio = (all > 0).then(|| format!("{:.1} %", hits as f64 * 100.0 / all as f64));
    json!({
        "edge": edge,
        "site": site,
        "hits": hits,
        "misses": misses,
        "other": all - hits - misses,
        "hit_ratio": ratio,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_edges_apps_are_one_row() {
        let app = |hits: u64| json!({ "requests": { "hit": hits, "stale": 0, "miss": 1, "pass": 2 } });
        let own = json!({ "entries": 8, "bytes": 2048 });
        let stats =
            json!({ "apps": [app(3), app(10)], "organization": own, "bytes": 4096, "bytes_max": 8192 });
        let row = row(&decode(&json!({ "edge": "fra1-edge", "site": "fra1", "stats": stats })).unwrap());
        assert_eq!(
            row,
            json!({
                "edge": "fra1-edge", "site": "fra1", "hits": 13, "misses": 2, "other": 4, "hit_ratio": "68.4 %",
                "entries": 8, "memory": "2 KiB", "whole": "4 KiB of 8 KiB",
            })
        );
    }

    #[test]
    fn what_is_not_known_is_left_out() {
        let silent =
            row(&decode(&json!({ "edge": "a", "site": "b", "stats": null, "why_not": "it is away" }))
                .unwrap());
        assert_eq!(silent, json!({ "edge": "a", "site": "b", "memory": null, "whole": null }));
        let idle = row(&decode(
            &json!({ "edge": "a", "site": "b", "stats": { "apps": [], "bytes": 0, "bytes_max": 0 } }),
        )
        .unwrap());
        assert_eq!(
            (&idle["hits"], &idle["hit_ratio"], &idle["whole"]),
            (&json!(0), &Value::Null, &json!("no cache"))
        );
    }
}
