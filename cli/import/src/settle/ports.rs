//! The ports of a service besides its main one.

use crate::app::{Check, FurtherPort, Probe, Protocol, Service};
use crate::notes::Notes;
use atoll_model::spec::port::PORTS_MAX;
use std::collections::BTreeSet;

/// Keeps the further ports that a manifest can have.
pub(super) fn settle(service: &mut Service, notes: &mut Notes) {
    let main = service.port.as_ref().and_then(|port| port.parse::<u16>().ok());
    let mut seen = BTreeSet::from_iter(main);
    service.further_ports.retain(|port| port.number > 1 && seen.insert(port.number));
    if service.container.is_some() && main.is_some() {
        // The others need no name to be reached.
        service.further_ports.truncate(PORTS_MAX - usize::from(service.is_opaque));
    } else if let Some(port) = std::mem::take(&mut service.further_ports).first() {
        notes.lost(
            port.line,
            "ports",
            "a program without a container gets one port: to reach others, set `port` and `ports`",
        );
    }
    // Without a check, an instance would be healthy only once it listens on all ports, also on a debugger's.
    if !service.further_ports.is_empty() && service.checks.is_empty() && service.protocol != Protocol::Udp {
        service.checks.push(Check::new(service.line, Probe::Tcp));
    }
    let alias = main.filter(|number| service.is_opaque && *number > 1 && service.container.is_some());
    service.further_ports.extend(alias.map(|number| FurtherPort {
        line: service.line,
        number,
        protocol: Protocol::Tcp,
    }));
}
