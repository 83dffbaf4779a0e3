//! Reads the command line that `args` describes, and helps those who have typed something else.

pub(crate) mod groups;
pub(crate) mod habits;
#[cfg(test)]
mod reference;

use crate::args::{Cli, NodeCommand};
use crate::failure::{self, Outcome};
use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory, FromArgMatches, Subcommand};
use std::ffi::OsString;

/// Parses the process's arguments. Exits after help, and after an error that clap explains best.
pub(crate) fn read() -> Outcome<Cli> {
    let words: Vec<OsString> = std::env::args_os().collect();
    parse(words.clone()).map_err(|error| {
        if !error.use_stderr() {
            error.exit();
        }
        let command = &words[command_position(&definition(), &words)..];
        if command.first().and_then(|name| name.to_str()).is_some_and(is_left_out) {
            return failure::client_only();
        }
        habits::hint(command)
            .or_else(|| habits::missing_separator(command, &error))
            .unwrap_or_else(|| without_hidden(error).exit())
    })
}

pub(crate) fn parse(mut words: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut root = definition();
    let command = words.split_off(command_position(&root, &words));
    words.extend(habits::translate(command));
    let mut matches = root.try_get_matches_from_mut(words)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut root))
}

/// All commands, with their aliases and the grouped help.
pub(crate) fn definition() -> Command {
    let root = Cli::command().mut_subcommands(|command| match is_left_out(command.get_name()) {
        true => command.hide(true),
        false => habits::with_verb_aliases(command),
    });
    let template = groups::help_template(&root);
    root.help_template(template)
}

fn is_left_out(command: &str) -> bool {
    !cfg!(feature = "node") && NodeCommand::has_subcommand(command)
}

/// Skips the program's name and the global options.
fn command_position(root: &Command, words: &[OsString]) -> usize {
    let takes_value = |word: &str| {
        root.get_arguments().filter(|option| option.get_action().takes_values()).any(|option| {
            option.get_long().is_some_and(|long| word == format!("--{long}"))
                || option.get_short().is_some_and(|short| word == format!("-{short}"))
        })
    };
    let mut position = 1;
    while let Some(option) =
        words.get(position).and_then(|word| word.to_str()).filter(|word| word.starts_with('-'))
    {
        position += 1 + usize::from(takes_value(option));
    }
    position.min(words.len())
}

/// Removes hidden commands from the suggestions for an unknown command.
fn without_hidden(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::Strings(like)) = error.get(ContextKind::SuggestedSubcommand) else { return error };
    let all = definition();
    let hidden = |name: &String| all.find_subcommand(name).is_some_and(Command::is_hide_set);
    let shown: Vec<String> = like.iter().filter(|name| !hidden(name)).cloned().collect();
    if shown.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
    } else {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(shown));
    }
    error
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn parsed(line: &str) -> Result<Cli, clap::Error> {
        parse(["atoll"].into_iter().chain(line.split(' ')).map(OsString::from).collect())
    }

    #[test]
    fn every_command_that_lists_takes_list() {
        let root = definition();
        let lists = |command: &&Command| {
            command.get_about().is_some_and(|about| about.to_string().starts_with("List"))
        };
        let others =
            ["audit", "ci", "context", "dns", "dns records a.test", "held", "orgs", "release", "tokens api"];
        for noun in root.get_subcommands().filter(lists).map(Command::get_name).chain(others) {
            for verb in ["list", "ls"] {
                let command = format!("{:?}", parsed(&format!("{noun} {verb}")).unwrap().command);
                assert!(!command.contains(&format!("\"{verb}\"")), "{command}");
            }
        }
    }

    #[test]
    fn habits_from_other_tools_work() {
        for (habit, ours) in [
            ("ssh console -a shop", "exec -a shop"),
            ("--context ps -a ps ps", "--context ps -a ps instances"),
            ("secrets unset A", "secrets remove A"),
            ("apps destroy shop -y", "delete shop -y"),
            ("apps:destroy shop", "delete shop"),
            ("domains:add a.test", "domains add a.test"),
            ("tokens api rm 12", "tokens api revoke 12"),
            ("ssh web -- ps a:b", "exec web -- ps a:b"),
        ] {
            assert_eq!(format!("{:?}", parsed(habit).unwrap()), format!("{:?}", parsed(ours).unwrap()));
        }
        assert!(parsed("-a").is_err() && parsed(":").is_err() && parse(Vec::new()).is_err());
    }

    #[test]
    fn a_hidden_command_is_not_suggested() {
        let refused = |word: &str| without_hidden(parsed(word).unwrap_err()).to_string();
        assert!(!refused("demo").contains("demo-shop") && !refused("side").contains("sidecar"));
        assert!(refused("deplyo").contains("'deploy'"));
    }

    #[test]
    fn the_command_line_is_consistent() {
        definition().debug_assert();
    }
}
