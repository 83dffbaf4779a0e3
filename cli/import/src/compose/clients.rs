//! Finds the services that have a database's image for a script, as backups and seeds do.

use super::ports::{TOOLS, of_store};
use super::{Draft, order};

/// Texts in a script that starts a server.
const SERVER_SIGNS: &[&str] = &[
    "entrypoint",
    "-server",
    "mysqld ",
    "mysqld_safe",
    "mariadbd",
    "mongod ",
    "pg_ctl",
    "pg_basebackup",
    "exec postgres",
    "gosu",
    "su-exec",
    "start.sh",
    "run.sh",
];

/// A client's script shows no sign of a server, and it calls a tool, depends on the real server, or is awaited.
pub(super) fn mark(drafts: &mut [Draft]) {
    let servers = Vec::from_iter(drafts.iter().map(|draft| of_store(draft).filter(|_| !runs_script(draft))));
    for at in 0..drafts.len() {
        let draft = &drafts[at];
        let Some(port) = of_store(draft).filter(|_| runs_script(draft)) else { continue };
        drafts[at].is_client = (calls_tool(draft) && servers.contains(&Some(port)))
            || order::needs(drafts, draft).any(|needed| servers[needed] == Some(port))
            || order::is_awaited(drafts, draft);
    }
}

fn script_texts(draft: &Draft) -> impl Iterator<Item = &String> {
    draft.words().chain([&draft.mounted_text])
}

fn calls_tool(draft: &Draft) -> bool {
    let is_separator = |char: char| char.is_whitespace() || "/;(\"'`".contains(char);
    let mut words = script_texts(draft).flat_map(|text| text.split(is_separator));
    words.any(|word| TOOLS.contains(&word) && !["tail", "while"].contains(&word))
}

/// Whether its program is a shell or a script, and neither the file nor the script shows a server.
fn runs_script(draft: &Draft) -> bool {
    draft.words().next().is_some_and(|program| program.ends_with("sh"))
        && draft.ports.is_empty()
        && !script_texts(draft).any(|text| SERVER_SIGNS.iter().any(|sign| text.contains(sign)))
}
