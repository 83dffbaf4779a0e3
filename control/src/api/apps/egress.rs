//! Refuses inspected egress rules that a host could not enforce.

use crate::apps::DeployRejection;
use crate::apps::fault::Fault;
use crate::state::store::objects::PlatformDefaults;
use crate::state::world::World;
use atoll_model::app::CompiledApp;
use atoll_model::{Role, ServiceName, ServiceSpec};
use atoll_wire::record::HostEgress;

/// `only` is the service that is deployed, if the others stay as they are.
pub(super) fn check_hosts(
    world: &World,
    app: &CompiledApp,
    only: Option<&ServiceName>,
    defaults: &PlatformDefaults,
) -> Result<(), DeployRejection> {
    let deployed = app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    let fault = |(name, spec)| {
        Some(Fault { field: format!("services.{name}.egress"), message: obstacle(world, spec, defaults)? })
    };
    let faults: Vec<Fault> =
        deployed.filter(|(_, spec)| !spec.egress_inspected.is_empty()).filter_map(fault).collect();
    if faults.is_empty() { Ok(()) } else { Err(DeployRejection::Invalid(faults)) }
}

/// Whether programs on a host can connect without their sidecars.
pub(super) const fn shares_network(host: &HostEgress, defaults: &PlatformDefaults) -> bool {
    host.shared_network || (host.follows_default && !defaults.isolate_networks)
}

/// Any host of the service's regions may get an instance.
fn obstacle(world: &World, spec: &ServiceSpec, defaults: &PlatformDefaults) -> Option<String> {
    let mut hosts = world.alive_with(Role::Host).filter(|(_, seen)| spec.regions.contains_key(&seen.region));
    hosts.find_map(|(node, seen)| match &seen.facts.host_egress {
        None => Some(format!(
            "{node} is of a version without `http` and `inspect`: the operator has to upgrade it"
        )),
        Some(host) if shares_network(host, defaults) && spec.limits_egress_requests() => Some(format!(
            "`http` can't be enforced on {node}, where programs can bypass their sidecars: it needs \
             `host.network = \"isolated\"` (`atoll dev --isolate`)"
        )),
        Some(_) => None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::testing::node;
    use atoll_model::Scale;
    use atoll_model::egress::InspectedEgress;

    #[test]
    fn every_host_of_the_service_s_regions_must_apply_the_rule() {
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
            obstacle(
                &World { nodes: [(name, seen)].into(), ..World::default() },
                &spec,
                &PlatformDefaults::default(),
            )
        };
        assert!(obstacle("fra", None, "* /**").unwrap().contains("upgrade"));
        assert!(obstacle("fra", Some(true), "GET /**").unwrap().contains("host.network"));
        assert_eq!(obstacle("fra", Some(true), "* /**"), None);
        assert_eq!(obstacle("fra", Some(false), "GET /**"), None);
        assert_eq!(obstacle("was", None, "GET /**"), None);
    }
}
