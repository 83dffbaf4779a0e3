//! Turns command lines of other platforms into `run`: a list of words in which `$NAME` is a variable and `$$` a dollar.

use atoll_model::variable::is_variable;

/// A command as a manifest's `run`, with the variables that were set in front of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Command {
    /// The leading `NAME=value` assignments.
    pub env: Vec<(String, String)>,
    /// The program and its arguments.
    pub run: Vec<String>,
}

/// Escapes text that is not to be expanded.
#[must_use]
pub fn literal(word: &str) -> String {
    word.replace('$', "$$")
}

/// A command that is a list of words, which no shell reads.
pub(crate) fn of_words<'a>(words: impl IntoIterator<Item = &'a str>) -> Command {
    Command { env: Vec::new(), run: words.into_iter().map(literal).collect() }
}

/// A command line as in a shell. It gets a shell only if it needs one: without it, signals reach the program itself.
#[must_use]
pub fn of_line(line: &str) -> Command {
    let mut command = of_arguments(line);
    if command.run.first().is_some_and(|program| program == "exec") {
        // Only a shell has `exec`. Without one, there is nothing to replace; its options are left to a shell.
        match command.run.get(1) {
            Some(program) if !program.starts_with('-') => _ = command.run.remove(0),
            _ => return in_shell(line.trim()),
        }
    }
    command
}

fn in_shell(line: &str) -> Command {
    Command { env: Vec::new(), run: vec!["sh".into(), "-c".into(), literal(line)] }
}

/// A line that may follow an entrypoint, where `exec` is a word like others: `bundle` `exec rails s`.
pub(crate) fn of_arguments(line: &str) -> Command {
    let line = line.trim();
    let Some(mut words) = split(line).filter(|words| !words.is_empty()) else {
        return in_shell(line);
    };
    let is_program = |word: &Word| assignment(&word.text).is_none() || word.quoted_first;
    let program = words.iter().position(is_program).unwrap_or(words.len());
    let run: Vec<String> = words.split_off(program).into_iter().map(|word| word.text).collect();
    let env = words
        .iter()
        .filter_map(|word| assignment(&word.text))
        .map(|(k, v)| (k.to_owned(), v.replace("$$", "$")));
    let env: Vec<(String, String)> = env.collect();
    // Variables in values are for a shell: `env` holds plain text.
    let has_variable = words.iter().any(|word| word.has_variable);
    if run.is_empty() || run[0].is_empty() || has_variable {
        return in_shell(line);
    }
    Command { env, run }
}

/// `NAME=VALUE`.
pub(crate) fn assignment(word: &str) -> Option<(&str, &str)> {
    let (name, value) = word.split_once('=')?;
    is_variable(name).then_some((name, value))
}

#[derive(Debug, Default)]
struct Word {
    /// In the manifest's syntax.
    text: String,
    has_variable: bool,
    /// Begins with a quote or an escape.
    quoted_first: bool,
}

/// Splits a line into words. `None` if only a shell can read it: it has operators, patterns, or variables other than
/// `$PORT`, whose values a shell would split.
fn split(line: &str) -> Option<Vec<Word>> {
    let mut words = Vec::new();
    let mut word: Option<Word> = None;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        if c.is_whitespace() {
            if c == '\n' && chars.peek().is_some() {
                return None;
            }
            words.extend(word.take());
            continue;
        }
        let begins = word.is_none();
        let current = word.get_or_insert_default();
        match c {
            '\'' | '"' => {
                current.quoted_first |= begins;
                loop {
                    match chars.next()? {
                        end if end == c => break,
                        '\\' if c == '"' => match chars.next()? {
                            escaped @ ('"' | '\\' | '`') => current.text.push(escaped),
                            '$' => current.text.push_str("$$"),
                            '\n' => {}
                            other => current.text.extend(['\\', other]),
                        },
                        '$' if c == '"' => port(&mut chars, current)?,
                        '$' => current.text.push_str("$$"),
                        '`' if c == '"' => return None,
                        other => current.text.push(other),
                    }
                }
            }
            '\\' => {
                current.quoted_first |= begins;
                match chars.next()? {
                    '$' => current.text.push_str("$$"),
                    '\n' => {}
                    other => current.text.push(other),
                }
            }
            '$' => port(&mut chars, current)?,
            '|' | '&' | ';' | '<' | '>' | '(' | ')' | '`' | '*' | '?' | '!' => return None,
            '[' | '{' if !matches!(chars.peek(), Some(':')) => return None,
            '~' | '#' if begins => return None,
            other => current.text.push(other),
        }
    }
    words.extend(word);
    Some(words)
}

/// Reads the rest of `$PORT` or `${PORT}`, also with a default as in `${PORT:-8000}`: Atoll always sets it.
fn port(chars: &mut std::iter::Peekable<std::str::Chars<'_>>, word: &mut Word) -> Option<()> {
    let mut name = String::new();
    if chars.next_if_eq(&'{').is_some() {
        loop {
            match chars.next()? {
                '}' => break,
                c => name.push(c),
            }
        }
        let end = name.find([':', '-']).unwrap_or(name.len());
        let default = &name[end..];
        if !(default.is_empty() || default.trim_start_matches(':').starts_with('-')) {
            return None;
        }
        name.truncate(end);
    } else {
        while let Some(c) = chars.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
            name.push(c);
        }
    }
    if name != "PORT" {
        return None;
    }
    word.has_variable = true;
    let continues = chars.peek().is_some_and(|c| c.is_ascii_alphanumeric() || *c == '_');
    word.text.push_str(if continues { "${PORT}" } else { "$PORT" });
    Some(())
}

/// The same command, started in a folder below the manifest's. `run` can't do that without a shell.
#[must_use]
pub fn in_folder(run: &[String], folder: &str) -> Vec<String> {
    let folder = for_shell(&literal(folder));
    let line = match run {
        [shell, flag, line] if shell == "sh" && flag == "-c" => format!("cd {folder} && {line}"),
        run => format!("cd {folder} && exec {}", shell_line(run)),
    };
    vec!["sh".to_owned(), "-c".to_owned(), line]
}

/// A `run` as one command of a line for `sh -c`.
#[must_use]
pub fn shell_line(run: &[String]) -> String {
    match run {
        [shell, flag, line] if shell == "sh" && flag == "-c" => format!("({line}\n)"),
        run => run.iter().map(|word| for_shell(word)).collect::<Vec<_>>().join(" "),
    }
}

/// Quotes a word of `run` for a shell. Atoll replaces variables before the shell reads the line; a `$$` becomes a `$`,
/// which is to stay one.
fn for_shell(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+$".contains(c);
    let is_plain = !word.is_empty() && word.chars().all(plain) && !word.contains("$$");
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Whether a word of `run` refers to the instance's port, directly or in a shell.
pub(crate) fn uses_port(run: &[String]) -> bool {
    run.iter().any(|word| word.contains("$PORT") || word.contains("${PORT"))
}

/// Replaces a fixed port to listen on by `$PORT`. Returns whether it was there.
pub(crate) fn free_port(run: &mut [String], port: &str) -> bool {
    let in_shell = matches!(run, [shell, flag, _] if shell.ends_with("sh") && flag.starts_with('-') && flag.ends_with('c'));
    let mut found = false;
    for (at, word) in run.iter_mut().enumerate().skip(1) {
        let variable = if in_shell && at == 2 { "$$PORT" } else { "$PORT" };
        let mut text = String::new();
        let is_end = |c: char| c.is_whitespace() || matches!(c, '=' | '\'' | '"' | ',' | ';');
        for piece in word.split_inclusive(is_end) {
            let (body, end) = match piece.chars().next_back().filter(|c| is_end(*c)) {
                Some(end) => piece.split_at(piece.len() - end.len_utf8()),
                None => (piece, ""),
            };
            match body.strip_suffix(port).filter(|host| is_own_address(host)) {
                Some(host) => {
                    found = true;
                    text.extend([host, variable, end]);
                }
                None => text.push_str(piece),
            }
        }
        *word = text;
    }
    found
}

/// What stands before the port in an address to listen on.
fn is_own_address(before: &str) -> bool {
    let before = before.strip_prefix("http://").or_else(|| before.strip_prefix("tcp://")).unwrap_or(before);
    matches!(
        before,
        "" | "-p" | ":" | "*:" | "+:" | "0.0.0.0:" | "127.0.0.1:" | "localhost:" | "[::]:" | "[::1]:" | ":::"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simple_line_needs_no_shell() {
        for (line, run) in [
            ("node server.js", &["node", "server.js"][..]),
            ("gunicorn app:app --bind 0.0.0.0:$PORT", &["gunicorn", "app:app", "--bind", "0.0.0.0:$PORT"]),
            ("x \"a b\" 'c $d' e\\ f ${PORT:-80}0", &["x", "a b", "c $$d", "e f", "${PORT}0"]),
            ("a && b $PORT", &["sh", "-c", "a && b $$PORT"]),
            ("java $JAVA_OPTS -jar a.jar", &["sh", "-c", "java $$JAVA_OPTS -jar a.jar"]),
            ("rails s -b [::] -p 80", &["rails", "s", "-b", "[::]", "-p", "80"]),
            ("echo 'open", &["sh", "-c", "echo 'open"]),
            ("A=$PORT x", &["sh", "-c", "A=$$PORT x"]),
            ("exec gunicorn --bind :$PORT main:app", &["gunicorn", "--bind", ":$PORT", "main:app"]),
            ("A=1 exec java -jar a.jar", &["java", "-jar", "a.jar"]),
            ("exec -a x y", &["sh", "-c", "exec -a x y"]),
            ("bundle exec rails s", &["bundle", "exec", "rails", "s"]),
        ] {
            assert_eq!(of_line(line).run, run, "{line}");
        }
        let with_env = of_line("NODE_ENV=production A='1 $' node x=1");
        assert_eq!(with_env.run, ["node", "x=1"]);
        assert_eq!(with_env.env, [("NODE_ENV".into(), "production".into()), ("A".into(), "1 $".into())]);
    }

    #[test]
    fn a_command_starts_in_another_folder() {
        for (line, run) in [
            ("./a --port $PORT 'x y' '$B'", "cd api && exec ./a --port $PORT 'x y' '$$B'"),
            ("./a && ./b", "cd api && ./a && ./b"),
        ] {
            assert_eq!(in_folder(&of_line(line).run, "api"), ["sh", "-c", run]);
        }
        assert_eq!(in_folder(&["a".to_owned()], "it's $5")[2], r"cd 'it'\''s $$5' && exec a");
    }

    #[test]
    fn a_fixed_port_gives_way() {
        for (line, run) in [
            ("x -p 3000 --port=3000 0.0.0.0:3000", "x -p $PORT --port=$PORT 0.0.0.0:$PORT"),
            ("x --api http://api:3000 --max 13000", "x --api http://api:3000 --max 13000"),
            ("x 3000 && y", "sh -c x $$PORT && y"),
        ] {
            let mut words = of_line(line).run;
            free_port(&mut words, "3000");
            assert_eq!(words.join(" "), run);
        }
    }
}
