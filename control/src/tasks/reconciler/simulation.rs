#![allow(clippy::unwrap_used, reason = "tests")]

//! A platform in virtual time, for tests: hosts that start what they are told, in their own way.

use super::memory::ObservationHistory;
use super::plan::{Action, DesiredService, PlacedInstance, Situation, Target, is_at_rest, load_of, plan};
use super::verdict::{Verdict, judge};
use crate::config::Timing;
use crate::scheduler::{Requirements, Reservation, Runtime};
use crate::state::store::objects::{
    Deploy, DeployState, Placement, PlacementState, ServiceChange, VolumeSet,
};
use crate::state::world::{NodeSeen, ObservedInstance, World};
use atoll_model::{ClusterName, InstanceId, NodeName, ObjectId, RegionName, RevisionId, Role, Roles};
use atoll_wire::record::{self, NodeFacts, instance::State, instance::Volumes};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const STEP_MS: u64 = 100;
const START_MS: u64 = 500;
const DRAIN_MS: u64 = 300;

/// How instances of a revision behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Works,
    /// Ends with status 7 this long after each start.
    Exits(u64),
    NeverHealthy,
    /// Gets an image for this long, and then works.
    Pulls(u64),
}

/// The instance that has each set of volumes, and since when.
type Mounts = BTreeMap<ObjectId, (InstanceId, u64)>;

pub(super) struct Simulation {
    pub(super) now_ms: u64,
    pub(super) placements: BTreeMap<InstanceId, Placement>,
    pub(super) world: World,
    pub(super) target: Option<(u64, BTreeMap<RegionName, u32>)>,
    pub(super) condemned: BTreeSet<u64>,
    pub(super) behaviour: BTreeMap<u64, Behaviour>,
    pub(super) timing: Timing,
    pub(super) log: Vec<(u64, String)>,
    pub(super) memory: ObservationHistory,
    pub(super) drained: BTreeSet<NodeName>,
    pub(super) alike: BTreeSet<u64>,
    pub(super) restart: Option<ObjectId>,
    /// Whether only one revision may run at a time.
    pub(super) stops_first: bool,
    pub(super) has_volumes: bool,
    pub(super) may_cluster: bool,
    pub(super) grace_ms: u64,
    pub(super) volumes: Vec<VolumeSet>,
    /// The volumes whose data is on a host's disk.
    pub(super) on_disk: BTreeSet<ObjectId>,
    pub(super) mounted: Mounts,
    /// Whether hosts are of version 0.1, and report nothing about volumes.
    pub(super) has_old_hosts: bool,
    /// How long an instance takes to drain and stop.
    pub(super) drain_ms: u64,
    ids: u128,
}

pub(super) fn revision(number: u64) -> RevisionId {
    RevisionId::from_parts(number, 0)
}

pub(super) fn cluster() -> ClusterName {
    "default/shop/web".parse().unwrap()
}

pub(super) fn regions(list: &[(&str, u32)]) -> BTreeMap<RegionName, u32> {
    list.iter().map(|(name, count)| (name.parse().unwrap(), *count)).collect()
}

impl Simulation {
    pub(super) fn new(hosts: &[(&str, &str)]) -> Self {
        let mut world = World::default();
        for (name, region) in hosts {
            let seen = NodeSeen {
                roles: Roles::NONE.with(Role::Host),
                region: region.parse().unwrap(),
                alive: true,
                facts: NodeFacts::default(),
                written_ms: 0,
                kind: atoll_model::Kind::REGION_NODE,
            };
            world.nodes.insert(name.parse().unwrap(), seen);
        }
        Self {
            now_ms: 1_000_000,
            placements: BTreeMap::new(),
            world,
            target: None,
            condemned: BTreeSet::new(),
            behaviour: BTreeMap::new(),
            timing: Timing::default(),
            log: Vec::new(),
            memory: ObservationHistory::default(),
            drained: BTreeSet::new(),
            alike: BTreeSet::new(),
            restart: None,
            stops_first: false,
            has_volumes: false,
            may_cluster: false,
            grace_ms: 0,
            volumes: Vec::new(),
            on_disk: BTreeSet::new(),
            mounted: BTreeMap::new(),
            has_old_hosts: false,
            drain_ms: DRAIN_MS,
            ids: 0,
        }
    }

    pub(super) fn kill_host(&mut self, name: &str) {
        self.world.nodes.get_mut(name).unwrap().alive = false;
    }

    pub(super) fn wanted(&self) -> DesiredService {
        DesiredService {
            cluster: cluster(),
            target: self.target.clone().map(|(number, regions)| Target {
                revision: revision(number),
                alike: self.alike.iter().map(|number| revision(*number)).collect(),
                restart: self.restart.clone(),
                min_healthy_ms: None,
                grace_ms: self.grace_ms,
                stops_first: self.stops_first,
                has_volumes: self.has_volumes,
                may_cluster: self.may_cluster,
                server_kind: None,
                was_idle: false,
                is_server: false,
                is_database: false,
                depends_on: Vec::new(),
                volume_host: None,
                requirements: Requirements::new(Runtime::Container),
                regions,
            }),
            volumes: self.volumes.clone(),
            lost_volumes: Vec::new(),
            jobs: Vec::new(),
            condemned: self.condemned.iter().map(|number| revision(*number)).collect(),
            placed: self
                .placements
                .values()
                .map(|placement| PlacedInstance {
                    placement: placement.clone(),
                    drain_ms: self.drain_ms.max(10_000),
                    reservation: Reservation::INSTANCE,
                })
                .collect(),
        }
    }

    /// One decision, and the hosts' next step.
    pub(super) fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.run_hosts();
        let hosts = self.placements.values().map(|placement| &placement.host);
        self.memory.observe_hosts(self.now_ms, &self.world, hosts);
        self.memory.evict_hosts(self.now_ms, &self.world, self.timing.host_gone_ms);
        for placement in self.placements.values() {
            self.memory.observe_instance(self.now_ms, &self.world, placement);
        }
        let wanted = [self.wanted()];
        let none = BTreeSet::new();
        let situation = self.situation(&none);
        let actions = plan(&wanted, &load_of(&wanted), &situation);
        assert!(actions.is_empty() || !is_at_rest(&wanted[0], &situation), "{actions:?}");
        for action in actions {
            self.act(action);
        }
        for set in &self.volumes {
            let runs =
                |one: &&Placement| one.volumes.as_ref() == Some(&set.id) && one.state == PlacementState::Run;
            assert!(
                self.placements.values().filter(runs).count() <= 3,
                "successors pile up: {:#?}",
                self.log
            );
        }
    }

    pub(super) fn situation<'a>(&'a self, removed_nodes: &'a BTreeSet<NodeName>) -> Situation<'a> {
        Situation {
            world: &self.world,
            memory: &self.memory,
            removed_nodes,
            drained_nodes: &self.drained,
            timing: &self.timing,
            now_ms: self.now_ms,
        }
    }

    pub(super) fn verdict(&self, to: Option<u64>, started_ms: u64) -> Verdict {
        self.verdict_of(None, to, started_ms)
    }

    pub(super) fn verdict_of(&self, from: Option<u64>, to: Option<u64>, started_ms: u64) -> Verdict {
        let deploy = Self::deploy_record(from, to, started_ms);
        judge(&deploy, &[&self.wanted()], &self.situation(&BTreeSet::new()))
    }

    pub(super) fn deploy_record(from: Option<u64>, to: Option<u64>, started_ms: u64) -> Deploy {
        let change = ServiceChange { from: from.map(revision), to: to.map(revision) };
        Deploy {
            source: None,
            id: ObjectId::from_parts(0, 0),
            org: cluster().org,
            app: cluster().app,
            state: DeployState::Running,
            delete: to.is_none(),
            services: [(cluster().service, change)].into(),
            started_ms,
            state_ms: started_ms,
            version: 0,
            region_versions: BTreeMap::new(),
            cause: None,
            output: Vec::new(),
            by: "test".into(),
            // One that changes no revision is a scaling.
            scale_before: (from.is_some() && from == to)
                .then(|| (cluster().service, BTreeMap::new()))
                .into_iter()
                .collect(),
            hosts_before: None,
            restart_before: BTreeMap::new(),
            waits_for: BTreeMap::new(),
            seeding: None,
            warnings: Vec::new(),
            needs: BTreeMap::new(),
            starts_first: BTreeSet::new(),
            repairs: BTreeSet::new(),
            history_before: None,
            is_intermediate: false,
            promotes: None,
            rollback: None,
        }
    }

    /// Steps until `done`; panics after `limit_ms` of virtual time.
    pub(super) fn until(&mut self, limit_ms: u64, mut done: impl FnMut(&Self) -> bool) -> u64 {
        let start = self.now_ms;
        while !done(self) {
            assert!(self.now_ms - start < limit_ms, "not after {limit_ms} ms: {:#?}", self.log);
            self.step();
        }
        self.now_ms - start
    }

    pub(super) fn healthy(&self, region: &str, number: u64) -> usize {
        let of = |placement: &&Placement| {
            placement.region.as_str() == region
                && placement.revision == revision(number)
                && placement.state == PlacementState::Run
                && self.memory.is_healthy(&placement.instance)
        };
        self.placements.values().filter(of).count()
    }

    pub(super) fn serving(&self, region: &str) -> usize {
        let of = |placement: &&Placement| {
            placement.region.as_str() == region
                && placement.state == PlacementState::Run
                && self.memory.is_healthy(&placement.instance)
        };
        self.placements.values().filter(of).count()
    }

    pub(super) fn settled(&self, to: u64) -> bool {
        self.verdict(Some(to), self.now_ms) == Verdict::Settled
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Place { cluster, revision, region, host, volumes } => {
                self.ids += 1;
                let volumes = self.volumes_for(&cluster, &region, &host, volumes);
                let instance = InstanceId::from_parts(self.now_ms, self.ids);
                self.log.push((self.now_ms, format!("place {region} {host} {revision}")));
                let placement = Placement {
                    instance: instance.clone(),
                    cluster,
                    revision,
                    region,
                    host,
                    state: PlacementState::Run,
                    placed_ms: self.now_ms,
                    state_ms: self.now_ms,
                    restart: self.restart.clone(),
                    volumes,
                };
                self.placements.insert(instance, placement);
            }
            Action::ConfirmVolumes { placement } => {
                let own = self.volumes.iter_mut().filter(|set| Some(&set.id) == placement.volumes.as_ref());
                own.for_each(|set| set.is_new = false);
            }
            Action::Drain { placement, why, .. } => {
                self.log
                    .push((self.now_ms, format!("drain {} {}: {why}", placement.region, placement.revision)));
                let placement = self.placements.get_mut(&placement.instance).unwrap();
                placement.state = PlacementState::Drain;
                placement.state_ms = self.now_ms;
            }
            Action::Remove { placement, why } => {
                self.log.push((
                    self.now_ms,
                    format!("remove {} {}: {why}", placement.region, placement.revision),
                ));
                self.placements.remove(&placement.instance);
                let now_ms = self.now_ms;
                let own = self.volumes.iter_mut().filter(|set| Some(&set.id) == placement.volumes.as_ref());
                own.for_each(|set| set.used_ms = now_ms);
                self.memory.forget(&placement.instance);
            }
        }
    }

    fn volumes_for(
        &mut self,
        cluster: &ClusterName,
        region: &RegionName,
        host: &NodeName,
        chosen: Option<ObjectId>,
    ) -> Option<ObjectId> {
        if !self.has_volumes {
            return None;
        }
        let id = chosen.unwrap_or_else(|| ObjectId::from_parts(self.now_ms, self.ids));
        if !self.volumes.iter().any(|set| set.id == id) {
            let set = VolumeSet {
                is_new: true,
                ..VolumeSet::existing(id.clone(), (cluster, region, host), Vec::new(), self.now_ms)
            };
            self.volumes.push(set);
        }
        Some(id)
    }

    fn run_hosts(&mut self) {
        let now_ms = self.now_ms;
        let alive: BTreeSet<NodeName> =
            self.world.nodes.iter().filter(|(_, seen)| seen.alive).map(|(name, _)| name.clone()).collect();
        let placements = &self.placements;
        let gone = |(id, seen): (&str, &ObservedInstance)| {
            let id: InstanceId = id.parse().unwrap();
            (!placements.contains_key(&id) && alive.contains(&seen.host)).then_some(id)
        };
        let gone: Vec<InstanceId> = self.world.instances.iter().filter_map(gone).collect();
        gone.iter().for_each(|id| self.world.instances.remove(id));
        self.mounted.retain(|_, (instance, _)| placements.contains_key(instance));
        for (id, placement) in placements.iter().filter(|(_, placement)| alive.contains(&placement.host)) {
            let number = (1..100).find(|number| revision(*number) == placement.revision).unwrap();
            let behaviour = self.behaviour.get(&number).copied().unwrap_or(Behaviour::Works);
            let mut facts = match &placement.volumes {
                Some(id) => {
                    let is_new = self.volumes.iter().any(|set| set.id == *id && set.is_new);
                    self.on_disk.extend(is_new.then(|| id.clone()));
                    let lock = self.on_disk.contains(id).then_some((&mut self.mounted, id));
                    with_volumes(behaviour, placement, lock, (now_ms, self.drain_ms))
                }
                None => instance(behaviour, placement, now_ms, self.drain_ms),
            };
            if self.has_old_hosts {
                facts.set_volumes(Volumes::Unreported);
            }
            let seen =
                ObservedInstance::from_record(placement.host.clone(), placement.region.as_str(), facts);
            self.world.instances.insert(id, seen);
        }
    }
}

/// An instance whose program starts once it has fetched its image and has the lock of its volumes. Without `lock`, their
/// data is not on the host.
fn with_volumes(
    behaviour: Behaviour,
    placement: &Placement,
    lock: Option<(&mut Mounts, &ObjectId)>,
    (now_ms, drain_ms): (u64, u64),
) -> record::Instance {
    let runs = placement.state == PlacementState::Run;
    let waiting = |volumes: Volumes, state: State| record::Instance {
        state: if runs { state } else { State::Stopped }.into(),
        volumes: volumes.into(),
        detail: format!("its volumes are {}", volumes.as_str_name()),
        ..Default::default()
    };
    let Some((mounted, set)) = lock else { return waiting(Volumes::Missing, State::Unhealthy) };
    let (pull_ms, behaviour) = match behaviour {
        Behaviour::Pulls(takes) => (takes, Behaviour::Works),
        other => (0, other),
    };
    if now_ms - placement.placed_ms < pull_ms {
        return waiting(Volumes::Preparing, State::Starting);
    }
    if runs {
        mounted.entry(set.clone()).or_insert_with(|| (placement.instance.clone(), now_ms));
    }
    let Some((_, since_ms)) = mounted.get(set).filter(|(holder, _)| *holder == placement.instance) else {
        return waiting(Volumes::Prepared, State::Starting);
    };
    let mut facts =
        instance(behaviour, &Placement { placed_ms: *since_ms, ..placement.clone() }, now_ms, drain_ms);
    facts.set_volumes(Volumes::Mounted);
    if facts.state() == State::Stopped {
        mounted.remove(set);
    }
    facts
}

fn instance(behaviour: Behaviour, placement: &Placement, now_ms: u64, drain_ms: u64) -> record::Instance {
    let age = now_ms - placement.placed_ms;
    let mut facts = record::Instance { started_ms: placement.placed_ms, ..Default::default() };
    if placement.state == PlacementState::Drain {
        let over = now_ms - placement.state_ms >= drain_ms;
        facts.set_state(if over { State::Stopped } else { State::Draining });
        return facts;
    }
    match behaviour {
        Behaviour::Works if age >= START_MS => facts.set_state(State::Healthy),
        Behaviour::Pulls(takes) if age >= takes + START_MS => facts.set_state(State::Healthy),
        Behaviour::Pulls(takes) => {
            facts.set_state(State::Starting);
            facts.detail = format!("it pulls the image ({} s)", age.min(takes) / 10_000 * 10);
        }
        Behaviour::Works | Behaviour::NeverHealthy => facts.set_state(State::Starting),
        // Started again as soon as it has ended, seen as ended for one step.
        Behaviour::Exits(after) => {
            let ends = age / after;
            facts.restarts = u32::try_from(ends).unwrap().saturating_sub(1);
            facts.set_state(match age % after {
                since if ends > 0 && since < STEP_MS => State::Exited,
                since if since >= START_MS => State::Healthy,
                _ => State::Starting,
            });
            if ends > 0 {
                let at_ms = placement.placed_ms + ends * after;
                let output_tail = "first line\nthe database is not there\n".into();
                facts.last_exit = Some(record::Exit { status: 7, output_tail, at_ms, ..Default::default() });
            }
        }
    }
    facts
}
