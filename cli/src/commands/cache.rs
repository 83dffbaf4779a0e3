//! `atoll cache …`

mod explain;
mod stats;

pub(super) use explain::ask_edges;

use super::api_to_change;
use crate::api::encode;
use crate::args::{CacheCommand, Global, PurgeArgs};
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::cache::{EdgePurge, PurgeState};
use atoll_api_types::decode;
use http::Method;
use serde_json::json;

pub(super) async fn run(command: CacheCommand, global: &Global) -> Outcome {
    match command {
        CacheCommand::Purge(args) => purge(args, global).await,
        CacheCommand::Stats(args) => stats::run(args, global).await,
        CacheCommand::Explain(args) => explain::run(args, global).await,
    }
}

/// Prints which edges did not answer, and why.
pub(super) fn note_unanswered<'a>(edges: impl Iterator<Item = (&'a String, &'a Option<String>)>) {
    for (edge, why_not) in edges.filter(|(_, why_not)| why_not.is_some()) {
        out::note(&format!("{} did not answer: {}", out::cell(edge), out::cell(why_not)));
    }
}

/// Purges, and waits for every live edge.
async fn purge(args: PurgeArgs, global: &Global) -> Outcome {
    let PurgeArgs { app, tags, urls, prefixes, all, soft } = args;
    let app = super::app_or_here(app)?;
    let api = api_to_change(global)?;
    let body = json!({ "all": all, "tags": tags, "urls": urls, "prefixes": prefixes, "soft": soft });
    let path = format!("/v1/apps/{}/purges", encode(&app));
    let accepted = api.change(Method::POST, &path, Some(&body)).await?;
    let seq = accepted["seq"].as_u64();
    let seq = seq.ok_or_else(|| Failure::failed("the API's response does not name the purge"))?;
    let state = api.get(&format!("{path}/{seq}")).await.map_err(|failure| {
        failure.fix("the purge was accepted and edges are applying it; run the command again to confirm")
    })?;
    if global.output == Format::Json {
        out::json(&state);
    }
    let PurgeState { edges, .. } = decode(&state)?;
    let behind: Vec<&EdgePurge> = edges.iter().filter(|edge| !edge.applied).collect();
    if behind.is_empty() {
        out::note(&done(&edges));
        return Ok(());
    }
    let lines = behind.iter().map(|edge| format!("{}: {}", out::cell(&edge.edge), out::cell(&edge.why_not)));
    let what = format!("{} of {} edges have not confirmed the purge", behind.len(), edges.len());
    Err(Failure::new(Exit::TimedOut, what)
        .details(lines)
        .fix("they apply the purge as soon as they receive it; run the command again to confirm"))
}

fn done(edges: &[EdgePurge]) -> String {
    let Some(slowest) = edges.iter().max_by_key(|edge| edge.waited_ms) else {
        return "the purge was accepted; no edge is alive to apply it now".to_owned();
    };
    let count = if edges.len() == 1 { "1 edge".to_owned() } else { format!("{} edges", edges.len()) };
    format!("purged on {count}; {} was the last, after {} ms", out::cell(&slowest.edge), slowest.waited_ms)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn it_says_where_and_how_fast() {
        let edge =
            |name: &str, ms: u64| decode(&json!({ "edge": name, "applied": true, "waited_ms": ms })).unwrap();
        assert_eq!(done(&[edge("a", 7)]), "purged on 1 edge; a was the last, after 7 ms");
        assert_eq!(done(&[edge("a", 7), edge("b", 9)]), "purged on 2 edges; b was the last, after 9 ms");
        assert!(done(&[]).contains("no edge is alive"));
    }
}
