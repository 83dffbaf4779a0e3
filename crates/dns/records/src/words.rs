//! The words of zone files and of records' values: quotes, escapes, comments and parentheses (RFC 1035, section 5.1).
//!
//! hickory's parser computes `\DDD` wrongly, and takes neither quotes within parentheses nor `_` within a name.

/// A record or a directive.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Where it begins, from 1.
    pub line: usize,
    /// Whether it begins with white space, and so has the name of the one before.
    pub is_indented: bool,
    /// As they were written, with quotes and escapes.
    pub words: Vec<String>,
}

/// Splits a text into its entries. The error has the line.
pub(crate) fn entries(text: &str) -> Result<Vec<Entry>, (usize, &'static str)> {
    let (mut all, mut entry, mut depth) = (Vec::new(), Entry::default(), 0);
    for (text, line) in atoll_os::text::lines(text).zip(1..) {
        if depth == 0 {
            entry = Entry { line, is_indented: text.starts_with(char::is_whitespace), words: Vec::new() };
        }
        split(text, &mut entry.words, &mut depth).map_err(|why| (line, why))?;
        if depth == 0 && !entry.words.is_empty() {
            all.push(std::mem::take(&mut entry));
        }
    }
    if depth == 0 { Ok(all) } else { Err((entry.line, "a `(` is not closed")) }
}

/// Adds the words of a line. `depth` counts the open parentheses.
fn split(line: &str, words: &mut Vec<String>, depth: &mut usize) -> Result<(), &'static str> {
    let (mut word, mut is_quoted, mut chars) = (String::new(), false, line.chars());
    let mut end =
        |word: &mut String| words.extend(Some(std::mem::take(word)).filter(|word| !word.is_empty()));
    while let Some(char) = chars.next() {
        match char {
            '\\' => word.extend([char, chars.next().ok_or("the line ends with a backslash")?]),
            '"' => {
                word.push(char);
                is_quoted = !is_quoted;
                if !is_quoted && word.starts_with('"') {
                    end(&mut word);
                }
            }
            _ if is_quoted => word.push(char),
            ';' => break,
            '(' | ')' => {
                end(&mut word);
                *depth =
                    depth.checked_add_signed(if char == '(' { 1 } else { -1 }).ok_or("a `)` has no `(`")?;
            }
            '“' | '”' | '„' => return Err("it has typographic quotes: write `\"`"),
            _ if char.is_whitespace() => end(&mut word),
            _ => word.push(char),
        }
    }
    end(&mut word);
    if is_quoted { Err("a quote is not closed") } else { Ok(()) }
}

/// The bytes that a word stands for.
pub(crate) fn unescape(word: &str) -> Result<Vec<u8>, String> {
    let (mut bytes, mut rest) = (Vec::new(), word.as_bytes());
    loop {
        let byte;
        (byte, rest) = match rest {
            [] => return Ok(bytes),
            [b'\\', b'0'..=b'9', ..] => {
                let digits = rest.get(1..4).and_then(|digits| str::from_utf8(digits).ok());
                let byte = digits.and_then(|digits| digits.parse::<u8>().ok());
                (Some(byte.ok_or("an escape has three decimal digits, from `\\000` to `\\255`")?), &rest[4..])
            }
            [b'\\', byte, rest @ ..] => (Some(*byte), rest),
            [b'"', rest @ ..] => (None, rest),
            [byte, rest @ ..] => (Some(*byte), rest),
        };
        bytes.extend(byte);
    }
}

/// Writes bytes as a word in quotes. Only what is no text becomes `\DDD`, which older name servers misread.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut word = String::from('"');
    let decimal = |byte: &u8| format!("\\{byte:03}");
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '"' | '\\' => word.extend(['\\', char]),
                _ if char.is_control() => word.extend(char.to_string().as_bytes().iter().map(decimal)),
                _ => word.push(char),
            }
        }
        word.extend(chunk.invalid().iter().map(decimal));
    }
    word + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_bytes_come_back(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let read = entries(&format!("{} ; a comment", quote(&bytes))).unwrap();
            prop_assert_eq!(read[0].words.len(), 1);
            prop_assert_eq!(unescape(&read[0].words[0]).unwrap(), bytes);
        }

        #[test]
        fn a_fault_is_in_a_line_of_the_text(text in "[a0-3\"\\\\;() \né]{0,20}") {
            match entries(&text) {
                Ok(all) => all.iter().flat_map(|entry| &entry.words).for_each(|word| drop(unescape(word))),
                Err((line, _)) => prop_assert!((1..=text.lines().count()).contains(&line)),
            }
        }
    }
}
