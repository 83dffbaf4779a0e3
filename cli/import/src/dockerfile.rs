//! Finds in a Dockerfile what starts its commands.

use crate::command::{Command, of_line, of_words};
use std::collections::BTreeMap;
use std::collections::HashMap;

/// Limits on what is filled into a base image's reference.
const ARGS_MAX: usize = 64;
const REFERENCE_BYTES_MAX: usize = 512;

/// A command after its entrypoint, unless that only prepares the container.
pub(crate) fn started_by(entrypoint: &Command, command: &Command) -> Command {
    let program = entrypoint.run.first().map(String::as_str).unwrap_or_default();
    let name = program.rsplit('/').next().unwrap_or_default();
    let prepares = name.contains("entrypoint") || ["tini", "dumb-init"].contains(&name);
    let words = entrypoint.run.as_slice();
    // `tini -g -- bundle exec`
    let own = match words.iter().position(|word| word == "--") {
        _ if !prepares => 0,
        Some(end) => end + 1,
        None => 1 + words.iter().skip(1).take_while(|word| word.starts_with('-')).count(),
    };
    Command {
        env: [entrypoint.env.as_slice(), &command.env].concat(),
        run: [&words[own..], &command.run].concat(),
    }
}

/// Reads the `ENTRYPOINT` or `CMD` of an image that is made of the stage `target`, or of the last one.
pub(crate) fn instruction(text: &str, target: Option<&str>, wanted: &str) -> Option<Command> {
    let mut command = None;
    let mut named: HashMap<String, Option<Command>> = HashMap::new();
    let mut name = None;
    for line in instructions(text) {
        let (instruction, rest) = line.split_once(char::is_whitespace).unwrap_or((line.as_str(), ""));
        let rest = rest.trim();
        match instruction.to_ascii_uppercase().as_str() {
            "FROM" => {
                if name.is_some() && name.as_deref() == target {
                    break;
                }
                named.extend(name.take().map(|name| (name, command)));
                let words: Vec<&str> =
                    rest.split_whitespace().filter(|word| !word.starts_with("--")).collect();
                let base = words.first().copied().unwrap_or_default();
                command = named.get(base).cloned().flatten();
                name = words.get(2).map(|name| (*name).to_owned());
            }
            other if other == wanted => command = Some(words(rest)),
            _ => {}
        }
    }
    command
}

/// The image that the last stage begins with, through earlier stages and with the build's arguments.
pub(crate) fn base_image(text: &str, args: Option<&BTreeMap<String, String>>) -> Option<String> {
    let (mut values, mut stages, mut image) = (BTreeMap::new(), BTreeMap::<String, String>::new(), None);
    for line in instructions(text) {
        let words = Vec::from_iter(line.split_whitespace().filter(|word| !word.starts_with("--")));
        match words[..] {
            // Only arguments before the first stage apply to `FROM`.
            [first, setting]
                if first.eq_ignore_ascii_case("ARG") && image.is_none() && values.len() < ARGS_MAX =>
            {
                let (name, default) =
                    setting.split_once('=').map_or((setting, None), |(name, value)| (name, Some(value)));
                let value = args.and_then(|args| args.get(name)).map(String::as_str).or(default);
                values
                    .extend(value.map(|value| (name.to_owned(), value.trim_matches(['"', '\'']).to_owned())));
            }
            [first, base, ref rest @ ..] if first.eq_ignore_ascii_case("FROM") => {
                // In reverse, so that `$AB` is replaced before `$A`.
                let base = values.iter().rev().fold(base.to_owned(), |base, (name, value)| {
                    let filled = base.replacen(&format!("${{{name}}}"), value, 1).replacen(
                        &format!("${name}"),
                        value,
                        1,
                    );
                    if filled.len() > REFERENCE_BYTES_MAX { base } else { filled }
                });
                let base = stages.get(&base.to_lowercase()).cloned().unwrap_or(base);
                stages.extend(rest.get(1).map(|stage| (stage.to_lowercase(), base.clone())));
                image = Some(base);
            }
            _ => {}
        }
    }
    image
}

/// The instructions, with continued lines joined.
fn instructions(text: &str) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    let mut continues = false;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (part, goes_on) = line.strip_suffix('\\').map_or((line, false), |part| (part, true));
        match all.last_mut().filter(|_| continues) {
            Some(last) => last.push_str(part),
            None => all.push(part.to_owned()),
        }
        continues = goes_on;
    }
    all
}

/// A command as a list in JSON, or as a line for a shell.
fn words(text: &str) -> Command {
    let list = format!("words = {text}").parse::<toml::Table>().ok();
    let list = list.as_ref().and_then(|table| table.get("words")?.as_array());
    match list {
        Some(words) => of_words(words.iter().filter_map(toml::Value::as_str)),
        None => of_line(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entrypoint_of_the_last_stage_starts_a_command() {
        for (text, run) in [
            ("FROM node:22\nEXPOSE 80\nCMD [\"node\", \"server.js\"]", "x 80"),
            ("FROM node AS base\nENTRYPOINT node a.js\nFROM base\nRUN x", "node a.js x 80"),
            (
                "FROM a AS build\nENTRYPOINT y\nFROM b\nENTRYPOINT [\"./server\", \\\n  \"-q\"]",
                "./server -q x 80",
            ),
            ("FROM ruby\nENTRYPOINT [\"/rails/bin/docker-entrypoint\"]\nCMD rails", "x 80"),
            ("FROM a\nENTRYPOINT [\"tini\", \"--\", \"node\", \"a\"]", "node a x 80"),
            ("FROM a\nENTRYPOINT [\"tini\", \"-p\", \"TERM\", \"--\", \"node\"]", "node x 80"),
            ("FROM nginx\nCOPY . /x", "x 80"),
            ("", "x 80"),
        ] {
            let command = of_words(["x", "80"]);
            let started = instruction(text, None, "ENTRYPOINT")
                .map_or_else(|| command.clone(), |first| started_by(&first, &command));
            assert_eq!(started.run.join(" "), run, "{text}");
        }
        let stages = "FROM a AS dev\nENTRYPOINT dev\nFROM a AS prod\nENTRYPOINT prod";
        assert_eq!(
            instruction(stages, Some("dev"), "ENTRYPOINT").map(|first| first.run),
            Some(vec!["dev".to_owned()])
        );
    }
}
