//! Compares `advertise` with the platform's edges. A selector that matches none would take an app offline.

use super::fault::Fault;
use super::rejection::DeployRejection;
use crate::state::world::{NodeSeen, World};
use atoll_model::app::CompiledApp;
use atoll_model::{HostSpec, Role, Selector, ServiceName};
use std::collections::{BTreeMap, BTreeSet};

/// Sites that an error lists.
const SITES_SHOWN: usize = 12;

/// Whether any address of an edge is selected.
fn selects(selector: &Selector, edge: &NodeSeen) -> bool {
    let own = [("region", edge.region.as_str()), ("site", edge.facts.site.as_str())];
    let networks = edge.facts.edge_networks.iter().map(|network| Some(("network", network.name.as_str())));
    networks.chain([None]).any(|network| {
        let labels =
            own.into_iter().chain(network).map(|(label, value)| (label.to_owned(), value.to_owned()));
        selector.selects(&edge.facts.labels.clone().into_iter().chain(labels).collect::<BTreeMap<_, _>>())
    })
}

/// Whether an edge is to serve a domain. The first host that says something about it decides.
pub(crate) fn is_advertised(hosts: &[HostSpec], domain: &str, edge: &NodeSeen) -> bool {
    let is_its = |host: &&HostSpec| host.domains.is_empty() || host.domains.iter().any(|own| own == domain);
    hosts
        .iter()
        .filter(is_its)
        .find_map(|host| host.advertise.as_ref())
        .is_none_or(|selector| selects(selector, edge))
}

/// Refuses selectors that match no edge, and returns warnings about the others. With `only`, just that service is
/// deployed.
pub(crate) fn check(
    world: &World,
    app: &CompiledApp,
    only: Option<&ServiceName>,
) -> Result<Vec<String>, DeployRejection> {
    let edges: Vec<&NodeSeen> = world.nodes.values().filter(|seen| seen.roles.has(Role::Edge)).collect();
    let hosts = app.hosts.iter().enumerate().filter(|_| only.is_none());
    let of_hosts =
        hosts.filter_map(|(i, host)| Some((format!("hosts[{i}].advertise"), host.advertise.as_ref()?)));
    let services = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let of_ports = services.flat_map(|(name, spec)| {
        let selectors = spec.listeners.iter().filter_map(|listener| listener.advertise.as_ref());
        selectors.map(move |selector| (format!("services.{name}.listeners"), selector))
    });
    let (mut faults, mut warnings) = (Vec::new(), BTreeSet::new());
    for (field, selector) in of_hosts.chain(of_ports) {
        let (selected, others): (Vec<&NodeSeen>, Vec<&NodeSeen>) =
            edges.iter().partition(|edge| selects(selector, edge));
        if selected.is_empty() && !edges.is_empty() {
            let message = format!(
                "`{selector}` selects no edge, so nothing would serve it. Edges have the labels `site`, `region` and \
                 `network`, and their `labels`; there are {}",
                places(&edges)
            );
            faults.push(Fault { field, message });
        } else if !selected.iter().any(|edge| edge.alive) {
            warnings.insert(format!("no edge that `{selector}` selects is alive"));
        } else if let Some(address) = shared_address(&selected, &others) {
            warnings.insert(format!(
                "edges that `{selector}` does not select also announce {address}, and refuse the clients that reach them by it"
            ));
        }
    }
    if faults.is_empty() { Ok(warnings.into_iter().collect()) } else { Err(DeployRejection::Invalid(faults)) }
}

fn places(edges: &[&NodeSeen]) -> String {
    let place = |edge: &&NodeSeen| {
        let networks = edge.facts.edge_networks.iter().map(|network| format!(" (network {})", network.name));
        let labels = edge.facts.labels.iter().map(|(label, value)| format!(" ({label} = {value})"));
        format!("{} in {}{}", edge.facts.site, edge.region, networks.chain(labels).collect::<String>())
    };
    let all: BTreeSet<String> = edges.iter().map(place).collect();
    let more = (all.len() > SITES_SHOWN).then(|| "more: `atoll nodes`".to_owned());
    all.into_iter().take(SITES_SHOWN).chain(more).collect::<Vec<_>>().join(", ")
}

/// An anycast address that leads to edges of both groups.
fn shared_address<'e>(selected: &[&'e NodeSeen], others: &[&NodeSeen]) -> Option<&'e str> {
    let of_others: BTreeSet<&str> =
        others.iter().flat_map(|edge| &edge.facts.anycast).map(|one| one.address.as_str()).collect();
    let own = selected.iter().flat_map(|edge| &edge.facts.anycast);
    own.map(|one| one.address.as_str()).find(|address| of_others.contains(address))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::node;
    use atoll_wire::record::{AnycastAddress, EdgeNetwork};

    fn checked(selector: &str, change: impl Fn(&mut NodeSeen)) -> Result<Vec<String>, String> {
        let mut world = World::default();
        for (site, region) in [("fra1", "fra"), ("was1", "was")] {
            let (name, mut seen) = node(&format!("{site}-edge"), region, Role::Edge);
            site.clone_into(&mut seen.facts.site);
            change(&mut seen);
            world.nodes.insert(name, seen);
        }
        let hosts = vec![HostSpec { advertise: Some(selector.parse().unwrap()), ..HostSpec::default() }];
        let app = CompiledApp {
            app: "shop".parse().unwrap(),
            services: BTreeMap::new(),
            hosts,
            generated_secrets: BTreeMap::new(),
        };
        check(&world, &app, None).map_err(|refusal| format!("{refusal:?}"))
    }

    #[test]
    fn a_selector_must_match_an_edge() {
        assert_eq!(checked("site = fra1", |_| {}), Ok(Vec::new()));
        for wrong in ["site = fra9", "tier = gold", "network = office", "site = fra1, region = was"] {
            assert!(checked(wrong, |_| {}).unwrap_err().contains("fra1 in fra, was1 in was"), "{wrong}");
        }
        let gold = |edge: &mut NodeSeen| drop(edge.facts.labels.insert("tier".to_owned(), "gold".to_owned()));
        assert_eq!(checked("tier = gold", gold), Ok(Vec::new()));
        let office = EdgeNetwork { name: "office".to_owned(), addresses: Vec::new() };
        assert_eq!(
            checked("network = office", |edge| edge.facts.edge_networks = vec![office.clone()]),
            Ok(Vec::new())
        );
    }

    #[test]
    fn dead_edges_and_shared_addresses_get_a_warning() {
        assert!(checked("site = fra1", |edge| edge.alive = false).unwrap()[0].contains("alive"));
        let shared = AnycastAddress { address: "192.0.2.1/32".to_owned(), ..AnycastAddress::default() };
        let warnings = checked("site = fra1", |edge| edge.facts.anycast = vec![shared.clone()]).unwrap();
        assert!(warnings[0].contains("192.0.2.1/32"), "{warnings:?}");
    }
}
