//! The live rates of database commands. Gateways see none, so they come from the hosts' reports.

use crate::state::traffic::{Rate, State};
use atoll_api_types::traffic::CommandTop;
use atoll_stats::latency::round;
use std::collections::BTreeMap;

/// The commands to the services with a prefix, of all callers together.
pub(super) fn of(state: &State, prefix: &str, now_ms: u64) -> Vec<CommandTop> {
    let mut rates = BTreeMap::<_, (Rate, f64)>::new();
    for (cluster, _, link) in state.links(prefix) {
        for (command, live) in &link.commands {
            for (weight, sample) in live.weighted(now_ms) {
                let (rate, client_errors) = rates.entry((cluster, command)).or_default();
                rate.add(weight, &sample.tally);
                *client_errors += weight * sample.tally.client_errors() as f64;
            }
        }
    }
    let rows = rates.into_iter().filter_map(|((cluster, command), (rate, client_errors))| {
        let (app, service) = cluster.split_once('/')?.1.split_once('/')?;
        Some(CommandTop {
            app: app.to_owned(),
            service: service.to_owned(),
            command: command.clone(),
            requests_per_s: round(rate.requests),
            errors_per_s: round(rate.failures + client_errors),
            p50_ms: rate.latency.percentile_ms(0.5),
            p99_ms: rate.latency.percentile_ms(0.99),
        })
    });
    let mut rows: Vec<CommandTop> = rows.collect();
    rows.sort_by(|a, b| b.requests_per_s.total_cmp(&a.requests_per_s));
    rows
}
