//! A simulated node: the real core and protocol, with stand-ins for the driver, the transport and the disk.

use super::keys::{TestNode, core_for};
use super::network::{Carrier, Layout, Network};
use super::{Seen, Simulated, Step, World, ms};
use crate::batch::Verifier;
use crate::conflicts::{MemberProcess, Process};
use crate::core::exchanges::{ExchangePeer, ExchangeStart, ROUNDS_MAX, has_more, is_comparison};
use crate::core::{Core, PersistedState};
use crate::gossip::GATHER;
use crate::hub::Subscription;
use crate::lag::Lag;
use crate::members::Members;
use crate::membership::{Change, DetectorTiming, Member, Membership, Peer};
use crate::persist::LOST_SKIP;
use crate::protocol::{Action, Datagram, Event, Protocol, ProtocolConfig, Target, Version, presence_kind};
use crate::records::{Limits, LogId, Store};
use crate::scope::{Owner, Scope};
use crate::signers::Signers;
use atoll_model::{Kind, NodeName, Role};
use atoll_wire::Message as _;
use atoll_wire::gossip::{Accusation, Exchange, Presence};
use bytes::Bytes;
use futures_util::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The CPU time for a new record: its signature, its seal and its place.
const RECORD_WORK: Duration = Duration::from_micros(80);
/// What the transport adds to a request or an answer: its length, the sender, and what it knows of the peer.
const INTRODUCTION_BYTES: usize = 70;
const KINDS: [Kind; 4] = [Kind::SUMMARY, Kind::INSTANCE, Kind::CLUSTER, Kind::PLACEMENT];

pub(super) enum Message {
    Datagram(Datagram),
    Push(Box<Exchange>),
    /// The messages of a round, with its number and the sender's process.
    Request(u64, Process, Box<Exchange>),
    Answer(u64, Process, Option<MemberProcess>, Box<Exchange>),
    Last(u64, Box<Exchange>),
    End(u64),
}

/// What all nodes of a world share.
pub(super) struct Platform {
    pub(super) scope: Scope,
    pub(super) peers: Vec<Peer>,
    keys: Vec<TestNode>,
    /// Each signature is verified once for all nodes; they are charged for it in virtual time.
    verifier: Arc<Verifier>,
}

/// What a node has written to disk.
#[derive(Clone)]
pub(super) struct Disk {
    store: Store,
    signers: Signers,
    version: u64,
    generation: u64,
}

struct Round {
    target: Target,
    opening: ExchangeStart,
    request: Exchange,
    /// The rounds before this one in its exchange, and whether another one follows.
    earlier: usize,
    goes_on: bool,
    deadline: Duration,
}

pub(super) struct Node {
    index: usize,
    pub(super) platform: Arc<Platform>,
    pub(super) core: Arc<Core>,
    protocol: Protocol,
    process: Process,
    readers: Subscription,
    started: Option<Duration>,
    lag: Lag,
    due: Duration,
    sign_at: Option<Duration>,
    rounds: BTreeMap<u64, Round>,
    rng: StdRng,
    /// The machine's clock at the start of the world, ms since 1970.
    pub(super) clock_ms: u64,
    /// Whether it reports [`Seen::Log`].
    pub(super) shows_logs: bool,
    pub(super) victims: Vec<usize>,
}

fn address_of(index: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], 10_000 + index as u16))
}

fn index_at(address: SocketAddr) -> usize {
    usize::from(address.port() - 10_000)
}

fn index_of(name: &NodeName) -> usize {
    name.as_str().rsplit('-').next().unwrap().parse().unwrap()
}

/// A body as long as that of an instance's record.
pub(super) fn body_of(update: u64) -> Bytes {
    update.to_be_bytes().repeat(12).into()
}

impl World<Node> {
    /// Nodes that know only their seeds. The first one is also control.
    pub(super) fn cold(layout: Layout, seed: u64) -> Self {
        let (scope, role) = if layout.regions == 1 { ("r0", Role::Host) } else { ("", Role::Gateway) };
        let one = |index: usize| {
            // The names decide who neighbors whom.
            let (name, region) = (format!("node{seed}-{index}"), format!("r{}", index % layout.regions));
            let roles = [role, if index == 0 { Role::Control } else { role }];
            let peer = Peer {
                name: name.parse().unwrap(),
                site: format!("{region}1").parse().unwrap(),
                region: region.parse().unwrap(),
                roles: roles.into_iter().collect(),
            };
            (peer, TestNode::new(&name, &region, &roles))
        };
        let (peers, keys) = (0..layout.nodes).map(one).unzip();
        let platform =
            Arc::new(Platform { scope: Scope::parse(scope).unwrap(), peers, keys, verifier: Arc::default() });
        let start = |index| Node::start(&platform, index, None, (1_800_000_000_000, Duration::ZERO), seed);
        Self::new((0..layout.nodes).map(start).collect(), Network::new(layout, seed))
    }

    /// Nodes that know each other already. They share the memory for it.
    #[cfg(test)]
    pub(super) fn formed(layout: Layout, seed: u64) -> Self {
        let mut world = Self::cold(layout, seed);
        let mut nodes: Vec<&mut Node> = world.machines.iter_mut().map(|machine| &mut machine.node).collect();
        let first = Arc::clone(&nodes[0].core);
        for node in &mut nodes {
            node.settle_unheard();
            node.core.flush(node.clock_ms);
            let with = node.with(node.index, Duration::ZERO);
            first.take(with, node.core.lacking(with, &Exchange::default()));
        }
        nodes[0].settle_unheard();
        let disk = nodes[0].disk();
        let (first, others) = nodes.split_first_mut().unwrap();
        first.core.take_news();
        for node in others {
            node.core.take_news();
            let mut state = node.core.state();
            (state.store, state.signers) = (disk.store.clone(), disk.signers.clone());
            node.protocol.parts[0].membership.copy_from(first.membership());
        }
        world
    }
}

impl Node {
    pub(super) fn start(
        platform: &Arc<Platform>,
        index: usize,
        disk: Option<&Disk>,
        (clock_ms, now): (u64, Duration),
        seed: u64,
    ) -> Self {
        let now_ms = clock_ms + now.as_millis() as u64;
        // Deletions are collected soon, so that nodes fall behind the floor.
        let limits = Limits { tombstone_ms: 5000, ..Limits::default() };
        let mut core =
            core_for(&platform.keys[index], limits, disk.map_or(1, |disk| disk.version + LOST_SKIP));
        core.verifier = Arc::clone(&platform.verifier);
        core.keep_only(platform.scope.clone());
        if let Some(Disk { store, signers, .. }) = disk {
            let mut kept = PersistedState::default();
            kept.logs.extend(store.logs().map(|(id, log)| (id.clone(), log.watermark())));
            kept.certificates.extend(signers.all().map(|(_, certificate)| (*certificate).clone()));
            let read = |each: &mut dyn FnMut(_)| {
                each(store.records().map(|record| record.signed()).collect());
                true
            };
            core.restore(kept, read, now_ms);
        }
        let core = Arc::new(core);
        let (address, generation) =
            (address_of(index), now_ms.max(disk.map_or(0, |disk| disk.generation + 1)));
        let Peer { name, site, region, roles } = platform.peers[index].clone();
        let own = Member { name, address, generation, site, region, roles };
        let plan = ProtocolConfig {
            own,
            seeds: (0..platform.peers.len().min(2)).map(address_of).collect(),
            interval: ms(200),
            pace: DetectorTiming::default(),
        };
        let mut rng = StdRng::seed_from_u64(seed ^ (index as u64) << 32);
        Self {
            index,
            platform: Arc::clone(platform),
            protocol: Protocol::new(Arc::clone(&core), plan, rng.random()),
            process: Process { address, generation },
            readers: core.subscribe(&KINDS),
            core,
            started: None,
            lag: Lag::default(),
            due: Duration::ZERO,
            sign_at: None,
            rounds: BTreeMap::new(),
            rng,
            clock_ms,
            shows_logs: false,
            victims: Vec::new(),
        }
    }

    pub(super) fn disk(&self) -> Disk {
        let (version, generation) = (self.core.last_version(), self.process.generation);
        let state = self.core.state();
        Disk { store: state.store.clone(), signers: state.signers.clone(), version, generation }
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.protocol.parts[0].membership
    }

    pub(super) fn members(&self) -> Members {
        self.protocol.members()
    }

    pub(super) fn now_ms(&self, now: Duration) -> u64 {
        self.clock_ms + now.as_millis() as u64
    }

    /// The kind and the name of one of the node's keys.
    pub(super) fn key(&self, key: u64) -> (Kind, String) {
        let Peer { name, region, .. } = &self.platform.peers[self.index];
        match self.platform.scope {
            Scope::Global => (Kind::SUMMARY, format!("{region}/default/app{key}/web")),
            Scope::Region(_) => (Kind::INSTANCE, format!("{name}/i-{key}")),
        }
    }

    /// Describes a log without the help of seals.
    pub(super) fn describe(&self, id: &LogId) -> Option<Seen> {
        let state = self.core.state();
        let log = state.store.log(id)?;
        let mut hasher = DefaultHasher::new();
        KINDS
            .iter()
            .flat_map(|kind| log.live(*kind))
            .map(|record| record.entry())
            .for_each(|entry| (&entry.key, &entry.body).hash(&mut hasher));
        let owner = if let Owner::Node(name) = &id.owner { Some(index_of(name)) } else { None };
        Some(Seen::Log {
            owner,
            position: (log.watermark().epoch, log.watermark().version),
            hash: hasher.finish(),
        })
    }

    fn settle_unheard(&mut self) {
        for action in self.protocol.settle(Duration::ZERO) {
            if let Action::Exchange(target, _) = action {
                self.protocol.handle_exchanged(target);
            }
        }
    }

    fn with(&self, peer: usize, now: Duration) -> ExchangePeer<'_> {
        ExchangePeer {
            peer: &self.platform.peers[peer].name,
            scopes: std::slice::from_ref(&self.platform.scope),
            now_ms: self.now_ms(now),
        }
    }

    /// The time by which members are judged, as the driver keeps it.
    fn time(&mut self, now: Duration) -> Duration {
        let elapsed = now - *self.started.get_or_insert(now);
        if self.due != Duration::MAX {
            self.lag.turn(std::mem::replace(&mut self.due, Duration::MAX), elapsed);
        }
        self.lag.time(elapsed)
    }

    fn tell(&mut self, now: Duration, from: usize, event: Event) {
        let time = self.time(now);
        self.protocol.handle_event(time, &self.platform.peers[from], event);
    }

    fn send(&mut self, step: &mut Step<Message>, to: usize, mut message: Message) {
        let (carrier, bytes) = match &mut message {
            Message::Datagram(datagram) => (Carrier::Datagram, 4 + datagram.bytes.len()),
            Message::Push(records) => (Carrier::Pushes, 4 + self.tamper(records).encoded_len()),
            Message::Request(.., records) | Message::Answer(.., records) | Message::Last(_, records) => {
                (Carrier::Stream, INTRODUCTION_BYTES + self.tamper(records).encoded_len())
            }
            Message::End(_) => (Carrier::Stream, 1),
        };
        step.sent.push((to, carrier, bytes, message));
    }

    /// A hostile node changes all that no signature covers in what it relays.
    fn tamper<'a>(&mut self, message: &'a mut Exchange) -> &'a Exchange {
        let relayed = message.deltas.iter_mut().filter(|delta| delta.owner != self.core.name.as_str());
        for delta in relayed.filter(|delta| !self.victims.is_empty() && !delta.records.is_empty()) {
            match self.rng.random_range(0..5) {
                0 => drop(delta.records.remove(self.rng.random_range(0..delta.records.len()))),
                1 => (delta.reset, delta.after, delta.floor) = (true, 0, u64::MAX),
                2 => delta.after = delta.after.min(1),
                3 => delta.more = true,
                _ => {}
            }
        }
        message
    }

    /// A hostile node signs accusations against the newest generations of its victims.
    fn slander(&self) {
        let known = self
            .victims
            .iter()
            .filter_map(|victim| self.membership().find(&self.platform.peers[*victim].name));
        let own = self.membership().own();
        let presence = Presence {
            address: own.address.to_string(),
            generation: own.generation,
            started: self.process.generation,
            accusations: known
                .map(|(one, _)| Accusation { node: one.name.to_string(), generation: one.generation })
                .collect(),
            ..Presence::default()
        };
        let scope = &self.platform.scope;
        self.core.publish(presence_kind(scope), scope, own.name.as_str(), presence.encode_to_vec().into());
    }

    fn take(&self, step: &mut Step<Message>, from: usize, mut message: Exchange) -> BTreeMap<Scope, Vec<u8>> {
        let with = self.with(from, step.now);
        self.core.leave_out_known(with.peer, &mut message);
        step.work += RECORD_WORK * message.deltas.iter().map(|delta| delta.records.len() as u32).sum::<u32>();
        self.core.take(with, message)
    }

    fn take_unasked(&mut self, step: &mut Step<Message>, from: usize, message: Exchange) {
        let peer_goes_on = has_more(&message);
        for (scope, buckets) in self.take(step, from, message).into_iter().filter(|_| !peer_goes_on) {
            self.tell(step.now, from, Event::Gap(address_of(from), scope, buckets));
        }
    }

    /// Begins the next round of an exchange, or ends the exchange.
    fn open(
        &mut self,
        step: &mut Step<Message>,
        target: Target,
        opening: Option<ExchangeStart>,
        earlier: usize,
    ) {
        let Some(opening) = opening.filter(|_| earlier < ROUNDS_MAX) else {
            return self.protocol.handle_exchanged(target);
        };
        let (number, to) = (self.rng.random(), index_at(target.address));
        let request = self.core.request(self.with(to, step.now), &opening);
        self.send(step, to, Message::Request(number, self.process, request.clone().into()));
        let deadline = step.now + ms(5000);
        self.rounds.insert(number, Round { target, opening, request, earlier, goes_on: false, deadline });
    }

    fn answered(&mut self, step: &mut Step<Message>, from: usize, number: u64, answer: Exchange) {
        let Some(mut round) = self.rounds.remove(&number) else { return };
        let with = self.with(from, step.now);
        if is_comparison(&round.request) {
            let next = self.core.compare(with, &round.request, &answer);
            return self.open(step, round.target, next, round.earlier + 1);
        }
        let last = self.core.lacking(with, &answer);
        round.goes_on = has_more(&last) || has_more(&answer);
        self.send(step, from, Message::Last(number, last.into()));
        round.goes_on |= !self.take(step, from, answer).is_empty();
        self.rounds.insert(number, round);
    }

    fn read(&mut self, step: &mut Step<Message>) {
        let mut changed = BTreeSet::new();
        for entry in self.readers.take() {
            step.seen
                .extend(entry.body.first_chunk().map(|update| Seen::Update(u64::from_be_bytes(*update))));
            changed.extend(
                self.shows_logs.then(|| LogId { owner: entry.owner.clone(), scope: entry.scope.clone() }),
            );
        }
        step.seen.extend(changed.iter().filter_map(|log| self.describe(log)));
        // Disks are copies of the whole store here.
        let dirty = &mut self.core.state().dirty;
        dirty.records.clear();
        dirty.logs.clear();
    }
}

impl Simulated for Node {
    type Message = Message;

    fn receive(&mut self, step: &mut Step<Message>, from: usize, message: Message) {
        match message {
            Message::Datagram(datagram) => {
                self.tell(step.now, from, Event::Packet(address_of(from), datagram))
            }
            Message::Push(news) => self.take_unasked(step, from, *news),
            Message::Request(number, process, request) => {
                self.tell(step.now, from, Event::Introduced(process, Version::Two));
                let known = self.membership().find(&self.platform.peers[from].name).map(|(member, gone)| {
                    MemberProcess {
                        process: Process { address: member.address, generation: member.generation },
                        gone,
                    }
                });
                let answer = self.core.answer(self.with(from, step.now), &request);
                self.send(step, from, Message::Answer(number, self.process, known, answer.into()));
            }
            Message::Answer(number, process, known, answer) => {
                self.tell(step.now, from, Event::Introduced(process, Version::Two));
                if let Some(known) = known {
                    self.tell(step.now, from, Event::Known(self.platform.scope.clone(), known));
                }
                self.answered(step, from, number, *answer);
            }
            Message::Last(number, last) => {
                self.take_unasked(step, from, *last);
                self.send(step, from, Message::End(number));
            }
            Message::End(number) => {
                let Some(round) = self.rounds.remove(&number) else { return };
                self.open(step, round.target, round.goes_on.then_some(round.opening), round.earlier + 1);
            }
        }
    }

    fn settle(&mut self, step: &mut Step<Message>) -> Duration {
        let (now, time) = (step.now, self.time(step.now));
        for (_, round) in self.rounds.extract_if(.., |_, round| round.deadline <= now) {
            self.protocol.handle_exchanged(round.target);
        }
        if self.sign_at.take_if(|at| *at <= now).is_some() {
            while self.core.flush(self.now_ms(now)) {}
        }
        for action in self.protocol.settle(time) {
            match action {
                Action::Send(_, to, datagram) => self.send(step, index_at(to), Message::Datagram(datagram)),
                Action::Push(_, to, news) => self.send(step, index_at(to), Message::Push(news)),
                Action::Exchange(target, opening) => self.open(step, target, Some(opening), 0),
                // A hostile node believes its own accusations.
                Action::Note(_, Change::Down(member)) if self.victims.is_empty() => {
                    step.seen.push(Seen::Down(index_at(member.address), member.generation))
                }
                Action::Note(_, Change::Up(member)) => {
                    step.seen.push(Seen::Up(index_at(member.address), member.generation))
                }
                Action::Note(..) => {}
            }
        }
        if !self.victims.is_empty() {
            self.slander();
        }
        if self.core.unsigned.notified().now_or_never().is_some() {
            self.sign_at.get_or_insert(now + GATHER);
        }
        self.read(step);
        let started = self.started.unwrap();
        self.due = self.lag.real(self.protocol.poll_timeout()).max(now - started);
        self.rounds
            .values()
            .map(|round| round.deadline)
            .chain(self.sign_at)
            .fold(started + self.due, Duration::min)
    }

    fn write(&mut self, key: u64, update: u64) {
        let (kind, key) = self.key(key);
        self.core.publish(kind, &self.platform.scope, &key, body_of(update));
    }

    fn turn_hostile(&mut self, victims: Vec<usize>) {
        self.victims = victims;
    }

    fn names(&self, now: Duration, member: usize) -> bool {
        let time = self.lag.time(now - self.started.unwrap());
        self.membership().disputes(time).any(|dispute| index_of(&dispute.accuser) == member)
    }
}
