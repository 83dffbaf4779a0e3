//! `atoll completions`: the shell script, and the answers to its questions.

use crate::api::Api;
use crate::args::{APP_OPTION, Global};
use crate::failure::Outcome;
use crate::out;
use clap::Command;
use clap_complete::Shell;
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use clap_complete::env::{CompleteEnv, Shells};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// If this variable is set, `atoll` answers a shell's completion request instead of running a
/// command.
const VARIABLE: &str = "ATOLL_COMPLETE";
/// How long to wait for names from the platform after Tab.
const WAIT: Duration = Duration::from_millis(900);

pub(super) fn run(shell: Shell) {
    out::data(script(shell).trim_end());
}

/// Answers a shell's completion request and exits. Does nothing without such a request.
pub(crate) fn complete() {
    CompleteEnv::with_factory(|| with_names(shown_commands()))
        .var(VARIABLE)
        .bin("atoll")
        .completer("atoll")
        .complete();
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    if let Some(completer) = Shells::builtins().completer(&shell.to_string()) {
        // Writing to memory does not fail.
        let _written = completer.write_registration(VARIABLE, "atoll", "atoll", "atoll", &mut script);
    }
    String::from_utf8_lossy(&script).into_owned()
}

/// The command line without hidden commands, for completions and manual pages.
pub(super) fn shown_commands() -> Command {
    let all = crate::command_line::definition();
    let shown = all.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    Command::new("atoll").disable_help_subcommand(true).args(all.get_arguments().cloned()).subcommands(shown)
}

/// Completes arguments with names of apps, services and regions from the platform.
fn with_names(command: Command) -> Command {
    let named = command.mut_args(|argument| match argument.get_id().as_str() {
        "app" | APP_OPTION => argument.add(ArgValueCandidates::new(|| candidates(&ask("/v1/apps"), apps))),
        "of" => argument.add(ArgValueCandidates::new(|| candidates(&ask("/v1/services"), apps_and_services))),
        "service" => argument.add(ArgValueCandidates::new(|| candidates(&ask("/v1/services"), services))),
        "region" => argument.add(ArgValueCandidates::new(|| candidates(&ask_for_regions(), regions))),
        "counts" => argument.add(ArgValueCandidates::new(|| candidates(&ask_for_regions(), counts))),
        _ => argument,
    });
    named.mut_subcommands(with_names)
}

fn ask(path: &str) -> Vec<Value> {
    fetch(async |api| api.list(path).await)
}

fn ask_for_regions() -> Vec<Value> {
    fetch(async |api| Ok(super::regions::rows(&api.readiness().await?)))
}

/// Reads a list from the API. Returns nothing on any error: a shell can't show it.
fn fetch(request: impl AsyncFnOnce(&Api) -> Outcome<Vec<Value>>) -> Vec<Value> {
    super::install_crypto();
    let asked = super::block_on(async {
        let api = super::api(&Global::default())?;
        tokio::time::timeout(WAIT, request(&api)).await.unwrap_or_else(|_elapsed| Ok(Vec::new()))
    });
    asked.unwrap_or_default()
}

fn candidates(rows: &[Value], names: fn(&Value) -> Vec<String>) -> Vec<CompletionCandidate> {
    let names: BTreeSet<String> = rows.iter().flat_map(names).filter(|name| !name.is_empty()).collect();
    names.into_iter().map(CompletionCandidate::new).collect()
}

fn text(row: &Value, key: &str) -> String {
    row[key].as_str().unwrap_or_default().to_owned()
}

fn apps(row: &Value) -> Vec<String> {
    vec![text(row, "app")]
}

fn services(row: &Value) -> Vec<String> {
    vec![text(row, "service")]
}

fn apps_and_services(row: &Value) -> Vec<String> {
    vec![text(row, "app"), format!("{}/{}", text(row, "app"), text(row, "service"))]
}

fn regions(row: &Value) -> Vec<String> {
    vec![text(row, "region")]
}

fn counts(row: &Value) -> Vec<String> {
    vec![format!("{}=", text(row, "region"))]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use clap::ValueEnum;
    use serde_json::json;

    #[test]
    fn every_shell_gets_a_script_that_asks_us() {
        for shell in Shell::value_variants() {
            let script = script(*shell);
            assert!(script.contains("atoll") && script.contains(VARIABLE), "{shell}: {script}");
        }
    }

    #[test]
    fn commands_are_completed_and_hidden_ones_are_not() {
        let offered = |word: &str| -> Vec<String> {
            let words = vec!["atoll".into(), word.into()];
            let found =
                clap_complete::engine::complete(&mut with_names(shown_commands()), words, 1, None).unwrap();
            found.iter().map(|candidate| candidate.get_value().to_string_lossy().into_owned()).collect()
        };
        assert_eq!(offered("depl"), ["deploy"]);
        assert!(offered("side").is_empty() && offered("probe").is_empty());
    }

    #[test]
    fn names_are_offered_once() {
        let rows = [json!({ "app": "shop", "service": "web" }), json!({ "app": "shop", "service": "api" })];
        let names: Vec<_> =
            candidates(&rows, apps_and_services).iter().map(|c| c.get_value().to_owned()).collect();
        assert_eq!(names, ["shop", "shop/api", "shop/web"]);
    }
}
