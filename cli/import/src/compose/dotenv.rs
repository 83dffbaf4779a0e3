//! Reads `.env` and the files of `env_file`, in Compose's dialect. No error repeats any of their text.

use super::variables::{Place, Variables};
use crate::ImportError;
use crate::notes::Notes;

/// One `NAME=value`.
pub(super) struct Assignment {
    pub(super) line: usize,
    pub(super) name: String,
    /// With markers. `None` for a name alone, which takes the environment's value.
    pub(super) value: Option<String>,
}

/// Reads a file whose lines are numbered after `offset`. A raw one has no quotes, comments after values or variables.
pub(super) fn read(
    text: &str,
    offset: usize,
    is_raw: bool,
    variables: &mut Variables<'_>,
    notes: &mut Notes,
) -> Result<Vec<Assignment>, ImportError> {
    let (mut lines, mut all) = (text.lines().flat_map(|line| line.split('\r')).zip(offset + 1..), Vec::new());
    while let Some((first, line)) = lines.next() {
        let first = first.trim_start();
        if first.is_empty() || first.starts_with('#') {
            continue;
        }
        let first = first.strip_prefix("export ").unwrap_or(first);
        let (name, rest) =
            first.split_once(['=', ':']).map_or((first, None), |(name, rest)| (name, Some(rest)));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|char| char.is_ascii_alphanumeric() || "_.-[]".contains(char))
        {
            return Err(ImportError::new(
                line,
                "expected NAME=value, with a name of letters, digits and `_`",
            ));
        }
        let template = match rest {
            None => None,
            Some(rest) if is_raw => Some(rest.replace('$', "$$")),
            Some(rest) => Some(
                template(rest, lines.by_ref().map(|(text, _)| text))
                    .ok_or_else(|| ImportError::new(line, "the value's quote is not closed"))?,
            ),
        };
        let place = Place { line, key: name, takes_secrets: true };
        let value = template.map(|text| variables.expand(&text, place, notes)).transpose()?;
        variables.local.extend(value.clone().map(|value| (name.to_owned(), value)));
        all.push(Assignment { line, name: name.to_owned(), value });
    }
    variables.local.clear();
    Ok(all)
}

/// Removes the quotes, escapes and comment of a value. The result is ready for interpolation.
fn template<'t>(rest: &'t str, following: impl Iterator<Item = &'t str>) -> Option<String> {
    let Some(quote) = rest.trim_start().chars().next().filter(|char| ['"', '\''].contains(char)) else {
        return Some(rest.split(" #").next().unwrap_or_default().trim().to_owned());
    };
    let mut value = String::new();
    for line in std::iter::once(rest.trim_start().strip_prefix(quote)?).chain(following) {
        let mut chars = line.chars().peekable();
        while let Some(char) = chars.next() {
            match (char, quote) {
                _ if char == quote => return Some(value),
                ('\\', _) if chars.next_if_eq(&quote).is_some() => value.push(quote),
                ('$', '\'') => value.push_str("$$"),
                ('\\', '"') => value.push_str(match chars.next_if(|next| "nrt\\$".contains(*next)) {
                    Some('n') => "\n",
                    Some('r') => "\r",
                    Some('t') => "\t",
                    Some('$') => "$$",
                    _ => "\\",
                }),
                _ => value.push(char),
            }
        }
        value.push('\n');
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Files;

    fn last(text: &str) -> Result<Option<String>, usize> {
        let all = read(text, 0, false, &mut Variables::new(&Files(&[]), None), &mut Notes::default());
        all.map(|mut all| all.pop().unwrap().value).map_err(|error| error.line)
    }

    #[test]
    fn the_forms_of_compose_are_read() {
        for (text, value) in [
            ("# note\r\nexport A = b c # note\r\n", "b c"),
            ("A: b#c=d", "b#c=d"),
            ("A=1\nB=${A}2$A", "121"),
            ("A=1\nB='$A \\n \\''", "$A \\n '"),
            ("A=1\nB=\"$A\\n\\$A \\\"\n2\" # note", "1\n$A \"\n2"),
        ] {
            assert_eq!(last(text), Ok(Some(value.to_owned())), "{text}");
        }
        assert_eq!((last("A"), last("A=1\nB='c"), last("\n\na b=c")), (Ok(None), Err(2), Err(3)));
    }
}
