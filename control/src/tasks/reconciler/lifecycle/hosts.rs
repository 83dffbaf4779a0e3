//! Hosts and an edge's cache in virtual time. Like real ones, they know only the records that control publishes.

use crate::state::store::Store;
use crate::state::store::objects::Secret;
use crate::state::world::{ObservedInstance, World};
use crate::testing::node;
use atoll_model::{Kind, Role};
use atoll_wire::Message;
use atoll_wire::record::instance::{State, Volumes};
use atoll_wire::record::placement::{self, VolumesOrigin};
use atoll_wire::record::{self, purge::What};
use std::collections::BTreeMap;

pub(super) const HOSTS: [&str; 3] = ["a", "b", "c"];
/// How long the files of an instance with volumes take. It is longer than the pause that a deploy may cause.
const FETCH_MS: u64 = 2_000;
const START_MS: u64 = 250;
const STOP_MS: u64 = 250;

#[derive(Debug)]
pub(super) struct Instance {
    pub placement: record::Placement,
    pub facts: record::Instance,
    /// The version of the secret that it has fetched.
    pub secret: u64,
    seen_ms: u64,
    started_ms: Option<u64>,
    start_ms: u64,
    drained_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Host {
    pub is_down: bool,
    /// The writes in each set of volumes.
    pub disk: BTreeMap<String, u64>,
    pub instances: BTreeMap<String, Instance>,
    /// How much longer than usual its programs take to start.
    pub start_delay_ms: u64,
}

impl Instance {
    fn spec(&self) -> &record::Spec {
        self.placement.spec.as_ref().unwrap()
    }

    pub(super) fn version(&self) -> u32 {
        self.spec().env["VERSION"].parse().unwrap()
    }

    pub(super) fn volumes(&self) -> &str {
        &self.spec().volume_set
    }

    /// Whether its program runs, which then has the lock of its volumes.
    pub(super) fn is_running(&self) -> bool {
        self.started_ms.is_some() && self.facts.state() != State::Stopped
    }

    fn step(&mut self, disk: &mut BTreeMap<String, u64>, is_locked: bool, now_ms: u64) {
        if self.placement.state() == placement::State::Drain {
            let is_over =
                now_ms - *self.drained_ms.get_or_insert(now_ms) >= STOP_MS || self.started_ms.is_none();
            return self.facts.set_state(if is_over { State::Stopped } else { State::Draining });
        }
        if self.started_ms.is_none() && !self.volumes().is_empty() {
            if self.placement.volumes_origin() != VolumesOrigin::Existing {
                disk.entry(self.volumes().to_owned()).or_default();
            }
            let (volumes, state) = match () {
                () if !disk.contains_key(self.volumes()) => (Volumes::Missing, State::Unhealthy),
                () if now_ms - self.seen_ms < FETCH_MS => (Volumes::Preparing, State::Starting),
                () if is_locked => (Volumes::Prepared, State::Starting),
                () => (Volumes::Mounted, State::Starting),
            };
            self.facts.set_volumes(volumes);
            self.facts.set_state(state);
            if volumes != Volumes::Mounted {
                return;
            }
        }
        let at_ms = *self.started_ms.get_or_insert(now_ms) + self.start_ms;
        if now_ms >= at_ms && self.spec().env.contains_key("CRASHES") {
            self.facts.set_state(State::Exited);
            self.facts.restarts = 3;
            self.facts.last_exit = Some(record::Exit { status: 1, at_ms, ..record::Exit::default() });
        } else {
            self.facts.set_state(if now_ms >= at_ms { State::Healthy } else { State::Starting });
        }
    }
}

/// The published records of a kind.
pub(super) fn records<M: Message + Default>(store: &Store, kind: Kind) -> Vec<(String, M)> {
    let all = store.desired_of(kind).into_iter();
    all.filter_map(|record| Some((record.key, M::decode(record.body?.as_slice()).unwrap()))).collect()
}

#[derive(Debug)]
pub(super) struct Hosts(pub BTreeMap<&'static str, Host>);

impl Hosts {
    pub(super) fn new() -> Self {
        Self(HOSTS.into_iter().map(|name| (name, Host::default())).collect())
    }

    /// Lets the hosts that are up follow their placements. Returns what gossip tells control.
    pub(super) fn step(&mut self, store: &Store, now_ms: u64) -> World {
        let placements = records::<record::Placement>(store, Kind::PLACEMENT);
        let mut world = World::default();
        for (name, host) in &mut self.0 {
            let own = placements.iter().map(|(_, placement)| placement).filter(|one| one.host == *name);
            if !host.is_down {
                host.step(own, store, now_ms);
            }
            let (name, mut seen) = node(name, "fra", Role::Host);
            seen.alive = !host.is_down;
            for (id, instance) in &host.instances {
                let observed = ObservedInstance::from_record(name.clone(), "fra", instance.facts.clone());
                world.instances.insert(&id.parse().unwrap(), observed);
            }
            world.nodes.insert(name, seen);
        }
        world
    }

    /// The instances of a service of `shop` that can respond, with their hosts.
    pub(super) fn serving(&self, service: &str) -> Vec<(&'static str, &Instance)> {
        let up = self.0.iter().filter(|(_, host)| !host.is_down);
        let all = up.flat_map(|(name, host)| host.instances.values().map(|instance| (*name, instance)));
        let cluster = format!("default/shop/{service}");
        all.filter(|(_, one)| one.placement.cluster == cluster && one.facts.state() == State::Healthy)
            .collect()
    }
}

impl Host {
    /// Follows the host's own placements.
    pub(super) fn step<'a>(
        &mut self,
        placements: impl Iterator<Item = &'a record::Placement> + Clone,
        store: &Store,
        now_ms: u64,
    ) {
        self.instances.retain(|id, _| placements.clone().any(|placement| placement.instance == *id));
        placements.for_each(|placement| self.follow(placement, store, now_ms));
    }

    /// Ends all programs, as a loss of power does. The next step starts them again.
    pub(super) fn turn_off(&mut self) {
        for instance in self.instances.values_mut() {
            instance.started_ms = None;
            instance.facts = record::Instance { restarts: instance.facts.restarts + 1, ..Default::default() };
        }
    }

    fn follow(&mut self, placement: &record::Placement, store: &Store, now_ms: u64) {
        let mut instance = self.instances.remove(&placement.instance).unwrap_or_else(|| Instance {
            placement: placement.clone(),
            facts: record::Instance::default(),
            secret: store.get::<Secret>("default/key").unwrap().version,
            seen_ms: now_ms,
            started_ms: None,
            start_ms: START_MS + self.start_delay_ms,
            drained_ms: None,
        });
        instance.placement.clone_from(placement);
        let is_locked =
            self.instances.values().any(|other| other.volumes() == instance.volumes() && other.is_running());
        instance.step(&mut self.disk, is_locked, now_ms);
        self.instances.insert(placement.instance.clone(), instance);
    }
}

/// A response of each revision that has served, with its version and the last purge before it.
#[derive(Debug, Default)]
pub(super) struct Cache(BTreeMap<String, (u32, u64)>);

impl Cache {
    fn marks(store: &Store) -> Vec<record::Purge> {
        let own = records::<record::Purges>(store, Kind::PURGES)
            .into_iter()
            .filter(|(app, _)| app == "default/shop");
        own.flat_map(|(_, purges)| purges.marks).collect()
    }

    pub(super) fn fill(&mut self, store: &Store, hosts: &Hosts) {
        let last_purge = Self::marks(store).last().map_or(0, |mark| mark.seq);
        for (_, instance) in hosts.serving("web") {
            self.0.insert(instance.placement.revision.clone(), (instance.version(), last_purge));
        }
    }

    /// The versions whose responses no purge has removed.
    pub(super) fn versions(&self, store: &Store) -> Vec<u32> {
        let marks = Self::marks(store);
        let is_purged = |revision: &str, last_purge: u64| {
            let later = marks.iter().filter(|mark| mark.seq > last_purge);
            later
                .filter_map(|mark| mark.what.as_ref())
                .any(|what| [What::All(true), What::Revision(revision.into())].contains(what))
        };
        self.0
            .iter()
            .filter(|(id, (_, last_purge))| !is_purged(id, *last_purge))
            .map(|(_, (version, _))| *version)
            .collect()
    }
}
