//! Shows how a service's values change, so that people can read it before a deploy. Hides what looks like a secret.

use atoll_model::ServiceSpec;
use atoll_model::variable::variable_of_secret;
use std::collections::{BTreeMap, BTreeSet};

/// Changed entries that are named for one map.
const ENTRIES_MAX: usize = 12;
/// Characters that are shown of a value.
const VALUE_MAX: usize = 60;
/// Minimum length at which a word that mixes letters and digits is taken for a key.
const KEY_LENGTH_MIN: usize = 20;
/// Words in the names of variables that hold secrets.
const SECRET_WORDS: [&str; 15] = [
    "SECRET",
    "TOKEN",
    "PASSWORD",
    "PASSWD",
    "PASS",
    "PWD",
    "KEY",
    "CREDENTIAL",
    "CREDENTIALS",
    "AUTH",
    "PRIVATE",
    "DSN",
    "SALT",
    "COOKIE",
    "CERT",
];

/// Lists changed fields, with their values where these are short: `env TITLE "a" -> "b", drain 30s -> 10s, check`.
pub(super) fn described(old: &ServiceSpec, new: &ServiceSpec, fields: &[&str]) -> String {
    let described = |field: &&str| match *field {
        "env" => format!("env {}", variables(old, new)),
        "app variables" => {
            let [old, new] =
                [old, new].map(|spec| BTreeSet::from_iter(spec.app_variables.iter().map(variable_of_secret)));
            let added = new.difference(&old).map(|name| format!("{name} added"));
            let changes = added.chain(old.difference(&new).map(|name| format!("{name} removed")));
            format!("app variables {}", Vec::from_iter(changes).join(", "))
        }
        "app aliases" => {
            let texts = |spec: &ServiceSpec| {
                spec.app_aliases.iter().map(|(alias, to)| (alias.clone(), to.to_string())).collect()
            };
            format!("app aliases {}", entries(&texts(old), &texts(new)))
        }
        "labels" => format!("labels {}", entries(&old.labels, &new.labels)),
        "image" => image_change(old, new),
        "run" => format!("run {} -> {}", command(&old.run), command(&new.run)),
        "read_only" => {
            format!("read_only {} -> {}", !old.container.is_writable(), !new.container.is_writable())
        }
        "drain" => format!("drain {} -> {}", seconds(old.drain_ms), seconds(new.drain_ms)),
        "public" => format!("public {} -> {}", old.public, new.public),
        "protocol" => format!("protocol {} -> {}", old.protocol.as_str(), new.protocol.as_str()),
        other => other.to_owned(),
    };
    fields.iter().map(described).collect::<Vec<_>>().join(", ")
}

/// The field `image` also holds a container's port, and the credentials for its registry.
fn image_change(old: &ServiceSpec, new: &ServiceSpec) -> String {
    let [before, after] = [old, new]
        .map(|spec| spec.fixed_port().map_or_else(|| "default".to_owned(), |port| port.to_string()));
    let reference = (image(old) != image(new)).then(|| format!("image {} -> {}", image(old), image(new)));
    let port = (before != after && old.image.is_some() && new.image.is_some())
        .then(|| format!("port {before} -> {after}"));
    let changes = Vec::from_iter(reference.into_iter().chain(port));
    if changes.is_empty() { "registry credentials".to_owned() } else { changes.join(", ") }
}

fn image(spec: &ServiceSpec) -> &str {
    match &spec.image {
        None => "none",
        Some(image) if image.reference.is_empty() => "built",
        Some(image) => &image.reference,
    }
}

/// Secrets are shown by their names.
fn variables(old: &ServiceSpec, new: &ServiceSpec) -> String {
    let becomes_secret = |name: &String| new.secrets.contains_key(name) || new.templates.contains_key(name);
    let before = old.env.iter().filter(|(name, _)| !becomes_secret(name));
    let before = before.map(|(name, value)| (name.clone(), value.clone())).collect();
    let values = Some(entries(&before, &new.env)).filter(|text| !text.is_empty());
    let given = new.secrets.iter().filter(|(name, used)| old.secrets.get(*name) != Some(used));
    let given = given.map(|(name, used)| format!("{name} from secret {}", used.secret));
    let is_gone = |name: &&String| !becomes_secret(name) && !new.env.contains_key(*name);
    let gone = old.secrets.keys().chain(old.templates.keys()).filter(is_gone);
    let gone = gone.map(|name| format!("{name} removed"));
    // The text around the references may hold a password of its own.
    let templates =
        new.templates.iter().filter(|(name, template)| old.templates.get(*name) != Some(template));
    let templates = templates.map(|(name, template)| {
        let secrets = template.secrets().map(|secret| format!("secret {secret}"));
        let sources: Vec<String> = secrets.chain(template.variables().map(str::to_owned)).collect();
        format!("{name} with {}", sources.join(" and "))
    });
    values.into_iter().chain(given).chain(templates).chain(gone).collect::<Vec<_>>().join(", ")
}

fn entries(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> String {
    let names: BTreeSet<&String> =
        old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect();
    let entry = |name: &&String| {
        let (before, after) = (old.get(*name), new.get(*name));
        if before.into_iter().chain(after).any(|value| is_secret(name, value)) {
            return format!("{name} (not shown)");
        }
        match (before, after) {
            (Some(before), Some(after)) => format!("{name} {} -> {}", shown(before), shown(after)),
            (None, Some(after)) => format!("{name} = {}", shown(after)),
            (_, None) => format!("{name} removed"),
        }
    };
    let mut texts: Vec<String> = names.iter().take(ENTRIES_MAX).map(entry).collect();
    if names.len() > ENTRIES_MAX {
        texts.push(format!("{} more", names.len() - ENTRIES_MAX));
    }
    texts.join(", ")
}

fn command(words: &[String]) -> String {
    let word = |(at, word): (usize, &String)| {
        // Handles both `--password x` and `--password=x`.
        let name = word.split_once('=').map_or_else(|| before(&words[..at]), |(name, _)| name);
        let value = word.split_once('=').map_or(word.as_str(), |(_, value)| value);
        if is_secret(name, value) { "…".to_owned() } else { word.clone() }
    };
    shown(&words.iter().enumerate().map(word).collect::<Vec<_>>().join(" "))
}

/// The word before, or nothing if that one carries its own value (`--name=value`).
fn before(words: &[String]) -> &str {
    words.last().filter(|word| !word.contains('=')).map_or("", String::as_str)
}

fn shown(value: &str) -> String {
    let short: String = value.chars().take(VALUE_MAX).collect();
    let rest = if short.len() < value.len() { "…" } else { "" };
    format!("\"{}{rest}\"", short.escape_debug())
}

fn seconds(ms: u64) -> String {
    if ms.is_multiple_of(1000) { format!("{}s", ms / 1000) } else { format!("{ms}ms") }
}

/// Whether a value may be a secret, judged by its name and its form. Errs on the side of hiding.
fn is_secret(name: &str, value: &str) -> bool {
    let named = name.to_uppercase().split(|c: char| !c.is_ascii_alphanumeric()).any(|word| {
        SECRET_WORDS.contains(&word)
            || ["SECRET", "TOKEN", "PASSWORD", "APIKEY"].iter().any(|part| word.contains(part))
    });
    // A password in a URL: `postgres://user:password@host/`.
    let in_url = value
        .split_once("://")
        .is_some_and(|(_, rest)| rest.split('/').next().is_some_and(|at| at.contains('@')));
    let is_word = value.len() >= KEY_LENGTH_MIN
        && value.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_+/=.".contains(&b));
    let mixed = value.bytes().any(|b| b.is_ascii_digit()) && value.bytes().any(|b| b.is_ascii_alphabetic());
    let is_path = value.starts_with(['/', '.']);
    named || in_url || value.contains("-----BEGIN") || (is_word && mixed && !is_path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::Image;

    fn spec(env: &[(&str, &str)], run: &[&str]) -> ServiceSpec {
        ServiceSpec {
            env: env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            run: run.iter().map(|word| (*word).to_owned()).collect(),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn values_are_shown_as_they_change() {
        let old = spec(&[("TITLE", "a"), ("GONE", "1"), ("SAME", "x")], &["./web"]);
        let new = ServiceSpec {
            drain_ms: 1_500,
            ..spec(&[("TITLE", "b\u{1b}"), ("NEW", "2"), ("SAME", "x")], &["./web", "-v"])
        };
        assert_eq!(
            described(&old, &new, &["run", "env", "drain", "check"]),
            "run \"./web\" -> \"./web -v\", env GONE removed, NEW = \"2\", TITLE \"a\" -> \"b\\u{1b}\", drain 0s -> 1500ms, check"
        );
    }

    #[test]
    fn a_container_s_port_is_not_shown_as_its_image() {
        let spec = |reference: &str, port, user: &str| {
            let image =
                Image { reference: reference.to_owned(), port, user: user.to_owned(), password: None };
            ServiceSpec { image: Some(image), ..ServiceSpec::default() }
        };
        let old = spec("a", None, "");
        assert_eq!(
            [spec("a", Some(80), ""), spec("b", Some(80), ""), spec("a", None, "ci")].map(|new| described(
                &old,
                &new,
                &["image"]
            )),
            ["port default -> 80", "image a -> b, port default -> 80", "registry credentials"]
        );
    }

    #[test]
    fn secrets_are_not() {
        for (name, value) in [
            ("API_KEY", "x"),
            ("db_password", "x"),
            ("GITHUBTOKEN", "x"),
            ("DATABASE_URL", "postgres://me:hunter2@db/shop"),
            ("PLAIN", "sk1live2abcdef3ghijkl"),
            ("PEM", "-----BEGIN PRIVATE KEY-----"),
        ] {
            let text = described(&spec(&[(name, "old")], &[]), &spec(&[(name, value)], &[]), &["env"]);
            assert_eq!(text, format!("env {name} (not shown)"));
        }
        for (name, value) in
            [("TITLE", "Shop of 2026"), ("URL", "https://a.test/x1"), ("FOLDER", "/srv/shop/data-2026/x")]
        {
            assert!(!is_secret(name, value), "{name}");
        }
        let run = spec(&[], &["web", "--password", "hunter2", "--api-token=abc", "--port", "1"]);
        assert_eq!(
            described(&spec(&[], &["web"]), &run, &["run"]),
            "run \"web\" -> \"web --password … … --port 1\""
        );
    }
}
