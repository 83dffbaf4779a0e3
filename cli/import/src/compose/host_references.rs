//! Finds a service's name where a variable or a command uses it as a host. That shows the service's ports,
//! and who calls it.

use super::{Draft, images};
use crate::app::{Probe, Setting, Variable};
use std::ops::Range;

/// The texts before a host that is no part of a URL.
const BEFORE_HOST: [&str; 9] =
    ["announce-ip ", "host=", "server=", "source=", "-h ", "--host ", "/dev/tcp/", "nc -z ", "tcp("];
/// Parts of the names of variables whose whole value is a host.
const HOST_VARIABLES: [&str; 10] =
    ["HOSTNAME", "HOST", "ADDR", "SERVER", "URL", "URI", "ENDPOINT", "BROKER", "NODE", "UPSTREAM"];
/// Parts of the names of variables that list hosts.
const LIST_VARIABLES: [&str; 8] =
    ["HOSTS", "PEERS", "SEEDS", "NODES", "SERVERS", "BROKERS", "MEMBERS", "ADDRESSES"];
/// Words in the names of variables whose values, unless they are URLs, only look like addresses.
const OTHER_VARIABLES: [&str; 10] =
    ["VHOST", "PREFIX", "IMAGE", "USER", "USERS", "AUTH", "KEY", "TAG", "NAMESPACE", "VERSION"];
/// The schemes of URLs that begin with a bucket or a file.
const HOSTLESS_SCHEMES: [&str; 14] = [
    "s3", "s3a", "gs", "gcs", "b2", "r2", "oss", "az", "azure", "swift", "sqlite", "sqlite3", "file", "unix",
];
const WEB_SCHEMES: [&str; 4] = ["http", "https", "ws", "wss"];

/// A host's name in a text.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Address {
    pub port: Option<u16>,
    pub is_http: bool,
    /// Whether it has a port or a scheme that is not for browsers.
    is_internal: bool,
}

/// The evidence around a text that it is a host.
#[derive(Clone, Copy, Default)]
struct Context {
    is_host: bool,
    /// Whether commas or spaces may separate several hosts in it.
    is_list: bool,
    port: Option<u16>,
}

/// The addresses with a host in the variables, commands, checks and mounted files of a service.
pub(super) fn calls(draft: &Draft, host: &str) -> Vec<Address> {
    let (env, mut all) = (&draft.service.env, find(&draft.mounted_text, host, Context::default()));
    // In nginx's `proxy_pass http://NAME`, an upstream of that name hides the host.
    let mut upstreams = draft.mounted_text.split("upstream").skip(1);
    if upstreams.any(|rest| rest.split('{').next().is_some_and(|name| name.trim() == host)) {
        all.retain(|address| !address.is_http || address.port != Some(80));
    }
    for variable in env {
        let Setting::Text(text) = &variable.value else { continue };
        let upper = variable.name.to_uppercase();
        if upper.rsplit('_').next().is_some_and(|word| OTHER_VARIABLES.contains(&word))
            && !text.contains("://")
        {
            continue;
        }
        let is_list =
            LIST_VARIABLES.into_iter().any(|kind| upper.contains(kind)) && !upper.contains("ALLOWED");
        let kind = HOST_VARIABLES.into_iter().find(|kind| upper.contains(kind));
        // `DB_HOST` goes with `DB_PORT`.
        let port = kind.and_then(|kind| port_in(env, &upper.replace(kind, "PORT")));
        all.extend(find(text, host, Context { is_host: kind.is_some() || is_list, is_list, port }));
    }
    let checks = draft.service.checks.iter();
    let checks =
        checks.filter_map(|check| if let Probe::Exec(words) = &check.probe { Some(words) } else { None });
    for words in draft.entrypoint.iter().chain(&draft.command).chain(checks) {
        let ports = words.iter().skip(1).map(|next| separate_port(next)).chain([None]);
        let mut follows_option = false;
        for (word, port) in words.iter().zip(ports) {
            let context = Context { is_host: follows_option || port.is_some(), is_list: false, port };
            all.extend(find(word, host, context));
            follows_option = is_host_option(word);
        }
    }
    // A name with dots is often the service's public domain, for links and mail.
    all.retain(|address| address.is_internal || !host.contains('.'));
    all
}

/// Whether a part of a text stands by itself, as in a list or a script.
fn is_element(text: &str, part: &Range<usize>) -> bool {
    let is_separator = |char: char| char.is_whitespace() || ",;=[]\"'".contains(char);
    let (before, after) =
        (text.get(..part.start).unwrap_or_default(), text.get(part.end..).unwrap_or_default());
    before.chars().next_back().is_none_or(is_separator) && after.chars().next().is_none_or(is_separator)
}

/// A port that follows its host as a word of its own, as in `replicaof HOST 6379`. Other numbers may be timeouts.
fn separate_port(text: &str) -> Option<u16> {
    text.split([' ', '\n', ';', '"', '\'', '\\'])
        .next()?
        .parse()
        .ok()
        .filter(|port| images::is_store_port(*port))
}

fn is_host_option(word: &str) -> bool {
    word == "-h"
        || (word.starts_with("--")
            && ["-host", "-ip", "-addr", "-address"].iter().any(|end| word.ends_with(end)))
}

fn port_in(env: &[Variable], name: &str) -> Option<u16> {
    match &env.iter().find(|variable| variable.name.to_uppercase() == name)?.value {
        Setting::Text(port) => port.parse().ok().filter(|port| *port > 0),
        _ => None,
    }
}

fn is_internal(port: Option<u16>) -> bool {
    port.is_some_and(|port| port != 80 && port != 443)
}

/// Finds a name where it is a host: in a URL, before a port, or after an option for one.
fn find(text: &str, host: &str, Context { is_host, is_list, port }: Context) -> Vec<Address> {
    let address = |name: Range<usize>| match is_host && (text == host || (is_list && is_element(text, &name)))
    {
        true => Some(Address { port, is_http: false, is_internal: is_internal(port) }),
        false => address_at(text, name),
    };
    text.match_indices(host).filter_map(|(at, _)| address(at..at + host.len())).collect()
}

fn address_at(text: &str, name: Range<usize>) -> Option<Address> {
    let is_name = |char: char| char.is_alphanumeric() || "-_.".contains(char);
    let is_inside = |char: &char| !char.is_whitespace() && !",;\"'".contains(*char);
    let (before, after) = (text.get(..name.start)?, text.get(name.end..)?);
    let mut rest = after.chars().take(256).take_while(|char| is_inside(char) && *char != '/');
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
    let port = port.or_else(|| separate_port(after.strip_prefix(' ')?));
    let mut word = Vec::from_iter(before.chars().rev().take(1_024).take_while(|char| !char.is_whitespace()));
    word.reverse();
    let word = String::from_iter(word).to_lowercase();
    let url = word.rsplit_once("://").filter(|(_, user)| user.is_empty() || user.ends_with('@'));
    let scheme = url.and_then(|(start, _)| start.rsplit(|char: char| !char.is_ascii_alphanumeric()).next());
    let follows = |end: &str| {
        let tail = before.len().checked_sub(end.len()).and_then(|from| before.get(from..));
        tail.is_some_and(|tail| tail.eq_ignore_ascii_case(end))
    };
    // A mail address has no password, and `git@host:path` has a path.
    let has_user =
        word.ends_with('@') && ((word.contains(':') && !word.contains("mailto:")) || after.starts_with(':'));
    let is_host = match scheme {
        Some(scheme) => port.is_some() || !HOSTLESS_SCHEMES.contains(&scheme),
        // `library/postgres:17` is an image.
        None => {
            (port.is_some() && !before.ends_with('/')) || has_user || BEFORE_HOST.into_iter().any(follows)
        }
    };
    let is_http = ["http://", "ws://"].into_iter().any(follows);
    let is_internal = is_internal(port) || scheme.is_some_and(|scheme| !WEB_SCHEMES.contains(&scheme));
    let port = port.or_else(|| (is_http && !after.starts_with(':')).then_some(80));
    is_host.then_some(Address { port, is_http, is_internal })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_only_where_it_is_a_host() {
        let ports = |text| {
            find(text, "db", Context::default())
                .iter()
                .map(|address| address.port.unwrap_or(0))
                .collect::<Vec<_>>()
        };
        for (text, found) in [
            ("db://db:1@db:5432/db", &[5432][..]),
            ("db:1,db:2", &[1, 2]),
            ("proxy_pass http://db;", &[80]),
            ("Host=db;Database=db", &[0]),
            ("echo 'sentinel monitor db db 6379 2'; echo 'sentinel failover-timeout db 10000'", &[6379]),
            ("postgres://app@db/app app:secret@db/app git@db:repo", &[0, 0, 0]),
            ("db mydb:1 db.example.com:1 library/db:17 http://db-2", &[]),
            ("s3://db/backups sqlite://db admin@db mailto:admin@db", &[]),
        ] {
            assert_eq!(ports(text), found, "{text}");
        }
    }
}
