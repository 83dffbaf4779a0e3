//! Tells an app of its ports that are closed.

use super::pending::latest_deploy;
use super::records::{new_ports, private_instances};
use crate::state::store::Change;
use crate::state::world::World;
use atoll_doctor::platform::PORT_RECORD_PREFIX;
use atoll_doctor::words::listed;
use atoll_model::{ClusterName, Listener, Role, ServiceName};

/// The warnings about a service's ports.
pub(crate) fn warnings(
    store: &Change<'_>,
    world: &World,
    cluster: &ClusterName,
    listeners: &[Listener],
) -> Vec<String> {
    let withheld = new_ports::withhold(store, cluster, &mut listeners.to_vec()).map(|host| {
        format!(
            "a new port stays closed while an instance of another revision may run on {host}, because that may lack \
             the password; if the host is lost for good, its removal opens the port"
        )
    });
    let private = latest_deploy(store, &cluster.org, &cluster.app)
        .and_then(|deploy| private_instances::warning(store, &deploy, &store.get(cluster)?));
    withheld.into_iter().chain(private).chain(of_edges(world, &cluster.service, listeners)).collect()
}

/// A warning for each port that some live edge can't open.
fn of_edges(world: &World, service: &ServiceName, listeners: &[Listener]) -> Vec<String> {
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
