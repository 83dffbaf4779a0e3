//! `healthcheck`

use super::Draft;
use super::commands::words_of;
use super::ports::Port;
use crate::app::{Check, Probe};
use crate::duration::parse_ms;
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};

/// Compose's default for `interval` and `timeout`, and that for `retries`.
const DEFAULT_MS: u64 = 30_000;
const RETRIES_DEFAULT: u32 = 3;

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    if !fields.has("healthcheck") {
        return;
    }
    let mut health = fields.table("healthcheck", notes);
    let is_disabled = health.text("disable").as_ref().is_some_and(LocatedText::is_true);
    let test = health.take("test").filter(|test| !test.is_off());
    let Some((line, words)) = test.map(|test| (test.line, command(test))).filter(|_| !is_disabled) else {
        draft.disables_check = is_disabled;
        if !is_disabled {
            notes.lost(
                health.line,
                &health.path,
                "without `test`, the image's own check runs, with its own times",
            );
        }
        return;
    };
    if words.first().is_none_or(String::is_empty) {
        draft.disables_check = true;
        return;
    }
    let mut time = |key: &str| health.parsed(key, notes, |time| parse_ms(time, 1_000)).filter(|ms| *ms > 0);
    let (every_ms, timeout_ms, start_ms) =
        (time("interval").unwrap_or(DEFAULT_MS), time("timeout"), time("start_period"));
    let down = health.parsed("retries", notes, |count| count.parse().ok()).unwrap_or(RETRIES_DEFAULT);
    // Until the first success, Atoll checks often anyway.
    health.finish_except("x-", &[("start_interval", "")], notes);
    let request = own_address(&words.join(" "), draft.name_in_source());
    if let Some((port, _)) = &request {
        draft.gets_http = true;
        draft.ports.extend(port.map(|number| Port::unpublished(line, number)));
    }
    let probe = match request {
        // Without a container, the program gets another port, and may have no `curl`.
        Some((_, path)) if draft.service.container.is_none() => Probe::Http(path),
        _ => Probe::Exec(words),
    };
    draft.service.checks.push(Check {
        every_ms: Some(every_ms),
        timeout_ms: timeout_ms.or(Some(DEFAULT_MS)),
        // Compose gives up on a start after the start period and all retries.
        grace_ms: Some(every_ms.saturating_mul(down.into()).saturating_add(start_ms.unwrap_or_default())),
        down: Some(down),
        ..Check::new(line, probe)
    });
}

/// The command of `test`; empty for `NONE`.
fn command(test: Node) -> Vec<String> {
    let in_shell = |line: String| vec!["/bin/sh".to_owned(), "-c".to_owned(), line];
    if let Some(line) = test.text() {
        return in_shell(line.to_owned());
    }
    match words_of(test).split_first() {
        Some((kind, _)) if kind == "NONE" => Vec::new(),
        Some((kind, rest)) if kind == "CMD" => rest.to_vec(),
        Some((kind, rest)) if kind == "CMD-SHELL" => in_shell(rest.join(" ")),
        Some((program, rest)) => [std::slice::from_ref(program), rest].concat(),
        None => Vec::new(),
    }
}

/// The port and path of a request to the service itself, whichever program makes it.
fn own_address(line: &str, name: &str) -> Option<(Option<u16>, String)> {
    let own = |rest: &str| {
        let url = rest.split([' ', '\'', '"', '`', ')', ';', '|', '>']).next()?;
        let (authority, path) = url.find('/').map_or((url, "/"), |at| url.split_at(at));
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        };
        let is_number = |port: &&str| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit());
        // A program may put its URL together. Then only the program knows the path.
        let is_whole = port.is_none_or(|port| is_number(&port) || port.starts_with('$'));
        let path = if atoll_model::Check::is_path(path) { path } else { "/" };
        let is_own = is_whole && ["localhost", "127.0.0.1", "0.0.0.0", name].contains(&host);
        is_own.then(|| (port.map_or(Some(80), |port| port.parse().ok()), path.to_owned()))
    };
    // `curl` and `wget` need no `http://`.
    let is_bare = !line.contains("://") && (line.contains("curl") || line.contains("wget"));
    let is_local = |word: &&str| is_bare && (word.starts_with("localhost") || word.starts_with("127.0.0.1"));
    let bare = || line.split([' ', '\'', '"']).filter(is_local).find_map(own);
    line.split("http://").skip(1).find_map(own).or_else(bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_itself_is_recognized() {
        let of = |line: &str| {
            own_address(line, "web").map(|(port, path)| {
                format!("{}{path}", port.map(|port| port.to_string()).unwrap_or_default())
            })
        };
        assert_eq!(of("curl -f http://localhost:3000/health || exit 1").as_deref(), Some("3000/health"));
        assert_eq!(of("wget -qO- 'http://127.0.0.1'").as_deref(), Some("80/"));
        let python = "python -c \"import urllib.request as r; r.urlopen('http://localhost:8000/health')\"";
        assert_eq!(of(python).as_deref(), Some("8000/health"));
        assert_eq!(of("node -e fetch(`http://web:80/a`).then(x)").as_deref(), Some("80/a"));
        assert_eq!(of("curl -f localhost:3000/up").as_deref(), Some("3000/up"));
        assert_eq!(of("curl http://localhost:$PORT/up").as_deref(), Some("/up"));
        assert_eq!(of("node -e \"fetch('http://localhost:' + process.env.PORT + '/up')\""), None);
        assert_eq!(of("python -c \"get(f'http://localhost:{port}/up')\""), None);
        assert_eq!(of("curl http://other/"), None);
        assert_eq!(of("curl other -H 'Host: web'"), None);
        assert_eq!(of("redis-cli -h localhost ping"), None);
        assert_eq!(of("pg_isready -U me"), None);
    }
}
