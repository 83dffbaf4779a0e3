//! Tracks who is alive in one scope, without I/O and without a clock.
//!
//! Each member publishes a *presence* record: its address, its generation, and the members that it accuses of not
//! answering. These records are signed and spread like all others, so nobody can invent a member or speak for one.
//! `detector` makes this node's accusations, `verdicts` judges by those of all, and `rings` says who watches whom.

mod detector;
mod rings;
pub(crate) mod swim;
mod verdicts;

use crate::scope::Entry;
use atoll_model::{NodeName, RegionName, Roles, SiteName};
use atoll_wire::Message;
use atoll_wire::gossip::presence::Phase;
use atoll_wire::gossip::probe::Type;
use atoll_wire::gossip::{Accusation, Presence, Probe};
use bytes::Bytes;
use detector::FailureDetector;
use rings::{RINGS, RingDirection};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use verdicts::{LocalView, MemberTable};

/// Maximum size of a membership packet. Together with the scope's name it fits a QUIC datagram before path MTU
/// discovery.
pub const PACKET_BYTES_MAX: usize = 1100;

/// Minimum time between two answers to peers that consider this node lost. Each answer makes such peers reply.
const RETURN_EVERY: Duration = Duration::from_millis(500);
/// A generation that a peer does not know after this time has not spread.
const UNHEARD_AFTER: Duration = Duration::from_secs(2);
/// Maximum members that one member accuses. With the longest names, they still fit into a record.
const ACCUSATIONS_MAX: usize = 1024;
/// Maximum members that are pinged on behalf of one peer at a time.
const RELAYS_OF_PEER_MAX: usize = 16;

/// A node as a member of a scope.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's name.
    pub name: NodeName,
    /// The UDP address of its gossip transport.
    pub address: SocketAddr,
    /// Increases with each start of the node, and when it returns after it was considered lost.
    pub generation: u64,
    /// The node's site.
    pub site: SiteName,
    /// The node's region.
    pub region: RegionName,
    /// The node's roles.
    pub roles: Roles,
}

/// The sender of a packet, according to its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's name.
    pub name: NodeName,
    /// The node's site.
    pub site: SiteName,
    /// The node's region.
    pub region: RegionName,
    /// The node's roles.
    pub roles: Roles,
}

impl Peer {
    /// Whether the member matches this peer.
    #[must_use]
    pub fn is(&self, member: &Member) -> bool {
        member.name == self.name
            && member.site == self.site
            && member.region == self.region
            && member.roles == self.roles
    }
}

/// Why a packet was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PacketError {
    /// The packet can't be parsed.
    #[error("it can't be read")]
    Malformed,
    /// The packet names another node as its sender.
    #[error("it says to be from {0}")]
    NotThePeer(NodeName),
    /// The peer's roles and region don't permit the scope.
    #[error("{0} does not belong to the scope")]
    NotInScope(NodeName),
}

/// The timing with which lost members are detected.
#[derive(Debug, Clone)]
pub struct DetectorTiming {
    /// Time between two probes of a member, and how long a probe may stay unanswered.
    pub probe_period: Duration,
    /// How long an answer may take before the ping is repeated, and other members are asked to ping.
    pub probe_rtt: Duration,
    /// Time after which a member with two accusers counts as lost.
    pub suspect_to_down_after: Duration,
}

impl Default for DetectorTiming {
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(1000),
            probe_rtt: Duration::from_millis(300),
            suspect_to_down_after: Duration::from_millis(2500),
        }
    }
}

/// An accusation against a live member that none of its watchers confirms. The accuser lies, or its network is broken.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dispute {
    /// The node that says that the member does not answer.
    pub accuser: NodeName,
    /// The member that others reach.
    pub accused: NodeName,
}

/// A change of membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// The member is alive.
    Up(Member),
    /// The member is lost or has left.
    Down(Member),
    /// The member was removed from the platform.
    Removed(Member),
    /// The member has a new process, which started with this generation.
    Restarted(Member),
    /// This node accuses the member from now on.
    Accused(Member),
    /// This node should exchange records with the member: it is a new neighbor, or it speaks although it is down.
    Met(Member),
    /// This node has begun or ceased to hear anybody, or has learned which version a member speaks.
    Contact,
}

/// A datagram for a member's process.
pub(crate) type Packet = (NodeName, SocketAddr, Bytes);

/// The membership of one scope. All times are a [`Duration`] since a start that the caller chooses.
#[derive(Debug)]
pub(crate) struct Membership {
    own: Member,
    started: u64,
    phase: Phase,
    pace: DetectorTiming,
    verdicts: MemberTable,
    detector: FailureDetector,
    /// The next usable members on each ring: first those ahead, then those behind.
    neighbors: Vec<Member>,
    /// Until when each member's answer is passed on, and to whom.
    relays: BTreeMap<(NodeName, NodeName), (SocketAddr, Duration)>,
    in_contact: bool,
    /// From when the generation may be raised again.
    may_rise: Duration,
    must_publish: bool,
    packets: Vec<Packet>,
    changes: Vec<Change>,
}

impl Membership {
    /// Creates a membership from the presence records that were on disk.
    pub(crate) fn new<'a>(
        own: Member,
        pace: &DetectorTiming,
        kept: impl Iterator<Item = &'a Arc<Entry>>,
    ) -> Self {
        let mut membership = Self {
            started: own.generation,
            own,
            phase: Phase::Running,
            pace: pace.clone(),
            verdicts: MemberTable::default(),
            detector: FailureDetector::default(),
            neighbors: Vec::new(),
            relays: BTreeMap::new(),
            in_contact: false,
            may_rise: Duration::ZERO,
            must_publish: true,
            packets: Vec::new(),
            changes: Vec::new(),
        };
        kept.for_each(|entry| membership.handle_presence(Duration::ZERO, entry));
        // The dead would look alive for a moment if their accusers forgot them with each restart.
        let before = membership.verdicts.seat(membership.own.name.as_str());
        for (name, generation) in before.iter().flat_map(|seat| seat.accuses.iter()) {
            membership.detector.accuse(Duration::ZERO, name.clone(), *generation);
        }
        membership
    }

    /// This node, as others know it. Its generation increases when it refutes accusations.
    pub(crate) fn own(&self) -> &Member {
        &self.own
    }

    /// All other members, each with whether it is alive. None is while this node hears nobody: its records say nothing
    /// about the present then.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Member, bool)> {
        let others = self.verdicts.seats().filter(|seat| seat.member.name != self.own.name);
        others.map(|seat| (&seat.member, self.in_contact && !seat.down))
    }

    /// Finds a member, and says whether it is down.
    pub(crate) fn find(&self, name: &NodeName) -> Option<(&Member, bool)> {
        self.verdicts.seat(name.as_str()).map(|seat| (&seat.member, seat.down))
    }

    /// Whether this node has heard a member lately.
    pub(crate) fn is_in_contact(&self) -> bool {
        self.in_contact
    }

    /// The members with which this node exchanges records.
    pub(crate) fn neighbors(&self) -> &[Member] {
        &self.neighbors
    }

    /// The neighbors to which this node passes on the news of others.
    pub(crate) fn successors(&self) -> &[Member] {
        &self.neighbors[..self.neighbors.len().min(RINGS)]
    }

    pub(crate) fn disputes(&self, now: Duration) -> impl Iterator<Item = Dispute> {
        self.verdicts.disputes(now)
    }

    /// Lifeguard's score of this node's own health; 0 is best.
    pub(crate) fn local_health(&self) -> u32 {
        self.detector.local_health()
    }

    pub(crate) fn handle_presence(&mut self, now: Duration, entry: &Entry) {
        self.verdicts.note(now, entry, &mut self.changes);
    }

    /// Notes any message from a node of the scope.
    pub(crate) fn handle_contact(&mut self, now: Duration) {
        self.detector.heard = Some(now);
        if !std::mem::replace(&mut self.in_contact, true) {
            // While isolated, this node accused all peers. Its suspicions are void, but a verdict stands until that member
            // answers: otherwise the return of one member would bring the dead ones back.
            let verdicts = &self.verdicts;
            #[cfg(test)]
            if crate::planted::Planted::ContactVoidsVerdicts.is_on() {
                self.detector.withdraw(verdicts, |seat| verdicts.accusers(&seat.member).count() >= 2);
            }
            self.detector
                .withdraw(verdicts, |seat| seat.down || verdicts.accusers(&seat.member).count() >= 2);
            self.detector.reset_backoff(now);
            self.detector.changed = true;
            self.changes.push(Change::Contact);
        }
    }

    /// Handles a probe from the process of `peer` at `address`.
    pub(crate) fn handle_probe(
        &mut self,
        now: Duration,
        peer: &NodeName,
        address: SocketAddr,
        packet: &[u8],
    ) -> Result<(), PacketError> {
        let probe = Probe::decode(packet).map_err(|_| PacketError::Malformed)?;
        let Ok(kind) = Type::try_from(probe.r#type) else { return Ok(()) };
        if matches!(kind, Type::Ping | Type::PingAgain | Type::PingRequest) {
            self.send(peer.clone(), address, Type::Ack, None);
        }
        // An earlier process with the same identity does not speak for the member.
        let seat =
            self.verdicts.seat(peer.as_str()).filter(|seat| probe.generation >= seat.member.generation);
        let Some(seat) = seat else { return Ok(()) };
        if seat.down && seat.phase != Phase::Left {
            self.changes.push(Change::Met(seat.member.clone()));
        }
        match kind {
            Type::Ping => self.detector.hear(now, peer, &self.pace),
            Type::PingAgain => {}
            Type::Ack => {
                self.detector.hear(now, peer, &self.pace);
                let waiting: Vec<_> = self.relays.extract_if(.., |(subject, _), _| subject == peer).collect();
                for ((subject, asker), (address, _)) in
                    waiting.into_iter().filter(|(_, (_, until))| now < *until)
                {
                    self.send(asker, address, Type::RelayedAck, Some(subject));
                }
            }
            Type::PingRequest => self.relay(now, peer, address, &probe.subject),
            Type::RelayedAck => self.detector.hear_through(now, peer, &probe.subject, &self.pace),
        }
        Ok(())
    }

    fn relay(&mut self, now: Duration, asker: &NodeName, from: SocketAddr, subject: &str) {
        self.relays.retain(|_, (_, until)| now < *until);
        let has_room = self.relays.keys().filter(|(_, other)| other == asker).count() < RELAYS_OF_PEER_MAX;
        let Some(seat) = self.verdicts.seat(subject).filter(|_| has_room) else { return };
        let Member { name, address, .. } = seat.member.clone();
        self.relays.insert((name.clone(), asker.clone()), (from, now + self.pace.probe_period));
        self.send(name, address, Type::PingAgain, None);
    }

    fn send(&mut self, to: NodeName, address: SocketAddr, kind: Type, subject: Option<NodeName>) {
        let subject = subject.map(String::from).unwrap_or_default();
        let probe = Probe { r#type: kind.into(), generation: self.own.generation, subject };
        self.packets.push((to, address, probe.encode_to_vec().into()));
    }

    /// Takes a generation above this one, which voids all that was said about it. Returns false if it is too soon.
    pub(crate) fn refute(&mut self, now: Duration, generation: u64) -> bool {
        let rises = now >= self.may_rise && generation >= self.own.generation;
        if rises {
            self.may_rise = now + RETURN_EVERY;
            self.own.generation = generation.saturating_add(1);
            self.must_publish = true;
        }
        rises
    }

    /// Notes that a peer knows an earlier generation. If that lasts, the presence record has a version that this node
    /// had used before it lost its disk, and only a new one spreads.
    pub(crate) fn handle_outdated_peer(&mut self, now: Duration) {
        if now >= self.may_rise + UNHEARD_AFTER {
            self.refute(now, self.own.generation);
        }
    }

    /// Announces that this node leaves, or that its next process takes over.
    pub(crate) fn end(&mut self, phase: Phase) {
        self.phase = phase;
        self.must_publish = true;
    }

    fn is_suspected(&self) -> bool {
        #[cfg(test)]
        if crate::planted::Planted::NoRefutation.is_on() {
            return false;
        }
        self.verdicts.accusers(&self.own).nth(1).is_some()
    }

    fn contact_ends(&self) -> Option<Duration> {
        let silence = self.pace.probe_period * 2 + self.pace.suspect_to_down_after;
        self.detector.heard.filter(|_| self.in_contact).map(|at| at + silence)
    }

    /// When to call [`Self::settle`] at the latest.
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        let refutation = self.is_suspected().then_some(self.may_rise);
        let timers =
            [self.verdicts.poll_timeout(), self.detector.poll_timeout(), self.contact_ends(), refutation];
        timers.into_iter().flatten().min()
    }

    /// Does what is due. Call this after every other method that takes `&mut self`.
    pub(crate) fn settle(&mut self, now: Duration) {
        let timeout = self.detector.stretched(self.pace.suspect_to_down_after);
        self.verdicts.judge(LocalView { name: &self.own.name, now, timeout }, &mut self.changes);
        if self.is_suspected() && self.refute(now, self.own.generation) {
            self.detector.doubt_self();
        }
        if self.contact_ends().is_some_and(|at| now >= at) {
            self.in_contact = false;
            self.changes.push(Change::Contact);
        }
        let (probes, accused) =
            self.detector.handle_timeout(now, &self.pace, &self.neighbors, &self.verdicts);
        for (to, kind, subject) in probes {
            self.send(to.name, to.address, kind, subject);
        }
        self.changes.extend(accused.into_iter().map(Change::Accused));
        if std::mem::take(&mut self.detector.changed) || !self.changes.is_empty() {
            self.detector.choose(now, &self.own, &self.verdicts);
            self.choose_neighbors();
            self.must_publish = true;
        }
    }

    fn choose_neighbors(&mut self) {
        let before = std::mem::take(&mut self.neighbors);
        for (way, ring) in [RingDirection::Forward, RingDirection::Back]
            .into_iter()
            .flat_map(|way| (0..RINGS).map(move |ring| (way, ring)))
        {
            let is_taken =
                |name: &NodeName| self.neighbors.iter().chain([&self.own]).any(|other| other.name == *name);
            let next = self
                .verdicts
                .rings
                .walk(ring, &self.own, way)
                .filter(|name| !is_taken(name) && !self.detector.accuses(name))
                .find_map(|name| self.verdicts.seat(name.as_str()).filter(|seat| !seat.down));
            self.neighbors.extend(next.map(|seat| seat.member.clone()));
        }
        let new = self.neighbors.iter().filter(|member| !before.contains(member));
        self.changes.extend(new.cloned().map(Change::Met));
    }

    /// Returns this node's presence record, if it may have changed.
    pub(crate) fn poll_presence(&mut self) -> Option<Presence> {
        let accusation =
            |(name, generation): (&NodeName, u64)| Accusation { node: name.to_string(), generation };
        std::mem::take(&mut self.must_publish).then(|| Presence {
            address: self.own.address.to_string(),
            generation: self.own.generation,
            started: self.started,
            phase: self.phase.into(),
            accusations: self.detector.accusations().map(accusation).collect(),
        })
    }

    /// Returns the packets to send.
    pub(crate) fn poll_packets(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.packets)
    }

    /// Returns the changes since the last call.
    pub(crate) fn poll_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// Shares what another node knows, as if this one had heard it all.
    #[cfg(test)]
    pub(crate) fn copy_from(&mut self, other: &Self) {
        self.verdicts = other.verdicts.clone();
        self.handle_contact(Duration::ZERO);
    }
}
