//! `atoll cache explain`

use crate::api::encode;
use crate::args::{CacheExplainArgs, Global};
use crate::commands::api;
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format, cell};
use atoll_api_types::cache::RequestExplanation;
use atoll_api_types::decode;
use atoll_model::explanation::{CacheDecision, StoredResponse};
use atoll_model::size::format_size;
use serde::de::DeserializeOwned;

pub(super) async fn run(args: CacheExplainArgs, global: &Global) -> Outcome {
    let CacheExplainArgs { url, headers } = args;
    let path = format!("/v1/cache/explain?url={}", encode(&url));
    ask_edges(path, headers, lines, global).await
}

/// Asks the edges about a request with these header fields, and prints what each one says, as `lines` puts it:
/// the first line follows the edge's name.
pub(in crate::commands) async fn ask_edges<T: DeserializeOwned>(
    mut path: String,
    headers: Vec<String>,
    lines: impl Fn(&T) -> Vec<String>,
    global: &Global,
) -> Outcome {
    for header in headers {
        if !header.contains(':') {
            return Err(Failure::usage(format!("`{}` is not a request header", out::harmless(&header)))
                .place("-H")
                .fix("write `Name: value`, such as -H 'Accept-Language: de'"));
        }
        path.push_str(&format!("&header={}", encode(&header)));
    }
    let answer = api(global)?.get(&path).await?;
    if global.output == Format::Json {
        out::json(&answer);
        return Ok(());
    }
    // The cache's explanation has the same members.
    let RequestExplanation { edges, .. } = decode(&answer)?;
    if edges.is_empty() {
        out::note("no edge is alive; `atoll nodes` shows the state of the nodes");
    }
    for edge in &edges {
        if let Some(explanation) = &edge.explanation {
            let text = lines(&decode(explanation)?).join("\n");
            out::data(&format!("{} ({}): {text}", cell(&edge.edge), cell(&edge.site)));
        }
    }
    super::note_unanswered(edges.iter().map(|edge| (&edge.edge, &edge.why_not)));
    Ok(())
}

/// Describes what one edge would do.
fn lines(decision: &CacheDecision) -> Vec<String> {
    let mut lines = vec![in_words(&decision.would), format!("  because  {}", cell(&decision.why))];
    let mut add = |name: &str, text: String| lines.push(format!("  {name:<8} {text}"));
    if let Some(reason) = &decision.reason {
        let reason = out::harmless(reason);
        add("reason", format!("{reason} (`atoll help {reason}` says more)"));
    }
    if let Some(status) = &decision.cache_status {
        add("field", format!("Cache-Status: {}", cell(status)));
    }
    if let Some(status) = decision.status {
        add("answer", status.to_string());
    }
    if let Some(response) = &decision.stored {
        add("stored", stored(response));
    }
    lines
}

fn in_words(would: &str) -> String {
    match would {
        "hit" => "answers from memory",
        "validate" => "asks the instance whether the stored response is still valid",
        "miss" => "asks the instance, and stores the response if allowed",
        "pass" => "asks the instance, for this request only",
        "bypass" => "asks the instance, bypassing the cache",
        "static" => "answers from memory, or from its disk",
        "refuse" => "answers with an error",
        "unknown" => "cannot tell",
        // From an edge of another version.
        other => return out::harmless(other),
    }
    .to_owned()
}

fn stored(stored: &StoredResponse) -> String {
    let guessed = if stored.lifetime_guessed { " (guessed)" } else { "" };
    let mut parts = vec![
        format!("status {}", stored.status),
        format!("{} s old, fresh for {} s{guessed}", stored.age_s, stored.lifetime_s),
        format!("body of {}", format_size(stored.body_bytes)),
        format!("{} fields", stored.fields),
    ];
    for (names, label) in [(&stored.vary, "varies by"), (&stored.tags, "tags")] {
        if !names.is_empty() {
            parts.push(format!("{label} {}", cell(names)));
        }
    }
    match stored.purged.as_str() {
        "yes" => parts.push("purged".to_owned()),
        "softly" => parts.push("purged softly".to_owned()),
        _ => {}
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn it_says_what_and_why() {
        let kept = json!({ "status": 200, "age_s": 18, "lifetime_s": 60, "lifetime_guessed": true, "body_bytes": 1536,
            "fields": 7, "vary": ["accept-language"], "tags": ["red", "p-1"], "purged": "softly" });
        let explanation = json!({ "would": "hit", "why": "it is fresh for 42 s more", "cache_status": "Atoll; hit; ttl=42",
            "status": 304, "stored": kept });
        let lines = lines(&decode(&explanation).unwrap());
        assert_eq!(
            lines,
            [
                "answers from memory",
                "  because  it is fresh for 42 s more",
                "  field    Cache-Status: Atoll; hit; ttl=42",
                "  answer   304",
                "  stored   status 200, 18 s old, fresh for 60 s (guessed), body of 1.5 KiB, 7 fields, varies by accept-language, tags red,p-1, purged softly",
            ]
        );
    }

    #[test]
    fn what_a_later_edge_says_is_shown_harmlessly() {
        let explanation = json!({ "would": "dance\u{1b}[2J", "why": "x", "reason": "not-cached" });
        let lines = lines(&decode(&explanation).unwrap());
        assert_eq!(lines[0], "dance\\u{1b}[2J");
        assert_eq!(lines[2], "  reason   not-cached (`atoll help not-cached` says more)");
    }
}
