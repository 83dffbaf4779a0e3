//! Refuses settings that a live node would ignore or could not enforce, in deploys, plans, rollbacks and jobs.

use super::effect::standing;
use super::fault::Fault;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, PlatformDefaults, Service};
use crate::state::world::World;
use atoll_model::app::CompiledApp;
use atoll_model::protection::FirewallMode;
use atoll_model::release::Strategy;
use atoll_model::spec::key::{Requirement, Scope};
use atoll_model::spec::keys;
use atoll_model::{ClientTag, Feature, HostSpec, NodeName, OrgName, Role, ServiceName, ServiceSpec};
use atoll_wire::record::HostEgress;

/// Checks the parts of an app that change. The others run already, and must not stand in the way of a rollback.
pub(super) fn faults(change: &Change<'_>, world: &World, org: &OrgName, app: &CompiledApp) -> Vec<Fault> {
    let defaults = change.get(PlatformDefaults::TAIL).unwrap_or_default();
    let mut faults = Vec::new();
    for (name, spec) in &app.services {
        let stored = change.get_raw::<Service>(&format!("{org}/{}/{name}", app.app));
        if stored.and_then(|service| standing(change, &service, None)).is_none_or(|old| old.spec != *spec) {
            faults.extend(of_service(world, &defaults, name, spec));
            // Other deploys fail harmlessly with the host's own cause, or find the engine repaired.
            let is_harmful = spec.schedule.is_some() || spec.release.strategy == Strategy::Immediate;
            let message = missing_engine(world, spec).filter(|_| is_harmful);
            faults.extend(message.map(|message| Fault { field: format!("services.{name}.image"), message }));
        }
    }
    if change.get::<App>(AppKey(org, &app.app)).is_none_or(|stored| stored.hosts != app.hosts) {
        faults.extend(app.hosts.iter().enumerate().filter_map(|(index, host)| of_host(world, index, host)));
    }
    faults
}

/// Warns of containers that would not start.
pub(crate) fn warnings(world: &World, app: &CompiledApp) -> Vec<String> {
    let warning = |(name, spec)| Some(format!("`{name}` can't start: {}", missing_engine(world, spec)?));
    app.services.iter().filter_map(warning).collect()
}

/// Names a region of a container whose hosts all lack an engine.
fn missing_engine(world: &World, spec: &ServiceSpec) -> Option<String> {
    let region =
        spec.regions.keys().find(|region| spec.image.is_some() && world.region_lacks_engine(region))?;
    Some(format!(
        "no host in {region} has a container engine: choose another region, or have the operator install or start podman"
    ))
}

/// Checks one service. Any host of its regions may get an instance or a job.
pub(crate) fn of_service(
    world: &World,
    defaults: &PlatformDefaults,
    name: &ServiceName,
    spec: &ServiceSpec,
) -> Option<Fault> {
    let fault = |field: &str, message| Fault { field: format!("services.{name}.{field}"), message };
    let nodes = |scope: Scope| {
        let all = scope.roles().iter().flat_map(move |role| world.alive_with(*role));
        all.filter(move |(_, seen)| scope != Scope::OwnHosts || spec.regions.contains_key(&seen.region))
    };
    for need in requirements(spec) {
        if let Some((node, _)) = nodes(need.scope).find(|(_, seen)| !seen.facts.has(need.feature)) {
            return Some(fault(need.field, too_old(node)));
        }
    }
    let (node, _) = nodes(Scope::OwnHosts).find(|(_, seen)| {
        spec.limits_egress_requests()
            && seen.facts.host_egress.is_some_and(|host| shares_network(&host, defaults))
    })?;
    let message = format!(
        "`http` can't be enforced on {node}, where programs can bypass their sidecars: it needs \
         `host.network = \"isolated\"` (`atoll dev --isolate`)"
    );
    Some(fault("egress", message))
}

fn requirements(spec: &ServiceSpec) -> impl Iterator<Item = &'static Requirement> {
    keys::all().flat_map(|key| key.needs).filter(|need| (need.is_used)(spec))
}

fn of_host(world: &World, index: usize, host: &HostSpec) -> Option<Fault> {
    let fault = |field: &str, message| Fault { field: format!("hosts[{index}].{field}"), message };
    let tags = host.tags();
    let firewall = host.protection.firewall.iter().any(|rule| rule.mode != FirewallMode::Off);
    let protection = || {
        let is_used = !tags.is_empty() || !host.protection.is_empty();
        let message =
            lack_of_edges(world, firewall, tags.iter().any(ClientTag::needs_geoip)).filter(|_| is_used)?;
        Some(fault("protection", message))
    };
    let region = || {
        let route = host.routes.iter().position(|route| route.region.is_some())?;
        Some(fault(&format!("routes[{route}].region"), old_edge(world, Feature::ROUTE_REGION)?))
    };
    let filters = || {
        let message = old_edge(world, Feature::FILTERS).filter(|_| !host.protection.filters.is_empty())?;
        Some(fault("protection.filters", message))
    };
    protection().or_else(region).or_else(filters)
}

/// Says what a live edge lacks for protections, and for those that need the firewall's rules or a GeoIP database.
pub(crate) fn lack_of_edges(world: &World, firewall: bool, geoip: bool) -> Option<String> {
    let unconfigured = || {
        world.alive_with(Role::Edge).find_map(|(name, seen)| {
            let lack = match seen.facts.edge_protection? {
                has if firewall && !has.firewall_rules => {
                    "has no rules for the firewall: the operator has to install `modsecurity-crs` or set \
                     `edge.firewall_rules`, and restart it"
                }
                has if geoip && !has.geoip => {
                    "knows no countries and autonomous systems: the operator has to set `edge.geoip`"
                }
                _ => return None,
            };
            Some(format!("edge {name} {lack}"))
        })
    };
    old_edge(world, Feature::PROTECTIONS).or_else(unconfigured)
}

/// Whether programs on a host can connect without their sidecars.
pub(crate) const fn shares_network(host: &HostEgress, defaults: &PlatformDefaults) -> bool {
    host.shared_network || (host.follows_default && !defaults.isolate_networks)
}

fn old_edge(world: &World, feature: Feature) -> Option<String> {
    world.alive_with(Role::Edge).find(|(_, seen)| !seen.facts.has(feature)).map(|(node, _)| too_old(node))
}

fn too_old(node: &NodeName) -> String {
    format!("{node} is too old for this setting: the operator has to upgrade it")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::node;
    use atoll_model::Scale;
    use atoll_model::egress::InspectedEgress;

    #[test]
    fn every_host_of_the_service_s_regions_must_apply_an_egress_rule() {
        let obstacle = |region, shared_network: Option<bool>, permit: &str| {
            let (name, mut seen) = node("host-1", region, Role::Host);
            seen.facts.host_egress =
                shared_network.map(|shared_network| HostEgress { shared_network, follows_default: false });
            let (to, http) = ("https://a.example".parse().unwrap(), vec![permit.parse().unwrap()]);
            let spec = ServiceSpec {
                regions: [("fra".parse().unwrap(), Scale { min: 1, max: 1 })].into(),
                egress_inspected: vec![InspectedEgress { to, http }],
                ..ServiceSpec::default()
            };
            let world = World { nodes: [(name, seen)].into(), ..World::default() };
            of_service(&world, &PlatformDefaults::default(), &"web".parse().unwrap(), &spec)
                .map(|fault| fault.message)
        };
        assert!(obstacle("fra", None, "* /**").unwrap().contains("upgrade"));
        assert!(obstacle("fra", Some(true), "GET /**").unwrap().contains("host.network"));
        assert_eq!(obstacle("fra", Some(true), "* /**"), None);
        assert_eq!(obstacle("fra", Some(false), "GET /**"), None);
        assert_eq!(obstacle("was", None, "GET /**"), None);
    }
}
