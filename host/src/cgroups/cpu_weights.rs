//! Gives the processor first to those who have used little of it (decision 130).
//!
//! With equal weights, a request to a quiet app runs at half speed beside a busy neighbour. So a weight falls as its group's
//! recent use rises. Groups that all want more end up with equal use, and so with equal weights.

use super::{Cgroups, Hierarchy, read_number, read_sum};
use std::collections::BTreeMap;
use std::fs;

/// The kernel's default of `cpu.weight`, which the platform's own groups have.
const DEFAULT_WEIGHT: f64 = 100.0;
/// The weight of an idle organization, and the least of all organizations together. They bound how far a burst of one
/// side can slow the other down before the weights have followed.
const IDLE_ORG_WEIGHT: f64 = DEFAULT_WEIGHT * 16.0;
const TREE_WEIGHT_MIN: f64 = DEFAULT_WEIGHT / 4.0;
/// How often a weight halves between no use and that of the whole machine.
const HALVINGS: f64 = 6.0;
/// The part of an average that the latest sample makes up. With more, two busy groups would overshoot in turns.
const SMOOTHING: f64 = 0.25;
/// The unit of `/proc/stat`, whatever the kernel's own tick is.
const TICK_US: u64 = 10_000;

/// CPU time since the boot, in microseconds.
#[derive(Debug, Clone, Default)]
struct CpuTimes {
    /// Of all processors, also while they are idle.
    elapsed_us: u64,
    busy_us: u64,
    /// By the path of the group.
    orgs_us: BTreeMap<String, u64>,
}

/// Moving averages of CPU use, as fractions of the machine.
#[derive(Debug, Default)]
pub(crate) struct CpuHistory {
    last: Option<CpuTimes>,
    machine: f64,
    orgs: BTreeMap<String, f64>,
}

impl CpuHistory {
    fn observe(&mut self, now: CpuTimes) {
        if let Some(last) = self.last.as_ref().filter(|last| last.elapsed_us < now.elapsed_us) {
            let average = |before: f64, used_us: u64| {
                let sample = (used_us as f64 / (now.elapsed_us - last.elapsed_us) as f64).min(1.0);
                (sample - before).mul_add(SMOOTHING, before)
            };
            self.machine = average(self.machine, now.busy_us.saturating_sub(last.busy_us));
            self.orgs = BTreeMap::from_iter(now.orgs_us.iter().map(|(org, total_us)| {
                let used_us = last.orgs_us.get(org).map_or(0, |before| total_us.saturating_sub(*before));
                (org.clone(), average(self.orgs.get(org).copied().unwrap_or(0.0), used_us))
            }));
        }
        self.last = Some(now);
    }

    fn org_weight(&self, org: &str) -> f64 {
        decay(IDLE_ORG_WEIGHT, self.orgs.get(org).copied().unwrap_or(0.0)).max(DEFAULT_WEIGHT)
    }

    /// The weight of all organizations against the platform. It falls once they use more than that.
    fn tree_weight(&self) -> f64 {
        let tenants: f64 = self.orgs.values().sum();
        decay(DEFAULT_WEIGHT, tenants - (self.machine - tenants)).clamp(TREE_WEIGHT_MIN, DEFAULT_WEIGHT)
    }
}

fn decay(weight: f64, usage: f64) -> f64 {
    weight * (-HALVINGS * usage).exp2()
}

impl Cgroups {
    /// Sets the weights of the tree and of the organizations' groups at these paths. Blocks.
    pub(super) fn adjust_cpu_weights(&self, history: &mut CpuHistory, orgs: &[String]) {
        if orgs.len() < 2 {
            if std::mem::take(history).last.is_some() {
                self.hierarchy.set_cpu_weight(&self.path(), DEFAULT_WEIGHT);
            }
            return;
        }
        let Some((elapsed_us, busy_us)) = machine_times() else { return };
        let orgs_us = orgs.iter().map(|org| (org.clone(), self.hierarchy.cpu_time_us(org))).collect();
        history.observe(CpuTimes { elapsed_us, busy_us, orgs_us });
        self.hierarchy.set_cpu_weight(&self.path(), history.tree_weight());
        orgs.iter().for_each(|org| self.hierarchy.set_cpu_weight(org, history.org_weight(org)));
    }
}

impl Hierarchy {
    fn cpu_time_us(&self, path: &str) -> u64 {
        let group = self.group("cpuacct", path);
        match self {
            Self::Unified(_) => read_sum(&group.join("cpu.stat"), &["usage_usec"]),
            Self::Separate(_) => read_number(&group.join("cpuacct.usage")).unwrap_or(0) / 1_000,
        }
    }

    fn set_cpu_weight(&self, path: &str, weight: f64) {
        let (file, value) = match self {
            Self::Unified(_) => ("cpu.weight", weight),
            Self::Separate(_) => ("cpu.shares", weight * 1_024.0 / DEFAULT_WEIGHT),
        };
        let _has_no_group = fs::write(self.group("cpu", path).join(file), format!("{value:.0}")).is_err();
    }
}

/// The elapsed and the busy time of all processors, without what a hypervisor has taken.
fn machine_times() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let ticks = text.lines().next()?.split_whitespace().skip(1).map_while(|word| word.parse::<u64>().ok());
    let [user, nice, system, idle, io_wait, irq, soft_irq, ..] = Vec::from_iter(ticks)[..] else {
        return None;
    };
    let busy = user + nice + system + irq + soft_irq;
    Some(((busy + idle + io_wait) * TICK_US, busy * TICK_US))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Divides one processor by weight, and passes on what a side does not want.
    fn split(total: f64, (weight, demand): (f64, f64), (other_weight, other_demand): (f64, f64)) -> f64 {
        (total * weight / (weight + other_weight)).max(total - other_demand).min(demand)
    }

    /// Runs the platform and two organizations with these demands, and returns their use in the last interval.
    fn simulate(history: &mut CpuHistory, [platform, a, b]: [f64; 3], intervals: u32) -> [f64; 3] {
        let mut usage = [0.0; 3];
        for _ in 0..intervals {
            let tenants = split(1.0, (history.tree_weight(), a + b), (DEFAULT_WEIGHT, platform));
            let of_a = split(tenants, (history.org_weight("a"), a), (history.org_weight("b"), b));
            usage = [platform.min(1.0 - tenants), of_a, tenants - of_a];
            let mut times = history.last.clone().unwrap_or_default();
            times.elapsed_us += 500_000;
            times.busy_us += (usage.iter().sum::<f64>() * 500_000.0) as u64;
            for (org, used) in ["a", "b"].into_iter().zip(&usage[1..]) {
                *times.orgs_us.entry(org.to_owned()).or_default() += (used * 500_000.0) as u64;
            }
            history.observe(times);
        }
        usage
    }

    #[test]
    fn a_quiet_organization_and_the_platform_come_before_a_busy_one() {
        let mut history = CpuHistory::default();
        simulate(&mut history, [0.1, 0.05, 1.0], 8);
        assert!(history.org_weight("a") > history.org_weight("b") * 12.0, "{history:?}");
        assert!(history.tree_weight() < 26.0, "{history:?}");
    }

    proptest! {
        #[test]
        fn groups_that_want_more_get_equal_parts_whatever_came_before(
            before in [0.0..1.0, 0.0..1.0, 0.0..1.0],
            platform in 0.0..1.0_f64,
        ) {
            let mut history = CpuHistory::default();
            simulate(&mut history, before, 20);
            let [of_platform, a, b] = simulate(&mut history, [platform, 1.0, 1.0], 30);
            prop_assert!((a - b).abs() < 0.02 && (of_platform - platform.min(0.5)).abs() < 0.02, "{of_platform} {a} {b}");
        }
    }
}
