//! `atoll policy`: rules from an app's traffic.

use super::api;
use super::support::named_or_here;
use crate::api::encode;
use crate::args::{Global, PolicyCommand, SuggestArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::decode;
use atoll_api_types::policy::{PolicySuggestion, SuggestedAllow, SuggestedEgress, TrafficWindow};

pub(super) async fn run(command: PolicyCommand, global: &Global) -> Outcome {
    let PolicyCommand::Suggest(SuggestArgs { app, hours }) = command;
    let (api, app) = (api(global)?, named_or_here(app)?);
    let path = format!("/v1/apps/{}", encode(&app));
    let Some(answer) = api.get_if_known(&format!("{path}/policy-suggestion?hours={hours}")).await? else {
        // Fails if it is the app that is unknown.
        api.get(&path).await?;
        return Err(Failure::failed("control runs an earlier version, which suggests no policy")
            .fix("have an operator upgrade control with `atoll upgrade FILE`"));
    };
    if global.output == Format::Json {
        out::json(&answer);
    } else {
        manifest_lines(&app, &decode(&answer)?).iter().for_each(|line| out::data(line));
    }
    Ok(())
}

/// Such as `from … to … (2h observed)`.
pub(super) fn window_text(window: &TrafficWindow) -> String {
    let (since, until) = (out::date(window.since_ms), out::date(window.until_ms));
    // Control counts its time in steps of ten seconds.
    let observed = if window.observed_s == 0 { "under 10s".to_owned() } else { out::span(window.observed_s) };
    format!("from {since} to {until} ({observed} observed)")
}

fn manifest_lines(app: &str, suggestion: &PolicySuggestion) -> Vec<String> {
    let mut lines = vec![
        format!("# The traffic of {app} {}.", window_text(&suggestion.window)),
        "# Without a private network, only what uses `calls` or the forward proxy is seen.".to_owned(),
    ];
    if suggestion.egress.is_empty() && suggestion.allow.is_empty() {
        lines.push("# No calls to its services and no external connections were counted: there is nothing to suggest.".to_owned());
    }
    let mut egress = suggestion.egress.iter().flat_map(|egress| &egress.rules);
    if egress.any(|rule| rule.refused > 0) || suggestion.allow.iter().any(|rule| rule.refused > 0) {
        lines.push(
            "# Rules marked REFUSED allow what was refused: remove those that should stay so.".to_owned(),
        );
    }
    lines.extend(suggestion.notes.iter().map(|note| format!("# note: {note}")));
    lines.extend(suggestion.egress.iter().flat_map(egress_lines));
    lines.extend(suggestion.allow.iter().flat_map(allow_lines));
    // Escaping each line keeps a text from ending its comment.
    lines.iter().map(|line| out::harmless(line)).collect()
}

fn egress_lines(egress: &SuggestedEgress) -> Vec<String> {
    let mut lines = vec![String::new(), format!("[service.{}]", egress.service), "egress = [".to_owned()];
    lines.extend(
        egress
            .rules
            .iter()
            .map(|rule| format!("    {},{}", quoted(&rule.rule), comment(rule.refused, &rule.note))),
    );
    lines.push("]".to_owned());
    lines
}

fn allow_lines(rule: &SuggestedAllow) -> Vec<String> {
    let from: Vec<_> = rule.from.iter().map(|name| quoted(name)).collect();
    let mut lines = vec![
        String::new(),
        format!("[[allow]]{}", comment(rule.refused, &rule.note)),
        format!("from = [{}]", from.join(", ")),
        format!("to   = {}", quoted(&rule.to)),
    ];
    if !rule.http.is_empty() {
        lines.push("http = [".to_owned());
        lines.extend(rule.http.iter().map(|permit| format!("    {},", quoted(permit))));
        lines.push("]".to_owned());
    }
    lines
}

fn comment(refused: u64, note: &str) -> String {
    let refused = match refused {
        0 => String::new(),
        1 => "REFUSED once".to_owned(),
        count => format!("REFUSED {count} times"),
    };
    let parts: Vec<&str> = [&*refused, note].into_iter().filter(|part| !part.is_empty()).collect();
    if parts.is_empty() { String::new() } else { format!("  # {}", parts.join("; ")) }
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn paths_and_notes_stay_text() {
        let permit = r#"GET /a"b'c]#\"#;
        let rule = SuggestedAllow {
            from: vec!["web".to_owned()],
            to: "api".to_owned(),
            http: vec![permit.to_owned()],
            refused: 2,
            note: "\u{1b}[2J\ngrpc = []".to_owned(),
        };
        let suggestion = PolicySuggestion { allow: vec![rule], ..PolicySuggestion::default() };
        let text = manifest_lines("shop", &suggestion).join("\n");
        assert!(!text.contains('\u{1b}') && text.contains("# Rules marked REFUSED"), "{text}");
        let parsed: toml::Table = toml::from_str(&text).unwrap();
        assert_eq!(parsed["allow"][0].as_table().unwrap().len(), 3);
        assert_eq!(parsed["allow"][0]["http"][0].as_str(), Some(permit));
    }
}
