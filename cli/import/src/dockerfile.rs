//! Finds what a Dockerfile says about the image that a build makes of it.

use crate::command::{Command, of_line, of_words};
use crate::folder::join;
use atoll_manifest::Build;
use atoll_model::dockerfile::{self, Instruction, words};
use std::collections::{BTreeMap, BTreeSet};

/// Limits on what is kept of a Dockerfile, since each stage copies that of its base.
const STAGES_MAX: usize = 128;
const VARIABLES_MAX: usize = 256;
const VALUE_BYTES_MAX: usize = 512;
const CONFIG_FILES_MAX: usize = 8;
const NESTING_MAX: usize = 8;

type Variables = BTreeMap<String, String>;

/// A build stage, with what it inherits from earlier ones. Nothing is known of the base image's own settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stage {
    /// The image that it begins with.
    pub(crate) base_image: String,
    pub(crate) entrypoint: Option<Command>,
    pub(crate) command: Option<Command>,
    /// Its `ENV`. A variable of the base image stays `$NAME` in a value.
    pub(crate) env: Variables,
    pub(crate) volumes: BTreeSet<String>,
    pub(crate) working_dir: Option<String>,
    /// The configuration files that it copies from the context.
    pub(crate) config_files: BTreeSet<String>,
    args: Variables,
}

impl Stage {
    /// Reads the build's `target`, or else the last stage.
    pub(crate) fn read(text: &str, build: &Build) -> Option<Self> {
        let (mut global_args, mut named) = (Variables::new(), BTreeMap::<String, Self>::new());
        let (mut stage, mut name) = (None::<Self>, None::<String>);
        let target = build.target.as_deref().map(str::to_lowercase);
        for instruction in dockerfile::parse(text) {
            match (instruction.keyword.as_str(), &mut stage) {
                ("FROM", _) if target.is_some() && name == target => break,
                ("FROM", _) => {
                    named.extend(name.take().zip(stage.take()).filter(|_| named.len() < STAGES_MAX));
                    let mut words = words(&instruction.arguments);
                    // Only the arguments before the first stage apply here, and an unknown one is empty.
                    let lookup = |name: &str| Some(global_args.get(name).cloned().unwrap_or_default());
                    let base_image = expand(words.next().unwrap_or_default(), &lookup);
                    let earlier = named.get(&base_image.to_lowercase()).cloned();
                    stage = Some(earlier.unwrap_or_else(|| Self { base_image, ..Self::default() }));
                    name = words.nth(1).map(str::to_lowercase);
                }
                ("ARG", None) => {
                    for word in words(&instruction.arguments) {
                        let argument = argument(word, build, &|name| global_args.get(name).cloned());
                        global_args.extend(argument.filter(|_| global_args.len() < VARIABLES_MAX));
                    }
                }
                (_, Some(stage)) => stage.apply(&instruction, build, &global_args),
                (_, None) => {}
            }
        }
        stage
    }

    fn apply(&mut self, instruction: &Instruction, build: &Build, global_args: &Variables) {
        let text = instruction.arguments.as_str();
        let command = || match instruction.json_arguments() {
            Some(words) => of_words(words.iter().map(String::as_str)),
            None => of_line(text),
        };
        match instruction.keyword.as_str() {
            "ENTRYPOINT" => self.entrypoint = Some(command()),
            "CMD" => self.command = Some(command()),
            "WORKDIR" => {
                let path = join(self.working_dir.as_deref().unwrap_or("/"), &self.expand(text));
                self.working_dir = Some(path).filter(|path| path.len() <= VALUE_BYTES_MAX);
            }
            "COPY" | "ADD" if !instruction.flags.iter().any(|flag| flag.starts_with("--from")) => {
                let is_config = |path: &&str| path.ends_with(".conf") || path.ends_with(".cnf");
                let room = CONFIG_FILES_MAX - self.config_files.len();
                let sources = words(text).take(words(text).count().saturating_sub(1));
                self.config_files.extend(sources.filter(is_config).take(room).map(str::to_owned));
            }
            _ if self.env.len() + self.args.len() + self.volumes.len() >= VARIABLES_MAX => {}
            "ARG" => {
                for word in words(text).take(VARIABLES_MAX) {
                    let global = || Some((word.to_owned(), global_args.get(word)?.clone()));
                    let argument = argument(word, build, &|name| self.value(name)).or_else(global);
                    self.args.extend(argument);
                }
            }
            "ENV" => {
                let pairs: Vec<(&str, &str)> = match text.split_once(char::is_whitespace) {
                    Some((name, value)) if !name.contains('=') => vec![(name, value.trim())],
                    _ => words(text).filter_map(|word| word.split_once('=')).take(VARIABLES_MAX).collect(),
                };
                let values = pairs.into_iter().map(|(name, value)| (name.to_owned(), self.expand(value)));
                let values = Vec::from_iter(values);
                self.env.extend(values);
            }
            "VOLUME" => {
                let paths = instruction.json_arguments();
                let paths = paths.unwrap_or_else(|| words(text).map(str::to_owned).collect());
                let paths = paths.iter().take(VARIABLES_MAX).map(|path| self.expand(path));
                let paths = Vec::from_iter(paths.filter(|path| !path.contains('$')));
                self.volumes.extend(paths.iter().map(|path| join("/", path)));
            }
            _ => {}
        }
    }

    fn value(&self, name: &str) -> Option<String> {
        self.env.get(name).or_else(|| self.args.get(name)).cloned()
    }

    fn expand(&self, word: &str) -> String {
        expand(word, &|name| self.value(name))
    }
}

type Lookup<'l> = &'l dyn Fn(&str) -> Option<String>;

/// The value that `NAME[=DEFAULT]` gets in a build.
fn argument(word: &str, build: &Build, lookup: Lookup<'_>) -> Option<(String, String)> {
    let (name, default) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
    let value = build.args.get(name).cloned().or_else(|| Some(expand(default?, lookup)))?;
    Some((name.to_owned(), value))
}

/// Removes a word's quotes, and replaces `$NAME`, `${NAME}`, `${NAME:-DEFAULT}` and their like. What is not known stays.
fn expand(word: &str, lookup: Lookup<'_>) -> String {
    match word.len() <= VALUE_BYTES_MAX && word.matches("${").count() <= NESTING_MAX {
        true if word.starts_with('\'') => dockerfile::unquoted(word),
        true => Some(substitute(&dockerfile::unquoted(word), lookup))
            .filter(|value| value.len() <= VALUE_BYTES_MAX)
            .unwrap_or_else(|| word.to_owned()),
        false => "$".to_owned(),
    }
}

fn substitute(mut text: &str, lookup: Lookup<'_>) -> String {
    let name_end =
        |text: &str| text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    let mut result = String::new();
    while let Some((before, after)) = text.split_once('$') {
        let (name, modifier, rest) = match after.strip_prefix('{').and_then(split_at_brace) {
            Some((inner, rest)) => (&inner[..name_end(inner)], &inner[name_end(inner)..], rest),
            None => (&after[..name_end(after)], "", &after[name_end(after)..]),
        };
        let (operation, counts_empty) = modifier.strip_prefix(':').map_or((modifier, false), |it| (it, true));
        let value = lookup(name).filter(|value| !(counts_empty && value.is_empty()));
        let value = match operation.split_at_checked(1) {
            Some(("-", default)) => value.or_else(|| Some(substitute(default, lookup))),
            Some(("+", other)) => Some(value.map(|_| substitute(other, lookup)).unwrap_or_default()),
            Some(("?", _)) | None => value,
            Some(_) => None,
        };
        result += before;
        result += &value.unwrap_or_else(|| format!("${}", &after[..after.len() - rest.len()]));
        text = rest;
    }
    result + text
}

/// Splits at the `}` that closes a brace which was opened before the text.
fn split_at_brace(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    text.split_once(|char| {
        depth += i32::from(char == '{') - i32::from(char == '}');
        depth == 0
    })
}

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
            let started = Stage::read(text, &Build::default())
                .and_then(|stage| stage.entrypoint)
                .map_or_else(|| command.clone(), |first| started_by(&first, &command));
            assert_eq!(started.run.join(" "), run, "{text}");
        }
        let stages = "FROM a AS dev\nENTRYPOINT dev\nFROM a AS prod\nENTRYPOINT prod";
        let stage = Stage::read(stages, &Build { target: Some("Dev".to_owned()), ..Build::default() });
        assert_eq!(
            stage.and_then(|stage| stage.entrypoint).map(|first| first.run),
            Some(vec!["dev".to_owned()])
        );
    }

    #[test]
    fn arguments_are_expanded_as_by_buildkit() {
        let build = Build { args: [("GIVEN".to_owned(), "16".to_owned())].into(), ..Build::default() };
        for (text, image) in [
            ("FROM postgres:${V:-17}", "postgres:17"),
            ("ARG V=\nFROM postgres:${V:-${W:-17}}", "postgres:17"),
            ("ARG A=postgres GIVEN=17\nFROM $A:$GIVEN", "postgres:16"),
            ("ARG V=17\nARG IMAGE=\"postgres:${V}\"\nFROM --platform=$P ${IMAGE}", "postgres:17"),
            ("ARG OS=alpine\nFROM postgres:17${OS:+-$OS}${NONE:+-x}", "postgres:17-alpine"),
            ("FROM postgres:17$GIVEN", "postgres:17"),
            ("ARG V=17.2\nFROM postgres:${V%.*}", "postgres:${V%.*}"),
            ("FROM postgres:17\nRUN <<E\nFROM x\nE\n", "postgres:17"),
        ] {
            assert_eq!(
                Stage::read(text, &build).map(|stage| stage.base_image).as_deref(),
                Some(image),
                "{text}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_read(text in "(FROM |ARG |ENV |VOLUME |A|=|\\$|\\{|\\}|:|-|\\+|é|'| |\n){0,60}") {
            let stage = Stage::read(&text, &Build::default()).unwrap_or_default();
            assert!(stage.env.values().chain([&stage.base_image]).all(|value| value.len() <= VALUE_BYTES_MAX));
        }
    }
}
