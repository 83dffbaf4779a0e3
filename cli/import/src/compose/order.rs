//! `depends_on` and `links`: which services start before others.

use super::{Draft, images, ports};
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};
use std::collections::BTreeSet;

/// Words in the names of services that run once, also if none waits for their end.
const NAMES: [&str; 8] =
    ["migrate", "migration", "migrations", "migrator", "init", "setup", "seed", "createbuckets"];

#[derive(Debug, Clone, Default)]
pub(super) struct Dependency {
    pub(super) line: usize,
    /// The other service's name in the file.
    pub(super) name: String,
    /// A further name of it, from `links`.
    pub(super) alias: Option<LocatedText>,
    /// Whether it must have run to its end.
    pub(super) waits_for_end: bool,
    pub(super) waits_for_health: bool,
}

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    let table = fields.table("depends_on", notes);
    let path = table.path.clone();
    for entry in table.into_entries() {
        let mut own = Fields::of(entry.node, format!("{path}.{}", entry.key), notes);
        let condition = own.text("condition").map(|said| said.text).unwrap_or_default();
        let (waits_for_end, waits_for_health) =
            (condition == "service_completed_successfully", condition == "service_healthy");
        if let Some(restart) = own.text("restart").filter(LocatedText::is_true) {
            notes.lost(
                restart.line,
                &own.path_of("restart"),
                "it keeps running when that service is replaced",
            );
        }
        own.finish_except("x-", &[("required", "")], notes);
        draft.dependencies.push(Dependency {
            line: entry.line,
            name: entry.key,
            alias: None,
            waits_for_end,
            waits_for_health,
        });
    }
    for LocatedText { text, line } in fields.take("links").map(Node::into_texts).unwrap_or_default() {
        let (name, alias) =
            text.split_once(':').map_or((text.as_str(), None), |(name, alias)| (name, Some(alias)));
        let alias = alias.map(|alias| LocatedText { text: alias.to_owned(), line });
        draft.dependencies.push(Dependency {
            line,
            name: name.to_owned(),
            alias,
            waits_for_end: false,
            waits_for_health: false,
        });
    }
}

/// The positions of the services that one depends on.
pub(super) fn needs<'d>(drafts: &'d [Draft], draft: &'d Draft) -> impl Iterator<Item = usize> + 'd {
    let position =
        |dependency: &Dependency| drafts.iter().position(|other| other.name_in_source() == dependency.name);
    draft.dependencies.iter().filter_map(position)
}

/// The positions of the services that some of `dependents` depend on, directly or not.
pub(super) fn needed_by(drafts: &[Draft], dependents: &[usize]) -> BTreeSet<usize> {
    let (mut found, mut open) = (BTreeSet::new(), dependents.to_vec());
    while let Some(next) = open.pop() {
        open.extend(needs(drafts, &drafts[next]).filter(|needed| found.insert(*needed)));
    }
    found
}

/// Makes a job depend on all that its dependencies may call, unless that needs the job. They serve visitors while it
/// runs, and the services that no job needs start only after it.
pub(super) fn add_callees(drafts: &mut [Draft], job: usize) {
    let mut known = needed_by(drafts, &[job]);
    let mut open = Vec::from_iter(known.iter().copied());
    while let Some(caller) = open.pop() {
        if is_one_off(drafts, caller) || ports::of_store(&drafts[caller]).is_some() {
            continue;
        }
        for at in 0..drafts.len() {
            if known.contains(&at) || !may_call(drafts, caller, at) || is_one_off(drafts, at) {
                continue;
            }
            let needed = needed_by(drafts, &[at]);
            if !needed.contains(&job) {
                open.extend(needed.into_iter().chain([at]).filter(|new| known.insert(*new)));
                let name = drafts[at].name_in_source().to_owned();
                drafts[job].dependencies.push(Dependency { name, ..Dependency::default() });
            }
        }
    }
}

/// The user's own code may have any name built in, unless nothing shows that it is more than a backend. Its other
/// services without a port are its workers.
fn may_call(drafts: &[Draft], caller: usize, callee: usize) -> bool {
    let (own, other) = (&drafts[caller], &drafts[callee].service);
    let is_backend = !own.service.public && own.dependencies.is_empty() && own.callees.is_empty();
    own.callees.contains(&callee)
        || own.dockerfile.is_some()
            && !is_backend
            && (other.listens || other.container != own.service.container)
}

/// Whether a service runs once, to its end.
pub(super) fn is_one_off(drafts: &[Draft], at: usize) -> bool {
    let draft = &drafts[at];
    let words = || draft.service.name.split('-');
    let is_named_so = words().any(|word| NAMES.contains(&word)) && words().all(|word| word != "worker");
    is_awaited(drafts, draft)
        || is_named_so && !draft.always_restarts() && draft.ports.is_empty() && drafts.len() > 1
}

/// Whether another service waits for its success.
pub(super) fn is_awaited(drafts: &[Draft], draft: &Draft) -> bool {
    let mut dependencies = drafts.iter().flat_map(|other| &other.dependencies);
    dependencies.any(|needed| needed.waits_for_end && needed.name == draft.name_in_source())
}

/// Keeps the dependencies between services that keep running, unless they form a cycle.
pub(super) fn keep_dependencies(drafts: &mut [Draft]) {
    for at in 0..drafts.len() {
        let is_kept = |needed: &usize| {
            ![at, *needed].iter().any(|one| is_one_off(drafts, *one))
                && !needed_by(drafts, &[*needed]).contains(&at)
        };
        let names =
            needs(drafts, &drafts[at]).filter(is_kept).map(|needed| drafts[needed].service.name.clone());
        drafts[at].service.depends_on = Vec::from_iter(BTreeSet::from_iter(names));
    }
}

/// The services that others depend on, each after those that it depends on. One that may need the result of a one-off
/// service is left out, since release commands run with the rest of the app.
pub(super) fn start_first(drafts: &[Draft], notes: &mut Notes) -> Vec<String> {
    let is_needed_by = |draft: &Draft, at: usize| needs(drafts, draft).any(|needed| needed == at);
    let jobs = (0..drafts.len()).filter(|at| is_one_off(drafts, *at));
    let jobs: Vec<&Draft> = jobs.map(|at| &drafts[at]).collect();
    let is_candidate = |at: &usize| {
        let follows =
            |job: &&Draft| job.service.container == drafts[*at].service.container && !is_needed_by(job, *at);
        (drafts.iter().any(|draft| is_needed_by(draft, *at)) || is_sole_database(drafts, *at))
            && !jobs.iter().any(follows)
    };
    let candidates: Vec<usize> = (0..drafts.len()).filter(is_candidate).collect();
    let (mut order, is_deploy) = (Vec::new(), notes.is_deploy());
    let is_next = |at: &usize, order: &[usize]| {
        let mut owners = drafts[*at].service.volumes.iter().flat_map(|volume| &volume.owner);
        owners.all(|owner| order.iter().any(|earlier| drafts[*earlier].service.name == *owner))
            && !order.contains(at)
            && needs(drafts, &drafts[*at]).all(|needed| order.contains(&needed))
    };
    while let Some(next) = candidates.iter().find(|at| is_next(at, &order)) {
        order.push(*next);
    }
    for (at, draft) in drafts.iter().enumerate().filter(|(at, _)| !is_one_off(drafts, *at)) {
        let is_unordered = |needed: usize| {
            needed != at && !is_one_off(drafts, needed) && !(is_deploy && order.contains(&needed))
        };
        if let Some(first) = draft.dependencies.first().filter(|_| needs(drafts, draft).any(is_unordered)) {
            let what = "at first, these services start at the same time: the program must retry until the others accept connections";
            notes.lost(first.line, &draft.key_of("depends_on"), what);
        }
    }
    order.into_iter().map(|at| drafts[at].service.name.clone()).collect()
}

/// Whether a service is a database without peers, which can start by itself. It does so also if nothing names it in
/// `depends_on`: a client that exits would fail the deploy, and the rollback would interrupt the database's setup.
fn is_sole_database(drafts: &[Draft], at: usize) -> bool {
    let port = ports::of_store(&drafts[at]);
    drafts.len() > 1
        && port.is_some()
        && drafts[at].base_image().is_some_and(|image| images::data_folder(&image).is_some())
        && drafts.iter().filter(|other| ports::of_store(other) == port).count() == 1
}
