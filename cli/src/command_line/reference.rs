//! Generates the manual's page about the command line from clap's description of it.

use super::{definition, groups};
use clap::{Arg, Command};

const COMMAND: &str = "cargo test -p atoll --lib reference";

#[test]
fn the_cli_reference_is_current() {
    atoll_testkit::generated::assert_current("docs/reference/cli.md", &page(), COMMAND);
}

fn page() -> String {
    let mut root = definition();
    root.build();
    let mut page = format!(
        "<!-- Generated from the command line's definition by `UPDATE_GENERATED=1 {COMMAND}`. Don't edit. -->\n\n\
         # Command line\n\n\
         Every command of `atoll`, with its options and examples. `atoll help COMMAND` prints the same.\n[The CLI](../guides/apps/cli.md) explains what they have in common.\n{}\n\
         ## Commands\n",
        after_help(&root)
    );
    for (heading, commands) in groups::of(&root) {
        page += &format!("\n### {heading}\n\n| command | description |\n| --- | --- |\n");
        for command in commands {
            page +=
                &format!("| [`{0}`](#atoll-{0}) | {1} |\n", command.get_name(), cell(command.get_about()));
        }
    }
    page +=
        &format!("\n## Global options\n{}", table(root.get_arguments().filter(|arg| arg.is_global_set())));
    page.extend(visible(&root).map(|command| section(&root, command, "##")));
    page
}

/// Leaves out hidden commands, and the `help` that clap adds to commands with subcommands.
fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    let is_added = |command: &Command| command.get_name() == "help" && parent.get_name() != "atoll";
    parent.get_subcommands().filter(move |command| !command.is_hide_set() && !is_added(command))
}

fn section(root: &Command, command: &Command, level: &str) -> String {
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let mut section = format!(
        "\n{level} `{}`\n\n{}\n\n```text\n{}\n```\n",
        command.get_bin_name().unwrap_or_default(),
        cell(command.get_long_about().or_else(|| command.get_about())),
        usage.join("\n")
    );
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        section += &format!("\nAlias: `{}`\n", aliases.join("`, `"));
    }
    let is_of_root =
        |own: &Arg| root.get_arguments().any(|arg| arg.is_global_set() && arg.get_help() == own.get_help());
    section += &table(command.get_arguments().filter(|arg| !is_of_root(arg) && arg.get_id() != "help"));
    section += &after_help(command);
    section.extend(visible(command).map(|command| self::section(root, command, "###")));
    section
}

fn after_help(command: &Command) -> String {
    command.get_after_help().map(|text| format!("\n```text\n{text}\n```\n")).unwrap_or_default()
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments.filter(|argument| !argument.is_hide_set()).map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| argument | description |\n| --- | --- |\n{rows}") }
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = cell(argument.get_help());
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<&str> =
            values.iter().filter(|one| !one.is_hide_set()).map(|one| one.get_name()).collect();
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            help += &format!(" [values: `{}`]", values.join("`, `"));
        }
        let defaults: Vec<_> =
            argument.get_default_values().iter().map(|one| one.to_string_lossy()).collect();
        if !defaults.is_empty() && !argument.is_hide_default_value_set() {
            help += &format!(" [default: `{}`]", defaults.join(","));
        }
    }
    format!("| `{short}{}` | {} |\n", argument.to_string().replace('|', "\\|"), help.trim())
}

fn cell(text: Option<&clap::builder::StyledStr>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
