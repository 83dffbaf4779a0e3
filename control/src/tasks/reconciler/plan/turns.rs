//! Services that may be the members of one cluster, such as `rabbit1` to `rabbit3`, take turns at a deploy or a restart.
//! Together they would lose their quorum, and RabbitMQ may not start again after that.

use super::{DesiredService, InRegion, Situation};
use crate::apps::quorum::ServerKind;
use atoll_model::{AppName, ClusterName, OrgName};
use std::collections::BTreeMap;

type GroupKey<'a> = (&'a OrgName, &'a AppName, &'a ServerKind);

/// The members of each group that are replacing an instance.
#[derive(Debug, Default)]
pub(super) struct Turns<'a>(BTreeMap<GroupKey<'a>, Vec<&'a ClusterName>>);

impl<'a> Turns<'a> {
    /// Services that are at rest replace nothing, and may be missing.
    pub(super) fn new(services: &[&'a DesiredService], situation: &Situation<'_>) -> Self {
        let mut turns = Self::default();
        for service in services.iter().filter(|service| group_of(service).is_some()) {
            let mut regions = service.target.iter().flat_map(|target| &target.regions);
            if regions.any(|(region, want)| {
                InRegion::sort(service, region, *want, situation).has_pause(service, situation)
            }) {
                turns.take(service);
            }
        }
        turns
    }

    /// Whether the service may begin to replace a healthy instance.
    pub(super) fn allows(&self, service: &'a DesiredService) -> bool {
        let holders = group_of(service).and_then(|group| self.0.get(&group));
        holders.into_iter().flatten().all(|holder| **holder == service.cluster)
    }

    pub(super) fn take(&mut self, service: &'a DesiredService) {
        if let Some(group) = group_of(service) {
            self.0.entry(group).or_default().push(&service.cluster);
        }
    }
}

/// The strategy `immediate` is for members whose old and new revisions can't work together.
fn group_of(service: &DesiredService) -> Option<GroupKey<'_>> {
    let kind = service.target.as_ref().filter(|target| !target.stops_first)?.server_kind.as_ref()?;
    Some((&service.cluster.org, &service.cluster.app, kind))
}
