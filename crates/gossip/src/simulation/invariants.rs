//! The invariants that must hold after each step of a simulation with faults.

use super::{Seen, ms};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// How long after the end of a fault a node may still be taken for dead, or take others for dead.
pub(super) const AFTERMATH: Duration = ms(20_000);

#[derive(Default)]
pub(super) struct Invariants {
    /// The states that each owner's log has had at the owner.
    states: HashSet<(Option<usize>, u64)>,
    positions: HashMap<(usize, Option<usize>), (u64, u64)>,
    /// Until when each node is in trouble, and each partition and each cut link has effects.
    troubled: BTreeMap<usize, Duration>,
    partitions: Vec<(Duration, BTreeSet<usize>)>,
    cut_links: Vec<(Duration, [usize; 2])>,
    /// The nodes that are off.
    off: BTreeSet<usize>,
    /// The generation that was declared dead while it was off, by observer and member.
    verdicts: BTreeMap<(usize, usize), u64>,
    /// The first violation.
    pub(super) broken: Option<String>,
    /// A hash over all that was seen.
    pub(super) trace: DefaultHasher,
}

impl Invariants {
    pub(super) fn new(nodes: usize) -> Self {
        let states = (0..nodes).map(|owner| (Some(owner), DefaultHasher::new().finish())).collect();
        Self { states, ..Self::default() }
    }

    pub(super) fn check(&mut self, now: Duration, node: usize, seen: Seen) {
        (now, node, seen).hash(&mut self.trace);
        if let Some(violation) = self.violation(now, node, seen) {
            self.broken.get_or_insert_with(|| format!("{violation}: at {now:?}, node {node} sees {seen:?}"));
        }
    }

    fn violation(&mut self, now: Duration, node: usize, seen: Seen) -> Option<&'static str> {
        match seen {
            Seen::Log { owner, position, hash } => {
                if owner.unwrap_or(0) == node {
                    self.states.insert((owner, hash));
                }
                if !self.states.contains(&(owner, hash)) {
                    return Some("a log is in a state that its owner never had");
                }
                (self.positions.insert((node, owner), position) > Some(position)).then_some("a log went back")
            }
            Seen::Down(member, generation) => {
                self.verdicts.extend(self.off.contains(&member).then_some(((node, member), generation)));
                (!self.has_cause(now, node, member)).then_some("a healthy member is taken for dead")
            }
            Seen::Up(member, generation) => {
                // A later generation is no revival: the member did run again, and the news of that is late.
                (self.verdicts.remove(&(node, member)) == Some(generation))
                    .then_some("a dead member is alive again")
            }
            Seen::Update(_) => None,
        }
    }

    fn has_cause(&self, now: Duration, node: usize, member: usize) -> bool {
        let is_troubled = |one| self.troubled.get(&one).is_some_and(|until| now < *until);
        let parts = |(until, cut_off): &(Duration, BTreeSet<usize>)| {
            // Those on the small side may have no neighbor there.
            now < *until && (cut_off.contains(&node) || cut_off.contains(&member))
        };
        // The helpers of an indirect probe may have faults of their own. No third node has cause for a verdict.
        let separates = |(until, ends): &(Duration, [usize; 2])| {
            now < *until && ends.contains(&node) && ends.contains(&member)
        };
        is_troubled(node)
            || is_troubled(member)
            || self.partitions.iter().any(parts)
            || self.cut_links.iter().any(separates)
    }

    pub(super) fn note_trouble(&mut self, node: usize, until: Duration) {
        let known = self.troubled.entry(node).or_default();
        *known = until.saturating_add(AFTERMATH).max(*known);
    }

    pub(super) fn note_partition(&mut self, cut_off: BTreeSet<usize>, until: Duration) {
        self.partitions.push((until + AFTERMATH, cut_off));
    }

    pub(super) fn note_cut_link(&mut self, ends: [usize; 2], until: Duration) {
        self.cut_links.push((until + AFTERMATH, ends));
    }

    pub(super) fn note_kill(&mut self, node: usize, until: Duration) {
        self.off.insert(node);
        self.note_trouble(node, until);
    }

    /// A new process may know less than the last one, and voids the verdicts against that.
    pub(super) fn note_restart(&mut self, node: usize) {
        self.off.remove(&node);
        self.positions.retain(|(holder, _), _| *holder != node);
        self.verdicts.retain(|(observer, member), _| *observer != node && *member != node);
    }
}
