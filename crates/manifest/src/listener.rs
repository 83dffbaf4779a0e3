//! Parses `[[tcp]]` and `[[udp]]`: ports of the edges that lead to a service.

use super::advertise;
use super::error::Problems;
use super::port_name;
use super::section::Section;
use crate::keys;
use atoll_model::listener::{LISTENERS_MAX, Listener, NAMES_MAX, ProxyVersion};
use atoll_model::names::ServiceName;
use atoll_model::spec::ServiceSpec;
use std::collections::BTreeMap;

const FLOW_KEYS: &[&str] = &["idle", "key"];

/// Reads the ports, and gives each to its service.
pub(super) fn read(
    root: &Section<'_, '_>,
    services: &mut BTreeMap<ServiceName, ServiceSpec>,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) {
    let mut known: Vec<Listener> = Vec::new();
    let tcp = root.tables("tcp", problems).into_iter().map(|table| (table, false));
    let udp = root.tables("udp", problems).into_iter().map(|table| (table, true));
    for (table, is_udp) in tcp.chain(udp) {
        table.check_keys(if is_udp { keys::app::UDP.names } else { keys::app::TCP.names }, problems);
        let Some((to, listener)) = read_one(&table, is_udp, siblings, problems) else { continue };
        if let Some(other) = known.iter().find(|other| other.conflicts(&listener)) {
            let hint = if is_udp { "" } else { ": only different `sni` can share it" };
            let what = format!("`{}` has port {} already{hint}", other.name, other.port);
            problems.add(
                table.span_of("listen").unwrap_or_else(|| table.span()),
                &table.path_of("listen"),
                what,
            );
        }
        known.push(listener.clone());
        // A service that could not be read is reported already.
        let Some(service) = services.get_mut(&to) else { continue };
        match (service.protocol_at(listener.target_port.as_ref()), &listener.target_port) {
            (Ok(protocol), _) if listener.suits(protocol) => {}
            (Err(why), _) => port_name::report(&table, why, problems),
            (Ok(protocol), Some(name)) => {
                let wanted = if is_udp { "udp or tcp" } else { "tcp" };
                port_name::report(
                    &table,
                    format!("`{name}` speaks {}, not {wanted}", protocol.as_str()),
                    problems,
                );
            }
            (Ok(_), None) => {
                let what = match is_udp {
                    _ if !service.ports.is_empty() => {
                        let protocol = service.protocol.as_str();
                        format!("the main port of `{to}` speaks {protocol}: name another one with `port`")
                    }
                    true => format!(
                        "`{to}` takes no datagrams: write `protocol = \"udp\"` there, or \"tcp\" for both"
                    ),
                    false => {
                        format!(
                            "`{to}` does not speak tcp: write `protocol = \"tcp\"` there, or use `[[host]]`"
                        )
                    }
                };
                problems.add(table.span_of("to").unwrap_or_else(|| table.span()), &table.path_of("to"), what);
            }
        }
        if service.listeners.len() == LISTENERS_MAX {
            problems.add(table.span(), table.path(), format!("a service has at most {LISTENERS_MAX} ports"));
            continue;
        }
        service.listeners.push(listener);
    }
}

fn read_one(
    table: &Section<'_, '_>,
    is_udp: bool,
    siblings: &[&str],
    problems: &mut Problems<'_>,
) -> Option<(ServiceName, Listener)> {
    for (key, what) in [
        ("listen", "`listen` is missing: the port, such as `listen = 5432`"),
        ("to", "`to` is missing: the service that the port leads to"),
    ] {
        if table.get(key).is_none() {
            problems.add(table.span(), &table.path_of(key), what);
        }
    }
    let port = table.integer("listen", 1, 65_535, problems);
    let to = table.string("to", problems).and_then(|(text, at)| {
        if !siblings.contains(&text.as_str()) {
            problems.add(
                at,
                &table.path_of("to"),
                format!("the app has no service `{}`", text.escape_debug()),
            );
            return None;
        }
        text.parse::<ServiceName>().ok()
    });
    let sni = table.list::<String>("sni", NAMES_MAX, problems);
    let idle_ms = if is_udp {
        read_flow(table, problems)
    } else {
        read_idle(table, Listener::IDLE_DEFAULT_MS, problems)
    };
    let proxy_protocol =
        table.string("proxy_protocol", problems).and_then(|(text, at)| match text.as_str() {
            "v1" => Some(ProxyVersion::V1),
            "v2" => Some(ProxyVersion::V2),
            _ => {
                problems.add(at, &table.path_of("proxy_protocol"), "expected \"v1\" or \"v2\"");
                None
            }
        });
    let advertise = advertise::read(table, problems);
    let (port, to) = (u16::try_from(port?.0).ok()?, to?);
    let name = match table.string("name", problems) {
        Some((text, at)) => super::read_name(&text, at, &table.path_of("name"), problems)?,
        None => format!("{}-{port}", if is_udp { "udp" } else { "tcp" }).parse().ok()?,
    };
    let listener = Listener {
        name,
        port,
        target_port: port_name::read(table, problems),
        udp: is_udp,
        sni: sni.into_iter().map(|(name, _)| name.to_ascii_lowercase()).collect(),
        other_names: table
            .get("other_names")
            .and_then(|_| table.boolean("other_names", problems))
            .unwrap_or(false),
        idle_ms,
        proxy_protocol,
        advertise,
    };
    for (field, what) in listener.faults() {
        let key = if field == "port" { "listen" } else { field };
        problems.add(table.span_of(key).unwrap_or_else(|| table.span()), &table.path_of(key), what);
    }
    Some((to, listener))
}

/// Returns the idle time, unless it is the default.
fn read_idle(table: &Section<'_, '_>, default_ms: u64, problems: &mut Problems<'_>) -> Option<u64> {
    table.get("idle")?;
    let (least, most) = (*Listener::IDLE_MS.start(), *Listener::IDLE_MS.end());
    table.duration_ms("idle", 0, least, most, problems).filter(|idle_ms| *idle_ms != default_ms)
}

/// Reads what a flow is, and returns its idle time.
fn read_flow(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<u64> {
    let flow = table.table("flow", problems)?;
    flow.check_keys(FLOW_KEYS, problems);
    for (key, at) in flow.list::<String>("key", FLOW_KEYS.len(), problems) {
        if key != "source" {
            let what = "expected [\"source\"]: a flow is what comes from one address and port";
            problems.add(at, &flow.path_of("key"), what);
        }
    }
    read_idle(&flow, Listener::FLOW_IDLE_DEFAULT_MS, problems)
}
