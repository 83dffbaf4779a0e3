//! `ports` and `expose`, and which of a service's ports becomes its main one.

use super::{Draft, images};
use crate::DeployedApp;
use crate::app::{FurtherPort, Protocol};
use crate::notes::Notes;
use crate::tree::{Fields, Node};
use std::net::IpAddr;

/// Commands for which services use a database's image without its server.
pub(super) const TOOLS: &[&str] = &[
    "tail",
    "while",
    "cron",
    "crond",
    "psql",
    "pg_dump",
    "pg_dumpall",
    "pg_restore",
    "redis-cli",
    "mysql",
    "mysqldump",
    "mariadb-dump",
    "mongosh",
    "mongodump",
    "etcdctl",
    "pg_isready",
    "mysqladmin",
    "mc",
    "cqlsh",
    "clickhouse-client",
    "kafka-topics",
    "kafka-topics.sh",
    "rabbitmqadmin",
];
/// Words of a script that precede a command's program.
const SHELL_PREFIXES: &[&str] = &["while", "until", "do", "if", "then", "else", "!", "exec"];
const SHELL_UTILITIES: &[&str] = &[
    "for", "done", "fi", "set", "true", ":", "[", "test", "sleep", "echo", "date", "cat", "grep", "gzip",
    "find", "rm", "exit",
];

/// Ports at which programs usually speak something other than plain HTTP, besides those of databases.
const NOT_HTTP: &[u16] = &[
    21, 22, 23, 25, 53, 110, 143, 389, 443, 465, 587, 636, 993, 995, 1025, 1521, 1883, 1935, 2222, 5005,
    5044, 5222, 5900, 6380, 7777, 8443, 8883, 9229, 25565, 25575, 27015, 50051,
];
pub(super) const REDIS_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
/// Maximum number of ports that are taken from a range: as many as a manifest can name.
const RANGE_MAX: usize = atoll_model::spec::port::PORTS_MAX + 1;

/// A port of the container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Port {
    line: usize,
    number: u16,
    is_udp: bool,
    reach: Reach,
}

/// Who can connect under Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Everybody,
    PrivateNetwork,
    Services,
}

impl Port {
    pub(super) const fn unpublished(line: usize, number: u16) -> Self {
        Self { line, number, is_udp: false, reach: Reach::Services }
    }

    fn may_be_http(self) -> bool {
        !self.is_udp && !NOT_HTTP.contains(&self.number) && !images::is_store_port(self.number)
    }
}

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, notes: &mut Notes) {
    for list in ["ports", "expose"] {
        let key = fields.path_of(list);
        for item in fields.take(list).map(Node::into_items).unwrap_or_default() {
            let line = item.line;
            let text = item.text().map(str::to_owned).unwrap_or_else(|| short_form(item, &key, notes));
            let Some(ports) = parse(&text, line) else {
                notes.todo(line, &key, format!("`{text}` names no port: correct it, or set its variables"));
                continue;
            };
            let is_published = list == "ports";
            draft.ports.extend(
                ports.map(|port| if is_published { port } else { Port { reach: Reach::Services, ..port } }),
            );
        }
    }
}

fn short_form(item: Node, key: &str, notes: &mut Notes) -> String {
    let mut fields = Fields::of(item, key, notes);
    let mut text = |key: &str| fields.text(key).map(|said| said.text);
    let (address, target) = (text("host_ip").unwrap_or_default(), text("target").unwrap_or_default());
    let protocol = text("protocol").unwrap_or_else(|| "tcp".to_owned());
    // Edges serve on their own ports.
    fields.finish_except("x-", &[("published", ""), ("mode", ""), ("name", ""), ("app_protocol", "")], notes);
    format!("{address}::{target}/{protocol}")
}

/// `[[ADDRESS:]PUBLISHED:]PORT[-LAST][/PROTOCOL]`
fn parse(text: &str, line: usize) -> Option<impl Iterator<Item = Port> + use<>> {
    let (address, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (before, numbers) = address.rsplit_once(':').unwrap_or(("", address));
    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let (first, last) = (first.trim().parse::<u16>().ok()?, last.trim().parse::<u16>().ok()?);
    let is_local = is_private(before);
    let (is_udp, reach) =
        (protocol == "udp", if is_local { Reach::PrivateNetwork } else { Reach::Everybody });
    let port = move |number| Port { line, number, is_udp, reach };
    (0 < first && first <= last).then(|| (first..=last).take(RANGE_MAX).map(port))
}

/// Whether `ADDRESS:PUBLISHED` is out of the internet's reach: on loopback, in a private network, or in a VPN such as
/// Tailscale's 100.64.0.0/10.
fn is_private(published: &str) -> bool {
    let address = published.rsplit_once(':').map_or("", |(address, _)| address).trim_matches(['[', ']']);
    match address.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(ip)) => {
            ip.is_loopback()
                || ip.is_private()
                || ip.is_link_local()
                || matches!(ip.octets(), [100, 64..128, ..])
        }
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
        Err(_) => ["127.", "localhost", "[::1]", "::1:"].iter().any(|local| published.starts_with(local)),
    }
}

/// The port of a database, cache or queue: that of its command, or its image's.
pub(super) fn of_store(draft: &Draft) -> Option<u16> {
    if draft.is_client || draft.service.name.contains("backup") || runs_tool(draft) {
        // It has the image for its tools.
        return None;
    }
    let usual = images::store_port(&draft.base_image()?)?;
    let line = draft.effective_words().map(String::as_str).collect::<Vec<_>>().join(" ");
    let words: Vec<&str> = line.split([' ', '=', '\n', ';']).collect();
    let of_option = |pair: &[&str]| match pair {
        ["--port" | "-p" | "port", number] => number.parse().ok().filter(|number| *number > 0),
        _ => None,
    };
    let of_variable =
        || number_in(draft, &["PGPORT", "MYSQL_TCP_PORT"]).filter(|_| [5432, 3306].contains(&usual));
    let programs = words.iter().filter(|word| word.ends_with("-server") || word.ends_with("redis-sentinel"));
    let has_server_too = programs.count() > 1 && draft.ports.iter().any(|port| port.number == REDIS_PORT);
    let is_sentinel = usual == REDIS_PORT
        && !has_server_too
        && (starts_sentinel(draft) || draft.ports.iter().map(|port| port.number).eq([SENTINEL_PORT]));
    let default = if is_sentinel { SENTINEL_PORT } else { usual };
    let guess = words.windows(2).find_map(of_option).or_else(of_variable).unwrap_or(default);
    // Redis has no port for anything else, so one that the file lists is that of its configuration file.
    let listed =
        || draft.ports.iter().filter(|port| usual == REDIS_PORT && !port.is_udp).map(|port| port.number);
    let is_configured = words.iter().any(|word| word.contains(".conf"));
    listed().next().filter(|_| is_configured && listed().all(|port| port != guess)).or(Some(guess))
}

/// Whether its command, or that of its Dockerfile, names Redis's Sentinel.
pub(super) fn starts_sentinel(draft: &Draft) -> bool {
    let mut words = draft.effective_words().flat_map(|word| word.split([' ', '=', '\n', ';']));
    words.any(|word| word.ends_with("-sentinel"))
}

/// Whether it is a server of Redis, or its Sentinel.
pub(super) fn is_redis(draft: &Draft) -> bool {
    of_store(draft).is_some()
        && draft.base_image().and_then(|image| images::store_port(&image)) == Some(REDIS_PORT)
}

/// Whether the command of a database's image starts a client, or only waits.
fn runs_tool(draft: &Draft) -> bool {
    let words = draft.words().flat_map(|text| text.split_whitespace());
    let words = Vec::from_iter(words.filter_map(|word| word.rsplit('/').next()));
    match words.iter().find(|word| !["sh", "bash", "-c", "-ec", "exec"].contains(word)) {
        // A server may follow a delay.
        Some(&"sleep") => words.iter().rev().nth(1) == Some(&"sleep"),
        Some(program) => TOOLS.contains(program) || (draft.ports.is_empty() && is_client_script(draft)),
        None => false,
    }
}

/// Whether a shell's script runs nothing but clients and common utilities, as in a loop or a seed of data.
fn is_client_script(draft: &Draft) -> bool {
    // PostgreSQL has an option `-c` too.
    let mut words = draft.words().skip_while(|word| !word.ends_with("sh") || word.ends_with(".sh")).skip(1);
    let Some(script) = words.find(|word| ["-c", "-ec"].contains(&word.as_str())).and_then(|_| words.next())
    else {
        return false;
    };
    let script = script.replace(">&", ">");
    let is_program = |word: &&str| !SHELL_PREFIXES.contains(word) && !word.contains(['=', '>']);
    let commands = script.split([';', '&', '|', '\n']);
    let mut programs =
        commands.filter_map(|command| command.split_whitespace().find(is_program)?.rsplit('/').next());
    programs.all(|program| TOOLS.contains(&program) || SHELL_UTILITIES.contains(&program))
}

fn number_in(draft: &Draft, names: &[&str]) -> Option<u16> {
    names.iter().find_map(|name| draft.variable(name))?.parse().ok()
}

/// Keeps a service's HTTP port for the deploy in which another one is published in its place. Visitors use that port
/// until the other service is healthy.
pub(super) fn keep_served(drafts: &mut [Draft], deployed: &DeployedApp, notes: &mut Notes) {
    let is_published =
        |draft: &Draft| draft.ports.iter().any(|port| port.reach == Reach::Everybody && port.may_be_http());
    if !drafts.iter().any(is_published) {
        return;
    }
    for draft in drafts.iter_mut().filter(|draft| !is_published(draft)) {
        let Some(&number) = deployed.public_ports.get(&draft.service.name) else { continue };
        if draft.ports.is_empty() {
            let (line, key) = (draft.service.line, draft.key_of("ports"));
            let what = format!(
                "it keeps port {number} for this deploy, in case the app's address must stay with it until another \
                 service is healthy: name another port in `expose` if it no longer listens there"
            );
            notes.lost(line, &key, what);
            draft.ports.push(Port::unpublished(line, number));
        }
        draft.gets_http |= draft.ports.iter().any(|port| port.number == number);
    }
}

/// Chooses the main port, its protocol, and whether edges serve it.
pub(super) fn settle(draft: &mut Draft, notes: &mut Notes) {
    let (store, own) = (of_store(draft), number_in(draft, &["PORT"]));
    let mut ports = draft.ports.clone();
    ports.extend(store.map(|number| Port::unpublished(draft.service.line, number)));
    ports.sort_by_key(|port| {
        (port.is_udp, Some(port.number) != store, !port.may_be_http(), port.reach, Some(port.number) != own)
    });
    let (key, service) = (draft.key_of("ports"), &mut draft.service);
    service.has_one_region |= store.is_some();
    if service.primary && !ports.iter().any(|port| port.reach == Reach::Everybody && port.may_be_http()) {
        notes.todo(service.line, &key, "`x-atoll-primary` needs a published HTTP port");
    }
    let Some((main, further)) = ports.split_first() else { return };
    let is_http = store.is_none() && main.may_be_http() && (draft.gets_http || main.reach != Reach::Services);
    let protocol = |port: &Port| if port.is_udp { Protocol::Udp } else { Protocol::Tcp };
    service.listens = true;
    service.port = Some(main.number.to_string());
    service.protocol = if is_http { Protocol::Http } else { protocol(main) };
    service.public = is_http && main.reach == Reach::Everybody;
    let further_port =
        |port: &Port| FurtherPort { line: port.line, number: port.number, protocol: protocol(port) };
    // A UDP service would be healthy only once it binds all of its named ports, also a range that it uses on demand.
    service.further_ports = further.iter().filter(|_| !main.is_udp).map(further_port).collect();
    let is_served = |port: &Port| service.public && port.number == main.number && !port.is_udp;
    for port in ports.iter().filter(|port| port.reach != Reach::Services && !is_served(port)) {
        let fix = match (port.is_udp, is_http && port.number == main.number) {
            (true, _) => "`[[udp]]` opens it at the edges",
            (false, true) => {
                "`public = true`, or a port without a local or private address, makes edges serve it"
            }
            (false, false) => "`[[tcp]]` opens it at the edges",
        };
        notes.lost(port.line, &key, format!("only the app's services can reach this port: {fix}"));
    }
}
