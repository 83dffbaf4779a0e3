//! Chooses a region for each request of one worker, and remembers choices and refusals.

use super::flow::CLUSTERS_MAX;
use super::flow::RegionSplit;
use super::known::RegionHealth;
use super::tunnels::Tunnels;
use super::view::RegionView;
use crate::forward::request::Destination;
use crate::forward::request::RegionAffinity;
use crate::forward::tunnel::Tunnel;
use atoll_model::traffic::Policy;
use atoll_model::{NodeName, RegionName};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::outlier::{EjectionCause, OutlierState, Scope};
use atoll_routing::region::{self, Candidate, Decision, Health, Hysteresis};
use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tracing::{debug, info};

/// How long a region that answered `no-instance` is skipped, before one request tries it again.
const NO_INSTANCE_FOR: Duration = Duration::from_secs(1);
/// After so many errors in a row, a region is skipped. Its gateways have ejected single instances by then.
const ERRORS_MAX: u32 = 10;

/// How long a choice holds for the first tries of further requests, while the region's tunnel is up and nothing fails.
/// What tunnels report is older than this. A busy edge thus decides a few times a second, not for each request.
const HOLDS_FOR: Duration = Duration::from_millis(20);

/// The region that was chosen last.
#[derive(Debug)]
struct RegionChoice {
    region: RegionName,
    /// How requests divide over that region and others.
    flow: RegionSplit,
    /// Until when both hold without a new decision.
    until: Instant,
}

/// What a worker remembers between requests.
#[derive(Debug)]
pub(super) struct ChoiceCache {
    start: Instant,
    /// Cluster → region chosen last for a first try.
    chosen: RefCell<HashMap<String, RegionChoice>>,
    /// Cluster → regions that are skipped, and until when.
    refused: RefCell<HashMap<String, Vec<(RegionName, Instant)>>>,
    /// Cluster → regions whose responses were errors lately.
    failing: RefCell<HashMap<String, Vec<(RegionName, OutlierState)>>>,
}

impl Default for ChoiceCache {
    fn default() -> Self {
        Self {
            start: Instant::now(),
            chosen: RefCell::default(),
            refused: RefCell::default(),
            failing: RefCell::default(),
        }
    }
}

/// Gateways and regions that one request has already tried, and what else is particular to it.
#[derive(Debug, Default)]
pub(super) struct TriedGateways {
    pub(super) affinity: Option<RegionAffinity>,
    /// Regions that are ejected for its client.
    pub(super) avoided: Vec<RegionName>,
    pub(super) gateways: Vec<NodeName>,
    pub(super) regions: Vec<RegionName>,
}

impl TriedGateways {
    /// See [`RegionAffinity::is_for_write`].
    pub(super) fn is_for_write(&self) -> bool {
        self.affinity.as_ref().is_some_and(|affinity| affinity.is_for_write)
    }
}

/// Destination of one try.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) region: RegionName,
    pub(super) gateway: NodeName,
    pub(super) tunnel: Tunnel,
}

/// The regions of `among` that the traffic policy lets a request go to. `explain` uses it, too.
#[inline]
pub(super) fn eligible<'a>(
    to: &Destination,
    home: &'a RegionName,
    among: &'a [RegionName],
) -> &'a [RegionName] {
    let is_local = to.rules.traffic.policy == Policy::LocalOnly && among.contains(home);
    if is_local { std::slice::from_ref(home) } else { among }
}

/// Chooses among regions in their current state. `explain` uses it, too.
pub(super) fn decide(
    regions: &[RegionView],
    home: &RegionName,
    previous: Option<&RegionName>,
    excluded: impl Fn(&RegionView) -> bool,
) -> Decision {
    let candidates: Vec<Candidate<'_>> = regions
        .iter()
        .map(|view| Candidate {
            region: &view.region,
            rtt: view.rtt,
            provisional: view.provisional,
            health: view.health,
            tunnel_up: view.tunnel_up,
            draining: view.draining,
            degraded: view.degraded,
            excluded: excluded(view),
            home: view.region == *home,
        })
        .collect();
    region::choose(&candidates, previous, Hysteresis::default())
}

impl ChoiceCache {
    /// Chooses a destination for the next try; `None` when no region can serve.
    pub(super) fn choose(
        &self,
        tunnels: &Tunnels,
        summaries: &[RegionHealth],
        to: &Destination,
        among: &[RegionName],
        tried: &TriedGateways,
        now: Instant,
    ) -> Option<Target> {
        let name = &*to.text;
        let first_try = tried.gateways.is_empty() && tried.regions.is_empty() && tried.avoided.is_empty();
        let key = tried.affinity.as_ref().map(|affinity| affinity.key);
        let pinned = tried.affinity.as_ref().and_then(|affinity| affinity.region.as_ref());
        // The choice may be that of a request for other revisions, which run elsewhere.
        let holds = |region: &RegionName| {
            first_try && pinned.is_none() && (among.is_empty() || among.contains(region))
        };
        if let Some(region) = self.held(name, key, now).filter(holds)
            && let Some((gateway, tunnel, EndpointState::Healthy)) =
                tunnels.pick(&region, &[], rand::random())
        {
            return Some(Target { region, gateway, tunnel });
        }
        let home = &tunnels.facts().region;
        let regions = tunnels.regions(summaries, to, among);
        let mut refused = self.refused_now(name, now);
        refused.extend_from_slice(&tried.avoided);
        let serves = |view: &RegionView| view.health != Health::None && !refused.contains(&view.region);
        if let Some(region) = pinned.filter(|_| tried.gateways.is_empty())
            && regions.iter().any(|view| view.region == *region && serves(view))
            && let Some((gateway, tunnel, state)) = tunnels.pick(region, &[], rand::random())
            && (state == EndpointState::Healthy || tried.is_for_write())
        {
            return Some(Target { region: region.clone(), gateway, tunnel });
        }
        let is_tried = |region: &RegionName| {
            tried.regions.contains(region) || !tunnels.has_untried(region, &tried.gateways)
        };
        let previous = self.chosen.borrow().get(name).map(|chosen| chosen.region.clone());
        let choose = |heed: bool| {
            let excluded = |view: &RegionView| {
                (view.tunnel_up && is_tried(&view.region)) || (heed && refused.contains(&view.region))
            };
            decide(&regions, home, previous.as_ref(), excluded)
        };
        let mut decision = choose(true);
        if decision.chosen.is_none() && !refused.is_empty() {
            // No other region is left, and one that refused a moment ago may have recovered.
            decision = choose(false);
        }
        let Some(chosen) = decision.chosen.and_then(|index| regions.get(index)) else {
            for (view, verdict) in regions.iter().zip(&decision.verdicts) {
                debug!(cluster = name, region = %view.region, why = %verdict, "a region can't serve");
            }
            return None;
        };
        let mut region = chosen.region.clone();
        // A retry's detour must not last, and a choice without a healthy region is made anew each time.
        if first_try {
            let until = if decision.panic { now } else { now + HOLDS_FOR };
            let elapsed = now.saturating_duration_since(self.start);
            let divide = |flow: &mut RegionSplit| {
                if flow.decide(&to.rules, home, &regions, &decision, elapsed) {
                    tunnels.facts().shares.note(name, flow.percents().collect());
                }
                flow.pick_for(key).cloned()
            };
            region = self.remember(name, &region, until, divide).unwrap_or(region);
        }
        let (gateway, tunnel, _) = tunnels.pick(&region, &tried.gateways, rand::random())?;
        Some(Target { region, gateway, tunnel })
    }

    /// Returns the region of a choice that still holds.
    fn held(&self, cluster: &str, key: Option<u64>, now: Instant) -> Option<RegionName> {
        let chosen = self.chosen.borrow();
        let chosen = chosen.get(cluster).filter(|chosen| now < chosen.until)?;
        Some(chosen.flow.pick_for(key).unwrap_or(&chosen.region).clone())
    }

    /// Remembers a choice, and returns what `divide` does with the cluster's flow.
    fn remember<R>(
        &self,
        cluster: &str,
        region: &RegionName,
        until: Instant,
        divide: impl FnOnce(&mut RegionSplit) -> R,
    ) -> R {
        let mut all = self.chosen.borrow_mut();
        if let Some(chosen) = all.get_mut(cluster) {
            chosen.until = until;
            if chosen.region != *region {
                chosen.region = region.clone();
            }
            return divide(&mut chosen.flow);
        }
        if all.len() >= CLUSTERS_MAX {
            all.clear();
        }
        let mut flow = RegionSplit::default();
        let divided = divide(&mut flow);
        all.insert(cluster.to_owned(), RegionChoice { region: region.clone(), flow, until });
        divided
    }

    /// Notes that a try has failed: the next request decides anew.
    pub(super) fn note_failure(&self, cluster: &str, now: Instant) {
        if let Some(chosen) = self.chosen.borrow_mut().get_mut(cluster) {
            chosen.until = now;
        }
    }

    /// Notes that a region has no instance of the cluster.
    pub(super) fn note_refusal(&self, cluster: &str, region: &RegionName, now: Instant) {
        self.refuse(cluster, region, now + NO_INSTANCE_FOR);
    }

    fn refuse(&self, cluster: &str, region: &RegionName, until: Instant) {
        let mut refused = self.refused.borrow_mut();
        if refused.len() >= CLUSTERS_MAX {
            refused.clear();
        }
        let of_cluster = refused.entry(cluster.to_owned()).or_default();
        // There are as many entries as regions at most.
        of_cluster.retain(|(known, _)| known != region);
        of_cluster.push((region.clone(), until));
        drop(refused);
        self.note_failure(cluster, self.start);
    }

    /// Notes a response of a region that is no error.
    pub(super) fn note_success(&self, cluster: &str, region: &RegionName) {
        let mut failing = self.failing.borrow_mut();
        // Seldom is there anything to forgive.
        let known = if failing.is_empty() { None } else { failing.get_mut(cluster) };
        if let Some((_, outlier)) = known.and_then(|all| all.iter_mut().find(|(known, _)| known == region)) {
            outlier.succeeded();
        }
        self.note_answer(cluster, region);
    }

    /// The regions that are ejected for one client.
    pub(super) fn avoided(&self, cluster: &str, client: impl FnOnce() -> u64) -> Vec<RegionName> {
        let failing = self.failing.borrow();
        let known = if failing.is_empty() { None } else { failing.get(cluster) };
        let Some(known) = known else { return Vec::new() };
        let (client, now) = (Scope::of(client()), self.start.elapsed());
        let avoided = known.iter().filter(|(_, outlier)| outlier.is_avoided_by(client, now));
        avoided.map(|(region, _)| region.clone()).collect()
    }

    /// Notes that a region could not serve `client`, which is `None` if no request can cause that. After several errors
    /// in a row, it is skipped for a while: its instances pass their checks, but something that they all need has failed.
    pub(super) fn note_error(&self, cluster: &str, region: &RegionName, client: Option<u64>, now: Instant) {
        let mut failing = self.failing.borrow_mut();
        if failing.len() >= CLUSTERS_MAX {
            failing.clear();
        }
        let of_cluster = failing.entry(cluster.to_owned()).or_default();
        let at = of_cluster.iter().position(|(known, _)| known == region).unwrap_or_else(|| {
            of_cluster.push((region.clone(), OutlierState::default()));
            of_cluster.len() - 1
        });
        let outlier = &mut of_cluster[at].1;
        let since = now.saturating_duration_since(self.start);
        let scope = outlier.failed(client, ERRORS_MAX).filter(|scope| !outlier.is_avoided_by(*scope, since));
        let Some(scope) = scope else { return };
        let wait = outlier.eject(since, EjectionCause::ConsecutiveErrors, scope, rand::random());
        if scope == Scope::All {
            info!(cluster, %region, ?wait, "a region is left out for a while: its responses are errors");
            self.refuse(cluster, region, now + wait);
        }
    }

    /// Notes that a region has served the cluster.
    fn note_answer(&self, cluster: &str, region: &RegionName) {
        let mut refused = self.refused.borrow_mut();
        let Some(of_cluster) = refused.get_mut(cluster) else { return };
        of_cluster.retain(|(known, _)| known != region);
        if of_cluster.is_empty() {
            refused.remove(cluster);
        }
    }

    fn refused_now(&self, cluster: &str, now: Instant) -> Vec<RegionName> {
        let refused = self.refused.borrow();
        let of_cluster = refused.get(cluster).map_or(&[][..], Vec::as_slice);
        of_cluster.iter().filter(|(_, until)| *until > now).map(|(region, _)| region.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_choice_holds_for_moments_and_not_beyond_a_failure() {
        let (memory, start) = (ChoiceCache::default(), Instant::now());
        let (fra, was) = ("fra".parse().unwrap(), "was".parse().unwrap());
        assert_eq!(memory.held("c", None, start), None);
        memory.remember("c", &fra, start + HOLDS_FOR, |_| {});
        assert_eq!(memory.held("c", None, start).as_ref(), Some(&fra));
        assert_eq!(memory.held("other", None, start), None);
        assert_eq!(memory.held("c", None, start + HOLDS_FOR), None);
        memory.remember("c", &was, start + HOLDS_FOR, |_| {});
        assert_eq!(memory.held("c", None, start).as_ref(), Some(&was));
        memory.note_failure("c", start);
        assert_eq!(memory.held("c", None, start), None);
        // It is still what the next decision compares with.
        assert_eq!(memory.chosen.borrow()["c"].region, was);
    }

    #[test]
    fn one_client_ejects_a_region_only_for_itself() {
        let (memory, fra) = (ChoiceCache::default(), "fra".parse::<RegionName>().unwrap());
        let now = Instant::now() + Duration::from_secs(3600);
        (0..50).for_each(|_| memory.note_error("c", &fra, Some(7), now));
        assert_eq!(memory.avoided("c", || 7), std::slice::from_ref(&fra));
        assert!(memory.avoided("c", || 8).is_empty() && memory.refused_now("c", now).is_empty());
        (8..10).for_each(|client| memory.note_error("c", &fra, Some(client), now));
        assert_eq!(memory.refused_now("c", now), [fra]);
    }
}
