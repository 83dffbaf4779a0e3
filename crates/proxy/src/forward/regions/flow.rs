//! Divides the first tries of a cluster's requests among the regions that can serve.

use super::view::RegionView;
use crate::forward::request::ClusterRules;
use atoll_model::RegionName;
use atoll_model::traffic::Policy;
use atoll_routing::hashing::rendezvous;
use atoll_routing::region::{CandidateStatus, Decision};
use atoll_routing::traffic::{RegionFacts, SpilloverState, SpilloverThresholds, draw};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Shares of the regions, and what is remembered for the next time.
#[derive(Debug, Default)]
pub(super) struct RegionSplit {
    valves: SpilloverState,
    shares: Vec<(RegionName, f64)>,
}

impl RegionSplit {
    /// Decides anew. `decision` has the region that a single request would get, and says which others can serve.
    /// Returns whether any share has changed by a percent or more.
    pub(super) fn decide(
        &mut self,
        rules: &ClusterRules,
        home: &RegionName,
        regions: &[RegionView],
        decision: &Decision,
        now: Duration,
    ) -> bool {
        let new = self.divide(rules, home, regions, decision, now);
        let before = std::mem::replace(&mut self.shares, new);
        !percents(&before).eq(percents(&self.shares))
    }

    /// The shares in percent.
    pub(super) fn percents(&self) -> impl Iterator<Item = (RegionName, u8)> {
        percents(&self.shares).map(|(region, percent)| (region.clone(), percent))
    }

    fn divide(
        &mut self,
        rules: &ClusterRules,
        home: &RegionName,
        regions: &[RegionView],
        decision: &Decision,
        now: Duration,
    ) -> Vec<(RegionName, f64)> {
        let Some(first) = decision.chosen else { return Vec::new() };
        let traffic = &rules.traffic;
        if decision.panic || matches!(traffic.policy, Policy::Nearest | Policy::LocalOnly) {
            return vec![(regions[first].region.clone(), 1.0)];
        }
        let can_serve = |at: &usize| {
            let verdict = decision.verdicts[*at];
            *at == first
                || matches!(
                    verdict,
                    CandidateStatus::Farther | CandidateStatus::NotEnoughNearer | CandidateStatus::Unmeasured
                )
        };
        let mut order: Vec<usize> = (0..regions.len()).filter(can_serve).collect();
        let listed = traffic.order.get(home).map_or(&[][..], Vec::as_slice);
        order.sort_by_key(|at| {
            let view = &regions[*at];
            let place = listed.iter().position(|region| *region == view.region).unwrap_or(usize::MAX);
            (place, *at != first, view.rtt.is_none(), view.rtt)
        });
        let shares = match traffic.policy {
            Policy::Fixed => {
                let weight =
                    |at: &usize| traffic.fixed.get(&regions[*at].region).copied().unwrap_or_default();
                let weights: Vec<f64> = order.iter().map(|at| f64::from(weight(at))).collect();
                // Of the regions with a weight, none is left.
                if weights.iter().all(|weight| *weight <= 0.0) { vec![1.0; 1] } else { weights }
            }
            Policy::Spread => {
                let known =
                    || order.iter().filter_map(|at| regions[*at].load).map(|(healthy, _)| f64::from(healthy));
                let count = known().fold(0.0, |count, _| count + 1.0);
                // A region that was not asked yet has reported nothing: it counts as the others do on average.
                let usual = if count > 0.0 { (known().sum::<f64>() / count).max(1.0) } else { 1.0 };
                let weight = |at: &usize| regions[*at].load.map_or(usual, |(healthy, _)| f64::from(healthy));
                order.iter().map(weight).collect()
            }
            Policy::Waterfall | Policy::Nearest | Policy::LocalOnly => {
                let limits = rules.limits.concurrency.unwrap_or_default();
                let each = limits.soft.or(limits.hard).map(f64::from);
                let facts = |at: &usize| {
                    let view = &regions[*at];
                    let capacity = view.load.zip(each).map(|((healthy, _), each)| f64::from(healthy) * each);
                    let load = view.load.map(|(_, in_flight)| f64::from(in_flight));
                    RegionFacts { region: &view.region, capacity, load }
                };
                let facts: Vec<RegionFacts<'_>> = order.iter().map(facts).collect();
                let share = |share: atoll_model::Share| f64::from(share.hundredths()) / 10_000.0;
                let bounds = SpilloverThresholds {
                    spill_at: share(traffic.spill_at),
                    return_at: share(traffic.return_at),
                };
                self.valves.shares(now, bounds, &facts)
            }
        };
        let shares = order.iter().map(|at| regions[*at].region.clone()).zip(shares);
        shares.filter(|(_, share)| *share > 0.0).collect()
    }

    /// Picks a region for one request: by its client's key, in the same way at every edge, or else by chance.
    pub(super) fn pick_for(&self, key: Option<u64>) -> Option<&RegionName> {
        let Some(key) = key else { return self.pick(rand::random()) };
        let shares = self.shares.iter().map(|(region, share)| (region.as_str(), *share));
        rendezvous(shares, key).map(|at| &self.shares[at].0)
    }

    fn pick(&self, random: u64) -> Option<&RegionName> {
        if let [(only, _)] = &self.shares[..] {
            return Some(only);
        }
        draw(self.shares.iter().map(|(_, share)| *share), random).map(|at| &self.shares[at].0)
    }
}

fn percents(shares: &[(RegionName, f64)]) -> impl Iterator<Item = (&RegionName, u8)> {
    let total: f64 = shares.iter().map(|(_, share)| *share).sum();
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is from 0 to 100")]
    let percent = move |share: f64| (share / total * 100.0).round() as u8;
    shares.iter().map(move |(region, share)| (region, percent(*share)))
}

/// How each cluster's requests divide among regions, as the worker says that decided last. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RegionSplits(Arc<Mutex<HashMap<String, Percents>>>);

/// The part of each region.
type Percents = Vec<(RegionName, u8)>;

impl RegionSplits {
    pub(super) fn note(&self, cluster: &str, shares: Percents) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get_mut(cluster) {
            *known = shares;
            return;
        }
        if all.len() >= CLUSTERS_MAX {
            all.clear();
        }
        all.insert(cluster.to_owned(), shares);
    }

    /// The shares of a cluster's regions in percent. Empty: nobody has asked for it.
    pub(super) fn of(&self, cluster: &str) -> Percents {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(cluster).cloned().unwrap_or_default()
    }
}

/// Most clusters remembered, at about 100 bytes each. Beyond that, the memory starts anew.
pub(super) const CLUSTERS_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::forward::regions::choice::decide;
    use atoll_model::Concurrency;
    use atoll_model::traffic::TrafficSpec;
    use atoll_routing::region::Health;

    fn view(region: &str, rtt_ms: u64, load: Option<(u32, u32)>) -> RegionView {
        RegionView {
            region: region.parse().unwrap(),
            rtt: Some(Duration::from_millis(rtt_ms)),
            provisional: false,
            health: if load == Some((0, 0)) { Health::None } else { Health::Full },
            tunnel_up: true,
            draining: false,
            degraded: false,
            load,
        }
    }

    /// Part of 1,000 requests that each region gets from edges in `fra`.
    fn parts(traffic: TrafficSpec, regions: &[RegionView]) -> Vec<(String, u32)> {
        let mut rules = ClusterRules { traffic, ..ClusterRules::default() };
        rules.limits.concurrency = Some(Concurrency { soft: Some(10), ..Concurrency::default() });
        let home: RegionName = "fra".parse().unwrap();
        let mut flow = RegionSplit::default();
        for step in 0..50 {
            let decision = decide(regions, &home, None, |_| false);
            flow.decide(&rules, &home, regions, &decision, Duration::from_millis(100 * step));
        }
        let mut parts: Vec<(String, u32)> = regions.iter().map(|view| (view.region.to_string(), 0)).collect();
        for number in 0..1_000_u64 {
            let region = flow.pick(number * (u64::MAX / 1_000)).unwrap().to_string();
            parts.iter_mut().find(|(name, _)| *name == region).unwrap().1 += 1;
        }
        parts
    }

    #[test]
    fn each_policy_divides_in_its_way() {
        let of = |policy| TrafficSpec { policy, ..TrafficSpec::default() };
        let calm = [view("fra", 1, Some((2, 5))), view("was", 90, Some((6, 0))), view("sin", 160, None)];
        let got = |traffic, regions: &[RegionView]| {
            parts(traffic, regions).into_iter().map(|(_, part)| part).collect::<Vec<_>>()
        };
        assert_eq!(got(of(Policy::Waterfall), &calm), [1_000, 0, 0]);
        let full = [view("fra", 1, Some((2, 30))), view("was", 90, Some((6, 0))), view("sin", 160, None)];
        let spilled = got(of(Policy::Waterfall), &full);
        assert!(spilled[0] < 200 && spilled[1] > 800 && spilled[2] == 0, "{spilled:?}");
        assert_eq!(got(of(Policy::Nearest), &full), [1_000, 0, 0]);
        let spread = got(of(Policy::Spread), &calm);
        assert!(spread[0].abs_diff(167) < 20 && spread[1].abs_diff(500) < 20, "{spread:?}");
        let fixed =
            [("fra", 90), ("was", 10), ("sin", 0)].map(|(name, weight)| (name.parse().unwrap(), weight));
        let fixed = TrafficSpec { fixed: fixed.into(), ..of(Policy::Fixed) };
        let divided = got(fixed.clone(), &calm);
        assert!(divided[0].abs_diff(900) < 20 && divided[2] == 0, "{divided:?}");
        let down = [view("fra", 1, Some((0, 0))), view("was", 90, Some((6, 0))), view("sin", 160, None)];
        assert_eq!(got(fixed, &down), [0, 1_000, 0], "others take over");
        let order = [("fra".parse().unwrap(), vec!["sin".parse().unwrap()])];
        let ordered = TrafficSpec { order: order.into(), ..of(Policy::Waterfall) };
        assert_eq!(got(ordered, &calm), [0, 0, 1_000]);
    }
}
