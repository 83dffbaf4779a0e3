//! Lets each sidecar refuse visitors at the ports that its revision keeps private. Edges lead to a service's port, and
//! gateways fall back to any of its instances: one that a route keeps, or one on a host that has missed a deploy.

use super::target_of;
use crate::apps::host_names::former_primary;
use crate::apps::pending::latest_deploy;
use crate::apps::public_ports::{Ports, Side};
use crate::apps::revision_shares::alike;
use crate::apps::routes::{Hosts, auth_services, hosts_of, selected_by};
use crate::state::store::keys::RevisionKey;
use crate::state::store::objects::{Revision, Service};
use crate::state::store::{Change, StoreError};
use atoll_model::{ClusterName, HostSpec, PortName, Selector, ServiceName, ServiceSpec};
use atoll_wire::record::PrivatePort;
use std::collections::BTreeSet;

/// Notes in a service's revisions the ports at which the app's manifest leads visitors to each.
pub(super) fn note_public_ports(
    change: &mut Change<'_>,
    hosts: &Hosts,
    service: &Service,
) -> Result<(), StoreError> {
    let (cluster, name) = (&service.cluster, &service.cluster.service);
    let is_asked = auth_services(&hosts.now).any(|service| service == name);
    let wanted = destinations(&hosts.now, name);
    // A deploy's new routes count for earlier revisions only once they apply: until then, the deploy may be undone.
    let applied = &wanted & &destinations(&hosts.routing, name);
    let matches = |select: &str, revision: &Revision| {
        select.parse().is_ok_and(|select: Selector| select.selects(&revision.spec.labels))
    };
    for id in service.target.iter().chain(service.release.as_ref().map(|release| &release.revision)) {
        let Some(revision) = change.get::<Revision>(RevisionKey(cluster, id)) else { continue };
        let routes = if service.current.as_ref() == Some(id) { &applied } else { &wanted };
        let routes =
            routes.iter().filter(|(select, _)| select.is_none_or(|select| matches(select, &revision)));
        let mut ports = Side { spec: &revision.spec, hosts: &[] }.public_ports(name);
        ports.extend(routes.map(|(_, port)| port.clone()).chain(is_asked.then_some(None)));
        extend(change, revision, ports)?;
    }
    let target = target_of(change, service);
    for (select, port) in applied.into_iter().filter_map(|(select, port)| Some((select?, port))) {
        // A selector that matches the target does not mean the revision that it replaces, whatever that one's labels.
        if target.as_ref().is_some_and(|target| matches(select, target)) {
            continue;
        }
        let selected = select.parse().map(|select| selected_by(change, cluster, &select)).unwrap_or_default();
        // A revision whose ports are unknown may have had any.
        for revision in selected.into_iter().filter(|revision| revision.public_ports.is_some()) {
            extend(change, revision, [port.clone()].into())?;
        }
    }
    Ok(())
}

/// The selectors and ports by which routes lead to a service.
fn destinations<'h>(
    hosts: &'h [HostSpec],
    name: &ServiceName,
) -> BTreeSet<(Option<&'h str>, Option<PortName>)> {
    let mut found = BTreeSet::new();
    for route in hosts.iter().flat_map(|host| &host.routes) {
        let own = route.targets().filter(|(service, _)| *service == name);
        found.extend(own.map(|(_, select)| (select.map(Selector::as_str), route.port.clone())));
    }
    found
}

fn extend(change: &mut Change<'_>, mut revision: Revision, ports: Ports) -> Result<(), StoreError> {
    if revision.public_ports.as_ref().is_some_and(|known| known.is_superset(&ports)) {
        return Ok(());
    }
    revision.public_ports.get_or_insert_default().extend(ports);
    change.put(&revision)
}

/// The ports that edges lead to now, for each revision that was never public there. `published` is
/// the service's specification as edges get it.
pub(super) fn of_service(
    change: &Change<'_>,
    service: &Service,
    published: &ServiceSpec,
) -> Vec<PrivatePort> {
    // COMPAT(3a0bc0ae): before `manifest = 2`, every instance serves at each public port of its service.
    if !published.is_manifest_2() {
        return Vec::new();
    }
    let ClusterName { org, app, service: name } = &service.cluster;
    let mut open = Side { spec: published, hosts: &hosts_of(change, org, app).routing }.reachable_ports(name);
    let deploy = latest_deploy(change, org, app).filter(|deploy| !deploy.state.is_final());
    if deploy.and_then(|deploy| former_primary(change, &deploy)).as_ref() == Some(name) {
        open.insert(None);
    }
    // Every revision counts: a host that returns may still run an instance that is no longer placed.
    let all = change.list::<Revision>(&format!("{}/", service.cluster));
    let mut found = Vec::new();
    for port in &open {
        let has_led_to =
            |one: &&Revision| one.public_ports.as_ref().is_some_and(|ports| ports.contains(port));
        let public = BTreeSet::from_iter(all.iter().filter(has_led_to).map(|one| &one.id));
        // Instances keep their revision when a deploy need not replace them.
        let is_private = |revision: &&Revision| {
            revision.public_ports.is_some()
                && !public.contains(&revision.id)
                && Side { spec: &revision.spec, hosts: &[] }.has(port.as_ref())
                && !alike(&all, revision).any(|id| public.contains(id))
        };
        found.extend(all.iter().filter(is_private).map(|revision| PrivatePort {
            revision: revision.id.to_string(),
            port: port.as_ref().map(ToString::to_string).unwrap_or_default(),
        }));
    }
    found
}
