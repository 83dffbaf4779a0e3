//! Watches this node's neighbors, and accuses those that answer neither directly nor through others.
//!
//! On each mixed ring and in both ways, a node watches the members up to the first one that answers. So each member has
//! up to four live watchers, however many have failed around it.

use super::rings::{MIXED_RINGS, RingDirection};
use super::verdicts::{MemberState, MemberTable};
use super::{ACCUSATIONS_MAX, DetectorTiming, Member};
use atoll_model::NodeName;
use atoll_wire::gossip::presence::Phase;
use atoll_wire::gossip::probe::Type;
use std::collections::BTreeMap;
use std::time::Duration;

/// How many neighbors are asked to ping a member that does not answer.
const HELPERS: usize = 3;
/// Maximum members that are tried at once in one way, behind those that have failed.
const LOOK_AHEAD_MAX: usize = 16;
/// The worst score of this node's own health. Each point lengthens its timeouts by a quarter.
const TROUBLE_MAX: u32 = 8;
/// Maximum accused members that are pinged in one period while none answers, and the longest pause for each.
const RETRIES_MAX: usize = 4;
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// A probe to send: to whom, of which type, and about whom.
pub(super) type OutgoingProbe = (Member, Type, Option<NodeName>);

#[derive(Debug, Clone)]
struct Watch {
    member: Member,
    /// Whether it has answered since the watch began.
    answers: bool,
    due: Duration,
    probe: Option<Probe>,
}

/// A probe that is not answered yet.
#[derive(Debug, Clone, Default)]
struct Probe {
    began: Duration,
    pings: usize,
    /// The helpers that were asked, and whether each has reached the member.
    helpers: BTreeMap<NodeName, bool>,
}

#[derive(Debug, Clone, Copy)]
struct SuspectedMember {
    generation: u64,
    since: Duration,
    retry: Duration,
}

#[derive(Debug, Clone, Default)]
pub(super) struct FailureDetector {
    watches: BTreeMap<NodeName, Watch>,
    accused: BTreeMap<NodeName, SuspectedMember>,
    next_retries: Duration,
    /// Lifeguard's local health: 0 is best.
    local_health: u32,
    /// When any member was last heard.
    pub(super) heard: Option<Duration>,
    /// Whether [`Self::choose`] must run again.
    pub(super) changed: bool,
}

impl FailureDetector {
    pub(super) fn accusations(&self) -> impl Iterator<Item = (&NodeName, u64)> {
        self.accused.iter().map(|(name, accused)| (name, accused.generation))
    }

    pub(super) fn accuses(&self, name: &NodeName) -> bool {
        self.accused.contains_key(name)
    }

    pub(super) fn accuse(&mut self, now: Duration, name: NodeName, generation: u64) {
        if self.accused.len() < ACCUSATIONS_MAX {
            self.accused.insert(name, SuspectedMember { generation, since: now, retry: now });
        }
        self.changed = true;
    }

    /// Withdraws the accusations against members that have changed since, or for which `stands` is false.
    pub(super) fn withdraw(&mut self, verdicts: &MemberTable, stands: impl Fn(&MemberState) -> bool) {
        self.accused.retain(|name, accused| {
            let seat = verdicts.seat(name.as_str());
            seat.is_some_and(|seat| seat.member.generation == accused.generation && stands(seat))
        });
    }

    /// Pings the accused members again as if they had just failed.
    pub(super) fn reset_backoff(&mut self, now: Duration) {
        self.next_retries = now;
        self.accused.values_mut().for_each(|accused| (accused.since, accused.retry) = (now, now));
    }

    pub(super) fn local_health(&self) -> u32 {
        self.local_health
    }

    /// Notes a sign that the fault may be this node's own.
    pub(super) fn doubt_self(&mut self) {
        self.local_health = (self.local_health + 1).min(TROUBLE_MAX);
    }

    /// Lengthens a timeout by this node's own trouble.
    pub(super) fn stretched(&self, timeout: Duration) -> Duration {
        timeout * (4 + self.local_health) / 4
    }

    /// Chooses whom to watch.
    pub(super) fn choose(&mut self, now: Duration, own: &Member, verdicts: &MemberTable) {
        self.withdraw(verdicts, |seat| seat.phase != Phase::Left);
        let before = std::mem::take(&mut self.watches);
        for (ring, way) in
            (0..MIXED_RINGS).flat_map(|ring| [(ring, RingDirection::Forward), (ring, RingDirection::Back)])
        {
            let (mut failed, mut tried) = (0, 0);
            let seats = verdicts.rings.walk(ring, own, way).filter_map(|name| verdicts.seat(name.as_str()));
            for MemberState { member, .. } in
                seats.filter(|seat| seat.phase != Phase::Left && seat.member.name != own.name)
            {
                if self.accuses(&member.name) {
                    failed += 1;
                    continue;
                }
                let known = before.get(&member.name).filter(|watch| watch.member == *member).cloned();
                let watch = known.unwrap_or_else(|| Watch {
                    member: member.clone(),
                    answers: false,
                    due: now,
                    probe: None,
                });
                let answers = watch.answers;
                self.watches.insert(member.name.clone(), watch);
                tried += 1;
                if answers || tried > failed || tried == LOOK_AHEAD_MAX {
                    break;
                }
            }
        }
    }

    /// Notes that a member can hear and speak.
    pub(super) fn hear(&mut self, now: Duration, name: &NodeName, pace: &DetectorTiming) {
        if self.accused.remove(name).is_some() {
            // A node that was cut off has accused hundreds. Each answer sends the next pings, or it would take minutes.
            (self.changed, self.next_retries) = (true, now);
        }
        let Some(watch) = self.watches.get_mut(name) else { return };
        self.changed |= !std::mem::replace(&mut watch.answers, true);
        self.local_health = self.local_health.saturating_sub(1);
        watch.due = match watch.probe.take() {
            Some(probe) => (probe.began + pace.probe_period).max(now + pace.probe_rtt),
            // Two neighbors watch each other, and the pings of one are enough for both.
            None => now + pace.probe_period + pace.probe_rtt / 2,
        };
    }

    /// Notes that a helper has reached a member. It takes two of them, so that a liar can't keep a dead member in.
    pub(super) fn hear_through(
        &mut self,
        now: Duration,
        helper: &NodeName,
        subject: &str,
        pace: &DetectorTiming,
    ) {
        let Some(Watch { member, probe: Some(probe), .. }) = self.watches.get_mut(subject) else { return };
        let Some(reached) = probe.helpers.get_mut(helper) else { return };
        *reached = true;
        if probe.helpers.values().filter(|reached| **reached).count() >= probe.helpers.len().min(2) {
            let name = member.name.clone();
            self.hear(now, &name, pace);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let retries = (!self.accused.is_empty()).then_some(self.next_retries);
        self.watches.values().map(|watch| watch.due).chain(retries).min()
    }

    /// Returns the probes that are due, and the members that are accused from now on.
    pub(super) fn handle_timeout(
        &mut self,
        now: Duration,
        pace: &DetectorTiming,
        neighbors: &[Member],
        verdicts: &MemberTable,
    ) -> (Vec<OutgoingProbe>, Vec<Member>) {
        let patience = self.stretched(pace.probe_period);
        let (mut probes, mut failed) = (Vec::new(), Vec::new());
        let mut heard_nobody = false;
        for Watch { member, due, probe, .. } in self.watches.values_mut().filter(|watch| watch.due <= now) {
            let Some(probe) = probe else {
                *probe = Some(Probe { began: now, pings: 1, ..Probe::default() });
                *due = now + pace.probe_rtt;
                probes.push((member.clone(), Type::Ping, None));
                continue;
            };
            if now >= probe.began + patience {
                // Helpers confirm each request, so this silence is not the member's alone.
                heard_nobody |= self.heard.is_none_or(|at| at < probe.began);
                failed.push(member.clone());
                continue;
            }
            probe.pings += 1;
            *due = (now + pace.probe_rtt / 2).min(probe.began + patience);
            probes.push((member.clone(), Type::PingAgain, None));
            // One lost packet is not worth the helpers' handshakes.
            if probe.pings > 2 {
                for helper in neighbors.iter().filter(|helper| helper.name != member.name).take(HELPERS) {
                    probe.helpers.entry(helper.name.clone()).or_default();
                    probes.push((helper.clone(), Type::PingRequest, Some(member.name.clone())));
                }
            }
        }
        if heard_nobody {
            self.doubt_self();
        }
        for member in &failed {
            self.watches.remove(&member.name);
            self.accuse(now, member.name.clone(), member.generation);
        }
        if now >= self.next_retries {
            self.next_retries = now + pace.probe_period;
            probes.extend(self.retries(now, verdicts));
        }
        (probes, failed)
    }

    /// Pings accused members, ever more rarely. This is how the parts of a split network find each other again.
    fn retries(&mut self, now: Duration, verdicts: &MemberTable) -> Vec<OutgoingProbe> {
        let mut due: Vec<_> = self.accused.iter_mut().filter(|(_, accused)| accused.retry <= now).collect();
        due.sort_by_key(|(_, accused)| accused.retry);
        let ping = |(name, accused): (&NodeName, &mut SuspectedMember)| {
            accused.retry = now + (now.saturating_sub(accused.since) / 8).min(RETRY_PAUSE_MAX);
            Some((verdicts.seat(name.as_str())?.member.clone(), Type::PingAgain, None))
        };
        due.into_iter().take(RETRIES_MAX).filter_map(ping).collect()
    }
}
