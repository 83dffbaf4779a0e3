//! Parses `[traffic]`.

use super::balance::name_of;
use super::error::Problems;
use super::section::Section;
use crate::keys;
use atoll_model::names::RegionName;
use atoll_model::share::Share;
use atoll_model::traffic::{Policy, TrafficSpec};
use std::collections::BTreeMap;

/// Reads how requests divide among the app's regions, which are `known`.
pub(super) fn read(
    root: &Section<'_, '_>,
    known: &BTreeMap<RegionName, atoll_model::spec::Scale>,
    problems: &mut Problems<'_>,
) -> TrafficSpec {
    let usual = TrafficSpec::default();
    let Some(table) = root.table("traffic", problems) else { return usual };
    table.check_keys(keys::app::TRAFFIC.names, problems);
    let mut share = |key: &str, usual: Share| {
        let Some((text, at)) = table.string(key, problems) else { return usual };
        text.parse::<Share>().unwrap_or_else(|error| {
            problems.add(at, &table.path_of(key), error.to_string());
            usual
        })
    };
    let (spill_at, return_at) = (share("spill_at", usual.spill_at), share("return_at", usual.return_at));
    let policy: Policy = name_of(&table, "policy", &Policy::NAMES, problems);
    let mut order = BTreeMap::new();
    if let Some(orders) = table.table("order", problems) {
        for (key, at) in orders.keys_with_spans() {
            let listed: Vec<RegionName> = orders
                .list::<RegionName>(key, super::REGIONS_MAX, problems)
                .into_iter()
                .filter(|(region, at)| is_known(region, at, &orders.path_of(key), known, problems))
                .map(|(region, _)| region)
                .collect();
            // Edges may be in regions where the app does not run.
            if let Some(region) = super::read_name::<RegionName>(key, at, &orders.path_of(key), problems) {
                order.insert(region, listed);
            }
        }
    }
    let mut fixed = BTreeMap::new();
    if let Some(weights) = table.table("fixed", problems) {
        for (key, at) in weights.keys_with_spans() {
            let path = weights.path_of(key);
            let Some(region) = super::read_name::<RegionName>(key, at.clone(), &path, problems) else {
                continue;
            };
            let weight = weights.integer(key, 0, TrafficSpec::WEIGHT_MAX, problems);
            if is_known(&region, &at, &path, known, problems)
                && let Some((weight, _)) = weight
            {
                fixed.insert(region, weight);
            }
        }
    }
    let traffic = TrafficSpec { policy, spill_at, return_at, order, fixed };
    if problems.is_empty() {
        for (field, what) in traffic.faults() {
            problems.add(table.span_of(field).unwrap_or_else(|| table.span()), &table.path_of(field), what);
        }
    }
    traffic
}

/// Reports a region in which the app does not run. Without `[regions]`, its services name their own.
fn is_known(
    region: &RegionName,
    at: &std::ops::Range<usize>,
    path: &str,
    known: &BTreeMap<RegionName, atoll_model::spec::Scale>,
    problems: &mut Problems<'_>,
) -> bool {
    let is_known = known.is_empty() || known.contains_key(region);
    if !is_known {
        problems.add(
            at.clone(),
            path,
            format!("the app does not run in `{region}`: `[regions]` does not list it"),
        );
    }
    is_known
}
