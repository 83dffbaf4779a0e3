//! `entrypoint` and `command`. A secret in a command is moved to a variable, which a shell reads: everybody who can read
//! the app sees its commands.

use super::secret_table::{SecretTable, is_marker};
use super::{Draft, images};
use crate::ImportError;
use crate::app::{Probe, Setting, Variable};
use crate::command::literal;
use crate::notes::Notes;
use crate::tree::{Fields, Node};
use atoll_model::variable::is_variable;

pub(super) fn read(fields: &mut Fields, draft: &mut Draft) -> Result<(), ImportError> {
    draft.service.run_line = fields.line;
    let mut words = |key: &str| {
        let Some(node) = fields.take(key).filter(|node| !node.is_null()) else { return Ok(None) };
        draft.service.run_line = node.line;
        let unclosed = || ImportError::new(node.line, format!("a quote in `{key}` is not closed"));
        match node.text() {
            Some(line) => split(line).map(Some).ok_or_else(unclosed),
            None => Ok(Some(words_of(node))),
        }
    };
    let (entrypoint, command) = (words("entrypoint")?, words("command")?);
    // `[""]` is the usual way to remove an image's entrypoint.
    draft.entrypoint =
        entrypoint.map(|words| if words.iter().all(String::is_empty) { Vec::new() } else { words });
    draft.command = command;
    Ok(())
}

/// The words of a list. An item without a value is an empty word.
pub(super) fn words_of(list: Node) -> Vec<String> {
    list.into_items().iter().map(|item| item.text().unwrap_or_default().to_owned()).collect()
}

/// Splits a line at white space outside of quotes. As under Compose, no shell is involved.
fn split(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match (char, quote) {
            ('\\', None | Some('"')) => word.get_or_insert_default().extend(chars.next()),
            (_, Some(open)) if char == open => quote = None,
            ('"' | '\'', None) => {
                quote = Some(char);
                word.get_or_insert_default();
            }
            (_, None) if char.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(char),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

/// Writes a service's commands and checks in the manifest's syntax.
pub(super) fn finish(draft: &mut Draft, secrets: &SecretTable, notes: &mut Notes) {
    let (line, key) = (draft.service.run_line, draft.key_of("command"));
    let mut env = std::mem::take(&mut draft.service.env);
    let mut shell = Shell { env: &mut env, secrets, line, is_added: false };
    for check in &mut draft.service.checks {
        if let Probe::Exec(words) = &mut check.probe {
            *words = shell.protect(words);
        }
    }
    let whole: Vec<String> = draft.words().cloned().collect();
    let has_secret = whole.iter().any(|word| word.contains(is_marker));
    let after = |first: Vec<String>| [first, whole.clone()].concat();
    let in_image = draft.dockerfile.as_ref().and_then(|stage| Some(stage.entrypoint.clone()?.run));
    let in_image = in_image.filter(|words| !words.is_empty());
    let known = draft.image.as_deref().and_then(images::entrypoint);
    let (settings, run) = (&mut draft.service.settings, &mut draft.service.run);
    match &draft.entrypoint {
        _ if draft.service.container.is_none() => *run = shell.protect(&whole),
        Some(own) if own.is_empty() || has_secret => *run = shell.protect(&whole),
        Some(own) => {
            settings.entrypoint = shell.protect(own);
            settings.args = shell.protect(draft.command.as_deref().unwrap_or_default());
        }
        None if !has_secret || script_at(&whole).is_some() => settings.args = shell.protect(&whole),
        None => match (in_image, known) {
            (Some(first), _) => {
                *run = shell.protect(&after(first.iter().map(|word| word.replace("$$", "$")).collect()))
            }
            (None, Some(first)) => settings.args = shell.protect(&after(vec![first.to_owned()])),
            (None, None) if draft.dockerfile.is_some() => settings.args = shell.protect(&whole),
            (None, None) => {
                settings.args = whole.iter().map(|word| literal(&word.replace(is_marker, "…"))).collect();
                let what = "the command has a secret, which everybody who can read the app would see: pass it in a \
                            variable, or add the image's `entrypoint`, so that a shell can put it there";
                notes.todo(line, &key, what);
            }
        },
    }
    if shell.is_added {
        notes.lost(
            line,
            &draft.key,
            "a command has a secret, so `sh` reads that from a variable: the image needs a shell",
        );
    }
    if whole.is_empty() && (draft.entrypoint.is_some() || draft.command.is_some()) {
        notes.lost(
            line,
            &key,
            "an empty entrypoint or command alone has no effect: the image's own ones run",
        );
    }
    draft.service.env = env;
}

/// The position of the script in `sh -c SCRIPT`, if only that has secrets.
fn script_at(words: &[String]) -> Option<usize> {
    let is_shell =
        |word: &str| ["sh", "bash", "ash", "dash"].contains(&word.rsplit('/').next().unwrap_or(word));
    let is_flag = |word: &str| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    let at = words
        .windows(2)
        .position(|pair| matches!(pair, [shell, flag] if is_shell(shell) && is_flag(flag)))?
        + 2;
    let mut others = words.iter().enumerate().filter(|(index, _)| *index != at);
    others.all(|(_, word)| !word.contains(is_marker)).then_some(at)
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Whether quotes alone decide if a variable is expanded in a script. That is not so in a here-document, for example.
fn has_simple_quoting(script: &str) -> bool {
    !["<<", "#", "$(", "`", "$'", "${"].iter().any(|syntax| script.contains(syntax))
        && !script.split(is_marker).any(|before| before.ends_with(['\\', '$']))
}

/// Passes secrets to commands through a service's variables.
struct Shell<'s> {
    env: &'s mut Vec<Variable>,
    secrets: &'s SecretTable,
    line: usize,
    /// Whether a command got a shell that it did not have.
    is_added: bool,
}

impl Shell<'_> {
    fn protect(&mut self, words: &[String]) -> Vec<String> {
        if script_at(words).is_some() || !words.iter().any(|word| word.contains(is_marker)) {
            let word = |(at, word): (usize, &String)| {
                if !word.contains(is_marker) || has_simple_quoting(word) {
                    return literal(&self.script(word));
                }
                // A second shell gets the script with the values in its text, as under Compose. Unlike `eval`, it
                // still becomes the script's last command, which so gets the stop signal.
                let shell = words[at - 2..=at].iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
                literal(&self.script(&format!(r#"exec {shell} "$0" "$@""#)))
            };
            return words.iter().enumerate().map(word).collect();
        }
        self.is_added = true;
        let is_plain =
            |char: char| char.is_ascii_alphanumeric() || is_marker(char) || "-_./:=,@%+".contains(char);
        let quote = |word: &String| match !word.is_empty() && word.chars().all(is_plain) {
            true => word.clone(),
            false => quoted(word),
        };
        let line = format!("exec {}", words.iter().map(quote).collect::<Vec<_>>().join(" "));
        vec!["sh".to_owned(), "-c".to_owned(), literal(&self.script(&line))]
    }

    /// Replaces each marker by a variable that the shell expands, whichever quotes it is in.
    fn script(&mut self, text: &str) -> String {
        let (mut script, mut quote, mut is_escaped) = (String::new(), None, false);
        for char in text.chars() {
            match (char, quote) {
                _ if is_marker(char) => {
                    // With `?`, a command fails if it has cleared the variable. It would run without a password.
                    let name = self.variable(char) + "?";
                    script += &match quote {
                        None => format!("\"${{{name}}}\""),
                        Some('"') => format!("${{{name}}}"),
                        Some(_) => format!("'\"${{{name}}}\"'"),
                    };
                    continue;
                }
                _ if is_escaped => {}
                ('"' | '\'', None) => quote = Some(char),
                (_, Some(open)) if char == open => quote = None,
                _ => {}
            }
            is_escaped = !is_escaped && char == '\\' && quote != Some('\'');
            script.push(char);
        }
        script
    }

    /// The variable that holds a secret. Adds one if the service has none: a script may change its own variables.
    fn variable(&mut self, marker: char) -> String {
        let value = Setting::Text(marker.to_string());
        if let Some(known) = self.env.iter().find(|known| {
            known.value == value && known.name.starts_with("SECRET_") && is_variable(&known.name)
        }) {
            return known.name.clone();
        }
        let secret = self.secrets.get(marker).map_or("", |secret| &secret.name);
        let mut name = format!("SECRET_{}", secret.to_uppercase().replace(['-', '.'], "_"));
        while self.env.iter().any(|known| known.name == name) {
            name.push('_');
        }
        self.env.push(Variable { name: name.clone(), line: self.line, value });
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_without_a_shell() {
        assert_eq!(
            split("a  'b \\c' \"d\\\"\" '' e\\ f $G *\n").unwrap(),
            ["a", "b \\c", "d\"", "", "e f", "$G", "*"]
        );
        assert_eq!(split("echo 'open"), None);
    }
}
