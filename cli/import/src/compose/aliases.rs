//! Keeps the names by which Compose's services reach each other: their own, `container_name`, `hostname`, and the aliases
//! of `networks` and `links`.

use super::{Draft, host_references};
use crate::notes::Notes;
use crate::tree::LocatedText;
use std::collections::HashMap;

/// Gives each service its aliases. Returns all names that lead to each one.
pub(super) fn settle(drafts: &mut [Draft], notes: &mut Notes) -> Vec<Vec<LocatedText>> {
    let positions = || drafts.iter().enumerate();
    let in_source = positions().map(|(at, draft)| (draft.name_in_source().to_ascii_lowercase(), at));
    let in_manifest = positions().map(|(at, draft)| (draft.service.name.clone(), at));
    let mut owners: HashMap<String, usize> = in_source.chain(in_manifest).collect();
    let mut all = Vec::new();
    for at in 0..drafts.len() {
        let mut hosts: Vec<LocatedText> = Vec::new();
        for host in names(drafts, at) {
            let alias = host.text.to_ascii_lowercase();
            if alias.is_empty() || hosts.iter().any(|known| known.text == host.text) {
                continue;
            }
            let owner = *owners.entry(alias.clone()).or_insert(at);
            if owner != at {
                note_conflict(drafts, (at, owner), &host, notes);
                continue;
            }
            let draft = &mut drafts[at];
            match atoll_model::aliases::fault(&alias) {
                _ if alias == draft.service.name => {}
                None => draft.service.settings.aliases.extend([alias]),
                Some(_) => {
                    let what = format!("`{}` can't be an alias: call it `{}`", host.text, draft.service.name);
                    notes.lost(host.line, &draft.key, what);
                }
            }
            hosts.push(host);
        }
        all.push(hosts);
    }
    all
}

fn names(drafts: &[Draft], at: usize) -> Vec<LocatedText> {
    let links = drafts.iter().flat_map(|draft| &draft.dependencies);
    let links = links.filter(|link| link.name == drafts[at].name_in_source());
    drafts[at].hosts.iter().cloned().chain(links.filter_map(|link| link.alias.clone())).collect()
}

/// Docker resolves a shared name by the caller's networks and links. Here a caller could reach the wrong database.
fn note_conflict(drafts: &[Draft], (at, owner): (usize, usize), host: &LocatedText, notes: &mut Notes) {
    let (name, owner) = (&drafts[at].service.name, &drafts[owner].service.name);
    let what = format!("`{}` leads only to `{owner}`: let the callers of `{name}` use that name", host.text);
    let is_link = |draft: &Draft| {
        draft.dependencies.iter().any(|link| link.alias.as_ref().is_some_and(|alias| alias.text == host.text))
    };
    let is_used = |draft: &Draft| is_link(draft) || !host_references::calls(draft, &host.text).is_empty();
    match drafts.iter().any(is_used) {
        true => notes.todo(host.line, &drafts[at].key, format!("{what}, and take this one out")),
        false => notes.lost(host.line, &drafts[at].key, what),
    }
}
