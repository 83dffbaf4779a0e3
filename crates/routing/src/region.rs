//! Chooses the region that serves a request: the nearest healthy one by measured round-trip time.

use atoll_model::RegionName;
use std::fmt;
use std::time::Duration;

/// Health of a cluster in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// No healthy instance.
    None,
    /// Some instances are healthy.
    Some,
    /// All instances are healthy.
    Full,
}

/// One region, as it is seen for one cluster.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    /// Name of the region.
    pub region: &'a RegionName,
    /// Measured round-trip time to its gateways; `None` before the first measurement.
    pub rtt: Option<Duration>,
    /// Whether that time rests on so few samples that a busy machine may have delayed all of them.
    pub provisional: bool,
    /// Health of the cluster in this region.
    pub health: Health,
    /// Whether one of its gateways can be reached.
    pub tunnel_up: bool,
    /// Whether all of its reachable gateways are shutting down.
    pub draining: bool,
    /// Whether all paths to it flap, or lose many packets.
    pub degraded: bool,
    /// Whether to skip it for this request, because it was tried or has just refused.
    pub excluded: bool,
    /// Whether it is the chooser's own region, which is preferred over regions that are about as near (within the
    /// hysteresis), and over all others while its round-trip time is provisional.
    pub home: bool,
}

/// How much nearer another region must be before the choice moves. Both conditions must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hysteresis {
    /// The gain must exceed this percentage of the current region's round-trip time.
    pub percent: u32,
    /// The gain must exceed this duration.
    pub at_least: Duration,
}

impl Default for Hysteresis {
    fn default() -> Self {
        Self { percent: 20, at_least: Duration::from_millis(2) }
    }
}

impl Hysteresis {
    const fn half(self) -> Self {
        let at_least = Duration::from_nanos(self.at_least.as_nanos() as u64 / 2);
        Self { percent: self.percent / 2, at_least }
    }
}

/// Outcome for one candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CandidateStatus {
    /// Chosen: the nearest region that can serve.
    Chosen,
    /// Kept: it was chosen before, and no other is nearer by enough.
    Kept,
    /// Chosen: the chooser's own region, and no other is nearer by enough.
    Home,
    /// Chosen although no region is known to be healthy.
    ChosenInPanic,
    /// Not chosen: it was tried before, or has just refused.
    Excluded,
    /// Not chosen: none of its gateways can be reached.
    NoTunnel,
    /// Not chosen: it has no healthy instance.
    Unhealthy,
    /// Not chosen: its gateways are shutting down, and another region can serve.
    Draining,
    /// Not chosen: the paths to it are degraded, and another region can serve.
    Degraded,
    /// Not chosen: it is farther than the chosen region.
    Farther,
    /// Not chosen: it is nearer than the chosen region, but not by enough to move.
    NotEnoughNearer,
    /// Not chosen: its round-trip time was not measured yet.
    Unmeasured,
}

impl fmt::Display for CandidateStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Chosen => "chosen: the nearest that can serve this request",
            Self::Kept => "kept: no other is enough nearer",
            Self::Home => "chosen: the own region, and no other is enough nearer",
            Self::ChosenInPanic => "chosen although no region is known to be healthy",
            Self::Excluded => "tried already, or has just refused",
            Self::NoTunnel => "no gateway can be reached",
            Self::Unhealthy => "no healthy instance",
            Self::Draining => "its gateways are shutting down",
            Self::Degraded => "the link to it flaps or loses packets",
            Self::Farther => "farther",
            Self::NotEnoughNearer => "nearer, but not by enough to move",
            Self::Unmeasured => "no round-trip time measured yet",
        })
    }
}

/// A choice and its reasons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Index of the chosen candidate; `None` when none can serve.
    pub chosen: Option<usize>,
    /// Whether no region is known to be healthy, which makes the choice a guess.
    pub panic: bool,
    /// Outcome for each candidate, in their order.
    pub verdicts: Vec<CandidateStatus>,
}

/// Chooses among `candidates`. `previous` is the region chosen last for this cluster.
///
/// A region can serve when it is healthy, reachable and not excluded; a draining or degraded one only when no other can. When *no*
/// reachable region is healthy, the known health may be wrong: then any reachable region will do, the nearest first.
#[must_use]
pub fn choose(
    candidates: &[Candidate<'_>],
    previous: Option<&RegionName>,
    hysteresis: Hysteresis,
) -> Decision {
    // A healthy region counts even if it is excluded: a retry must not turn into a panic.
    let panic = !candidates.iter().any(|c| c.tunnel_up && c.health != Health::None);
    let mut verdicts: Vec<CandidateStatus> =
        candidates.iter().map(|c| disqualified(c, panic).unwrap_or(CandidateStatus::Farther)).collect();
    avoid(candidates, &mut verdicts, |c| c.draining, CandidateStatus::Draining);
    avoid(candidates, &mut verdicts, |c| c.degraded, CandidateStatus::Degraded);
    let fit = |i: &usize| verdicts[*i] == CandidateStatus::Farther;
    let Some(nearest) =
        (0..candidates.len()).filter(fit).min_by(|a, b| nearer(&candidates[*a], &candidates[*b]))
    else {
        return Decision { chosen: None, panic, verdicts };
    };
    let current = (0..candidates.len()).filter(fit).find(|i| Some(candidates[*i].region) == previous);
    let holds = |i: &usize| !enough_nearer(&candidates[nearest], &candidates[*i], hysteresis);
    // To return, the own region must be nearer than it must be to stay chosen. Otherwise, a round-trip time at the
    // limit would move the choice back and forth.
    let returns = |i: &usize| {
        let away = current.is_some_and(|current| current != *i);
        let bound = if away { hysteresis.half() } else { hysteresis };
        candidates[*i].provisional || !enough_nearer(&candidates[nearest], &candidates[*i], bound)
    };
    let home = (0..candidates.len()).filter(fit).find(|i| candidates[*i].home).filter(returns);
    let kept = home.or_else(|| current.filter(holds));
    let chosen = kept.unwrap_or(nearest);
    for i in 0..candidates.len() {
        if verdicts[i] == CandidateStatus::Farther {
            verdicts[i] = loss(&candidates[i], &candidates[chosen]);
        }
    }
    verdicts[chosen] = match (panic, kept) {
        (true, _) => CandidateStatus::ChosenInPanic,
        (false, Some(kept)) if kept != nearest && home.is_some() => CandidateStatus::Home,
        (false, Some(kept)) if kept != nearest => CandidateStatus::Kept,
        (false, _) => CandidateStatus::Chosen,
    };
    Decision { chosen: Some(chosen), panic, verdicts }
}

/// Gives `status` to the remaining candidates that have a flaw, unless all of them do.
fn avoid(
    candidates: &[Candidate<'_>],
    verdicts: &mut [CandidateStatus],
    has_flaw: fn(&Candidate<'_>) -> bool,
    status: CandidateStatus,
) {
    let others = candidates
        .iter()
        .zip(&*verdicts)
        .any(|(c, verdict)| *verdict == CandidateStatus::Farther && !has_flaw(c));
    for (candidate, verdict) in candidates.iter().zip(verdicts) {
        if others && has_flaw(candidate) && *verdict == CandidateStatus::Farther {
            *verdict = status;
        }
    }
}

fn disqualified(candidate: &Candidate<'_>, panic: bool) -> Option<CandidateStatus> {
    if candidate.excluded {
        Some(CandidateStatus::Excluded)
    } else if !candidate.tunnel_up {
        Some(CandidateStatus::NoTunnel)
    } else if candidate.health == Health::None && !panic {
        Some(CandidateStatus::Unhealthy)
    } else {
        None
    }
}

/// Orders measured before unmeasured regions, then by time, then by name, so that equal ones don't flap.
fn nearer(a: &Candidate<'_>, b: &Candidate<'_>) -> std::cmp::Ordering {
    let key = |c: &Candidate<'_>| (c.rtt.is_none(), c.rtt);
    key(a).cmp(&key(b)).then_with(|| a.region.cmp(b.region))
}

fn enough_nearer(other: &Candidate<'_>, current: &Candidate<'_>, hysteresis: Hysteresis) -> bool {
    match (other.rtt, current.rtt) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(other), Some(current)) => {
            let gain = current.saturating_sub(other);
            gain > hysteresis.at_least && gain > current / 100 * hysteresis.percent
        }
    }
}

fn loss(loser: &Candidate<'_>, winner: &Candidate<'_>) -> CandidateStatus {
    match (loser.rtt, winner.rtt) {
        (None, _) => CandidateStatus::Unmeasured,
        (Some(loser), Some(winner)) if loser < winner => CandidateStatus::NotEnoughNearer,
        _ => CandidateStatus::Farther,
    }
}

#[cfg(test)]
mod tests;
