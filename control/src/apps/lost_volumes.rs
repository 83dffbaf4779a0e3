//! Finds a deploy that can't succeed because a service's volumes are on lost hosts. It would replace the other services
//! first, and then once more when it is rolled back.

use super::quorum::targets;
use crate::state::store::Change;
use crate::state::store::objects::{Placement, PlacementState};
use crate::state::world::World;
use atoll_model::{AppName, NodeName, OrgName, ServiceName, ServiceSpec};

/// An instance of a service that is replaced.
struct InstanceLocation {
    host: NodeName,
    /// Whether it has volumes on a host that is not alive.
    is_unreachable: bool,
}

/// Describes the service that would fail the replacement of those for which `is_replaced` holds.
pub(crate) fn obstacle(
    store: &Change<'_>,
    world: &World,
    (org, app): (&OrgName, &AppName),
    is_replaced: impl Fn(&ServiceName, &ServiceSpec) -> bool,
) -> Option<String> {
    let locations = |name: &ServiceName| {
        let placements = store.list::<Placement>(&format!("{org}/{app}/{name}/")).into_iter();
        Vec::from_iter(placements.filter(|one| one.state == PlacementState::Run).map(|one| {
            InstanceLocation {
                is_unreachable: one.volumes.is_some() && !world.is_alive(&one.host),
                host: one.host,
            }
        }))
    };
    let replaced =
        targets(store, org, app).into_iter().filter(|(name, target)| is_replaced(name, &target.spec));
    describe(&Vec::from_iter(replaced.map(|(name, _)| (locations(&name), name))))
}

fn describe(services: &[(Vec<InstanceLocation>, ServiceName)]) -> Option<String> {
    // A service that also runs elsewhere can be deployed without a lost region.
    let is_lost = |instances: &[InstanceLocation]| instances.iter().all(|one| one.is_unreachable);
    let (host, name) = services
        .iter()
        .filter(|(instances, _)| is_lost(instances))
        .find_map(|(instances, name)| Some((&instances.first()?.host, name)))?;
    services.iter().any(|(instances, _)| !is_lost(instances)).then(|| {
        format!(
            "`{name}` can't be replaced until control has contact with host {host}, which has its volumes"
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_a_service_that_is_lost_whole_is_an_obstacle_to_others() {
        let service = |states: &&[bool]| {
            let location =
                |state: &bool| InstanceLocation { host: "h1".parse().unwrap(), is_unreachable: *state };
            (Vec::from_iter(states.iter().map(location)), "db".parse().unwrap())
        };
        let cases: [(&[&[bool]], bool); 5] = [
            (&[&[false], &[true]], true),
            (&[&[true]], false),
            (&[&[true], &[true], &[]], false),
            (&[&[false], &[true, false]], false),
            (&[&[false], &[]], false),
        ];
        for (services, expected) in cases {
            assert_eq!(
                describe(&Vec::from_iter(services.iter().map(service))).is_some(),
                expected,
                "{services:?}"
            );
        }
    }
}
