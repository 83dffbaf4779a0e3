//! Has Redis write a snapshot before each backup. By default, its file lacks up to an hour of writes.

use super::{Draft, images, ports};
use crate::command::literal;

/// A snapshot that is under way may have begun before the backup was requested.
const SCRIPT: &str = r#"cli="$(command -v valkey-cli || echo redis-cli) ADDRESS"
has() { $cli info persistence | grep -q "^$1"; }
settle() { while has rdb_bgsave_in_progress:1; do sleep 0.1 || sleep 1; done; }
settle; $cli bgsave >&2; settle
has rdb_last_bgsave_status:ok || { has loading && echo 'error: Redis wrote no snapshot; its log says why' >&2; false; }"#;
/// With these, there is no snapshot, or the client needs more than a password.
const OTHER_SETUPS: &[&str] = &["--aclfile", "--user", "--tls-", "--rename-command", "sentinel", ".conf"];

/// Sets `backup.before`, if the command line has all of the server's settings.
pub(super) fn settle(draft: &mut Draft) {
    let service = &draft.service;
    let is_official = draft.dockerfile.is_none()
        && draft.base_image().is_some_and(|image| images::entrypoint(&image).is_some());
    let parts = [&service.settings.entrypoint, &service.run, &service.settings.args];
    let line = Vec::from_iter(parts.into_iter().flatten().map(String::as_str)).join(" ");
    if let Some(port) = ports::of_store(draft).filter(|_| is_official && service.settings.mounts.is_empty())
        && let Some(script) = script(&line, port)
    {
        draft.service.before_backup = vec!["sh".to_owned(), "-c".to_owned(), literal(&script)];
    }
}

/// `line` has the manifest's syntax.
fn script(line: &str, port: u16) -> Option<String> {
    let words = Vec::from_iter(line.split_whitespace().map(|word| word.trim_matches(['"', '\''])));
    let value = |option: &str| {
        let at = words.iter().rposition(|word| word.ends_with(option))?;
        Some(words.get(at + 1).copied().unwrap_or_default())
    };
    let saves = value("--save").is_none_or(|seconds| seconds.parse::<u32>().is_ok());
    let is_current = value("--appendonly").is_some_and(|value| value.eq_ignore_ascii_case("yes"));
    // A variable in place of the options may hold any of them.
    let is_hidden = value("-server").is_some_and(|first| first.starts_with("$$"));
    if !saves || is_current || is_hidden || OTHER_SETUPS.iter().any(|sign| line.contains(sign)) {
        return None;
    }
    let login = match value("--requirepass") {
        Some(word) => {
            let name = word.strip_prefix("$$")?.trim_matches(['{', '}', '?']);
            name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_').then_some(())?;
            format!("export REDISCLI_AUTH=\"${name}\"\n")
        }
        None => String::new(),
    };
    let is_host = |word: &&str| {
        word.starts_with(char::is_alphanumeric)
            && word.chars().all(|char| char.is_alphanumeric() || "._-:".contains(char))
    };
    let host = value("--bind").filter(is_host).map(|host| format!("-h {host} ")).unwrap_or_default();
    Some(login + &SCRIPT.replace("ADDRESS", &format!("{host}-p {port}")))
}
