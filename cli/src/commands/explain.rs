//! `atoll explain`: what the edges would do with a request, and why.

mod recent;

use super::cache::ask_edges;
use crate::api::query;
use crate::args::{ExplainArgs, Global};
use crate::failure::{Failure, Outcome};
use crate::out::{self, cell};
use atoll_api_types::cache::EdgeExplanation;
use serde_json::Value;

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
fn lines(edge: &EdgeExplanation) -> Vec<String> {
    let explanation = edge.explanation.as_ref().unwrap_or(&Value::Null);
    let mut lines = vec![format!("{} ({}): {}", cell(&edge.edge), cell(&edge.site), outcome(explanation))];
    let mut add = |name: &str, text: String| lines.push(format!("  {name:<8} {text}"));
    if explanation["tags"].get(0).is_some() {
        add("tags", cell(&explanation["tags"]));
    }
    for step in explanation["protection"].as_array().into_iter().flatten() {
        add("rule", format!("{}: {}", cell(&step["rule"]), cell(&step["verdict"])));
    }
    let missed = explanation["routes"].as_array().into_iter().flatten();
    for route in missed {
        add("not by", format!("route {}: {}", cell(&route["name"]), cell(&route["verdict"])));
    }
    if explanation["route"].is_object() {
        add("route", cell(&explanation["route"]["name"]));
    }
    if explanation["split"].is_object() {
        for part in explanation["split"]["parts"].as_array().into_iter().flatten() {
            let select = part["select"].as_str().map(|select| format!(" ({})", out::harmless(select)));
            let taken = if part["taken"] == true { ", taken" } else { "" };
            add("part", format!("{}{}{taken}", cell(&part["cluster"]), select.unwrap_or_default()));
        }
        add("by", cell(&explanation["split"]["by"]));
    }
    if explanation["cluster"].is_string() {
        let revisions = match explanation["select"].as_str() {
            Some(select) => format!(", revisions with {}", out::harmless(select)),
            None => String::new(),
        };
        add("service", format!("{}{revisions}", cell(&explanation["cluster"])));
    }
    for region in explanation["regions"].as_array().into_iter().flatten() {
        let rtt = region["rtt_us"].as_u64().map(|us| format!(", {:.1} ms away", us as f64 / 1000.0));
        // Without other regions, the share says nothing.
        let share = region["share_percent"]
            .as_u64()
            .filter(|_| explanation["regions"].as_array().is_some_and(|all| all.len() > 1));
        let share = share.map(|percent| format!("; got {percent} % of the latest requests"));
        let relay =
            region["relay"].as_str().map(|relay| format!(", relayed through {}", out::harmless(relay)));
        let text = format!(
            "{}: {}; instances: {}{}{}{}",
            cell(&region["region"]),
            cell(&region["verdict"]),
            cell(&region["health"]),
            rtt.unwrap_or_default(),
            relay.unwrap_or_default(),
            share.unwrap_or_default()
        );
        add("region", text);
    }
    if explanation["tls"].is_string() {
        add("TLS", cell(&explanation["tls"]));
    }
    if explanation["debug"].is_string() {
        add(
            "debug",
            format!("for an hour, responses say the same to `Atoll-Debug: {}`", cell(&explanation["debug"])),
        );
    }
    lines
}

fn outcome(explanation: &Value) -> String {
    if let Some(step) =
        explanation["protection"].as_array().into_iter().flatten().find(|step| step["refuses"].is_string())
    {
        return format!("refuses with `{}`, by {}", cell(&step["refuses"]), cell(&step["rule"]));
    }
    match explanation["answer"].as_str().unwrap_or("unknown") {
        "forwarded" => {
            let regions = explanation["regions"].as_array().into_iter().flatten();
            let parts: Vec<String> = regions
                .filter(|region| region["policy_percent"].as_u64() > Some(0))
                .map(|region| format!("{} ({} %)", cell(&region["region"]), cell(&region["policy_percent"])))
                .collect();
            match parts.len() {
                0 | 1 => format!("goes to region {}", cell(&explanation["chosen"])),
                _ => format!("goes to regions {}", parts.join(", ")),
            }
        }
        "redirected" => {
            format!("redirects with {} to {}", cell(&explanation["status"]), cell(&explanation["location"]))
        }
        "static" => "answers from the files of a static site".to_owned(),
        "responded" => format!("answers with {}", cell(&explanation["status"])),
        reason => format!("refuses with `{}`: {}", out::harmless(reason), cell(&explanation["why"])),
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
        let lines = lines(
            &atoll_api_types::decode(
                &json!({ "edge": "fra1-edge", "site": "fra1", "explanation": explanation }),
            )
            .unwrap(),
        );
        assert_eq!(
            lines,
            [
                "fra1-edge (fra1): goes to region fra",
                "  not by   route /blog/**: the path does not match",
                "  route    /api/**",
                "  service  default/shop/api",
                "  region   fra: chosen; instances: full, 1.2 ms away; got 70 % of the latest requests",
                "  region   was: farther; instances: full",
            ]
        );
    }
}
