//! The store's desired state, as the planner needs it. Read in full once; later reads cover only what changed.

use super::baselines::ErrorScope;
use super::plan::{DesiredService, PlacedInstance, Target};
use super::scaling::Share;
use crate::apps::history;
use crate::apps::quorum::{self, ServerKind};
use crate::apps::volume_order::VolumeOrder;
use crate::apps::{drains, effective_regions, fencing, release, suspension};
use crate::scheduler::{Load, Requirements, Reservation};
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::Release;
use crate::state::store::objects::{
    App, Deploy, DrainRequest, Job, LostVolumes, Node, Placement, PlacementState, Revision, Service,
    ServiceChange, Suspension, VolumeSet,
};
use crate::state::store::{Store, StoredObject};
use atoll_model::release::ReleaseSpec;
use atoll_model::release::Strategy;
use atoll_model::{
    ClusterName, InstanceId, NodeName, ObjectId, OrgName, Protocol, RegionName, RevisionId, Scale,
    ServiceName, ServiceSpec,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

/// How long an instance may take to end if a restored store lacks its revision. Its host knows, and reports the end.
const UNKNOWN_DRAIN_MS: u64 = 600_000;

/// The desired state, as last read from the store.
#[derive(Debug, Default)]
pub(super) struct DesiredState {
    /// The store revision that was read; `None` before the first read.
    pub(super) revision: Option<u64>,
    pub(super) services: BTreeMap<ClusterName, DesiredService>,
    /// Revisions that run beside a service's target, each planned by itself.
    beside: BTreeMap<ClusterName, Vec<DesiredService>>,
    /// Services whose new revision is to take over.
    pub(super) releasing: BTreeMap<ClusterName, ActiveRelease>,
    /// Services that scale by themselves.
    pub(super) scaled: BTreeMap<ClusterName, AutoscaledService>,
    /// When a service's previous revisions are to end, because their open pages are old, ms since 1970.
    pub(super) pages_end: BTreeMap<ClusterName, u64>,
    /// Unfinished deploys, at most the newest of each app.
    pub(super) deploys: BTreeMap<ObjectId, Deploy>,
    pub(super) removed_nodes: BTreeSet<NodeName>,
    /// Nodes that an operator has drained.
    pub(super) drained_nodes: BTreeSet<NodeName>,
    /// Reservations by host.
    pub(super) load: Load,
    /// The service that each instance belongs to.
    pub(super) instances: HashMap<InstanceId, ClusterName>,
    /// Services that were re-read since they were last planned.
    pub(super) dirty: BTreeSet<ClusterName>,
    /// Instances whose placement was removed since the last [`Self::take_gone`].
    gone: Vec<InstanceId>,
    draining: usize,
    /// The service after which the next [`Self::sweep`] continues.
    swept: Option<ClusterName>,
}

impl DesiredState {
    /// Reads what changed in the store.
    pub(super) fn refresh(&mut self, store: &Store) {
        let revision = store.catch_up(self.revision, |changed| match changed {
            Some(keys) => self.read_changed(store, keys),
            None => self.read_all(store),
        });
        self.revision = Some(revision);
    }

    /// Re-reads `count` services in turn, changed or not, so that a missed change is found eventually.
    pub(super) fn sweep(&mut self, store: &Store, count: usize) {
        let from = self.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let next: Vec<ClusterName> =
            self.services.range((from, Bound::Unbounded)).take(count).map(|(name, _)| name.clone()).collect();
        for cluster in &next {
            self.read_service(store, cluster);
        }
        // After the last service, the next sweep starts over.
        self.swept = if next.len() < count { None } else { next.into_iter().last() };
    }

    /// Returns instances whose placement was removed since the last call.
    pub(super) fn take_gone(&mut self) -> Vec<InstanceId> {
        let gone = std::mem::take(&mut self.gone);
        gone.into_iter().filter(|id| !self.instances.contains_key(id)).collect()
    }

    /// Services with instances on a host.
    pub(super) fn on_host(&self, host: &NodeName) -> impl Iterator<Item = &ClusterName> {
        self.load.services_on(host)
    }

    /// All that is wanted of a service: its target, and what runs beside it.
    pub(super) fn wanted(&self, cluster: &ClusterName) -> impl Iterator<Item = &DesiredService> {
        self.services.get(cluster).into_iter().chain(self.beside.get(cluster).into_iter().flatten())
    }

    /// Every placement of a service.
    pub(super) fn placed(&self, cluster: &ClusterName) -> impl Iterator<Item = &Placement> {
        self.wanted(cluster).flat_map(|wanted| &wanted.placed).map(|placed| &placed.placement)
    }

    /// Every placement of a service's app.
    pub(super) fn placed_in_app<'a>(
        &'a self,
        cluster: &'a ClusterName,
    ) -> impl Iterator<Item = &'a Placement> {
        self.services_in_app(cluster).flat_map(|sibling| self.placed(sibling))
    }

    fn services_in_app<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a ClusterName> {
        let is_sibling = |other: &&ClusterName| (&other.org, &other.app) == (&cluster.org, &cluster.app);
        let before = self.services.range(..cluster).rev().map(|(name, _)| name).take_while(is_sibling);
        let after = self.services.range(cluster..).map(|(name, _)| name).take_while(is_sibling);
        before.chain(after)
    }

    /// What a deploy changes: of a service with a release, the new revision.
    pub(super) fn services_of(&self, deploy: &Deploy) -> Vec<&DesiredService> {
        let of = |(service, change): (&ServiceName, &ServiceChange)| {
            let cluster =
                ClusterName { org: deploy.org.clone(), app: deploy.app.clone(), service: service.clone() };
            let runs = |wanted: &&DesiredService| {
                wanted.target.as_ref().is_some_and(|target| Some(&target.revision) == change.to.as_ref())
            };
            let released = self.beside.get(&cluster).into_iter().flatten().find(runs);
            released.or_else(|| self.services.get(&cluster))
        };
        deploy.services.iter().filter_map(of).collect()
    }

    /// Whether a deploy or a drain is under way, so that the next look must come soon.
    pub(super) fn is_busy(&self) -> bool {
        !self.deploys.is_empty() || self.draining > 0
    }

    fn read_all(&mut self, store: &Store) {
        let beside = std::mem::take(&mut self.beside).into_values().flatten();
        for wanted in std::mem::take(&mut self.services).into_values().chain(beside) {
            self.forget_placed(&wanted.placed);
            self.dirty.insert(wanted.cluster);
        }
        self.releasing.clear();
        self.scaled.clear();
        self.pages_end.clear();
        self.deploys.clear();
        for tail in store.tails::<Service>("") {
            if let Ok(cluster) = tail.parse() {
                self.read_service(store, &cluster);
            }
        }
        for app in store.list::<App>("") {
            self.read_deploy(store, &app.org, &app.deploy);
        }
        self.read_nodes(store);
    }

    fn read_changed(&mut self, store: &Store, keys: &BTreeSet<String>) {
        let mut clusters = BTreeSet::new();
        let mut nodes = false;
        for (kind, tail) in keys.iter().filter_map(|key| key.split_once('/')) {
            match kind {
                Service::KIND => clusters.extend(tail.parse::<ClusterName>().ok()),
                Revision::KIND | Placement::KIND | VolumeSet::KIND | LostVolumes::KIND | Job::KIND => {
                    clusters.extend(tail.rsplit_once('/').and_then(|(name, _)| name.parse().ok()));
                }
                Suspension::KIND => {
                    clusters.extend(self.services.keys().filter(|name| name.org.as_str() == tail).cloned());
                }
                App::KIND => self.read_app(store, tail),
                Deploy::KIND => {
                    let Some((org, id)) = tail.split_once('/') else { continue };
                    if let (Ok(org), Ok(id)) = (org.parse(), id.parse()) {
                        self.read_deploy(store, &org, &id);
                    }
                }
                Node::KIND | DrainRequest::KIND => nodes = true,
                _ => {}
            }
        }
        // Services with shared volumes follow the changes of their owner.
        let shares = |sibling: &&ClusterName| {
            self.wanted(sibling)
                .flat_map(|wanted| &wanted.target)
                .any(|target| target.requirements.shares_volumes)
        };
        let followers = Vec::from_iter(
            clusters.iter().flat_map(|cluster| self.services_in_app(cluster)).filter(shares).cloned(),
        );
        clusters.extend(followers);
        for cluster in &clusters {
            self.read_service(store, cluster);
        }
        if nodes {
            self.read_nodes(store);
        }
    }

    fn read_service(&mut self, store: &Store, cluster: &ClusterName) {
        let beside = self.beside.remove(cluster).into_iter().flatten();
        for before in self.services.remove(cluster).into_iter().chain(beside) {
            self.forget_placed(&before.placed);
        }
        self.releasing.remove(cluster);
        self.scaled.remove(cluster);
        self.pages_end.remove(cluster);
        self.dirty.insert(cluster.clone());
        let Some(mut service) = store.get::<Service>(cluster) else { return };
        if store.read(|store| suspension::is_suspended(store, &cluster.org)) {
            (service.target, service.release, service.kept) = (None, None, Vec::new());
        }
        if let Some(until_ms) = service.pages.iter().map(|pages| pages.until_ms).min() {
            self.pages_end.insert(cluster.clone(), until_ms);
        }
        let prefix = format!("{cluster}/");
        let revisions = store.list::<Revision>(&prefix);
        let find = |id: &RevisionId| revisions.iter().find(|revision| revision.id == *id);
        let placed: Vec<PlacedInstance> = store
            .list::<Placement>(&prefix)
            .into_iter()
            .map(|placement| {
                let to_end =
                    |revision: &Revision| revision.spec.drain_ms + revision.spec.least_stop_timeout_ms();
                let drain_ms = find(&placement.revision).map_or(UNKNOWN_DRAIN_MS, to_end);
                let reservation = match placement.state {
                    PlacementState::Run => find(&placement.revision)
                        .map_or(Reservation::INSTANCE, |one| Reservation::of(&one.spec)),
                    PlacementState::Drain => Reservation::default(),
                };
                PlacedInstance { placement, drain_ms, reservation }
            })
            .collect();
        for PlacedInstance { placement, reservation, .. } in &placed {
            self.load.add(cluster, &placement.host, *reservation);
            self.instances.insert(placement.instance.clone(), cluster.clone());
            self.draining += usize::from(placement.state == PlacementState::Drain);
        }
        // The way back from a revision that must run alone.
        let fails_alone = placed
            .iter()
            .filter_map(|placed| find(&placed.placement.revision))
            .any(|revision| revision.failed && revision.spec.release.strategy == Strategy::Immediate);
        let volumes = store.read(|store| crate::apps::volume_order::sorted(store, cluster));
        let mut lost_volumes = store.list::<LostVolumes>(&prefix);
        lost_volumes.retain(|lost| volumes.iter().any(|set| set.id == lost.set));
        let target = |revision: &Revision, regions| {
            let owner = Some(revision.spec.volume_owner(cluster)).filter(|owner| owner != cluster);
            let shared = owner.map(|owner| {
                store.read(|store| Vec::from_iter(VolumeOrder::read(store, &owner).active().cloned()))
            });
            Target {
                volume_host: shared.iter().flatten().next().map(|set| set.host.clone()),
                revision: revision.id.clone(),
                alike: BTreeSet::new(),
                restart: service.restart.clone(),
                min_healthy_ms: revision.spec.min_healthy_ms,
                grace_ms: revision.spec.checks.iter().map(|check| check.grace_ms).max().unwrap_or(0),
                // COMPAT(3a0bc0ae): with `manifest = 1`, a deploy works on all services at once.
                is_server: revision.spec.network_identity && revision.spec.protocol != Protocol::None,
                is_database: revision.spec.is_database(),
                depends_on: revision.spec.depends_on.clone(),
                has_volumes: !revision.spec.volumes.is_empty(),
                may_cluster: revision.spec.network_identity,
                server_kind: ServerKind::of(&revision.spec),
                was_idle: placed
                    .iter()
                    .filter_map(|placed| find(&placed.placement.revision))
                    .any(|present| quorum::is_idle(&present.spec)),
                requirements: Requirements::of(&revision.spec),
                stops_first: fencing::stops_first(&revision.spec) || fails_alone,
                regions: effective_regions::relocate(
                    regions,
                    &service.region_map,
                    &revision.spec,
                    shared.as_ref().unwrap_or(&volumes),
                ),
            }
        };
        let full = |revision: &Revision| -> BTreeMap<RegionName, u32> {
            let regions = revision.spec.regions.keys();
            regions.map(|name| (name.clone(), service.wanted(name, &revision.spec))).collect()
        };
        // The load is that of all revisions together, so it says nothing about those that only routes select.
        let least = |revision: &Revision| -> BTreeMap<RegionName, u32> {
            let spec = &revision.spec;
            let count = |(name, scale): (&RegionName, &Scale)| {
                (name.clone(), service.asked(name, *scale).unwrap_or_else(|| spec.bounds(*scale).0))
            };
            spec.regions.iter().map(count).collect()
        };
        let mut beside: Vec<Target> =
            service.kept.iter().filter_map(find).map(|revision| target(revision, least(revision))).collect();
        if let Some((release, revision)) =
            service.release.as_ref().and_then(|r| Some((r, find(&r.revision)?)))
        {
            let spec = &revision.spec;
            let now = service.target.as_ref().and_then(find).map(|target| target.spec.regions.clone());
            let regions = release::scale(&service, release, spec, &now.unwrap_or_default());
            beside.push(target(revision, regions));
            let before =
                store.read(|store| history::with_other_hosts(store, &cluster.org, &cluster.app, release));
            let app = store.get::<App>(AppKey(&cluster.org, &cluster.app));
            let releasing = ActiveRelease {
                release: release.clone(),
                spec: spec.release.clone(),
                error_scope: before
                    .zip(app)
                    .map(|(before, app)| ErrorScope::of_change(&before.hosts, &app.hosts)),
            };
            self.releasing.insert(cluster.clone(), releasing);
        }
        if let Some(scaled) =
            service.target.as_ref().and_then(find).and_then(|target| scaled(&service, &target.spec))
        {
            self.scaled.insert(cluster.clone(), scaled);
        }
        // Instances keep their revision when a deploy need not replace them.
        let mut named: BTreeSet<RevisionId> =
            beside.iter().map(|target| &target.revision).chain(&service.target).cloned().collect();
        // A release has instances of its own, which are judged, and what runs like the target belongs to that.
        let released = service.release.as_ref().map(|release| &release.revision);
        let main = service.target.as_ref().and_then(find);
        for target in beside.iter_mut().filter(|target| Some(&target.revision) != released) {
            let own =
                find(&target.revision).filter(|one| !main.is_some_and(|main| main.spec.runs_like(&one.spec)));
            let like = own.into_iter().flat_map(|one| crate::apps::revision_shares::alike(&revisions, one));
            target.alike = like.filter(|id| named.insert((*id).clone())).cloned().collect();
        }
        let is_beside =
            |id: &RevisionId| beside.iter().any(|target| target.revision == *id || target.alike.contains(id));
        let main = service.target.as_ref().and_then(find).map(|revision| Target {
            alike: revisions
                .iter()
                .filter(|other| {
                    !other.failed && !is_beside(&other.id) && other.spec.runs_like(&revision.spec)
                })
                .map(|other| other.id.clone())
                .collect(),
            ..target(revision, full(revision))
        });
        let failed = revisions.iter().filter(|revision| revision.failed);
        let condemned: BTreeSet<RevisionId> = failed.map(|revision| revision.id.clone()).collect();
        let (aside, placed): (Vec<PlacedInstance>, Vec<PlacedInstance>) =
            placed.into_iter().partition(|placed| is_beside(&placed.placement.revision));
        let of = |target: Target| DesiredService {
            cluster: cluster.clone(),
            placed: aside
                .iter()
                .filter(|placed| {
                    let revision = &placed.placement.revision;
                    *revision == target.revision || target.alike.contains(revision)
                })
                .cloned()
                .collect(),
            target: Some(target),
            condemned: condemned.clone(),
            volumes: volumes.clone(),
            lost_volumes: lost_volumes.clone(),
            jobs: Vec::new(),
        };
        let beside: Vec<DesiredService> = beside.iter().cloned().map(of).collect();
        if !beside.is_empty() {
            self.beside.insert(cluster.clone(), beside);
        }
        let spec = service.target.as_ref().and_then(find).map(|target| &target.spec);
        let waits_for_jobs = service.is_removed() || spec.is_some_and(fencing::replaces_schedule);
        let mut jobs = if waits_for_jobs { store.list::<Job>(&prefix) } else { Vec::new() };
        jobs.retain(|job| job.may_run() && (service.is_removed() || fencing::is_of_schedule(store, job)));
        self.services.insert(
            cluster.clone(),
            DesiredService {
                cluster: cluster.clone(),
                target: main,
                condemned,
                placed,
                volumes,
                lost_volumes,
                jobs,
            },
        );
    }

    fn forget_placed(&mut self, placed: &[PlacedInstance]) {
        for PlacedInstance { placement, reservation, .. } in placed {
            self.load.remove(&placement.cluster, &placement.host, *reservation);
            self.instances.remove(&placement.instance);
            self.gone.push(placement.instance.clone());
            self.draining -= usize::from(placement.state == PlacementState::Drain);
        }
    }

    fn read_app(&mut self, store: &Store, tail: &str) {
        let Some((org, name)) = tail.split_once('/') else { return };
        let app = store.get_raw::<App>(tail);
        let latest = app.as_ref().map(|app| &app.deploy);
        self.deploys.retain(|id, deploy| {
            deploy.org.as_str() != org || deploy.app.as_str() != name || Some(id) == latest
        });
        if let Some(app) = app {
            self.read_deploy(store, &app.org, &app.deploy);
        }
    }

    fn read_deploy(&mut self, store: &Store, org: &OrgName, id: &ObjectId) {
        let is_latest = |deploy: &Deploy| {
            let app = store.get::<App>(AppKey(org, &deploy.app));
            app.is_some_and(|app| app.deploy == *id)
        };
        let stored = store.get::<Deploy>(DeployKey(org, id));
        match stored.filter(|deploy| !deploy.state.is_final() && is_latest(deploy)) {
            Some(deploy) => drop(self.deploys.insert(id.clone(), deploy)),
            None => drop(self.deploys.remove(id)),
        }
    }

    fn read_nodes(&mut self, store: &Store) {
        let nodes = store.list::<Node>("").into_iter().filter(|node| node.removed);
        let removed: BTreeSet<NodeName> = nodes.map(|node| node.name).collect();
        let drained: BTreeSet<NodeName> = drains::drained_nodes(store).into_keys().collect();
        let moved = removed.symmetric_difference(&self.removed_nodes);
        let moved = moved.chain(drained.symmetric_difference(&self.drained_nodes));
        let touched: Vec<ClusterName> = moved.flat_map(|node| self.load.services_on(node)).cloned().collect();
        self.dirty.extend(touched);
        self.removed_nodes = removed;
        self.drained_nodes = drained;
    }
}

/// How a service scales by itself; `None` if nothing decides about that, or nowhere.
fn scaled(service: &Service, spec: &ServiceSpec) -> Option<AutoscaledService> {
    let cpu_millis = spec.resources.cpu_millis.unwrap_or(1_000);
    let share = Share {
        requests: spec.limits.concurrency.and_then(|limits| limits.soft.or(limits.hard)),
        cpu_millis: spec.scaling.cpu.map(|cpu| cpu.of(cpu_millis)),
        queued: spec.scaling.queue.as_ref().map(|queue| queue.each),
    };
    let free = spec.regions.iter().filter(|(region, scale)| {
        let (least, most) = spec.bounds(**scale);
        least < most && service.asked(region, **scale).is_none()
    });
    let count = |(region, scale): (&RegionName, &Scale)| {
        (region.clone(), (service.wanted(region, spec), spec.bounds(*scale)))
    };
    let regions: BTreeMap<_, _> = free.map(count).collect();
    (!share.is_empty() && !regions.is_empty()).then_some(AutoscaledService { share, regions })
}

/// A service that scales by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AutoscaledService {
    pub share: Share,
    /// The regions whose number nobody has set, with the number now, and the lowest and the highest.
    pub regions: BTreeMap<RegionName, (u32, (u32, u32))>,
}

/// A service whose new revision goes on beside the old one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ActiveRelease {
    pub release: Release,
    pub spec: ReleaseSpec,
    /// The errors that count against its deploy's settings; `None` if only code has changed.
    pub error_scope: Option<ErrorScope>,
}
