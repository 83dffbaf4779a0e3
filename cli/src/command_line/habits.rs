//! What people type who know Fly, Heroku, Docker or kubectl. It works where Atoll does the same, and gets a hint where
//! Atoll does it in another way.

use crate::failure::Failure;
use clap::Command;
use clap::error::{ContextKind, ErrorKind};
use std::ffi::OsString;

/// Our command, and others' words for it.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("exec", &["ssh", "ssh console", "console", "shell", "ps exec"]),
    ("instances", &["ps", "machines", "pods", "get pods"]),
    ("delete", &["destroy", "apps destroy", "apps delete", "apps remove", "apps rm"]),
    ("restart", &["apps restart", "ps restart"]),
    ("status", &["info", "apps info", "apps show"]),
    ("open", &["apps open"]),
    ("apps", &["list", "ls"]),
    ("revisions", &["releases"]),
    ("rollback", &["releases rollback"]),
    ("regions", &["platform regions"]),
    ("forward", &["port-forward"]),
    ("plan", &["diff"]),
    ("logs", &["log"]),
    ("login", &["auth login"]),
    ("logout", &["auth logout"]),
    ("whoami", &["auth whoami"]),
    ("context", &["contexts"]),
    ("completions", &["completion"]),
    // These have no other verb.
    ("audit", &["audit list", "audit ls"]),
    ("endpoints", &["endpoints list", "endpoints ls"]),
    ("events", &["events list", "events ls"]),
    ("usage", &["usage list", "usage ls"]),
];

/// Verbs that mean the same below any noun.
const VERBS: &[&[&str]] =
    &[&["list", "ls"], &["add", "create"], &["remove", "rm", "delete", "destroy", "unset", "revoke"]];

const HINTS: &[(&[&str], &str)] = &[
    (
        &["config", "variables", "vars"],
        "`atoll env` lists, sets and imports variables; others are under `[env]` in atoll.toml",
    ),
    (
        &["validate", "check", "config validate"],
        "`atoll plan` checks atoll.toml, and shows what a deploy would change",
    ),
    (&["create", "new", "apps create"], "the first deploy creates an app: run `atoll launch` in its folder"),
    (
        &["up", "apply", "push", "build", "start"],
        "`atoll deploy` builds and starts the app; it also takes `-f compose.yaml`",
    ),
    (
        &["down", "stop"],
        "`atoll delete` removes an app; with `min = 0` in atoll.toml, its instances stop while it is idle",
    ),
    (&["ps scale"], "`atoll scale web fra=3` sets the instances of a service in a region"),
    (&["proxy", "tunnel"], "`atoll forward SERVICE PORT` leads a local port to an instance"),
    (
        &["postgres", "pg", "psql", "redis", "mysql", "addons"],
        "`atoll add postgres` adds a database (also redis, mysql), and `atoll connect db` opens its client",
    ),
    (&["certs add", "certs create"], "`atoll domains add DOMAIN` adds a domain, and gets its certificate"),
    (&["members add"], "`atoll invite NAME --role deploy` makes a link with which a person signs in"),
    (
        &["secrets get", "secrets show"],
        "the API never returns values; `atoll exec -- env` shows what an instance has",
    ),
    (&["cron"], "give a service a `schedule` in atoll.toml; `atoll jobs` lists its runs"),
    (&["stats", "metrics"], "`atoll top` shows requests, errors, latency, CPU and memory"),
    (
        &["describe", "inspect", "get"],
        "`atoll status` shows an app; `atoll services` and `atoll instances` list its parts",
    ),
    (&["tail"], "`atoll logs -f` follows an app's output"),
];

/// Replaces the words at the start of a command with ours.
pub(crate) fn translate(words: Vec<OsString>) -> Vec<OsString> {
    let mut words = without_colon(words);
    let synonyms = SYNONYMS.iter().map(|(ours, theirs)| (*theirs, *ours));
    if let Some((theirs, ours)) = longest_match(synonyms, &words) {
        words.splice(..theirs.split(' ').count(), [ours.into()]);
    }
    words
}

/// Explains a command that could not be parsed.
pub(crate) fn hint(words: &[OsString]) -> Option<Failure> {
    let (theirs, hint) = longest_match(HINTS.iter().copied(), &without_colon(words.to_vec()))?;
    Some(Failure::usage(format!("there is no `atoll {theirs}`")).fix(hint))
}

/// Explains `run rails console`, and `exec -it web sh`.
pub(super) fn missing_separator(words: &[OsString], error: &clap::Error) -> Option<Failure> {
    let words = translate(words.to_vec());
    let name = words.first()?.to_str().filter(|name| ["run", "exec"].contains(name))?;
    let word = error
        .get(ContextKind::InvalidArg)
        .filter(|_| error.kind() == ErrorKind::UnknownArgument)?
        .to_string();
    // For a mistyped option, clap knows the right one.
    (!word.starts_with("--")).then(|| {
        Failure::usage(format!("`{}` is not expected here", crate::out::harmless(&word)))
            .fix(format!("write the command after `--`: `atoll {name} [SERVICE] -- COMMAND`"))
    })
}

/// Heroku writes `domains:add`.
fn without_colon(mut words: Vec<OsString>) -> Vec<OsString> {
    if let Some((noun, verb)) = words.first().and_then(|word| word.to_str()?.split_once(':')) {
        let both = [noun.into(), verb.into()];
        words.splice(..1, both);
    }
    words
}

fn longest_match<'t>(
    table: impl Iterator<Item = (&'t [&'t str], &'t str)>,
    words: &[OsString],
) -> Option<(&'t str, &'t str)> {
    let is_typed = |phrase: &str| {
        phrase.split(' ').enumerate().all(|(at, word)| words.get(at).is_some_and(|typed| typed == word))
    };
    let phrases = table.flat_map(|(phrases, value)| phrases.iter().map(move |phrase| (*phrase, value)));
    phrases.filter(|(phrase, _)| is_typed(phrase)).max_by_key(|(phrase, _)| phrase.len())
}

/// Gives each verb below a noun its synonyms, unless the noun tells two of them apart.
pub(super) fn with_verb_aliases(mut noun: Command) -> Command {
    for verbs in VERBS {
        let known: Vec<&str> =
            verbs.iter().copied().filter(|verb| noun.find_subcommand(verb).is_some()).collect();
        if let [ours] = known[..] {
            noun = noun.mut_subcommands(|command| {
                let is_ours = command.get_name_and_visible_aliases().contains(&ours);
                command.aliases(verbs.iter().filter(|verb| is_ours && **verb != ours))
            });
        }
    }
    noun.mut_subcommands(with_verb_aliases)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_habit_hides_a_command_and_hints_name_real_ones() {
        let root = crate::command_line::definition();
        for phrase in SYNONYMS.iter().flat_map(|row| row.1).chain(HINTS.iter().flat_map(|row| row.0)) {
            assert!(
                phrase.split(' ').try_fold(&root, |command, word| command.find_subcommand(word)).is_none(),
                "{phrase}"
            );
        }
        for line in
            HINTS.iter().flat_map(|row| row.1.split('`')).filter_map(|text| text.strip_prefix("atoll "))
        {
            assert!(crate::command_line::tests::parsed(line).is_ok(), "{line}");
        }
        assert!(hint(&["config:set".into(), "A=b".into()]).unwrap().fix.unwrap().contains("[env]"));
    }
}
