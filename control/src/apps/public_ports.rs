//! The ports of a service to which edges lead, now and in the app's history.

use super::checkpoints::checkpoints;
use crate::state::store::Change;
use crate::state::store::objects::{Checkpoint, Revision};
use atoll_model::{ClusterName, HostSpec, PortName, Selector, ServiceName, ServiceSpec};
use std::collections::BTreeSet;

/// Ports of a service by name. `None` is its main port.
pub(super) type Ports = BTreeSet<Option<PortName>>;

/// A service before or after a deploy, with the hosts of its app.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub spec: &'a ServiceSpec,
    pub hosts: &'a [HostSpec],
}

impl Side<'_> {
    /// The ports to which routes lead this revision's visitors. A route that selects other revisions does not count.
    pub(super) fn routed_ports(self, name: &ServiceName) -> Ports {
        let matches = |select: Option<&Selector>| select.is_none_or(|it| it.selects(&self.spec.labels));
        let routes = self.hosts.iter().flat_map(|host| &host.routes);
        let routed = routes
            .filter(|route| route.targets().any(|(service, select)| service == name && matches(select)));
        routed.map(|route| route.port.clone()).collect()
    }

    pub(super) fn public_ports(self, name: &ServiceName) -> Ports {
        let listened = self.spec.listeners.iter().map(|listener| listener.target_port.clone());
        self.routed_ports(name).into_iter().chain(listened).chain(self.spec.public.then_some(None)).collect()
    }

    /// The public ports of any revision of the service. A gateway may fall back to this one at all of them.
    pub(super) fn reachable_ports(self, name: &ServiceName) -> Ports {
        let routes = self.hosts.iter().flat_map(|host| &host.routes);
        let routed = routes.filter(|route| route.targets().any(|(service, _)| service == name));
        routed.map(|route| route.port.clone()).chain(self.public_ports(name)).collect()
    }

    pub(super) fn has(self, port: Option<&PortName>) -> bool {
        port.is_none_or(|port| self.spec.ports.contains_key(port))
    }

    pub(super) fn number(self, port: Option<&PortName>) -> Option<u16> {
        match port {
            Some(port) => self.spec.ports.get(port).map(|named| named.port),
            None => self.spec.fixed_port(),
        }
    }

    pub(super) fn declares(self, number: u16) -> bool {
        self.spec.fixed_port() == Some(number) || self.spec.ports.values().any(|named| named.port == number)
    }
}

pub(super) fn describe(service: &ServiceName, port: Option<&PortName>) -> String {
    match port {
        Some(port) => format!("the port `{port}` of `{service}`"),
        None => format!("the main port of `{service}`"),
    }
}

/// Describes a port that edges lead to by `spec` and `hosts`, although it was private whenever `revision` ran. A revision
/// that the app's history does not have is not judged.
pub(super) fn never_public(
    change: &Change<'_>,
    revision: &Revision,
    (spec, hosts): (&ServiceSpec, &[HostSpec]),
) -> Option<String> {
    let ClusterName { org, app, service: name } = &revision.cluster;
    let mut alike = change.list::<Revision>(&format!("{}/", revision.cluster));
    alike.retain(|other| other.spec.runs_like(&revision.spec));
    let public_ports = |checkpoint: &Checkpoint| {
        let ran = alike.iter().find(|one| checkpoint.services.get(name) == Some(&one.id))?;
        Some(Side { spec: &ran.spec, hosts: &checkpoint.hosts }.public_ports(name))
    };
    let former = Vec::from_iter(checkpoints(change, org, app).iter().filter_map(public_ports));
    let is_private = |port: &Option<PortName>| {
        Side { spec: &revision.spec, hosts }.has(port.as_ref())
            && former.iter().chain(&revision.public_ports).all(|ports| !ports.contains(port))
    };
    let port = Side { spec, hosts }
        .public_ports(name)
        .into_iter()
        .filter(|_| !former.is_empty())
        .find(is_private)?;
    Some(describe(name, port.as_ref()))
}
