//! The ports of a service besides its main one.

use crate::app::{Check, Probe, Protocol, Service};
use crate::notes::Notes;
use atoll_model::spec::port::PORTS_MAX;
use std::collections::BTreeSet;

/// Keeps the further ports that a manifest can have.
pub(super) fn settle(service: &mut Service, notes: &mut Notes) {
    let main = service.port.as_ref().and_then(|port| port.parse::<u16>().ok());
    let mut seen = BTreeSet::from_iter(main);
    service.further_ports.retain(|port| port.number > 1 && seen.insert(port.number));
    let (room, why) = match service.container.is_some() && main.is_some() {
        true => {
            (PORTS_MAX, format!("a service has at most {} ports: the others can't be reached", PORTS_MAX + 1))
        }
        false => (
            0,
            "a program without a container gets one port: to reach others, set `port` and `ports`".to_owned(),
        ),
    };
    if let Some(port) = service.further_ports.get(room) {
        notes.lost(port.line, "ports", why);
    }
    service.further_ports.truncate(room);
    // Without a check, an instance would be healthy only once it listens on all ports, also on a debugger's.
    if !service.further_ports.is_empty() && service.checks.is_empty() && service.protocol != Protocol::Udp {
        service.checks.push(Check::new(service.line, Probe::Tcp));
    }
}
