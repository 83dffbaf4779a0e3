//! Finds the services that may be members of one cluster, and the clusters that can't spare another member.

use super::records::target_of;
use crate::state::store::Change;
use crate::state::store::objects::{Placement, PlacementState, Service};
use crate::state::world::{InstanceState, World};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, NodeName, OrgName, ServiceName, ServiceSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The server that a service with volumes runs. Services of an app with the same one count as members of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServerKind {
    /// The members of a Compose file often have different ports, so that each can publish its own.
    Image(String),
    /// The port tells apart the servers of one interpreter.
    Program { name: String, port: Option<u16> },
}

impl ServerKind {
    pub(crate) fn of(spec: &ServiceSpec) -> Option<Self> {
        Some(match &spec.image {
            _ if spec.volumes.is_empty() || !spec.network_identity => return None,
            Some(image) if image.reference.is_empty() => Self::Image(spec.bundle.as_ref()?.digest.clone()),
            Some(image) => Self::Image(image.reference.clone()),
            None => Self::Program { name: spec.run.first()?.clone(), port: spec.port },
        })
    }
}

/// Fills in [`ServiceSpec::cluster_peers`].
pub(crate) fn assign_peers(app: &mut CompiledApp) {
    let mut clusters = BTreeMap::<_, BTreeSet<ServiceName>>::new();
    for (name, kind) in app.services.iter().filter_map(|(name, spec)| Some((name, ServerKind::of(spec)?))) {
        clusters.entry(kind).or_default().insert(name.clone());
    }
    for (name, spec) in &mut app.services {
        spec.cluster_peers = ServerKind::of(spec).map(|kind| clusters[&kind].clone()).unwrap_or_default();
        spec.cluster_peers.remove(name);
    }
}

/// The instances of one [`ServerKind`].
#[derive(Debug, Default)]
pub(crate) struct Members {
    /// The services with a healthy member, each with its present specification.
    serving: BTreeMap<ServiceName, ServiceSpec>,
    lost_hosts: BTreeSet<NodeName>,
    healthy: usize,
    total: usize,
}

impl Members {
    /// A deploy replaces an unhealthy member first. It can't do that on a lost host, and would stop a second member.
    fn is_at_risk(&self) -> bool {
        !self.lost_hosts.is_empty() && (1..=self.total / 2 + 1).contains(&self.healthy)
    }

    /// Whether the deploy replaces a healthy member.
    pub(crate) fn is_replaced_by(&self, app: &CompiledApp, only: Option<&ServiceName>) -> bool {
        let deployed = self.serving.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        deployed
            .filter_map(|(name, present)| Some((present, app.services.get(name)?)))
            .any(|(present, next)| !present.runs_like(next))
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = Vec::from_iter(self.serving.keys().map(ServiceName::as_str)).join("`, `");
        let hosts = Vec::from_iter(self.lost_hosts.iter().map(NodeName::as_str)).join(", ");
        write!(
            f,
            "control has lost contact with {hosts}, so replacing an instance of `{services}` leaves {} of {} running. If they \
             form a cluster, it has no quorum meanwhile, and a replica may lose what only it has",
            self.healthy.saturating_sub(1),
            self.total
        )
    }
}

/// The clusters of an app that have a member on a lost host, and no majority while a healthy one is replaced.
pub(crate) fn at_risk(store: &Change<'_>, world: &World, org: &OrgName, app: &AppName) -> Vec<Members> {
    let mut clusters = BTreeMap::<ServerKind, Members>::new();
    for service in store.list::<Service>(&format!("{org}/{app}/")) {
        let Some(spec) = target_of(store, &service).map(|revision| revision.spec) else { continue };
        let Some(kind) = ServerKind::of(&spec) else { continue };
        let members = clusters.entry(kind).or_default();
        // An instance and its successor are one member.
        let mut states = BTreeMap::<_, bool>::new();
        let placements = store.list::<Placement>(&format!("{}/", service.cluster));
        for placement in placements.into_iter().filter(|placement| placement.state == PlacementState::Run) {
            let (is_alive, seen) =
                (world.is_alive(&placement.host), world.instances.get(&placement.instance));
            *states.entry(placement.volumes).or_default() |=
                is_alive && seen.is_some_and(|seen| seen.state == InstanceState::Healthy);
            members.lost_hosts.extend((!is_alive).then_some(placement.host));
        }
        let healthy = states.values().filter(|is_healthy| **is_healthy).count();
        (members.healthy, members.total) = (members.healthy + healthy, members.total + states.len());
        members.serving.extend((healthy > 0).then_some((service.cluster.service, spec)));
    }
    clusters.into_values().filter(Members::is_at_risk).collect()
}

/// Warns of `[[allow]]` rules that leave out the other members of a service's cluster.
pub(crate) fn separation_warning(
    org: &OrgName,
    app: &CompiledApp,
    name: &ServiceName,
    spec: &ServiceSpec,
) -> Option<String> {
    let kind = ServerKind::of(spec).filter(|_| !spec.allow.is_empty())?;
    let has_siblings = spec.regions.values().map(|scale| u64::from(spec.bounds(*scale).0)).sum::<u64>() > 1;
    let members = app.services.iter().filter(|(other, its)| {
        if *other == name { has_siblings } else { ServerKind::of(its).as_ref() == Some(&kind) }
    });
    let callers =
        Vec::from_iter(spec.allow.iter().flat_map(|rule| &rule.from).map(|from| from.cluster(org, &app.app)));
    let member = members
        .map(|(member, _)| member)
        .find(|member| !callers.iter().any(|caller| caller.app == app.app && caller.service == **member))?;
    Some(format!(
        "no `[[allow]]` rule lets `{member}` call `{name}`: if their instances form a cluster, add one"
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn rules_for_clients_must_not_separate_the_members() {
        let warns = |count: u32, callers: &str| {
            let text = format!(
                "manifest = 2\napp = 'shop'\nregions.ams.min = {count}\nservice.web.run = ['a']\n\
                 service.db = {{ run = ['b'], volume = [{{ name = 'data' }}] }}\nallow = [{{ to = 'db', from = [{callers}] }}]"
            );
            let app = atoll_manifest::parse(&text, "atoll.toml", "/app".as_ref()).unwrap().compile();
            let (name, spec) = app.services.first_key_value().unwrap();
            separation_warning(&OrgName::default_org(), &app, name, spec).is_some()
        };
        assert_eq!([warns(2, "'web'"), warns(2, "'web', 'db'"), warns(1, "'web'")], [true, false, false]);
    }

    #[test]
    fn the_peers_of_a_service_have_its_image_or_its_program_and_port() {
        let service =
            |(name, keys)| format!("service.{name} = {{ {keys}, volume = [{{ name = 'data' }}] }}\n");
        let services = [
            ("a", "image = 'redis:7', port = 7001"),
            ("b", "image = 'redis:7', port = 7002"),
            ("c", "run = ['python3'], port = 7001"),
            ("d", "run = ['python3'], port = 7001"),
            ("e", "run = ['python3'], port = 7002"),
        ];
        let text = format!(
            "manifest = 2\napp = 'shop'\nregions.ams.min = 1\nservice.f.image = 'redis:7'\n{}",
            services.map(service).concat()
        );
        let mut app = atoll_manifest::parse(&text, "atoll.toml", "/app".as_ref()).unwrap().compile();
        assign_peers(&mut app);
        let peers =
            |spec: &ServiceSpec| String::from_iter(spec.cluster_peers.iter().map(ServiceName::as_str));
        assert_eq!(Vec::from_iter(app.services.values().map(peers)), ["b", "a", "d", "c", "", ""]);
    }

    #[test]
    fn a_member_is_needed_unless_the_others_are_a_majority() {
        let lost_hosts = BTreeSet::from(["was1".parse::<NodeName>().unwrap()]);
        let is_at_risk = |(healthy, total)| {
            Members { healthy, total, lost_hosts: lost_hosts.clone(), ..Members::default() }.is_at_risk()
        };
        assert_eq!([(1, 2), (1, 3), (2, 3), (3, 4), (3, 5)].map(is_at_risk), [true; 5]);
        assert_eq!([(0, 1), (0, 3), (4, 5)].map(is_at_risk), [false; 3]);
        assert!(!Members { healthy: 2, total: 3, ..Members::default() }.is_at_risk());
    }
}
