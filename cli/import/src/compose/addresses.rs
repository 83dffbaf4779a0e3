//! Finds where services name each other, and from that, which of them listen and on which ports.
//!
//! Under Compose, each container can be reached on any port, and so it is here. A service's main port, if the file
//! shows one, only decides when it is ready.

use super::ports::{self, Port};
use super::{Draft, aliases, host_references, order};
use crate::app::{Check, Probe, Protocol, Setting};
use crate::notes::Notes;
use crate::tree::LocatedText;

pub(super) fn settle(drafts: &mut [Draft], notes: &mut Notes) {
    for (at, hosts) in aliases::settle(drafts, notes).into_iter().enumerate() {
        for host in hosts {
            follow(drafts, at, &host);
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

/// Takes the ports at which other services call one by a name.
fn follow(drafts: &mut [Draft], at: usize, host: &LocatedText) {
    let mut found = Vec::new();
    for (_, draft) in drafts.iter_mut().enumerate().filter(|(index, _)| *index != at) {
        let calls = host_references::calls(draft, &host.text);
        draft.callees.extend((!calls.is_empty()).then_some(at));
        found.extend(calls);
    }
    let draft = &mut drafts[at];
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
