//! Decides who is alive, from what members have signed about themselves and about each other.
//!
//! A member that two others accuse is suspected. It is down unless it refutes them in time, with a higher generation.
//! As in Lifeguard, more accusers shorten that time, and trouble of the judging node's own lengthens it.

use super::rings::Rings;
use super::{ACCUSATIONS_MAX, Change, Dispute, Member};
use crate::scope::Entry;
use atoll_model::NodeName;
use atoll_wire::gossip::Presence;
use atoll_wire::gossip::presence::Phase;
use rpds::RedBlackTreeMapSync;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The share of the suspicion timeout that is left with two, three, and four accusers.
const BY_ACCUSERS: [f64; 3] = [1.0, 0.75, 0.6];
/// How many timeouts a node waits for a second accuser before it goes by what it has seen itself.
const UNCONFIRMED: u32 = 2;
/// How many timeouts a member gets that has announced a restart.
const RESTARTING: u32 = 4;
/// How long the accusations of a member that was down don't count. It has made them while it was cut off, and the
/// accused hear of them only now.
const RETURNED_GRACE: Duration = Duration::from_secs(5);
/// An accusation that nobody has confirmed for this long says more about its accuser.
const DISPUTED_AFTER: Duration = Duration::from_secs(6);

/// A member, by its presence record.
#[derive(Debug, Clone)]
pub(super) struct MemberState {
    pub(super) member: Member,
    pub(super) phase: Phase,
    pub(super) down: bool,
    pub(super) accuses: Arc<BTreeMap<NodeName, u64>>,
    started: u64,
}

impl MemberState {
    fn read(entry: &Entry) -> Option<Self> {
        let presence: Presence = entry.decode().ok().filter(|_| !entry.deleted)?;
        let signer = &entry.signer;
        let member = Member {
            name: signer.node.clone(),
            address: presence.address.parse().ok()?,
            generation: presence.generation,
            site: signer.site.clone(),
            region: signer.region.clone(),
            roles: signer.roles,
        };
        let accusations = presence.accusations.iter().take(ACCUSATIONS_MAX);
        let accuses = accusations.filter_map(|one| Some((one.node.parse().ok()?, one.generation))).collect();
        let (phase, started) = (presence.phase(), presence.started);
        Some(Self { member, phase, down: true, accuses: Arc::new(accuses), started })
    }
}

#[derive(Debug, Clone, Copy)]
struct Accusation {
    generation: u64,
    /// From when it counts here.
    since: Duration,
}

/// The node that judges.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalView<'a> {
    pub(super) name: &'a NodeName,
    pub(super) now: Duration,
    /// The suspicion timeout with two accusers.
    pub(super) timeout: Duration,
}

/// All members of a scope, this node included.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberTable {
    seats: RedBlackTreeMapSync<NodeName, MemberState>,
    pub(super) rings: Rings,
    /// By the accused, then by accuser.
    accusations: BTreeMap<NodeName, BTreeMap<NodeName, Accusation>>,
    /// When to judge whom.
    due: BTreeSet<(Duration, NodeName)>,
    /// Until when each verdict stands that has only one accuser left.
    holds: BTreeMap<NodeName, Duration>,
    /// Members whose next verdict is reported even if it stays the same. True for those that are new.
    unreported: BTreeMap<NodeName, bool>,
}

impl MemberTable {
    pub(super) fn seat(&self, name: &str) -> Option<&MemberState> {
        self.seats.get(name)
    }

    pub(super) fn seats(&self) -> impl Iterator<Item = &MemberState> {
        self.seats.values()
    }

    pub(super) fn is_up(&self, name: &NodeName) -> bool {
        self.seats.get(name).is_some_and(|seat| !seat.down)
    }

    /// Takes a presence record in. The verdicts follow with the next [`Self::judge`].
    pub(super) fn note(&mut self, now: Duration, entry: &Entry, changes: &mut Vec<Change>) {
        let name = &entry.signer.node;
        let before = self.seats.get(name).cloned();
        let Some(mut seat) = MemberState::read(entry) else {
            let Some(before) = before else { return };
            self.accuse(now, name, &before.accuses, &BTreeMap::new());
            self.rings.remove(&before.member);
            self.seats.remove_mut(name);
            return changes.push(Change::Removed(before.member));
        };
        match &before {
            // Of two processes with one identity, the later one is the member.
            Some(before) if before.member.generation > seat.member.generation => return,
            Some(before) => {
                seat.down = before.down;
                if before.member.region != seat.member.region {
                    self.rings.remove(&before.member);
                    self.rings.insert(&seat.member);
                }
                if before.started != seat.started {
                    changes
                        .push(Change::Restarted(Member { generation: seat.started, ..seat.member.clone() }));
                }
            }
            None => self.rings.insert(&seat.member),
        }
        if before.as_ref().is_none_or(|before| before.member != seat.member) {
            self.unreported.entry(name.clone()).or_insert_with(|| before.is_none());
        }
        self.accuse(now, name, &before.map(|before| before.accuses).unwrap_or_default(), &seat.accuses);
        self.seats.insert_mut(name.clone(), seat);
        self.due.insert((now, name.clone()));
    }

    fn accuse(
        &mut self,
        now: Duration,
        accuser: &NodeName,
        before: &BTreeMap<NodeName, u64>,
        after: &BTreeMap<NodeName, u64>,
    ) {
        for accused in before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name))
        {
            let against = self.accusations.entry(accused.clone()).or_default();
            match after.get(accused) {
                Some(&generation) => against.insert(accuser.clone(), Accusation { generation, since: now }),
                None => against.remove(accuser),
            };
            if against.is_empty() {
                self.accusations.remove(accused);
            }
            self.due.insert((now, accused.clone()));
        }
    }

    /// Those who accuse this generation of a member, with the time from which each counts.
    pub(super) fn accusers(&self, member: &Member) -> impl Iterator<Item = (&NodeName, Duration)> {
        let all = self.accusations.get(&member.name).into_iter().flatten();
        all.filter(|(_, one)| one.generation == member.generation).map(|(accuser, one)| (accuser, one.since))
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Passes the verdicts that are due.
    pub(super) fn judge(&mut self, judge: LocalView<'_>, changes: &mut Vec<Change>) {
        while self.poll_timeout().is_some_and(|at| at <= judge.now) {
            let Some((_, name)) = self.due.pop_first() else { break };
            let unreported = self.unreported.remove(&name);
            let hold = self.holds.remove(&name).unwrap_or(judge.now + judge.timeout * UNCONFIRMED);
            let Some(seat) = self.seats.get(&name) else { continue };
            let down_at = self.down_at(seat, judge);
            let mut down = down_at.is_some_and(|at| at <= judge.now);
            self.due.extend(down_at.filter(|_| !down).map(|at| (at, name.clone())));
            if !down && unreported.is_none() && judge.now < hold && self.is_verdict_upheld(seat) {
                down = true;
                self.holds.insert(name.clone(), hold);
                self.due.insert((hold, name.clone()));
            }
            if name != *judge.name && (down != seat.down || unreported.is_some()) {
                changes.push(if down { Change::Down } else { Change::Up }(seat.member.clone()));
            }
            if down != seat.down {
                let seat = MemberState { down, ..seat.clone() };
                if !down {
                    let grace = if unreported == Some(true) { Duration::ZERO } else { RETURNED_GRACE };
                    self.count_from(&seat, judge.now + grace);
                }
                self.seats.insert_mut(name, seat);
            }
        }
    }

    /// Whether a member is down, and a live one still accuses it. Accusations also end without an answer, as when their
    /// accuser loses its disk. So such a verdict stands until a second watcher has had time to accuse the member.
    fn is_verdict_upheld(&self, seat: &MemberState) -> bool {
        #[cfg(test)]
        if crate::planted::Planted::VerdictsLapseAtOnce.is_on() {
            return false;
        }
        seat.down && self.accusers(&seat.member).any(|(accuser, _)| self.is_up(accuser))
    }

    fn count_from(&mut self, accuser: &MemberState, since: Duration) {
        for accused in accuser.accuses.keys() {
            if let Some(one) =
                self.accusations.get_mut(accused).and_then(|all| all.get_mut(&accuser.member.name))
            {
                one.since = since;
                self.due.insert((since, accused.clone()));
            }
        }
    }

    /// When a member is down unless something changes.
    fn down_at(&self, seat: &MemberState, judge: LocalView<'_>) -> Option<Duration> {
        if seat.member.name == *judge.name {
            return None;
        }
        let accusers = || self.accusers(&seat.member);
        let own = accusers().find(|(accuser, _)| *accuser == judge.name).map(|(_, since)| since);
        #[cfg(test)]
        if crate::planted::Planted::OneAccuserIsEnough.is_on() && accusers().next().is_some() {
            return Some(Duration::ZERO);
        }
        // Accusers that are down themselves keep a member out, but take none out.
        if seat.phase == Phase::Left || seat.down && (own.is_some() || accusers().count() >= 2) {
            return Some(Duration::ZERO);
        }
        let timeout = judge.timeout * if seat.phase == Phase::Restarting { RESTARTING } else { 1 };
        let mut times: Vec<Duration> =
            accusers().filter(|(accuser, _)| self.is_up(accuser)).map(|(_, since)| since).collect();
        times.sort();
        let confirmed = times.iter().skip(1).zip(BY_ACCUSERS);
        let confirmed = confirmed.map(|(since, share)| (times[1] + timeout.mul_f64(share)).max(*since));
        confirmed.chain(own.map(|since| since + timeout * UNCONFIRMED)).min()
    }

    /// Accusations against live members that nobody confirms.
    pub(super) fn disputes(&self, now: Duration) -> impl Iterator<Item = Dispute> {
        let accused =
            self.accusations.keys().filter_map(|name| self.seats.get(name)).filter(|seat| !seat.down);
        accused.filter_map(move |seat| {
            let mut accusers = self.accusers(&seat.member);
            let (accuser, since) = accusers.next().filter(|_| accusers.next().is_none())?;
            (self.is_up(accuser) && now >= since + DISPUTED_AFTER)
                .then(|| Dispute { accuser: accuser.clone(), accused: seat.member.name.clone() })
        })
    }
}
