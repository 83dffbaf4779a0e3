//! Tells an app of its ports that an edge can't open.

use crate::state::world::World;
use atoll_doctor::platform::PORT_RECORD_PREFIX;
use atoll_doctor::words::listed;
use atoll_model::{Listener, Role, ServiceName};

/// A warning for each of a service's ports that some live edge has reported as closed.
pub(crate) fn warnings(world: &World, service: &ServiceName, listeners: &[Listener]) -> Vec<String> {
    let warning = |listener: &Listener| {
        let (record, transport) =
            (format!("{PORT_RECORD_PREFIX}{}", listener.port), if listener.udp { "udp" } else { "tcp" });
        let reports = world.alive_with(Role::Edge).filter_map(|(edge, seen)| {
            let report = seen.facts.apply_errors.iter().find(|one| one.record == record)?;
            // The address before the cause may be one of the operator's private networks.
            let (address, cause) = report.error.split_once("): ")?;
            address.ends_with(transport).then_some((edge.as_str(), cause))
        });
        let (edges, causes): (Vec<_>, Vec<_>) = reports.unzip();
        Some(format!(
            "port {} does not lead to `{service}` at {}: {}; clients may reach another program there, so choose \
             another port, or ask the operator to free it",
            listener.port,
            listed(&edges),
            causes.first()?
        ))
    };
    listeners.iter().filter_map(warning).collect()
}
