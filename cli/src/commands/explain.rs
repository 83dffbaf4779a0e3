//! `atoll explain`: what the edges would do with a request, and why.

mod recent;

use super::cache::ask_edges;
use crate::api::query;
use crate::args::{ExplainArgs, Global};
use crate::failure::{Failure, Outcome};
use crate::out::cell;
use atoll_model::Share;
use atoll_model::explanation::{RegionCandidate, RouteExplanation};
use atoll_model::route::Fault;

pub(super) async fn run(args: ExplainArgs, global: &Global) -> Outcome {
    let ExplainArgs { subject, app, region, method, headers, client, edge } = args;
    let url = match subject {
        // No id has these characters.
        Some(url) if url.contains(['/', ':']) => url,
        _ if method != "GET" || !headers.is_empty() || client.is_some() || edge.is_some() => {
            return Err(Failure::usage("-X, -H, --client and --edge describe a request to a URL")
                .fix("give one, such as https://shop.example.com/"));
        }
        Some(id) => return recent::request(id.trim(), app, global).await,
        None => return recent::diagnosis(app, region, global).await,
    };
    let client = client.map(|client| client.to_string());
    let path = format!(
        "/v1/explain{}",
        query(&[("url", Some(url)), ("method", Some(method)), ("client", client), ("edge", edge)])
    );
    ask_edges(path, headers, lines, global).await
}

/// Describes what one edge would do, step by step.
fn lines(explanation: &RouteExplanation) -> Vec<String> {
    let mut lines = vec![outcome(explanation)];
    let mut add = |name: &str, text: String| lines.push(format!("  {name:<8} {text}"));
    if !explanation.tags.is_empty() {
        add("tags", cell(&explanation.tags));
    }
    for step in explanation.protection.iter().flatten() {
        add("rule", format!("{}: {}", cell(&step.rule), cell(&step.verdict)));
    }
    for route in &explanation.routes {
        add("not by", format!("route {}: {}", cell(&route.name), cell(&route.verdict)));
    }
    if let Some(route) = &explanation.route {
        add("route", cell(&route.name));
        if let Some(Fault { delay_ms, abort, share }) = route.fault {
            let effects =
                [delay_ms.map(|ms| format!("wait {ms} ms")), abort.map(|status| format!("get {status}"))];
            let effects: Vec<_> = effects.into_iter().flatten().collect();
            add(
                "fault",
                format!("{} of the requests {}", share.unwrap_or(Share::ALL), effects.join(" and ")),
            );
        }
    }
    if let Some(split) = &explanation.split {
        for part in &split.parts {
            let select = part.select.as_ref().map(|select| format!(" ({})", cell(select)));
            let taken = if part.taken { ", taken" } else { "" };
            add("part", format!("{}{}{taken}", cell(&part.cluster), select.unwrap_or_default()));
        }
        add("by", cell(&split.by));
    }
    if let Some(cluster) = &explanation.cluster {
        let revisions =
            explanation.select.as_ref().map(|select| format!(", revisions with {}", cell(select)));
        add("service", format!("{}{}", cell(cluster), revisions.unwrap_or_default()));
    }
    for candidate in &explanation.regions {
        add("region", region(candidate, explanation.regions.len() == 1));
    }
    if let Some(tls) = &explanation.tls {
        add("TLS", cell(tls));
    }
    if let Some(debug) = &explanation.debug {
        add("debug", format!("for an hour, responses say the same to `Atoll-Debug: {}`", cell(debug)));
    }
    lines
}

fn region(region: &RegionCandidate, is_only: bool) -> String {
    let rtt = region.rtt_us.map(|us| format!(", {:.1} ms away", us as f64 / 1000.0));
    let relay = region.relay.as_ref().map(|relay| format!(", relayed through {}", cell(relay)));
    // Without other regions, the share says nothing.
    let share = region.share_percent.filter(|_| !is_only);
    let share = share.map(|percent| format!("; got {percent} % of the latest requests"));
    let details: String = [rtt, relay, share].into_iter().flatten().collect();
    format!(
        "{}: {}; instances: {}{details}",
        cell(&region.region),
        cell(&region.verdict),
        cell(&region.health)
    )
}

fn outcome(explanation: &RouteExplanation) -> String {
    if let Some(step) = explanation.protection.iter().flatten().find(|step| step.refuses.is_some()) {
        return format!("refuses with `{}`, by {}", cell(&step.refuses), cell(&step.rule));
    }
    match explanation.answer.as_str() {
        RouteExplanation::FORWARDED => {
            let used = explanation.regions.iter().filter(|region| region.policy_percent > 0);
            let parts: Vec<String> = used
                .map(|region| format!("{} ({} %)", cell(&region.region), region.policy_percent))
                .collect();
            match parts.len() {
                0 | 1 => format!("goes to region {}", cell(&explanation.chosen)),
                _ => format!("goes to regions {}", parts.join(", ")),
            }
        }
        RouteExplanation::REDIRECTED => {
            format!("redirects with {} to {}", cell(&explanation.status), cell(&explanation.location))
        }
        RouteExplanation::STATIC => "answers from the files of a static site".to_owned(),
        RouteExplanation::RESPONDED => format!("answers with {}", cell(&explanation.status)),
        reason => format!("refuses with `{}`: {}", cell(reason), cell(&explanation.why)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn it_says_what_and_why() {
        let explanation = json!({
            "answer": "forwarded", "chosen": "fra", "cluster": "default/shop/api", "route": { "name": "/api/**" },
            "routes": [{ "name": "/blog/**", "verdict": "the path does not match" }],
            "regions": [
                { "region": "fra", "verdict": "chosen", "health": "full", "rtt_us": 1_250, "share_percent": 70 },
                { "region": "was", "verdict": "farther", "health": "full", "share_percent": null },
            ],
        });
        let lines = lines(&atoll_api_types::decode(&explanation).unwrap());
        assert_eq!(
            lines,
            [
                "goes to region fra",
                "  not by   route /blog/**: the path does not match",
                "  route    /api/**",
                "  service  default/shop/api",
                "  region   fra: chosen; instances: full, 1.2 ms away; got 70 % of the latest requests",
                "  region   was: farther; instances: full",
            ]
        );
    }
}
