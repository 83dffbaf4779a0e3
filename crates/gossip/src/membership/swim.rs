//! The membership protocol of version 1: foca (SWIM) behind an interface without I/O and without a clock.
//!
//! Adds a check that foca lacks: a packet only counts if its claimed sender matches the certificate of the connection.

use super::{Change, DetectorTiming, Member, PACKET_BYTES_MAX, PacketError, Peer, RETURN_EVERY};
use crate::scope::Scope;
use atoll_model::NodeName;
use bytes::Bytes;
use foca::{
    AccumulatingRuntime, Codec, Foca, Header, NoCustomBroadcast, OwnedNotification, PostcardCodec, Timer,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

impl foca::Identity for Member {
    type Addr = NodeName;

    fn renew(&self) -> Option<Self> {
        Some(Self { generation: self.generation + 1, ..self.clone() })
    }

    fn addr(&self) -> NodeName {
        self.name.clone()
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.generation > adversary.generation
    }
}

pub(crate) fn foca_config(pace: &DetectorTiming) -> foca::Config {
    let some = |frequency, members| {
        NonZeroUsize::new(members).map(|num_members| foca::PeriodicParams { frequency, num_members })
    };
    foca::Config {
        probe_period: pace.probe_period,
        probe_rtt: pace.probe_rtt,
        suspect_to_down_after: pace.suspect_to_down_after,
        num_indirect_probes: NonZeroUsize::MIN.saturating_add(2),
        max_transmissions: NonZeroU8::MIN.saturating_add(9),
        // A lost member's name stays reserved for a day. The node returns with a higher generation.
        remove_down_after: Some(Duration::from_secs(24 * 3600)),
        max_packet_size: NonZeroUsize::MIN.saturating_add(PACKET_BYTES_MAX - 1),
        notify_down_members: true,
        periodic_announce: some(Duration::from_secs(30), 1),
        periodic_announce_to_down_members: some(Duration::from_secs(15), 2),
        periodic_gossip: some(Duration::from_millis(300), 3),
    }
}

/// The membership of one scope. All times are a [`Duration`] since a start that the caller chooses.
pub(crate) struct Swim {
    scope: Scope,
    foca: Foca<Member, PostcardCodec, StdRng, NoCustomBroadcast>,
    runtime: AccumulatingRuntime<Member>,
    timers: BTreeMap<(Duration, u64), Timer<Member>>,
    timers_made: u64,
    packets: Vec<(Member, Bytes)>,
    changes: Vec<Change>,
    /// When this node last returned after it was considered lost.
    returned: Option<Duration>,
}

impl std::fmt::Debug for Swim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Swim").field("scope", &self.scope).finish_non_exhaustive()
    }
}

impl Swim {
    /// Creates a membership that only knows this node.
    #[must_use]
    pub(crate) fn new(scope: Scope, own: Member, pace: &DetectorTiming, seed: u64) -> Self {
        Self {
            scope,
            foca: Foca::new(own, foca_config(pace), StdRng::seed_from_u64(seed), PostcardCodec),
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            timers_made: 0,
            packets: Vec::new(),
            changes: Vec::new(),
            returned: None,
        }
    }

    /// This node, as others know it. Its generation increases when it was considered lost.
    #[must_use]
    pub(crate) fn own(&self) -> &Member {
        self.foca.identity()
    }

    /// All other members that are alive.
    pub(crate) fn alive(&self) -> impl Iterator<Item = &Member> {
        self.foca.iter_members().map(foca::Member::id)
    }

    /// Adds a peer that a connection has authenticated, and asks it for other members.
    pub(crate) fn introduce(&mut self, now: Duration, member: Member) {
        if member.name == self.own().name || !self.scope.admits(member.roles, Some(&member.region)) {
            return;
        }
        // Known already: the same process, whose generation may have increased since, or a later one.
        let is_known =
            self.alive().any(|other| other.name == member.name && other.generation >= member.generation);
        if is_known {
            return;
        }
        let update = std::iter::once(foca::Member::alive(member.clone()));
        let _ignored_error = self.foca.apply_many(update, true, &mut self.runtime);
        let _ignored_error = self.foca.announce(member, &mut self.runtime);
        self.settle(now);
    }

    /// Handles a packet from `peer`.
    pub(crate) fn handle_packet(
        &mut self,
        now: Duration,
        peer: &Peer,
        packet: &[u8],
    ) -> Result<(), PacketError> {
        let mut codec = PostcardCodec;
        let header: Header<Member> = codec.decode_header(packet).map_err(|_| PacketError::Malformed)?;
        if !peer.is(&header.src) {
            return Err(PacketError::NotThePeer(header.src.name));
        }
        if !self.scope.admits(peer.roles, Some(&peer.region)) {
            return Err(PacketError::NotInScope(peer.name.clone()));
        }
        if header.message == foca::Message::TurnUndead && !self.may_return(now) {
            return Ok(());
        }
        let taken = self.foca.handle_data(packet, &mut self.runtime);
        self.settle(now);
        match taken {
            // Packets about an earlier or later identity of this node, or late ones, are not the peer's fault.
            Err(foca::Error::Decode(_) | foca::Error::MalformedPacket | foca::Error::DataTooBig) => {
                Err(PacketError::Malformed)
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn may_return(&mut self, now: Duration) -> bool {
        let may = self.returned.is_none_or(|at| now.saturating_sub(at) >= RETURN_EVERY);
        if may {
            self.returned = Some(now);
        }
        may
    }

    /// Claims this node's name again, after peers had assigned it to a process with this generation.
    pub(crate) fn return_above(&mut self, now: Duration, generation: u64) {
        if generation < self.own().generation || !self.may_return(now) {
            return;
        }
        let own = Member { generation: generation.saturating_add(1), ..self.own().clone() };
        let _same_identity = self.foca.change_identity(own, &mut self.runtime);
        self.settle(now);
    }

    /// When to call [`Self::handle_timeout`]; `None`: no timer is set.
    #[must_use]
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }

    /// Runs the timers that are due.
    pub(crate) fn handle_timeout(&mut self, now: Duration) {
        let mut due = Vec::new();
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            due.push(entry.remove());
        }
        // Foca expects the timer of an indirect probe before that of the next probe, even if both are late.
        due.sort();
        for timer in due {
            let _ignored_error = self.foca.handle_timer(timer, &mut self.runtime);
        }
        self.settle(now);
    }

    /// Announces that this node leaves.
    pub(crate) fn leave(&mut self, now: Duration) {
        let _ignored_error = self.foca.leave_cluster(&mut self.runtime);
        self.settle(now);
    }

    /// Returns the packets to send. Call this after every other method that takes `&mut self`.
    pub(crate) fn poll_packets(&mut self) -> Vec<(Member, Bytes)> {
        std::mem::take(&mut self.packets)
    }

    /// Returns the changes since the last call.
    pub(crate) fn poll_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    fn settle(&mut self, now: Duration) {
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers_made += 1;
            self.timers.insert((now + after, self.timers_made), timer);
        }
        while let Some(packet) = self.runtime.to_send() {
            self.packets.push(packet);
        }
        while let Some(notification) = self.runtime.to_notify() {
            match notification {
                OwnedNotification::MemberUp(member) => self.changes.push(Change::Up(member)),
                OwnedNotification::MemberDown(member) => self.changes.push(Change::Down(member)),
                OwnedNotification::Rename(before, after) => {
                    if self.alive().any(|member| *member == after) {
                        self.changes.push(Change::Down(before));
                        self.changes.push(Change::Up(after));
                    }
                }
                OwnedNotification::Active
                | OwnedNotification::Idle
                | OwnedNotification::Defunct
                | OwnedNotification::Rejoin(_) => {}
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
