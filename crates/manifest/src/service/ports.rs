//! Parses `ports` of a service.

use crate::error::Problems;
use crate::port_name::report;
use crate::section::Section;
use atoll_model::{NamedPort, PortName, Protocol, ServiceSpec};
use std::collections::BTreeMap;

const KEYS: &[&str] = &["port", "protocol"];

/// Reads `ssh = 2222`, which speaks TCP, and `admin = { port = 9000, protocol = "http" }`.
pub(super) fn read(service: &Section<'_, '_>, problems: &mut Problems<'_>) -> BTreeMap<PortName, NamedPort> {
    let Some(table) = service.table("ports", problems) else { return BTreeMap::new() };
    let entry = |(key, at)| {
        let name = crate::read_name(key, at, &table.path_of(key), problems)?;
        Some((name, read_one(&table, key, problems)?))
    };
    table.keys_with_spans().filter_map(entry).collect()
}

fn read_one(ports: &Section<'_, '_>, key: &str, problems: &mut Problems<'_>) -> Option<NamedPort> {
    let number = |table: &Section<'_, '_>, key, problems: &mut Problems<'_>| {
        u16::try_from(table.integer(key, 2, u16::MAX.into(), problems)?.0).ok()
    };
    if !ports.is_absent_or_table(key) {
        return Some(NamedPort { port: number(ports, key, problems)?, protocol: Protocol::Tcp });
    }
    let table = ports.table(key, problems)?;
    table.check_keys(KEYS, problems);
    if table.get("port").is_none() {
        problems.add(table.span(), &table.path_of("port"), "`port` is missing: the number, such as 9000");
    }
    let protocol = super::read_protocol(&table, Protocol::Tcp, problems);
    Some(NamedPort { port: number(&table, "port", problems)?, protocol: protocol? })
}

/// Reports ports that don't go together, and checks that can't ask theirs.
pub(super) fn check(service: &Section<'_, '_>, spec: &ServiceSpec, problems: &mut Problems<'_>) {
    // What was not understood would look like missing.
    if !problems.is_empty() {
        return;
    }
    if let Some(table) = service.table("ports", problems) {
        for (name, why) in spec.port_faults() {
            match name.and_then(|name| Some((table.span_of(name.as_str())?, table.path_of(name.as_str())))) {
                Some((at, key)) => problems.add(at, &key, why),
                None => problems.add(table.span(), table.path(), why),
            }
        }
    }
    for (table, check) in service.tables("check", problems).iter().zip(&spec.checks) {
        if let Some(why) = spec.check_port_fault(check) {
            report(table, why, problems);
        }
    }
}
