//! Has Redis write a snapshot before each backup. By default, its file lacks up to an hour of writes.

use super::ports::REDIS_PORT;
use super::{Draft, images, ports};
use crate::command::literal;
use crate::notes::Notes;

/// A snapshot that is under way may have begun before the backup was requested.
const SCRIPT: &str = r#"cli="$(command -v valkey-cli || echo redis-cli) ADDRESS"
has() { $cli info persistence | grep -q "^$1"; }
settle() { while has rdb_bgsave_in_progress:1; do sleep 0.1 || sleep 1; done; }
settle; $cli bgsave >&2; settle
has rdb_last_bgsave_status:ok || { has loading && echo 'error: Redis wrote no snapshot; its log says why' >&2; false; }"#;
/// With these, the command line does not have all settings, or the client needs more than a password.
const OTHER_SETUPS: &[&str] = &["--aclfile", "--user", "--tls-", "--include", ".conf"];

/// Sets `backup.before` if the command line has all of the server's settings, and otherwise says what backups lack.
pub(super) fn settle(draft: &mut Draft, notes: &mut Notes) {
    let Some(port) = ports::of_store(draft) else { return };
    let Some(image) = draft.base_image().filter(|image| images::store_port(image) == Some(REDIS_PORT)) else {
        return;
    };
    let service = &draft.service;
    let parts = [&service.settings.entrypoint, &service.run, &service.settings.args];
    let options = ServerOptions::of(parts.into_iter().flatten());
    if service.volumes.is_empty() || service.is_sentinel || !options.needs_snapshots() {
        return;
    }
    let is_official = draft.dockerfile.is_none() && images::entrypoint(&image).is_some();
    match options.script(port).filter(|_| is_official && service.settings.mounts.is_empty()) {
        Some(script) => {
            draft.service.before_backup = vec!["sh".to_owned(), "-c".to_owned(), literal(&script)]
        }
        None => {
            let what = "unless its configuration has `appendonly yes`, its backups have only Redis's last snapshot, \
                        which may be an hour old: add `--appendonly yes` before it has data, or else run \
                        `redis-cli config set appendonly yes` first";
            notes.lost(service.line, &draft.key, what);
        }
    }
}

/// The words of a server's command line, in the manifest's syntax and without their quotes.
struct ServerOptions<'a>(Vec<&'a str>);

impl<'a> ServerOptions<'a> {
    /// A word may be a whole script.
    fn of(words: impl Iterator<Item = &'a String>) -> Self {
        let words = words.flat_map(|word| word.split_whitespace().chain(word.is_empty().then_some("")));
        Self(words.map(|word| word.trim_matches(['"', '\''])).collect())
    }

    /// The word after the last one that ends in `option`.
    fn value(&self, option: &str) -> Option<&'a str> {
        let at = self.0.iter().rposition(|word| word.ends_with(option))?;
        Some(self.0.get(at + 1).copied().unwrap_or_default())
    }

    /// Whether the server keeps data, and only in snapshots.
    fn needs_snapshots(&self) -> bool {
        self.value("--save") != Some("")
            && !self.value("--appendonly").is_some_and(|value| value.eq_ignore_ascii_case("yes"))
            && !self.0.iter().any(|word| word.contains("sentinel"))
    }

    fn script(&self, port: u16) -> Option<String> {
        let is_needed = |command: &str| ["bgsave", "info"].contains(&command.to_ascii_lowercase().as_str());
        let is_renamed = self.0.windows(2).any(|pair| pair[0] == "--rename-command" && is_needed(pair[1]));
        // A variable in place of the options may hold any of them.
        let is_hidden = self.value("-server").is_some_and(|first| first.starts_with("$$"));
        let is_other = self.0.iter().any(|word| OTHER_SETUPS.iter().any(|sign| word.contains(sign)));
        if is_renamed || is_hidden || is_other {
            return None;
        }
        Some(self.login()? + &SCRIPT.replace("ADDRESS", &self.address(port)?))
    }

    /// A password that was spelled out has become a variable by now.
    fn login(&self) -> Option<String> {
        let Some(word) = self.value("--requirepass").filter(|word| !word.is_empty()) else {
            return Some(String::new());
        };
        let variable = word.strip_prefix("$$")?.trim_start_matches('{');
        let rest = variable.trim_start_matches(|char: char| char.is_ascii_alphanumeric() || char == '_');
        let name = variable.strip_suffix(rest).filter(|name| !name.is_empty())?;
        let is_whole = ["", "}"].contains(&rest) || rest.trim_start_matches(':').starts_with('?');
        is_whole.then(|| format!("[ -z \"${name}\" ] || export REDISCLI_AUTH=\"${name}\"\n"))
    }

    fn address(&self, port: u16) -> Option<String> {
        let is_plain = |word: &&str| {
            word.starts_with(|char: char| char.is_alphanumeric() || char == '/')
                && word.chars().all(|char| char.is_alphanumeric() || "._-:/".contains(char))
        };
        if self.value("--port") == Some("0") {
            return Some(format!("-s {}", self.value("--unixsocket").filter(is_plain)?));
        }
        let host = self.value("--bind").filter(is_plain).map(|host| format!("-h {host} "));
        Some(format!("{}-p {port}", host.unwrap_or_default()))
    }
}
