//! Keeps new clients of the edges' ports from instances that an app no longer wants. The password that a public port
//! needs may come with the same deploy, and these instances would serve without it.

use super::undone_rules::outgoing;
use crate::state::store::Change;
use atoll_model::{ClusterName, Kind, Listener, NodeName};
use atoll_wire::record;

/// While such an instance runs, also on an unreachable host, limits a service's ports to the clients that its published
/// ones let in. Returns the instance's host if that has changed any.
pub(crate) fn withhold(
    change: &Change<'_>,
    cluster: &ClusterName,
    listeners: &mut Vec<Listener>,
) -> Option<NodeName> {
    listeners.first()?;
    let instance = outgoing(change, &format!("{cluster}/")).into_iter().next()?;
    let record = change.desired::<record::Cluster>(Kind::CLUSTER, "", &cluster.to_string());
    let published =
        Vec::from_iter(record.iter().flat_map(|it| &it.listeners).filter_map(record::Listener::read));
    let wanted = listeners.clone();
    listeners.retain_mut(|listener| confine(listener, &published));
    (*listeners != wanted).then_some(instance.host)
}

/// Limits a port to the clients that `published` ones let in, and returns whether any are left.
fn confine(listener: &mut Listener, published: &[Listener]) -> bool {
    let alike =
        published.iter().filter(|old| (old.udp, &old.target_port) == (listener.udp, &listener.target_port));
    let is_as_wide = |old: &&Listener| old.advertise.is_none() || old.advertise == listener.advertise;
    let Some(old) = alike.max_by_key(is_as_wide) else { return false };
    if !is_as_wide(&old) {
        listener.advertise.clone_from(&old.advertise);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_port_stays_in_its_network_and_with_its_transport() {
        let everywhere: Listener = serde_json::from_value(json!({ "name": "main", "port": 53 })).unwrap();
        let office = [Listener { advertise: "network = office".parse().ok(), ..everywhere.clone() }];
        let mut wider = everywhere.clone();
        assert!(confine(&mut wider, &office));
        assert!(wider == office[0] && wider != everywhere);
        assert!(!confine(&mut Listener { udp: true, ..everywhere }, &office));
    }
}
