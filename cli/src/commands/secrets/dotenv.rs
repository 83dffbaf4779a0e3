//! Reads a dotenv file. No error repeats any of its text.
//!
//! `dotenvy` parses names and quoted values, one entry at a time, so that errors have a line. It never sees a `$` that
//! it would replace from this process's environment. Nor does it see unquoted values, which it reads as a shell would:
//! other dotenv parsers keep their spaces, quotes and backslashes.

use atoll_model::SecretName;
use atoll_os::text;

/// Takes the place of `$` for `dotenvy`. Files that contain it are refused.
const DOLLAR: char = '\0';

/// One `NAME=value`.
pub(super) struct Entry {
    /// Where it begins, from 1.
    pub line: usize,
    pub name: SecretName,
    pub value: String,
    /// Whether it has a `$NAME` that some programs would expand.
    pub looks_like_variable: bool,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DotenvError {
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
    #[error("`${{…}}` is not expanded: write the value out, or put it in single quotes to keep the text")]
    Reference,
}

/// Returns the entries in the order of the file, or the first error with its line.
pub(super) fn parse(file: &str) -> Result<Vec<Entry>, (usize, DotenvError)> {
    if let Some(index) = text::lines(file).position(|line| line.contains(DOLLAR)) {
        return Err((index + 1, DotenvError::Nul));
    }
    let (mut lines, mut entries) = (text::lines(file).zip(1..), Vec::new());
    while let Some((first, line)) = lines.next() {
        let first = first.trim_start();
        if !first.is_empty() && !first.starts_with('#') {
            let following = lines.by_ref().map(|(text, _)| text);
            entries.push(entry(line, first, following).map_err(|error| (line, error))?);
        }
    }
    Ok(entries)
}

fn entry<'t>(
    line: usize,
    first: &'t str,
    following: impl Iterator<Item = &'t str>,
) -> Result<Entry, DotenvError> {
    let (head, rest) = first.split_once('=').ok_or(DotenvError::Name)?;
    let name = pair(&format!("{head}=")).and_then(|(name, _)| name.parse().ok()).ok_or(DotenvError::Name)?;
    let (value, expandable) = match rest.trim_start().chars().next() {
        Some('`') => return Err(DotenvError::Backtick),
        Some(quote @ ('"' | '\'')) => {
            let written = quoted(quote, rest.trim_start(), following)?;
            let (_, value) = pair(&format!("A={written}")).ok_or(DotenvError::Escape)?;
            (value.replace(DOLLAR, "$"), if quote == '"' { written } else { String::new() })
        }
        _ => {
            let comment = [" #", "\t#"].into_iter().filter_map(|start| rest.find(start)).min();
            let value = comment.map_or(rest, |at| rest.split_at(at).0).trim();
            (value.to_owned(), value.replace('$', DOLLAR.encode_utf8(&mut [0; 1])))
        }
    };
    let mut after_dollars = expandable.split(DOLLAR).skip(1);
    if after_dollars.clone().any(|after| after.starts_with('{')) {
        return Err(DotenvError::Reference);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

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
    fn errors_have_their_line() {
        for (line, error) in [
            ("hunter2", DotenvError::Name),
            ("a b=c", DotenvError::Name),
            ("#\0", DotenvError::Nul),
            ("B=\"c\nC=d", DotenvError::Unclosed),
            ("B='c' d", DotenvError::AfterQuote),
            (r#"B="\q""#, DotenvError::Escape),
            ("B=`c`", DotenvError::Backtick),
            ("B=${A}", DotenvError::Reference),
            ("B=\"${A}\"", DotenvError::Reference),
        ] {
            assert_eq!(parse(&format!("A='1\n2'\n\n{line}\n")).err(), Some((4, error)), "{line}");
        }
    }
}
