//! Lets a deploy succeed without the regions whose hosts are all down. Their instances are replaced when they return.

use super::plan::{DesiredService, Situation};
use crate::state::store::objects::{Deploy, PlacementState};
use atoll_model::{RegionName, Role};
use std::collections::BTreeSet;

/// The regions that a deploy of this service does not wait for.
pub(super) fn skipped<'a>(
    deploy: &Deploy,
    service: &'a DesiredService,
    situation: &Situation<'_>,
) -> BTreeSet<&'a RegionName> {
    // Two revisions of such a service must not run at once, and a lost host may only be cut off.
    let Some(target) = service.target.as_ref().filter(|target| !target.stops_first) else {
        return BTreeSet::new();
    };
    let wanted = target.regions.iter().filter(|(_, count)| **count > 0).map(|(region, _)| region);
    let (lost, live): (BTreeSet<_>, BTreeSet<_>) = wanted.partition(|region| is_lost(region, situation));
    // A region is emptied only once all wanted ones serve.
    let leaves_region = service.placed.iter().map(|placed| &placed.placement).any(|placement| {
        placement.state == PlacementState::Run
            && !lost.contains(&placement.region)
            && !live.contains(&placement.region)
    });
    if live.is_empty() || leaves_region || removes_authorizer(deploy) { BTreeSet::new() } else { lost }
}

/// Whether a deploy removes the service of a forward-auth rule. That rule would stay for the previous code, and refuse
/// everybody.
fn removes_authorizer(deploy: &Deploy) -> bool {
    let rules = deploy.hosts_before.iter().flatten().flat_map(|host| &host.protection.auth);
    rules
        .filter_map(|rule| deploy.services.get(&rule.forward.as_ref()?.to))
        .any(|service| service.to.is_none())
}

/// Whether a region has hosts that may return, and none that is alive.
fn is_lost(region: &RegionName, situation: &Situation<'_>) -> bool {
    let nodes = situation.world.nodes.iter().filter(|(name, _)| !situation.removed_nodes.contains(*name));
    let mut hosts = nodes.filter(|(_, seen)| seen.region == *region && seen.roles.has(Role::Host)).peekable();
    hosts.peek().is_some() && hosts.all(|(_, seen)| !seen.alive)
}

pub(super) fn warning(service: &DesiredService, region: &RegionName) -> String {
    format!(
        "region {region} is behind: control has lost contact with its hosts. The previous instances of `{}` may still \
         serve there, and their access and auth rules stay in force, until a host \
         returns and has replaced them",
        service.cluster.service
    )
}
