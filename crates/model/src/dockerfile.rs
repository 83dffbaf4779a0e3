//! Splits a Dockerfile into instructions, by the rules of BuildKit's parser.

/// One instruction, or a comment or an empty line, which have no keyword.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Instruction {
    /// Its first line, from 1.
    pub line: usize,
    /// Its lines as they were written.
    pub source: String,
    /// In upper case.
    pub keyword: String,
    /// The options before its arguments, such as `--from=build`.
    pub flags: Vec<String>,
    /// The text after the flags, on one line.
    pub arguments: String,
    pub heredocs: Vec<Heredoc>,
}

/// A here-document of an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// The word that ends it.
    pub delimiter: String,
    /// Whether variables in its body stay as they are.
    pub is_quoted: bool,
    /// Without the tabs that `<<-` removes.
    pub body: String,
}

impl Instruction {
    /// The arguments of the JSON form.
    #[must_use]
    pub fn json_arguments(&self) -> Option<Vec<String>> {
        serde_json::from_str(&self.arguments).ok()
    }

    /// The arguments and their heredocs, as a shell reads them.
    #[must_use]
    pub fn text_after_flags(&self) -> String {
        let heredocs = self.heredocs.iter().map(|heredoc| format!("{}{}\n", heredoc.body, heredoc.delimiter));
        format!("{}\n{}", self.arguments, heredocs.collect::<String>())
    }
}

/// Returns the instructions, which together have all of the text.
#[must_use]
pub fn parse(text: &str) -> Vec<Instruction> {
    let text = text.trim_start_matches('\u{feff}');
    let escape = escape_character(text);
    let (mut lines, mut instructions) = (text.split_inclusive('\n').zip(1..).peekable(), Vec::new());
    while let Some(&(_, line)) = lines.peek() {
        let mut source = String::new();
        let mut rest = lines.by_ref().map(|(text, _)| text).inspect(|text| source.push_str(text));
        let mut instruction = split(&logical_line(&mut rest, escape));
        if ["RUN", "COPY", "ADD", "ONBUILD"].contains(&instruction.keyword.as_str())
            && instruction.json_arguments().is_none()
        {
            let heredocs = words(&instruction.arguments).filter_map(|word| heredoc(word, &mut rest));
            instruction.heredocs = heredocs.collect();
        }
        instructions.push(Instruction { line, source, ..instruction });
    }
    instructions
}

fn escape_character(text: &str) -> char {
    let mut directives = text.lines().map_while(|line| line.trim().strip_prefix('#')?.split_once('='));
    if directives.any(|(name, value)| name.trim().eq_ignore_ascii_case("escape") && value.trim() == "`") {
        '`'
    } else {
        '\\'
    }
}

fn logical_line<'t>(lines: &mut impl Iterator<Item = &'t str>, escape: char) -> String {
    let mut joined = String::new();
    for line in lines.map(str::trim_end) {
        if line.is_empty() || line.trim_start().starts_with('#') {
            if joined.is_empty() {
                break;
            }
        } else if let Some(part) = line.strip_suffix(escape).filter(|part| !part.ends_with(escape)) {
            joined.push_str(part);
        } else {
            return joined + line;
        }
    }
    joined
}

fn split(line: &str) -> Instruction {
    let (keyword, mut rest) = first_word(line);
    let mut flags = Vec::new();
    while rest.starts_with("--") {
        let (flag, after) = first_word(rest);
        flags.push(flag.to_owned());
        rest = after;
    }
    Instruction {
        keyword: keyword.to_ascii_uppercase(),
        flags,
        arguments: rest.to_owned(),
        ..Instruction::default()
    }
}

/// Splits at white space outside of quotes. The words keep their quotes.
pub fn words(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let word;
        (word, text) = first_word(text);
        (!word.is_empty()).then_some(word)
    })
}

fn first_word(text: &str) -> (&str, &str) {
    let (text, mut quote, mut is_escaped) = (text.trim_start(), None, false);
    let end = text.find(|character: char| {
        match (character, quote) {
            _ if is_escaped => is_escaped = false,
            ('\\', None | Some('"')) => is_escaped = true,
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) => quote = Some(open).filter(|open| *open != character),
            (_, None) => return character.is_whitespace(),
        }
        false
    });
    let (word, rest) = text.split_at(end.unwrap_or(text.len()));
    (word, rest.trim_start())
}

/// A word without its quotes.
#[must_use]
pub fn unquoted(word: &str) -> String {
    word.replace(['"', '\''], "")
}

/// Reads the heredoc that a word such as `<<-"END"` opens. `None` also if it has no end, which the builder reports.
fn heredoc<'t>(word: &str, lines: &mut impl Iterator<Item = &'t str>) -> Option<Heredoc> {
    let name = word.trim_start_matches(|character: char| character.is_ascii_digit()).strip_prefix("<<")?;
    let delimiter = unquoted(name.strip_prefix('-').unwrap_or(name)).replace('\\', "");
    if delimiter.is_empty() || delimiter.contains('<') {
        return None;
    }
    let mut body = String::new();
    for line in lines.map(|line| if name.starts_with('-') { line.trim_start_matches('\t') } else { line }) {
        if line.trim_end_matches(['\r', '\n']) == delimiter {
            return Some(Heredoc { delimiter, is_quoted: name.contains(['"', '\'']), body });
        }
        body.push_str(line);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuations_comments_and_heredocs_belong_to_their_instruction() {
        let text =
            "\u{feff}run --a='b c' \\\r\n# note\r\n\r\n --d cat '<<X' <<-'E'\r\n\tCOPY a b\n\tE\nUSER 1";
        let [run, user] = &parse(text)[..] else { panic!("{:?}", parse(text)) };
        assert_eq!((run.keyword.as_str(), run.flags.join("|").as_str()), ("RUN", "--a='b c'|--d"));
        assert_eq!(run.text_after_flags(), "cat '<<X' <<-'E'\nCOPY a b\nE\n");
        assert_eq!((user.line, user.arguments.as_str()), (7, "1"));
        assert_eq!(parse("# escape=`\nRUN a `\nb\\\nUSER 1")[1].arguments, "a b\\");
    }

    proptest::proptest! {
        #[test]
        fn no_text_is_lost(text in "(RUN |COPY |--a|<<E|E|\\\\|\n|\r\n|#|'|\"| |é){0,40}") {
            let sources: String = parse(&text).into_iter().map(|instruction| instruction.source).collect();
            assert_eq!(sources, text);
        }
    }
}
