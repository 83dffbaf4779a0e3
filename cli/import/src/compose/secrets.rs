//! Finds the secrets that a file spells out, and writes variables with references in the place of markers.

use super::Draft;
use super::project::Project;
use super::secret_table::{Secret, SecretTable, is_marker};
use crate::SecretValues;
use crate::app::{Container, Probe, Setting};
use crate::notes::Notes;
use crate::secrets::{is_secret, is_secret_as_a_whole};
use atoll_model::{AppName, VariableTemplate};
use std::collections::BTreeSet;

/// What stands before a password in a connection string or a command.
const BEFORE_PASSWORD: [&str; 8] = [
    "password=",
    "pwd=",
    "--password ",
    "--pass ",
    "--requirepass ",
    "--requirepass=",
    "--masterauth ",
    "--auth ",
];

/// Maximum number of secrets whose copies are looked for, since each takes a pass over the file.
const SEARCHED_MAX: usize = 1_000;
/// Maximum lines of one secret that are looked for on their own.
const SEARCHED_LINES_MAX: usize = 8;

const SECRET_IN_ARGUMENT: &str = "this build argument has the value of one of the file's secrets, and would stay in the \
    image: take it out, or give the build the secret with `build.secrets` in a manifest";

/// How scripts in Python, JavaScript, Ruby and PHP read a variable.
const ENVIRONMENT_LOOKUPS: [&str; 6] =
    ["os.environ", "os.getenv(", "process.env.", "ENV[", "ENV.fetch(", "getenv("];

/// Replaces the secrets in variables and commands by markers.
pub(super) fn hide(drafts: &mut [Draft], table: &mut SecretTable, notes: &mut Notes) {
    // Whole values first: their variables give the better names.
    for variable in drafts.iter_mut().flat_map(|draft| &mut draft.service.env) {
        let Setting::Text(text) = &mut variable.value else { continue };
        let is_marked = text.chars().all(is_marker);
        if let Some(plain) =
            table.reveal(text).filter(|plain| !is_marked && is_secret_as_a_whole(&variable.name, plain))
        {
            *text = table.literal(&variable.name, &plain).to_string();
        }
    }
    for draft in drafts.iter_mut() {
        for variable in &mut draft.service.env {
            let Setting::Text(text) = &mut variable.value else { continue };
            *text = hide_passwords(text, &format!("{}-password", variable.name), table);
            if !text.contains(is_marker) && is_secret(&variable.name, text) {
                *text = table.literal(&variable.name, text).to_string();
            }
        }
        let name = format!("{}-password", draft.service.name);
        commands(draft).for_each(|words| hide_in_words(words, &name, table));
    }
    let known = distinctive_values(table, notes);
    for draft in drafts {
        refuse_build_arguments(draft, &known, notes);
        for variable in &mut draft.service.env {
            let Setting::Text(text) = &mut variable.value else { continue };
            hide_copies(text, &known, table);
        }
        commands(draft).flatten().for_each(|word| hide_copies(word, &known, table));
    }
}

/// A service's entrypoint, command and checks.
fn commands(draft: &mut Draft) -> impl Iterator<Item = &mut Vec<String>> {
    let checks = draft.service.checks.iter_mut();
    let checks =
        checks.filter_map(|check| if let Probe::Exec(words) = &mut check.probe { Some(words) } else { None });
    draft.entrypoint.iter_mut().chain(&mut draft.command).chain(checks)
}

/// Hides the values that are known to be secret from another place.
fn hide_copies(text: &mut String, known: &[EncodedSecret], table: &mut SecretTable) {
    for EncodedSecret { value, name } in known {
        let is_word = |char: char| char.is_ascii_alphanumeric();
        let (mut hidden, mut done) = (String::new(), 0);
        for (at, _) in text.match_indices(value.as_str()) {
            if !text[..at].ends_with(is_word) && !text[at + value.len()..].starts_with(is_word) {
                hidden += &text[done..at];
                hidden.push(table.literal(name, value));
                done = at + value.len();
            }
        }
        if done > 0 {
            *text = hidden + &text[done..];
        }
    }
}

/// A build's arguments are part of the manifest, and can't refer to a secret.
fn refuse_build_arguments(draft: &mut Draft, known: &[EncodedSecret], notes: &mut Notes) {
    let path = draft.key_of("build.args");
    let Some(Container::Build(build)) = &mut draft.service.container else { return };
    build.args.retain(|name, text| {
        let is_copy = known.iter().any(|spelling| text.contains(&spelling.value));
        if is_copy {
            notes.todo(draft.service.line, &format!("{path}.{name}"), SECRET_IN_ARGUMENT);
        }
        !is_copy
    });
}

/// A secret's value in one encoding, such as base64.
struct EncodedSecret {
    value: String,
    /// The name of the secret that is made of it, unless one has this value already.
    name: String,
}

/// A value as other places spell it: line by line, in a URL, in JSON, or in a shell's quotes.
fn encodings(value: &str) -> BTreeSet<String> {
    let plain = value.trim_end_matches(['\r', '\n']);
    let escaped = |is_special: fn(char) -> bool, escape: fn(char) -> String| -> String {
        plain.chars().map(|char| if is_special(char) { escape(char) } else { char.to_string() }).collect()
    };
    let is_reserved = |char: char| char.is_ascii() && !char.is_ascii_alphanumeric() && !"-._~".contains(char);
    let is_reserved_in_scripts =
        |char: char| char.is_ascii() && !char.is_ascii_alphanumeric() && !"-._~!*'()".contains(char);
    let mut encodings = BTreeSet::from([
        value.to_owned(),
        plain.to_owned(),
        escaped(is_reserved, |char| format!("%{:02X}", u32::from(char))).replace("%20", "+"),
        escaped(is_reserved, |char| format!("%{:02X}", u32::from(char))),
        escaped(is_reserved, |char| format!("%{:02x}", u32::from(char))),
        escaped(is_reserved_in_scripts, |char| format!("%{:02X}", u32::from(char))),
        escaped(|char| "\"\\".contains(char), |char| format!("\\{char}")),
        escaped(|char| "\"\\$`".contains(char), |char| format!("\\{char}")),
        plain.replace('\'', r"'\''"),
        plain.replace('\'', "''"),
    ]);
    encodings.extend(plain.lines().take(SEARCHED_LINES_MAX).map(|line| line.trim().to_owned()));
    encodings
}

/// The secrets whose copies are hidden, longest first. A password such as `postgres` is also the name of other things.
fn distinctive_values(table: &mut SecretTable, notes: &mut Notes) -> Vec<EncodedSecret> {
    let is_distinctive = |value: &String| {
        let has = |class: fn(&u8) -> bool| value.as_bytes().iter().any(class);
        value.len() >= 8
            && has(u8::is_ascii_alphabetic)
            && (has(u8::is_ascii_digit) || has(u8::is_ascii_uppercase))
    };
    let mut secrets = table.iter_mut().filter_map(|(_, secret)| {
        Some((secret.value.as_ref().filter(|value| is_distinctive(value))?, &secret.name))
    });
    let mut values = Vec::new();
    for (value, name) in secrets.by_ref().take(SEARCHED_MAX) {
        let encodings = encodings(value).into_iter().filter(is_distinctive);
        values.extend(encodings.map(|value| EncodedSecret { value, name: format!("{name}-copy") }));
    }
    if secrets.next().is_some() {
        let what = format!(
            "copies of more than {SEARCHED_MAX} secrets can't be hidden: split the file into several apps"
        );
        notes.todo(1, "services", what);
    }
    values.sort_by_key(|spelling| std::cmp::Reverse(spelling.value.len()));
    values
}

fn hide_in_words(words: &mut [String], name: &str, table: &mut SecretTable) {
    let mut previous = String::new();
    let has_client = |clients: &[&str]| {
        let mut programs = words.iter().flat_map(|word| word.split([' ', '/', '\n']));
        programs.any(|program| clients.contains(&program))
    };
    let is_mysql =
        has_client(&["mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin", "mariadb-dump"]);
    let is_redis = has_client(&["redis-cli", "valkey-cli"]);
    for word in words {
        let is_value = BEFORE_PASSWORD.contains(&format!("{previous} ").as_str()) && is_literal(word);
        let is_after_auth = previous == "-a";
        previous.clone_from(word);
        *word =
            if is_value { table.literal(name, word).to_string() } else { hide_passwords(word, name, table) };
        // `mysql -pPASSWORD` and `redis-cli -a PASSWORD` are told from other options by their program, or by a known value.
        let mut marker = |value: &str, is_client: bool| {
            // `-P3306` is MySQL's port.
            let is_new = is_client && is_literal(value) && value.parse::<u16>().is_err();
            table.marker_of(value).or_else(|| is_new.then(|| table.literal(name, value)))
        };
        for (flag, is_client) in [(" -p", is_mysql), (" -a ", is_redis)] {
            let spaced = replace_after(&format!(" {word}"), flag, |value| marker(value, is_client));
            spaced.strip_prefix(' ').unwrap_or(&spaced).clone_into(word);
        }
        if let Some(marker) = is_after_auth.then(|| marker(word, is_redis)).flatten() {
            *word = marker.to_string();
        }
    }
}

/// Whether a text is a value itself, and not a variable, a path, an option or a secret that is hidden already.
fn is_literal(value: &str) -> bool {
    !value.is_empty()
        && !value.starts_with(['$', '`', '-', '/', '{', '%'])
        && !value.contains(is_marker)
        && !ENVIRONMENT_LOOKUPS.iter().any(|lookup| value.starts_with(lookup))
}

/// Hides the passwords of URLs, connection strings and options.
fn hide_passwords(text: &str, name: &str, table: &mut SecretTable) -> String {
    let mut pieces = text.split("://");
    let mut hidden = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let authority = piece.split(['/', ' ', '\n']).next().unwrap_or_default();
        let user = authority.rsplit_once('@').and_then(|(user, _)| user.split_once(':'));
        hidden += "://";
        match user.filter(|(_, password)| is_literal(password)) {
            Some((user, password)) => {
                let rest = piece.get(user.len() + 1 + password.len()..).unwrap_or_default();
                hidden += &format!("{user}:{}{rest}", table.literal(name, password));
            }
            None => hidden += piece,
        }
    }
    // The form of Go's MySQL driver.
    if let Some((login, address)) = hidden.split_once("@tcp(")
        && let Some((user, password)) = login.split_once(':').filter(|(_, password)| is_literal(password))
        && !login.contains(char::is_whitespace)
    {
        hidden = format!("{user}:{}@tcp({address}", table.literal(name, password));
    }
    let hide = |text: String, before| replace_after(&text, before, |value| Some(table.literal(name, value)));
    BEFORE_PASSWORD.into_iter().fold(hidden, hide)
}

/// Replaces each value that follows `before`, in any case, and in quotes or not.
fn replace_after(text: &str, before: &str, mut marker: impl FnMut(&str) -> Option<char>) -> String {
    let (mut result, mut done) = (String::new(), 0);
    for (at, _) in text.to_ascii_lowercase().match_indices(before) {
        let Some(rest) = text.get(at + before.len()..).filter(|_| at >= done) else { continue };
        let quote = rest.chars().next().filter(|char| ['"', '\''].contains(char));
        let rest = quote.and_then(|quote| rest.strip_prefix(quote)).unwrap_or(rest);
        let ends = |char: char| {
            quote.map_or_else(|| char.is_whitespace() || ";&\"'".contains(char), |quote| char == quote)
        };
        let value = rest.split(ends).next().unwrap_or_default();
        let is_switch =
            ["yes", "no", "true", "false", "on", "off"].iter().any(|word| value.eq_ignore_ascii_case(word));
        if let Some(marker) = (is_literal(value) && !is_switch).then(|| marker(value)).flatten() {
            let start = text.len() - rest.len();
            result += text.get(done..start).unwrap_or_default();
            result.push(marker);
            done = start + value.len();
        }
    }
    result + text.get(done..).unwrap_or_default()
}

/// Writes the variables as the manifest has them. Returns the values of the secrets that they name.
pub(super) fn finish(
    drafts: &mut [Draft],
    project: &Project<'_>,
    app: &AppName,
    notes: &mut Notes,
) -> SecretValues {
    let (table, mut values) = (&project.variables.secrets, SecretValues::default());
    for variable in drafts.iter_mut().flat_map(|draft| &mut draft.service.env) {
        let (Setting::Text(text) | Setting::SecretFile(text) | Setting::SecretMount(text)) = &variable.value
        else {
            continue;
        };
        let used: Vec<&Secret> = text.chars().filter_map(|char| table.get(char)).collect();
        let Some(first) = used.first() else { continue };
        variable.value = match (&variable.value, text.chars().count()) {
            (Setting::SecretFile(_), _) => Setting::SecretFile(first.name.clone()),
            (Setting::SecretMount(_), _) => Setting::SecretMount(first.name.clone()),
            (_, 1) => Setting::Secret(Some(first.name.clone())),
            _ => Setting::Template(template(text, table, project.deployed.is_some())),
        };
        for Secret { name, value, .. } in used {
            values.values.extend(value.clone().map(|value| (name.clone(), value)));
            let unset = value.as_deref().and_then(|value| table.unset_variable_in(value));
            values.unset_variables.extend(unset.map(|variable| (name.clone(), variable.to_owned())));
            if project.deployed.is_none() {
                let what = format!(
                    "the manifest only names this secret: run `atoll secrets set {name} --app {app}`"
                );
                notes.todo_in_place(variable.line, &variable.name, what);
            }
        }
    }
    values
}

/// Compose inserts a value as it is. So does `:raw`; without that, a reference in a URL is percent-encoded, which is
/// better for the values that a person sets later.
fn template(text: &str, table: &SecretTable, is_deploy: bool) -> String {
    let mut written = String::new();
    for piece in text.split_inclusive(is_marker) {
        let secret = piece.chars().next_back().and_then(|last| table.get(last));
        let plain = piece.trim_end_matches(is_marker);
        written += &VariableTemplate::literal(plain).to_string();
        let Some(secret) = secret else { continue };
        // Directly before a reference, a `$` is written twice.
        written += &"$".repeat(plain.len() - plain.trim_end_matches('$').len());
        let is_encoded = secret.value.as_ref().is_some_and(|value| value.contains('%'));
        written +=
            &format!("${{secret:{}{}}}", secret.name, if is_deploy || is_encoded { ":raw" } else { "" });
    }
    written
}
