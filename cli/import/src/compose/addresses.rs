//! Finds where services name each other, and from that, which of them listen and on which ports.
//!
//! Under Compose, each container can be reached on any port, by several names. Here a service has one name. Its
//! main port, if the file shows one, only decides when it is ready.

use super::host_references::{HostName, find};
use super::ports::{self, Port};
use super::{Draft, order};
use crate::app::{Check, Probe, Protocol, Setting};
use crate::notes::Notes;
use crate::tree::LocatedText;

pub(super) fn settle(drafts: &mut [Draft], notes: &mut Notes) {
    for at in 0..drafts.len() {
        for host in hosts(drafts, at) {
            follow(drafts, at, &host, notes);
        }
        let is_awaited = is_awaited(drafts, at);
        listen(&mut drafts[at], is_awaited, notes);
        // Edges need HTTP, but it is a guess: even an `http://` URL may stand for gRPC. Databases call nobody.
        if drafts.iter().enumerate().any(|(other, draft)| other != at && ports::of_store(draft).is_none()) {
            drafts[at].service.is_opaque = drafts[at].service.protocol == Protocol::Http;
        }
    }
    for draft in drafts.iter() {
        if drafts.iter().any(|other| other.networks.is_disjoint(&draft.networks)) {
            let what = "all services of the app can reach each other, whatever their networks: `[[allow]]` narrows that";
            notes.lost(draft.service.line, &draft.key_of("networks"), what);
        }
        if draft.service.scale.is_some_and(|(count, _)| count > 1) && drafts.len() > 1 {
            let what = "its name has one address, which balances over the instances: an SRV query lists them";
            notes.lost(draft.service.line, &draft.key_of("replicas"), what);
        }
        let is_local =
            |text: &str| ["http://localhost", "http://127.0.0.1"].iter().any(|url| text.starts_with(url));
        for variable in &draft.service.env {
            if matches!(&variable.value, Setting::Text(text) if is_local(text)) {
                let what =
                    "`localhost` is the instance itself: if this is for browsers, set it to the app's URL";
                notes.lost(variable.line, &variable.name, what);
            }
        }
    }
    if let Some(first) = drafts.first().filter(|_| !drafts.iter().any(|draft| draft.service.public)) {
        notes.lost(
            first.service.line,
            "services",
            "no service publishes an HTTP port to other machines, so the app has no URL",
        );
    }
}

/// Whether a service needs a port so that others can wait for it: a release command needs more than a running program,
/// and an image's health check applies to another command only if that has a port.
fn is_awaited(drafts: &[Draft], at: usize) -> bool {
    let draft = &drafts[at];
    let needs_image_check = draft.service.checks.is_empty() && draft.words().next().is_some();
    drafts.iter().enumerate().any(|(position, other)| {
        let mut dependencies =
            other.dependencies.iter().filter(|one| one.name == draft.name_in_source() && !one.waits_for_end);
        dependencies
            .any(|one| (one.waits_for_health && needs_image_check) || order::is_one_off(drafts, position))
    })
}

/// All names of a service, with the aliases that `links` give it.
fn hosts(drafts: &[Draft], at: usize) -> Vec<LocatedText> {
    let links = drafts.iter().flat_map(|draft| &draft.dependencies);
    let links =
        links.filter(|link| link.name == drafts[at].name_in_source()).filter_map(|link| link.alias.clone());
    let mut all: Vec<LocatedText> = Vec::new();
    for host in drafts[at].hosts.iter().cloned().chain(links) {
        let is_taken = !all.is_empty() && drafts.iter().any(|draft| draft.name_in_source() == host.text);
        if !host.text.is_empty() && !is_taken && all.iter().all(|known| known.text != host.text) {
            all.push(host);
        }
    }
    all
}

/// Finds the uses of one name of a service, takes their ports, and writes the service's own name there.
fn follow(drafts: &mut [Draft], at: usize, host: &LocatedText, notes: &mut Notes) {
    let (name, key) = (drafts[at].service.name.clone(), drafts[at].key.clone());
    let (is_alias, mut found) = (name != host.text, Vec::new());
    for (index, draft) in drafts.iter_mut().enumerate() {
        let host_name = HostName { text: &host.text, replacement: &name, is_own: index == at };
        let own = host_name.replace_in(draft, notes);
        let mut mounted = find(&draft.mounted_text, &host.text);
        mounted.retain(|address| host_name.is_call(address));
        if is_alias && !mounted.is_empty() {
            let what = format!(
                "a file that `{}` mounts names the host `{}`: write `{name}` there",
                draft.service.name, host.text
            );
            notes.todo(host.line, &key, what);
        }
        draft.callees.extend((!own.is_empty() || !mounted.is_empty()).then_some(at));
        found.extend(own.into_iter().chain(mounted).filter(|_| index != at));
    }
    // A name with dots is for browsers, and nobody calls the only service.
    if is_alias && !host.text.contains('.') && (drafts.len() > 1 || drafts[at].name_in_source() == host.text)
    {
        let what = "a service has one name, of a-z, 0-9 and dashes: programs that have another one built in can't \
                    resolve that";
        notes.lost(host.line, &key, what);
    }
    let draft = &mut drafts[at];
    if is_alias && !found.is_empty() && draft.service.settings.hostname.as_ref() == Some(&host.text) {
        let what = format!(
            "other services reach it as `{name}`, and can't resolve this: a cluster that goes by hostnames needs the same name for both"
        );
        notes.lost(host.line, &draft.key_of("hostname"), what);
    }
    draft.gets_http |= found.iter().any(|address| address.is_http);
    draft.ports.extend(found.iter().filter_map(|address| Some(Port::unpublished(host.line, address.port?))));
}

/// Decides whether a service has a main port. All its ports are reachable without one.
fn listen(draft: &mut Draft, is_awaited: bool, notes: &mut Notes) {
    ports::settle(draft, notes);
    let (line, service) = (draft.service.line, &mut draft.service);
    if !service.listens && is_awaited {
        service.listens = true;
        service.protocol = if draft.gets_http { Protocol::Http } else { Protocol::Tcp };
        let what = "others wait for it, but no port is named: it gets that of its image's `EXPOSE`, unless `expose` names one";
        notes.assumed(line, &draft.key, what);
    }
    match (draft.disables_check, service.listens && service.protocol != Protocol::Udp) {
        (true, true) => service.checks.push(Check::new(line, Probe::Tcp)),
        (true, false) => {
            notes.lost(line, &draft.key, "its image's health check stays on, unless it gets another one")
        }
        (false, _) => {}
    }
}
