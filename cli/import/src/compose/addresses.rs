//! Finds where services name each other, and from that, which of them listen and on which ports.
//!
//! Under Compose, each container can be reached on any port, by several names. Here a service has one name. Its
//! main port, if the file shows one, only decides when it is ready.

use super::ports::{self, Port};
use super::{Draft, order};
use crate::app::{Check, Probe, Protocol, Setting};
use crate::notes::Notes;
use crate::tree::LocatedText;
use std::ops::Range;

/// What stands before a host that is no part of a URL.
const BEFORE_HOST: [&str; 8] =
    ["host=", "server=", "source=", "-h ", "--host ", "/dev/tcp/", "nc -z ", "tcp("];

/// A host's name in a text.
#[derive(Debug, PartialEq, Eq)]
struct Address {
    name: Range<usize>,
    port: Option<u16>,
    is_http: bool,
}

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
        let own = rename(draft, &host.text, &name);
        let mounted = find(&draft.mounted_text, &host.text);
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
        let what = "a service has one name, of a-z, 0-9 and dashes: variables and commands now use it, but programs that \
                    have another one built in can't resolve that";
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

/// Replaces a host in the variables, commands and checks of a service. Returns the addresses that had it.
fn rename(draft: &mut Draft, host: &str, name: &str) -> Vec<Address> {
    let mut all = Vec::new();
    let mut replace = |text: &mut String, is_host: bool, port: Option<u16>| {
        let whole =
            (is_host && text == host).then_some(Address { name: 0..host.len(), port, is_http: false });
        let found = whole.map_or_else(|| find(text, host), |whole| vec![whole]);
        found.iter().rev().for_each(|address| text.replace_range(address.name.clone(), name));
        all.extend(found);
    };
    let env = draft.service.env.clone();
    for variable in &mut draft.service.env {
        let Setting::Text(text) = &mut variable.value else { continue };
        let upper = variable.name.to_uppercase();
        let kinds =
            ["HOSTNAME", "HOST", "ADDR", "SERVER", "URL", "URI", "ENDPOINT", "BROKER", "NODE", "UPSTREAM"];
        let kind = kinds.into_iter().find(|kind| upper.contains(kind));
        // `DB_HOST` goes with `DB_PORT`.
        let beside = kind.map(|kind| upper.replace(kind, "PORT"));
        let port =
            env.iter().find(|other| Some(other.name.to_uppercase()) == beside).and_then(|other| match &other
                .value
            {
                Setting::Text(port) => port.parse().ok().filter(|port| *port > 0),
                _ => None,
            });
        replace(text, kind.is_some(), port);
    }
    let checks = draft.service.checks.iter_mut();
    let checks =
        checks.filter_map(|check| if let Probe::Exec(words) = &mut check.probe { Some(words) } else { None });
    for words in draft.entrypoint.iter_mut().chain(&mut draft.command).chain(checks) {
        let mut is_host = false;
        for word in words {
            replace(word, is_host, None);
            is_host = ["-h", "--host"].contains(&word.as_str());
        }
    }
    all
}

/// Finds a name where it is a host: in a URL, before a port, or after an option for one.
fn find(text: &str, host: &str) -> Vec<Address> {
    let is_name = |char: char| char.is_alphanumeric() || "-_.".contains(char);
    let address = |(at, _): (usize, &str)| {
        let (before, after) = (text.get(..at)?, text.get(at + host.len()..)?);
        let mut rest =
            after.chars().take(256).take_while(|char| !char.is_whitespace() && !"/,;\"'".contains(*char));
        if before.ends_with(is_name)
            || after.starts_with(is_name)
            || after.starts_with("://")
            || rest.any(|char| char == '@')
        {
            return None;
        }
        let digits =
            after.strip_prefix(':').and_then(|rest| rest.split(|char: char| !char.is_ascii_digit()).next());
        let port = digits.and_then(|digits| digits.parse::<u16>().ok()).filter(|port| *port > 0);
        let follows = |end: &&str| {
            let tail = before.len().checked_sub(end.len()).and_then(|from| before.get(from..));
            tail.is_some_and(|tail| tail.eq_ignore_ascii_case(end))
        };
        let is_http = ["http://", "ws://"].iter().any(follows);
        // `library/postgres:17` is an image.
        let has_port = port.is_some() && !before.ends_with('/');
        let is_host = has_port || ["://", "@"].iter().chain(&BEFORE_HOST).any(follows);
        let port = port.or_else(|| (is_http && !after.starts_with(':')).then_some(80));
        is_host.then_some(Address { name: at..at + host.len(), port, is_http })
    };
    text.match_indices(host).filter_map(address).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_only_where_it_is_a_host() {
        let ports =
            |text| find(text, "db").iter().map(|address| address.port.unwrap_or(0)).collect::<Vec<_>>();
        for (text, found) in [
            ("db://db:1@db:5432/db", &[5432][..]),
            ("db:1,db:2", &[1, 2]),
            ("proxy_pass http://db;", &[80]),
            ("Host=db;Database=db", &[0]),
            ("db mydb:1 db.example.com:1 library/db:17 http://db-2", &[]),
        ] {
            assert_eq!(ports(text), found, "{text}");
        }
    }
}
