//! Reads a dotenv file. No error repeats any of its text.
//!
//! `dotenvy` parses names and quoted values, one entry at a time, so that errors have a line. It never sees a `$` that
//! it would replace from this process's environment. Nor does it see unquoted values, which it reads as a shell would:
//! other dotenv parsers keep their spaces, quotes and backslashes.

use atoll_model::SecretName;
use atoll_os::text;
use std::collections::HashMap;

/// Takes the place of `$` for `dotenvy`. Files that contain it are refused.
const DOLLAR: char = '\0';
/// Maximum bytes that the references of one file insert: each line could double the previous one.
const EXPANSION_BYTES_MAX: usize = 1 << 20;

/// One `NAME=value`.
#[allow(missing_debug_implementations, reason = "it would show the value")]
pub struct Entry {
    /// Where it begins, from 1.
    pub line: usize,
    pub name: SecretName,
    pub value: String,
    /// Whether it has a `$NAME` that some programs would expand.
    pub looks_like_variable: bool,
}

/// A syntax error in a dotenv file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DotenvError {
    #[error("expected NAME=value, with a name of at most 64 letters, digits, `_` and `.`")]
    Name,
    #[error("the line has a NUL character; set a binary value with `atoll secrets set NAME < FILE`")]
    Nul,
    #[error("the value's quote is not closed")]
    Unclosed,
    #[error("only a comment can follow the value's closing quote")]
    AfterQuote,
    #[error("the value has an unknown escape; in double quotes there are \\n, \\\", \\$ and \\\\")]
    Escape,
    #[error("backticks are not quotes here; put the value in single or double quotes")]
    Backtick,
    #[error(
        "`${{…}}` must name an earlier line: write the value out, or put it in single quotes to keep the text"
    )]
    Reference,
    #[error("the file's references expand to more than 1 MiB")]
    ExpansionLimit,
}

/// The values of the earlier lines.
#[derive(Default)]
struct Scope {
    values: HashMap<String, String>,
    expansion_bytes: usize,
}

impl Scope {
    /// Replaces `${NAME}` and `${NAME:-default}` in a value that has [`DOLLAR`] for each unescaped `$`.
    fn expand(&mut self, template: &str) -> Result<String, DotenvError> {
        let mut parts = template.split(DOLLAR);
        let mut result = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let Some(braced) = part.strip_prefix('{') else {
                result.extend(["$", part]);
                continue;
            };
            let (reference, rest) = braced.split_once('}').ok_or(DotenvError::Reference)?;
            let lookup = |name: &str| self.values.get(name).map(String::as_str);
            let value = match reference.split_once(":-") {
                Some((name, default)) => {
                    lookup(name).map(|value| if value.is_empty() { default } else { value })
                }
                None => lookup(reference),
            };
            // A default is no answer for an unknown name: its author may have meant a password in the environment.
            let value = value.ok_or(DotenvError::Reference)?;
            result.extend([value, rest]);
            self.expansion_bytes += value.len();
            if self.expansion_bytes > EXPANSION_BYTES_MAX {
                return Err(DotenvError::ExpansionLimit);
            }
        }
        Ok(result)
    }
}

/// Returns the entries in the order of the file.
///
/// # Errors
/// The first error, with its line.
pub fn parse(file: &str) -> Result<Vec<Entry>, (usize, DotenvError)> {
    if let Some(index) = text::lines(file).position(|line| line.contains(DOLLAR)) {
        return Err((index + 1, DotenvError::Nul));
    }
    let (mut lines, mut entries, mut scope) = (text::lines(file).zip(1..), Vec::new(), Scope::default());
    while let Some((first, line)) = lines.next() {
        let first = first.trim_start();
        if !first.is_empty() && !first.starts_with('#') {
            let following = lines.by_ref().map(|(text, _)| text);
            entries.push(entry(line, first, following, &mut scope).map_err(|error| (line, error))?);
        }
    }
    Ok(entries)
}

fn entry<'t>(
    line: usize,
    first: &'t str,
    following: impl Iterator<Item = &'t str>,
    scope: &mut Scope,
) -> Result<Entry, DotenvError> {
    let (head, rest) = first.split_once('=').ok_or(DotenvError::Name)?;
    let name: SecretName =
        pair(&format!("{head}=")).and_then(|(name, _)| name.parse().ok()).ok_or(DotenvError::Name)?;
    let template = match rest.trim_start().chars().next() {
        Some('`') => return Err(DotenvError::Backtick),
        Some(quote @ ('"' | '\'')) => {
            let written = quoted(quote, rest.trim_start(), following)?;
            let (_, value) = pair(&format!("A={written}")).ok_or(DotenvError::Escape)?;
            if quote == '"' { value } else { value.replace(DOLLAR, "$") }
        }
        _ => {
            let comment = [" #", "\t#"].into_iter().filter_map(|start| rest.find(start)).min();
            let value = comment.map_or(rest, |at| rest.split_at(at).0).trim();
            value.replace('$', DOLLAR.encode_utf8(&mut [0; 1]))
        }
    };
    let value = scope.expand(&template)?;
    scope.values.insert(name.to_string(), value.clone());
    let mut after_dollars = template.split(DOLLAR).skip(1);
    let looks_like_variable =
        after_dollars.any(|after| after.starts_with(|char: char| char.is_ascii_alphabetic() || char == '_'));
    Ok(Entry { line, name, value, looks_like_variable })
}

fn pair(text: &str) -> Option<(String, String)> {
    dotenvy::from_read_iter(text.as_bytes()).next()?.ok()
}

/// Collects a value from its opening to its closing quote, with [`DOLLAR`] for each `$` that is not escaped.
fn quoted<'t>(
    quote: char,
    first: &'t str,
    following: impl Iterator<Item = &'t str>,
) -> Result<String, DotenvError> {
    let mut written = String::from(quote);
    for line in std::iter::once(first.strip_prefix(quote).unwrap_or(first)).chain(following) {
        let mut chars = line.chars();
        while let Some(char) = chars.next() {
            written.push(if char == '$' { DOLLAR } else { char });
            if char == '\\' && quote == '"' {
                written.extend(chars.next());
            } else if char == quote {
                let after = chars.as_str().trim_start();
                let is_last = after.is_empty() || after.starts_with('#');
                return is_last.then_some(written).ok_or(DotenvError::AfterQuote);
            }
        }
        written.push('\n');
    }
    Err(DotenvError::Unclosed)
}

/// Whether a variable names an SQL database or a Redis on a developer's machine, in a file or in a container.
#[must_use]
pub fn is_development_database(name: &str, value: &str) -> bool {
    let is_local = |host: &str| ["127.0.0.1", "0.0.0.0"].contains(&host) || !host.contains('.');
    let is_of_database =
        ["DB", "DATABASE", "PG", "POSTGRES", "MYSQL", "REDIS"].iter().any(|word| name.contains(word));
    let Some((scheme, rest)) = value.split_once(':').filter(|_| !name.contains("HOST")) else {
        return is_of_database && name.contains("HOST") && !name.contains("MONGO") && is_local(value);
    };
    let authority = rest.trim_start_matches('/').split(['/', '?']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().and_then(|address| address.split(':').next()).unwrap_or_default();
    match scheme.split('+').next().unwrap_or_default() {
        "sqlite" | "sqlite3" | "file" => is_of_database,
        "postgres" | "postgresql" | "mysql" | "redis" => is_local(host),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_for_development_is_a_file_or_has_a_local_name() {
        for (name, value, expected) in [
            ("DATABASE_URL", "postgresql+asyncpg://a:b.c@localhost:5432/d.e", true),
            ("DATABASE_URL", "file:./dev.db", true),
            ("DB_HOST", "postgres", true),
            ("DB_HOST", "db.example.com", false),
            ("DATABASE_URL", "mysql://a:b@10.0.0.7/c", false),
            ("SMTP_HOST", "localhost", false),
        ] {
            assert_eq!(is_development_database(name, value), expected, "{value}");
        }
    }

    #[test]
    fn the_usual_forms_are_read() {
        for (file, value) in [
            ("A=b", "b"),
            ("\u{feff}# comment\r\n\r\nexport A = b c  # it's a comment\r\n", "b c"),
            ("A=", ""),
            ("A= # comment", ""),
            ("A=b#c=d", "b#c=d"),
            (r#"A={"it's":"C:\x"}"#, r#"{"it's":"C:\x"}"#),
            (r#"A="a\n\"b\" \\ \${C} # ü" # comment"#, "a\n\"b\" \\ ${C} # ü"),
            (r"A='${PATH} \n'", r"${PATH} \n"),
            ("A=\"one\r\n\r\n# two\r\nB=three\"\r\n", "one\n\n# two\nB=three"),
            ("A='one\ntwo\n'", "one\ntwo\n"),
        ] {
            let entries = parse(file).unwrap();
            let read: Vec<_> = entries.iter().map(|entry| (entry.name.as_str(), &*entry.value)).collect();
            assert_eq!(read, [("A", value)], "{file}");
        }
    }

    #[test]
    fn the_environment_is_never_read() {
        let entries = parse("A=$PATH\nB=\"$PATH\"\nC='$PATH'\nD=\"\\$PATH\"").unwrap();
        assert!(entries.iter().all(|entry| entry.value == "$PATH"));
        let noted: Vec<bool> = entries.iter().map(|entry| entry.looks_like_variable).collect();
        assert_eq!(noted, [true, true, false, false]);
    }

    #[test]
    fn references_get_the_values_of_earlier_lines() {
        let entries = parse("A='${B}'\nB=\nC=\"<${A}> ${B:-b}${B}\"\nA=${A:-a}$").unwrap();
        assert_eq!([&entries[2].value, &entries[3].value], ["<${B}> b", "${B}$"]);
        let doubling = format!("A=a\n{}", "A=${A}${A}\n".repeat(64));
        assert_eq!(parse(&doubling).err(), Some((21, DotenvError::ExpansionLimit)));
    }

    #[test]
    fn errors_have_their_line() {
        for (line, error) in [
            ("hunter2", DotenvError::Name),
            ("a b=c", DotenvError::Name),
            ("#\0", DotenvError::Nul),
            ("B=\"c\nC=d", DotenvError::Unclosed),
            ("B='c' d", DotenvError::AfterQuote),
            (r#"B="\q""#, DotenvError::Escape),
            ("B=`c`", DotenvError::Backtick),
            ("B=${PATH}", DotenvError::Reference),
            ("B=\"${PATH:-a}\"", DotenvError::Reference),
        ] {
            assert_eq!(parse(&format!("A='1\n2'\n\n{line}\n")).err(), Some((4, error)), "{line}");
        }
    }
}
