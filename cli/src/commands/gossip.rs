//! `atoll gossip …`

use super::{api, api_to_change};
use crate::args::{Global, GossipArgs, GossipCommand};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::gossip::{GossipView, StagingView};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::IsTerminal;

pub(super) async fn run(args: GossipArgs, global: &Global) -> Outcome {
    let (answer, lines) = match args.command {
        None | Some(GossipCommand::Status) => {
            let answer = api(global)?.get("/v1/gossip").await?;
            let status: GossipView = decode(&answer)?;
            let mut lines = vec![staging(&status.staging, &status.first_sites)];
            lines.extend(findings(&status));
            lines.extend((lines.len() == 1).then(|| "no node reports a problem".to_owned()));
            (answer, lines)
        }
        Some(GossipCommand::Stage { first, off }) => {
            let asked = StagingView { staged: !off, first_site: first };
            let body = json!(asked);
            let answer =
                api_to_change(global)?.change(Method::PUT, "/v1/gossip/staging", Some(&body)).await?;
            (answer, vec![staging(&asked, &BTreeSet::new())])
        }
        Some(GossipCommand::Confirm { yes }) => (
            confirm(yes, global).await?,
            vec!["nodes now apply all changes that they have withheld".to_owned()],
        ),
    };
    match global.output {
        Format::Json => out::json(&answer),
        _ => lines.iter().for_each(|line| out::data(line)),
    }
    Ok(())
}

async fn confirm(yes: bool, global: &Global) -> Outcome<Value> {
    let api = api_to_change(global)?;
    findings(&api.get_as("/v1/gossip").await?).iter().for_each(|line| out::note(line));
    let question = "Apply all withheld changes everywhere, also those that have failed at the first site?";
    if !(yes || std::io::stdin().is_terminal() && super::support::agreed(question)?) {
        return Err(Failure::failed("nothing was confirmed").fix("`--yes` confirms without asking"));
    }
    api.change(Method::POST, "/v1/gossip/confirm", None).await
}

fn staging(staging: &StagingView, first_sites: &BTreeSet<String>) -> String {
    if !staging.staged {
        return "changes reach all sites at once".to_owned();
    }
    let chosen =
        staging.first_site.as_deref().map_or_else(|| "the first site by name".to_owned(), out::harmless);
    let now: Vec<String> = first_sites.iter().map(out::cell).collect();
    let now = if now.is_empty() || now == [chosen.as_str()] {
        String::new()
    } else {
        format!(" (now: {})", now.join(", "))
    };
    format!("changes are tried at {chosen}{now} before other sites apply them")
}

/// One line for each thing that needs the operator, with what to do.
fn findings(status: &GossipView) -> Vec<String> {
    let failures = status.failures.iter().map(|failure| {
        let [node, record, error] = [&failure.node, &failure.record, &failure.error].map(out::cell);
        format!("{node} can't apply {record}: {error}; change the app, or upgrade the node")
    });
    let held = status.held_removals.iter().map(|held| {
        let (node, count) = (out::cell(&held.node), held.count);
        format!(
            "{node} keeps {count} records that have vanished at once; `atoll gossip confirm` removes them"
        )
    });
    let disputes = status.disputes.iter().map(|dispute| {
        let [accuser, accused] = [&dispute.accuser, &dispute.accused].map(out::cell);
        format!(
            "{accuser} says that {accused} does not answer, but others reach it; check {accuser}'s network"
        )
    });
    failures.chain(held).chain(disputes).collect()
}
