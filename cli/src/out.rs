//! Output: data goes to stdout, everything else to stderr. If the reader closes the pipe, writing
//! stops without an error.

mod color;
pub(crate) mod csv;
mod table;
pub(crate) mod terminal;

pub(crate) use color::{Color, Paint, choose as choose_color, for_stderr, for_stdout};
pub(crate) use table::Column;
pub(crate) use terminal::{Keys, hidden_line, size, width_of_stderr};

use serde::Serialize;
use serde_json::Value;
use std::io::{ErrorKind, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

static STDOUT_USED: AtomicBool = AtomicBool::new(false);
static STDOUT_GONE: AtomicBool = AtomicBool::new(false);
/// Why writing to stdout failed, unless the reader closed the pipe. For example, the disk is full.
static STDOUT_FAILED: OnceLock<String> = OnceLock::new();

static WIDE: AtomicBool = AtomicBool::new(false);
/// Whether the user was told about hidden columns.
static SAID_WIDE: AtomicBool = AtomicBool::new(false);

/// Values of `--output`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum OutputArgument {
    /// As wide as the terminal.
    #[default]
    Table,
    /// Every column, at its full width.
    Wide,
    /// For programs.
    Json,
}

/// How data is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Format {
    /// For people.
    #[default]
    Table,
    /// For programs.
    Json,
}

/// Prints one line of data to stdout.
pub(crate) fn data(line: &str) {
    raw(&format!("{line}\n"));
}

/// Prints text unchanged to stdout.
pub(crate) fn raw(text: &str) {
    STDOUT_USED.store(true, Ordering::Relaxed);
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    if let Err(error) = written {
        STDOUT_GONE.store(true, Ordering::Relaxed);
        if error.kind() != ErrorKind::BrokenPipe {
            // Reports the first error only.
            let _told_already = STDOUT_FAILED.set(error.to_string());
        }
    }
}

/// Whether anything was printed to stdout.
pub(crate) fn has_printed() -> bool {
    STDOUT_USED.load(Ordering::Relaxed)
}

/// Returns why writing to stdout failed, if it did.
pub(crate) fn stdout_failure() -> Option<&'static str> {
    STDOUT_FAILED.get().map(String::as_str)
}

/// Whether the reader of stdout has gone, so that following something is useless.
pub(crate) fn stdout_gone() -> bool {
    STDOUT_GONE.load(Ordering::Relaxed)
}

/// Prints a message to stderr. Ignores errors: there is nowhere to report them.
pub(crate) fn note(line: &str) {
    let _ignored = writeln!(std::io::stderr().lock(), "{line}");
}

/// Prints text unchanged to stderr.
pub(crate) fn note_raw(text: &str) {
    let _ignored = write!(std::io::stderr().lock(), "{text}");
}

/// Prints a value as JSON to stdout.
pub(crate) fn json(value: &Value) {
    // A `Value` always serializes, because its keys are strings.
    json_text(&serde_json::to_string_pretty(value).unwrap_or_else(|_| value.to_string()));
}

/// Prints a value as one line of JSON, for streams.
pub(crate) fn json_line(value: &Value) {
    json_text(&value.to_string());
}

/// Prints JSON unchanged into a pipe. On a terminal, escapes characters that could control it.
fn json_text(text: &str) {
    if is_terminal() { data(&json_harmless(text)) } else { data(text) }
}

fn json_harmless(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        // Outside of strings, newlines are the only control characters in JSON.
        if c != '\n' && is_obeyed(c) {
            let mut units = [0; 2];
            c.encode_utf16(&mut units).iter().for_each(|unit| shown.push_str(&format!("\\u{unit:04x}")));
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Text that a program wrote: unchanged in a pipe, [plain] on a terminal.
pub(crate) fn written(text: &str) -> String {
    if is_terminal() { plain(text) } else { text.to_owned() }
}

/// A program's output without its colors (SGR sequences), and otherwise [harmless].
pub(crate) fn plain(text: &str) -> String {
    const CSI: &str = "\x1b[";
    let mut parts = text.split(CSI);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let after_parameters = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';' || c == ':');
        plain.extend(after_parameters.strip_prefix('m').map_or([CSI, part], |rest| ["", rest]));
    }
    harmless(&plain)
}

pub(crate) fn is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Prints a table of objects to stdout, or `empty` to stderr if there are none.
pub(crate) fn table(columns: &[Column], rows: &[Value], empty: &str) {
    if rows.is_empty() {
        note(empty);
        return;
    }
    let (text, gone) = table::layout(columns, rows, look());
    data(&text);
    if !gone.is_empty() && !SAID_WIDE.swap(true, Ordering::Relaxed) {
        let gone = gone.join(", ");
        note(&for_stderr(Paint::Dim, &format!("hidden columns: {gone}; `-o wide` shows them")));
    }
}

/// Formats a table of objects, at most as wide as the terminal. In a pipe, the width is not
/// limited.
pub(crate) fn table_text(columns: &[Column], rows: &[Value]) -> String {
    table::layout(columns, rows, look()).0
}

fn look() -> table::TableStyle {
    table::TableStyle { width: size().map(|(columns, _)| columns).filter(|_| !is_wide()), color: true }
}

/// Applies `--output`.
pub(crate) fn choose_format(shown: OutputArgument) -> Format {
    WIDE.store(shown == OutputArgument::Wide, Ordering::Relaxed);
    if shown == OutputArgument::Json { Format::Json } else { Format::Table }
}

fn is_wide() -> bool {
    WIDE.load(Ordering::Relaxed)
}

/// Shortens an id on a terminal. Every command accepts the short form too.
pub(crate) fn id(text: &str) -> &str {
    if is_terminal() && !is_wide() { table::short_id(text) } else { text }
}

/// Returns the value at a path of keys, `a.b`. Of several paths, separated by `|`, the first that
/// exists counts.
pub(crate) fn lookup<'v>(row: &'v Value, paths: &str) -> &'v Value {
    let at = |path: &str| path.split('.').try_fold(row, |value, key| value.get(key)).filter(|v| !v.is_null());
    paths.split('|').find_map(at).unwrap_or(&Value::Null)
}

/// Formats a value as a table cell. Escapes control characters.
pub(crate) fn cell<T: Serialize + ?Sized>(value: &T) -> String {
    json_cell(&serde_json::to_value(value).unwrap_or_default())
}

fn json_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => harmless(text),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items.iter().map(json_cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) if fields.is_empty() => "-".to_owned(),
        Value::Object(fields) => fields
            .iter()
            .map(|(key, value)| format!("{}={}", harmless(key), json_cell(value)))
            .collect::<Vec<_>>()
            .join(","),
        Value::Number(number) => number.to_string(),
    }
}

/// Escapes characters that could control a terminal.
pub(crate) fn harmless(text: &str) -> String {
    if !text.contains(is_obeyed) {
        return text.to_owned();
    }
    text.chars()
        .flat_map(|c| if is_obeyed(c) { c.escape_default().collect::<Vec<_>>() } else { vec![c] })
        .collect()
}

/// Whether a terminal could act on this character: control characters, including those above
/// U+0080, and characters that change the direction of text.
fn is_obeyed(c: char) -> bool {
    let turns =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    (c.is_control() && c != '\t') || turns
}

/// Formats a time, in ms since 1970, as date and time in UTC.
pub(crate) fn date(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1000).unwrap_or(i64::MAX);
    let format = time::macros::format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    time::OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|moment| moment.format(format).ok())
        .unwrap_or_else(|| unix_ms.to_string())
}

/// Formats the time between two moments, such as `5m`.
pub(crate) fn age(now_ms: u64, then_ms: u64) -> String {
    let seconds = now_ms.saturating_sub(then_ms) / 1_000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Formats seconds, such as `7d` or `1h 30m`. Omits units that are zero.
pub(crate) fn span(seconds: u64) -> String {
    let units = [("d", 86_400, u64::MAX), ("h", 3_600, 24), ("m", 60, 60), ("s", 1, 60)];
    let parts: Vec<String> = units
        .iter()
        .map(|(unit, length, next)| (seconds / length % next, unit))
        .filter(|(count, _)| *count > 0)
        .map(|(count, unit)| format!("{count}{unit}"))
        .collect();
    if parts.is_empty() { "0s".to_owned() } else { parts.join(" ") }
}

/// Formats a number of milliseconds; `-` if it was not measured.
pub(crate) fn millis(value: &Value) -> String {
    value.as_f64().map_or_else(|| "-".to_owned(), |ms| format!("{ms:.*} ms", usize::from(ms < 10.0)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn cells_are_short_and_harmless() {
        assert_eq!(cell(&Value::Null), "-");
        assert_eq!(cell(&json!(["a", 1, true])), "a,1,yes");
        assert_eq!(cell(&json!({"a": "b"})), "a=b");
        assert_eq!(cell(&json!("red\u{1b}[31m")), "red\\u{1b}[31m");
        assert_eq!(plain("\x1b[1;31mERROR:\x1b[m 5m\x1b[2J\x1b["), "ERROR: 5m\\u{1b}[2J\\u{1b}[");
    }

    #[test]
    fn a_terminal_obeys_nothing() {
        let text = "a\u{9b}31m\u{1b}]0;x\u{7}\u{202e}b\u{2067}\tgrößer 🦀";
        let shown = harmless(text);
        assert_eq!(shown, "a\\u{9b}31m\\u{1b}]0;x\\u{7}\\u{202e}b\\u{2067}\tgrößer 🦀");
        let value = json!({ "line": text });
        for json in [value.to_string(), serde_json::to_string_pretty(&value).unwrap()] {
            let shown = json_harmless(&json);
            assert!(!shown.chars().any(|c| is_obeyed(c) && c != '\n'), "{shown}");
            assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value, "it is the same JSON");
        }
    }

    #[test]
    fn a_table_lines_up() {
        let rows = [json!({"name": "shop", "at": {"region": "fra"}}), json!({"name": "b"})];
        let columns = [Column("NAME", "name"), Column("REGION", "at.region|region")];
        let text = table::layout(&columns, &rows, table::TableStyle::default()).0;
        assert_eq!(text, "NAME  REGION\nshop  fra\nb     -");
    }

    #[test]
    fn spans_leave_out_what_is_zero() {
        assert_eq!(span(0), "0s");
        assert_eq!(span(7 * 86_400), "7d");
        assert_eq!(span(5_430), "1h 30m 30s");
        assert_eq!(span(90), "1m 30s");
    }

    #[test]
    fn ages_have_one_unit() {
        assert_eq!(age(10_000, 4_000), "6s");
        assert_eq!(age(0, 4_000), "0s");
        assert_eq!(age(7_200_000, 0), "2h");
    }
}
