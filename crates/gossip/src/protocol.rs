//! Decides what a node says to whom, and when. It takes events and the time, and returns actions: the driver carries
//! them out over QUIC, the simulator in virtual time.

mod spreading;
mod version_1;

use crate::conflicts::{
    self, ConflictReports, IdentityConflict, MemberProcess, NameClaim, Process, Processes,
};
use crate::core::Core;
use crate::core::exchanges::ExchangeStart;
use crate::hub::Subscription;
use crate::members::Members;
use crate::membership::{Change, DetectorTiming, Dispute, Member, Membership, PacketError, Peer};
use crate::scope::{Entry, Scope};
use atoll_model::{Kind, NodeName};
use atoll_wire::Message;
use atoll_wire::gossip::Exchange;
use atoll_wire::gossip::presence::Phase;
use atoll_wire::record::NodeFacts;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use spreading::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use version_1::Version1;

/// How many known nodes are asked about a scope that was just joined.
const NEW_SCOPE_CONTACTS: usize = 3;

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// Membership by SWIM, and records by exchanges alone.
    One = 1,
    /// Membership by signed records, pushes, and sealed logs.
    Two = 2,
}

/// A membership packet of one scope.
#[derive(Debug, Clone)]
pub(crate) struct Datagram {
    pub(crate) scope: Scope,
    pub(crate) version: Version,
    pub(crate) bytes: Bytes,
}

/// With whom, and about what, this node exchanges records. There is one exchange at a time for each.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    /// The node that must be there; `None` for a seed.
    pub(crate) name: Option<NodeName>,
    pub(crate) scopes: Vec<Scope>,
}

/// What an authenticated peer has said.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// A packet arrived from its process at this address.
    Packet(SocketAddr, Datagram),
    /// It reported its address and generation.
    Introduced(Process, Version),
    /// It reported what its membership knows about this node.
    Known(Scope, MemberProcess),
    /// Its push did not continue this node's logs in these buckets.
    Gap(SocketAddr, Scope, Vec<u8>),
}

/// What the network is to do.
#[derive(Debug)]
pub(crate) enum Action {
    Send(NodeName, SocketAddr, Datagram),
    Push(NodeName, SocketAddr, Box<Exchange>),
    /// Exchange records until neither side lacks any, then call [`Protocol::handle_exchanged`].
    Exchange(Target, ExchangeStart),
    /// Follow a change of membership.
    Note(Scope, Change),
}

/// The protocol's settings.
#[derive(Debug, Clone)]
pub(crate) struct ProtocolConfig {
    pub(crate) own: Member,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) interval: Duration,
    pub(crate) pace: DetectorTiming,
}

/// This node's part in one scope.
#[derive(Debug)]
pub(crate) struct ScopeState {
    scope: Scope,
    pub(crate) membership: Membership,
    version_1: Version1,
}

impl ScopeState {
    /// The other members that are alive. One that is being upgraded may come twice.
    fn alive(&self) -> impl Iterator<Item = &Member> {
        let current = self.membership.members().filter(|(_, alive)| *alive).map(|(member, _)| member);
        self.version_1.alive().chain(current)
    }
}

/// All times are a [`Duration`] since the start.
#[derive(Debug)]
pub(crate) struct Protocol {
    core: Arc<Core>,
    plan: ProtocolConfig,
    pub(crate) parts: Vec<ScopeState>,
    /// The records that say who is a member, and where.
    records: Subscription,
    processes: Processes,
    words: ConflictReports,
    schedule: Schedule,
    rng: StdRng,
    actions: Vec<Action>,
}

/// The kind of presence records in a scope.
pub(crate) fn presence_kind(scope: &Scope) -> Kind {
    if *scope == Scope::Global { Kind::PRESENCE } else { Kind::REGION_PRESENCE }
}

impl Protocol {
    pub(crate) fn new(core: Arc<Core>, plan: ProtocolConfig, seed: u64) -> Self {
        let mut records =
            core.subscribe(&[Kind::PRESENCE, Kind::REGION_PRESENCE, Kind::NODE, Kind::REGION_NODE]);
        let (presences, facts): (Vec<_>, Vec<_>) =
            records.take().into_iter().partition(|entry| entry.kind == presence_kind(&entry.scope));
        let part = |scope: &Scope| {
            let kept = presences.iter().filter(|entry| entry.scope == *scope);
            let membership = Membership::new(plan.own.clone(), &plan.pace, kept);
            ScopeState { scope: scope.clone(), membership, version_1: Version1::default() }
        };
        let mut protocol = Self {
            parts: core.scopes().iter().map(part).collect(),
            core,
            plan,
            records,
            processes: Processes::default(),
            words: ConflictReports::default(),
            schedule: Schedule::default(),
            rng: StdRng::seed_from_u64(seed),
            actions: Vec::new(),
        };
        facts.iter().for_each(|entry| protocol.handle_record(Duration::ZERO, entry));
        protocol
    }

    /// Takes part in the scopes that were joined since the last turn.
    fn add_new_scopes(&mut self, now: Duration) {
        for scope in self.core.scopes().iter().skip(self.parts.len()) {
            let mut kept = self.core.subscribe(&[presence_kind(scope), Kind::REGION_NODE]).take();
            kept.retain(|entry| entry.scope == *scope);
            let (presences, facts): (Vec<_>, Vec<_>) =
                kept.into_iter().partition(|entry| entry.kind == presence_kind(scope));
            let membership = Membership::new(self.plan.own.clone(), &self.plan.pace, presences.iter());
            self.parts.push(ScopeState { scope: scope.clone(), membership, version_1: Version1::default() });
            facts.iter().for_each(|entry| self.handle_record(now, entry));
            self.actions.push(Action::Note(scope.clone(), Change::Contact));
            self.seek_in_regions(NEW_SCOPE_CONTACTS);
        }
    }

    pub(crate) fn handle_event(&mut self, now: Duration, peer: &Peer, event: Event) {
        for part in self.parts.iter_mut().filter(|part| part.scope.admits(peer.roles, Some(&peer.region))) {
            part.membership.handle_contact(now);
        }
        match event {
            Event::Packet(address, datagram) => {
                if let Err(why) = self.handle_packet(now, peer, address, &datagram) {
                    self.core.stats.packets_refused.inc();
                    if self.core.stats.may_log("packet") {
                        tracing::warn!(peer = %peer.name, scope = %datagram.scope, "refused a membership packet: {why}");
                    }
                }
            }
            Event::Introduced(process, version) => {
                self.processes.hear(now, &peer.name, process);
                if version == Version::One {
                    self.introduce_to_swim(now, peer, process);
                }
            }
            Event::Known(scope, known) => self.handle_known(now, &peer.name, &scope, known),
            Event::Gap(address, scope, buckets) => {
                // Version 1 knows no buckets.
                let is_old = self.parts.iter().any(|part| part.version_1.nodes.contains_key(&peer.name));
                let buckets = if is_old { Vec::new() } else { Vec::from_iter(BTreeSet::from_iter(buckets)) };
                let target = Target { address, name: Some(peer.name.clone()), scopes: vec![scope] };
                self.actions.extend(self.schedule.exchange(target, ExchangeStart::Watermarks(buckets)));
            }
        }
    }

    fn handle_packet(
        &mut self,
        now: Duration,
        peer: &Peer,
        address: SocketAddr,
        Datagram { scope, version, bytes }: &Datagram,
    ) -> Result<(), PacketError> {
        let Some(part) = self.parts.iter_mut().find(|part| part.scope == *scope) else { return Ok(()) };
        if !scope.admits(peer.roles, Some(&peer.region)) {
            return Err(PacketError::NotInScope(peer.name.clone()));
        }
        if *version == Version::Two {
            return part.membership.handle_probe(now, &peer.name, address, bytes);
        }
        let own = (scope, part.membership.own(), &self.plan.pace);
        let swim = part.version_1.swim_for(now, &peer.name, own, self.rng.random());
        swim.map_or(Ok(()), |swim| swim.handle_packet(now, peer, bytes))
    }

    fn introduce_to_swim(&mut self, now: Duration, peer: &Peer, Process { address, generation }: Process) {
        let Peer { name, site, region, roles } = peer.clone();
        let member = Member { name, address, generation, site, region, roles };
        for part in self.parts.iter_mut().filter(|part| part.scope.admits(roles, Some(&peer.region))) {
            // The last words of a process that was upgraded since.
            if part.membership.find(&peer.name).is_some_and(|(known, _)| known.generation > generation) {
                continue;
            }
            if part.version_1.nodes.insert(peer.name.clone(), address).is_none() {
                self.actions.push(Action::Note(part.scope.clone(), Change::Contact));
            }
            let own = (&part.scope, part.membership.own(), &self.plan.pace);
            if let Some(swim) = part.version_1.swim_for(now, &peer.name, own, self.rng.random()) {
                swim.introduce(now, member.clone());
            }
        }
    }

    fn handle_known(&mut self, now: Duration, peer: &NodeName, scope: &Scope, known: MemberProcess) {
        let Some(part) = self.parts.iter_mut().find(|part| part.scope == *scope) else { return };
        let Version1 { nodes, swim, .. } = &mut part.version_1;
        let swim = swim.as_mut().filter(|_| nodes.contains_key(peer));
        let own = swim.as_ref().map_or_else(|| part.membership.own(), |swim| swim.own());
        let (place, is_outdated) = (
            conflicts::place(own, self.plan.own.generation, known),
            known.process.generation < own.generation,
        );
        self.words.note(now, peer, place);
        match (place, swim) {
            (NameClaim::Free(generation), Some(swim)) => swim.return_above(now, generation),
            (NameClaim::Free(generation), None) => drop(part.membership.refute(now, generation)),
            (NameClaim::Ours, None) if is_outdated => part.membership.handle_outdated_peer(now),
            _ => {}
        }
    }

    fn handle_record(&mut self, now: Duration, entry: &Entry) {
        let Some(part) = self.parts.iter_mut().find(|part| part.scope == entry.scope) else { return };
        let name = &entry.signer.node;
        let address = if entry.kind == presence_kind(&entry.scope) {
            part.membership.handle_presence(now, entry);
            if !part.version_1.nodes.contains_key(name) || self.core.writes_version_1(name, &entry.scope) {
                return;
            }
            None
        } else {
            let is_old = *name != self.core.name && self.core.writes_version_1(name, &entry.scope);
            is_old.then(|| entry.decode::<NodeFacts>().ok()?.gossip_address.parse().ok()).flatten()
        };
        let before = match address {
            Some(address) => part.version_1.nodes.insert(name.clone(), address),
            None => part.version_1.nodes.remove(name),
        };
        if before != address {
            self.actions.push(Action::Note(part.scope.clone(), Change::Contact));
        }
    }

    /// Announces that this node leaves, or that its next process takes over.
    pub(crate) fn end(&mut self, now: Duration, phase: Phase) {
        for part in &mut self.parts {
            part.membership.end(phase);
            if let Some(swim) = part.version_1.swim.as_mut().filter(|_| phase == Phase::Left) {
                swim.leave(now);
            }
        }
    }

    /// When to call [`Self::settle`] at the latest.
    pub(crate) fn poll_timeout(&self) -> Duration {
        let timers = |part: &ScopeState| {
            [
                part.membership.poll_timeout(),
                part.version_1.swim.as_ref().and_then(|swim| swim.poll_timeout()),
            ]
        };
        self.parts.iter().flat_map(timers).flatten().fold(self.next_turn(), Duration::min)
    }

    /// Does what is due, and returns the actions since the last call. Call this after every event, and after the
    /// records have changed.
    pub(crate) fn settle(&mut self, now: Duration) -> Vec<Action> {
        for entry in self.records.take() {
            self.handle_record(now, &entry);
        }
        self.add_new_scopes(now);
        for ScopeState { scope, membership, version_1 } in &mut self.parts {
            let send = |name, address, version, bytes| {
                Action::Send(name, address, Datagram { scope: scope.clone(), version, bytes })
            };
            membership.settle(now);
            let packets = membership.poll_packets().into_iter();
            self.actions
                .extend(packets.map(|(name, address, bytes)| send(name, address, Version::Two, bytes)));
            if let Some(presence) = membership.poll_presence() {
                let body = presence.encode_to_vec().into();
                self.core.publish(presence_kind(scope), scope, self.core.name.as_str(), body);
            }
            let mut changes = membership.poll_changes();
            if let Some(swim) = &mut version_1.swim {
                swim.handle_timeout(now);
                let packets = swim.poll_packets().into_iter();
                self.actions
                    .extend(packets.map(|(to, bytes)| send(to.name, to.address, Version::One, bytes)));
                changes.extend(swim.poll_changes().into_iter().filter(|change| {
                    matches!(change, Change::Up(member) | Change::Down(member) if version_1.nodes.contains_key(&member.name))
                }));
            }
            for change in changes {
                self.schedule.stir();
                self.actions.extend(match change {
                    Change::Met(member) => {
                        self.schedule.exchange(Target::of(&member, scope), ExchangeStart::Sum)
                    }
                    change => Some(Action::Note(scope.clone(), change)),
                });
            }
        }
        self.spread(now);
        std::mem::take(&mut self.actions)
    }

    pub(crate) fn members(&self) -> Members {
        let alive = |part: &ScopeState| {
            let by_name: BTreeMap<_, _> = part.alive().map(|member| (&member.name, member)).collect();
            (part.scope.clone(), by_name.into_values().cloned().collect())
        };
        Members { by_scope: self.parts.iter().map(alive).collect() }
    }

    pub(crate) fn disputes(&self, now: Duration) -> BTreeSet<Dispute> {
        self.parts.iter().flat_map(|part| part.membership.disputes(now)).collect()
    }

    /// Finds the nodes that run twice. If this one does, and is not the member, it falls silent.
    pub(crate) fn settle_conflicts(&mut self, now: Duration) -> Vec<IdentityConflict> {
        let taken = self.words.taken(now);
        self.core.silence(taken.is_some());
        let Member { name, address, .. } = &self.plan.own;
        let mut conflicts = self.processes.conflicts(now);
        conflicts
            .extend(taken.map(|other| IdentityConflict { name: name.clone(), addresses: [other, *address] }));
        conflicts
    }
}
