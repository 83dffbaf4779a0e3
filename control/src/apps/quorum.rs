//! Finds the services that may be members of one cluster, and the clusters that can't spare another member.

use super::records::target_of;
use crate::state::store::Change;
use crate::state::store::objects::{Placement, PlacementState, Revision, Service};
use crate::state::world::{InstanceState, World};
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, ClusterName, NodeName, OrgName, Protocol, ServiceName, ServiceSpec};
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

/// The words of a service's command, with its entry point.
pub(super) fn command_line(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    [spec.container.entrypoint.as_ref(), Some(&spec.run), spec.container.args.as_ref()]
        .into_iter()
        .flatten()
        .flatten()
}

/// Whether a command only keeps its instance running, as during a repair of its files.
pub(crate) fn is_idle(spec: &ServiceSpec) -> bool {
    let words = command_line(spec).flat_map(|argument| argument.split_whitespace());
    let words = words.map(|word| word.rsplit('/').next().unwrap_or(word));
    let is_wrapper = |word: &&str| matches!(*word, "sh" | "bash" | "busybox" | "-c" | "exec");
    matches!(
        Vec::from_iter(words.skip_while(is_wrapper))[..],
        ["sleep", _] | ["tail", "-f" | "-F", "null"] | ["while", "true;" | ":;", "do", "sleep", _, "done"]
    )
}

/// The spec that says of which cluster a service is a member: for an idle one, its last other command. One that never had
/// another command nor a port is a toolbox.
fn member_spec(store: &Change<'_>, target: &Revision) -> Option<ServiceSpec> {
    if !is_idle(&target.spec) {
        return Some(target.spec.clone());
    }
    let revisions = store.list::<Revision>(&format!("{}/", target.cluster)).into_iter();
    let former = revisions.filter(|one| !is_idle(&one.spec)).max_by_key(|one| one.number);
    former
        .map(|one| one.spec)
        .or_else(|| (target.spec.protocol != Protocol::None).then(|| target.spec.clone()))
}

/// Groups services into clusters. A program that is [idle](is_idle) stays in the cluster with its port.
fn clusters<'a>(
    services: &[(&'a ServiceName, &'a ServiceSpec)],
) -> Vec<Vec<(&'a ServiceName, &'a ServiceSpec)>> {
    let mut clusters = BTreeMap::<ServerKind, Vec<_>>::new();
    let (idle, active): (Vec<_>, Vec<_>) = services.iter().copied().partition(|(_, spec)| is_idle(spec));
    for (name, spec) in active.into_iter().chain(idle) {
        let Some(own) = ServerKind::of(spec) else { continue };
        let has_its_port = |kind: &&ServerKind| {
            spec.image.is_none()
                && spec.protocol != Protocol::None
                && matches!(kind, ServerKind::Program { port, .. } if *port == spec.port)
        };
        let former = is_idle(spec).then(|| clusters.keys().find(has_its_port).cloned()).flatten();
        clusters.entry(former.unwrap_or(own)).or_default().push((name, spec));
    }
    clusters.into_values().collect()
}

/// Whether a service's instances may be members of a cluster.
pub(crate) fn has_peers(spec: &ServiceSpec) -> bool {
    ServerKind::of(spec).is_some()
        && (!spec.cluster_peers.is_empty() || super::quotas::most_instances(spec) > 1)
}

/// The services of a deployed app that [have peers](has_peers).
pub(crate) fn clustered_services(store: &Change<'_>, org: &OrgName, app: &AppName) -> Vec<String> {
    let clustered = targets(store, org, app).into_iter().filter(|(_, target)| has_peers(&target.spec));
    clustered.map(|(name, _)| name.to_string()).collect()
}

/// Whether another member of an instance's cluster is stopping or starting, as in a rollback or a move.
pub(crate) fn has_peer_in_handover(
    store: &Change<'_>,
    world: &World,
    member: &Placement,
    spec: &ServiceSpec,
) -> bool {
    let ClusterName { org, app, service } = &member.cluster;
    let services = spec.cluster_peers.iter().chain([service]);
    services.flat_map(|service| store.list::<Placement>(&format!("{org}/{app}/{service}/"))).any(|peer| {
        let is_starting =
            world.instances.get(&peer.instance).is_none_or(|seen| seen.state == InstanceState::Starting);
        peer.volumes != member.volumes
            && world.is_alive(&peer.host)
            && (peer.state != PlacementState::Run || is_starting)
    })
}

/// Fills in [`ServiceSpec::cluster_peers`].
pub(crate) fn assign_peers(app: &mut CompiledApp) {
    let mut peers = BTreeMap::new();
    for members in clusters(&Vec::from_iter(&app.services)) {
        let names = BTreeSet::from_iter(members.iter().map(|(name, _)| (*name).clone()));
        peers.extend(names.iter().map(|name| (name.clone(), names.clone())));
    }
    for (name, spec) in &mut app.services {
        spec.cluster_peers = peers.remove(name).unwrap_or_default();
        spec.cluster_peers.remove(name);
    }
}

/// The instances of one [`ServerKind`]. An instance and its successor are one member.
#[derive(Debug, Default)]
pub(crate) struct Members {
    services: BTreeMap<ServiceName, ServiceMembers>,
    lost_hosts: BTreeSet<NodeName>,
}

#[derive(Debug, Default)]
struct ServiceMembers {
    spec: ServiceSpec,
    healthy: usize,
    /// Unhealthy instances on live hosts, which a deploy of their service replaces first.
    unhealthy: usize,
    lost: usize,
}

impl Members {
    fn add(&mut self, name: &ServiceName, spec: &ServiceSpec, placements: Vec<Placement>, world: &World) {
        // For each set of volumes, whether an instance is healthy; `None` on a lost host.
        let mut states = BTreeMap::<_, Option<bool>>::new();
        for placement in placements.into_iter().filter(|placement| placement.state == PlacementState::Run) {
            let (is_alive, seen) =
                (world.is_alive(&placement.host), world.instances.get(&placement.instance));
            let state = states.entry(placement.volumes).or_default();
            *state =
                (*state).max(is_alive.then(|| seen.is_some_and(|seen| seen.state == InstanceState::Healthy)));
            self.lost_hosts.extend((!is_alive).then_some(placement.host));
        }
        let [healthy, unhealthy, lost] = [Some(true), Some(false), None]
            .map(|wanted| states.values().filter(|state| **state == wanted).count());
        self.services.insert(name.clone(), ServiceMembers { spec: spec.clone(), healthy, unhealthy, lost });
        if is_idle(spec) {
            self.set_idle(name);
        }
    }

    fn count(&self, of: fn(&ServiceMembers) -> usize) -> usize {
        self.services.values().map(of).sum()
    }

    fn total(&self) -> usize {
        self.count(|one| one.healthy + one.unhealthy + one.lost)
    }

    /// Whether a member is down, and the rest are no majority without one more.
    fn is_at_risk(&self, healthy: usize) -> bool {
        healthy < self.total() && (1..=self.total() / 2 + 1).contains(&healthy)
    }

    pub(crate) fn has_lost_host(&self) -> bool {
        !self.lost_hosts.is_empty()
    }

    /// Counts the instances of an idle service as down.
    fn set_idle(&mut self, name: &ServiceName) {
        if let Some(members) = self.services.get_mut(name) {
            members.unhealthy += std::mem::take(&mut members.healthy);
        }
    }

    /// The cluster during a deploy, if that replaces a healthy member that is needed even with those that it repairs first.
    pub(crate) fn quorum_loss(mut self, app: &CompiledApp, only: Option<&ServiceName>) -> Option<Self> {
        let (mut healthy, mut repaired) = (0, 0);
        for (name, next) in app.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name)) {
            match self.services.get(name).filter(|present| !present.spec.runs_like(next)) {
                Some(_) if is_idle(next) => self.set_idle(name),
                Some(present) => {
                    (healthy, repaired) = (healthy + present.healthy, repaired + present.unhealthy)
                }
                None => {}
            }
        }
        (healthy > 0 && self.is_at_risk(self.count(|one| one.healthy) + repaired)).then_some(self)
    }

    /// How to get a member back.
    pub(crate) fn remedy(&self) -> &'static str {
        match self.has_lost_host() {
            true => "Wait for the host, restore that instance's backup on another host of its region",
            false => "Repair that member first, change it in the same deploy",
        }
    }

    fn names(&self, of: fn(&ServiceMembers) -> usize) -> String {
        let services = self.services.iter().filter(|(_, one)| of(one) > 0);
        Vec::from_iter(services.map(|(name, _)| name.as_str())).join("`, `")
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.has_lost_host() {
            let hosts = Vec::from_iter(self.lost_hosts.iter().map(NodeName::as_str)).join(", ");
            write!(f, "control has lost contact with {hosts}")?;
        } else {
            write!(f, "an instance of `{}` is not healthy, or only sleeps", self.names(|one| one.unhealthy))?;
        }
        write!(
            f,
            ", so replacing an instance of `{}` leaves {} of {} running. If they form a cluster, it has no quorum \
             meanwhile, and a replica may lose what only it has",
            self.names(|one| one.healthy),
            self.count(|one| one.healthy).saturating_sub(1),
            self.total()
        )
    }
}

/// The clusters of an app that have a member that is down, and no majority while a healthy one is replaced.
pub(crate) fn at_risk(store: &Change<'_>, world: &World, org: &OrgName, app: &AppName) -> Vec<Members> {
    let mut clusters = deployed(store, world, org, app);
    clusters.retain(|members| members.is_at_risk(members.count(|one| one.healthy)));
    clusters
}

/// The revisions that an app's services run, or are about to.
pub(crate) fn targets(store: &Change<'_>, org: &OrgName, app: &AppName) -> BTreeMap<ServiceName, Revision> {
    let services = store.list::<Service>(&format!("{org}/{app}/"));
    services.iter().filter_map(|one| Some((one.cluster.service.clone(), target_of(store, one)?))).collect()
}

/// The clusters of an app.
pub(crate) fn deployed(store: &Change<'_>, world: &World, org: &OrgName, app: &AppName) -> Vec<Members> {
    let targets = targets(store, org, app);
    let specs = targets.iter().filter_map(|(name, target)| Some((name, member_spec(store, target)?)));
    let specs = Vec::from_iter(specs);
    let observe = |services: Vec<(&ServiceName, &ServiceSpec)>| {
        let mut members = Members::default();
        for (name, _) in services {
            members.add(name, &targets[name].spec, store.list(&format!("{org}/{app}/{name}/")), world);
        }
        members
    };
    clusters(&Vec::from_iter(specs.iter().map(|(name, spec)| (*name, spec))))
        .into_iter()
        .map(observe)
        .collect()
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
            ("g", "run = ['/bin/sleep', 'infinity'], port = 7002"),
            ("h", "run = ['sh', '-c', 'sleep 5; exec redis-server'], port = 7002"),
        ];
        let text = format!(
            "manifest = 2\napp = 'shop'\nregions.ams.min = 1\nservice.f.image = 'redis:7'\n{}",
            services.map(service).concat()
        );
        let mut app = atoll_manifest::parse(&text, "atoll.toml", "/app".as_ref()).unwrap().compile();
        assign_peers(&mut app);
        let peers =
            |spec: &ServiceSpec| String::from_iter(spec.cluster_peers.iter().map(ServiceName::as_str));
        assert_eq!(Vec::from_iter(app.services.values().map(peers)), ["b", "a", "d", "c", "g", "", "e", ""]);
    }

    /// Whether a deploy of `a` is refused. Each service has its numbers of healthy, unhealthy and lost members.
    fn is_refused(services: &[(&str, [usize; 3])]) -> bool {
        let text = "manifest = 2\napp = 'shop'\nregions.ams.min = 1\nservice.a.run = ['new']\n\
                    service.idle.run = ['sh', '-c', 'tail -f /dev/null']\n\
                    service.portless = { run = ['sh', '-c', 'while true; do sleep 3600; done'], port = false }";
        let app = atoll_manifest::parse(text, "atoll.toml", "/app".as_ref()).unwrap().compile();
        let service = |&(name, [healthy, unhealthy, lost]): &(&str, [usize; 3])| {
            (name.parse().unwrap(), ServiceMembers { healthy, unhealthy, lost, ..ServiceMembers::default() })
        };
        Members { services: services.iter().map(service).collect(), ..Members::default() }
            .quorum_loss(&app, None)
            .is_some()
    }

    #[test]
    fn a_member_is_needed_unless_the_others_are_a_majority() {
        let with_lost = |(healthy, lost)| is_refused(&[("a", [healthy, 0, lost])]);
        assert_eq!([(1, 1), (1, 2), (2, 1), (3, 1), (3, 2)].map(with_lost), [true; 5]);
        assert_eq!([(0, 1), (0, 3), (4, 1), (2, 0)].map(with_lost), [false; 4]);
    }

    #[test]
    fn a_member_that_the_deploy_makes_idle_is_down() {
        assert!(is_refused(&[("a", [2, 0, 0]), ("idle", [1, 0, 0])]));
        assert!(is_refused(&[("a", [2, 0, 0]), ("idle", [0, 1, 0])]));
        assert!(is_refused(&[("a", [2, 0, 0]), ("portless", [1, 0, 0])]));
        assert!(!is_refused(&[("b", [2, 0, 0]), ("idle", [1, 0, 0])]));
    }

    #[test]
    fn an_unhealthy_member_counts_only_if_the_deploy_repairs_it() {
        assert!(!is_refused(&[("a", [2, 1, 0])]));
        assert!(is_refused(&[("a", [2, 0, 0]), ("b", [0, 1, 0])]));
        assert!(!is_refused(&[("a", [0, 1, 0]), ("b", [2, 0, 0])]));
    }
}
