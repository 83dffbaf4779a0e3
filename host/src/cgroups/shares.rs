//! Divides the host's memory and processes among organizations.
//!
//! At the limit of all instances, the kernel kills the largest process, whoever has caused the shortage. So each
//! organization's own limit follows what the others leave, and the one that takes more than its share meets that first.

use super::{Cgroups, Hierarchy, read_number, read_sum};
use atoll_model::OrgName;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Memory that the kernel can't reclaim, in `memory.stat` of version 2 and of version 1.
const UNRECLAIMABLE: [&str; 6] =
    ["anon", "shmem", "kernel_stack", "pagetables", "sock", "slab_unreclaimable"];
const UNRECLAIMABLE_V1: [&str; 2] = ["total_rss", "total_shmem"];

/// An organization's claim on a resource.
#[derive(Debug, Clone, Copy)]
struct Demand {
    reserved: u64,
    used: u64,
}

/// Each organization may use its reservations and an equal part of the rest. Beyond that, it gets what the others don't
/// use, less some headroom for their growth until the next adjustment.
fn limits(pool: u64, demands: &[Demand]) -> Vec<u64> {
    let usable = if demands.len() > 1 { pool - pool / 16 } else { pool };
    let sum = |amount: fn(&Demand) -> u64| demands.iter().map(amount).fold(0, u64::saturating_add);
    let (reserved, used) = (sum(|demand| demand.reserved), sum(|demand| demand.used));
    // Apps without reservations must be able to start on an overcommitted host too.
    let equal_part = usable.saturating_sub(reserved).max(usable / 8) / demands.len().max(1) as u64;
    let limit = |demand: &Demand| {
        let guarantee = demand.reserved.saturating_add(equal_part);
        guarantee.max(usable.saturating_sub(used - demand.used)).min(pool)
    };
    demands.iter().map(limit).collect()
}

impl Cgroups {
    /// Sets the limits of the tree and of the organizations, which come with the memory that they have reserved. It must be
    /// repeated: their use changes, and systemd resets the limits of its slices. Blocks.
    pub(crate) fn adjust_shares(&self, memory_bytes: u64, orgs: &BTreeMap<OrgName, u64>) {
        let (file, names): (_, &[&str]) = match self.hierarchy {
            Hierarchy::Unified(_) => ("memory.max", &UNRECLAIMABLE),
            Hierarchy::Separate(_) => ("memory.limit_in_bytes", &UNRECLAIMABLE_V1),
        };
        // Version 1 can't take memory back, so it does not lend what is reserved.
        let lends = matches!(self.hierarchy, Hierarchy::Unified(_));
        self.divide(("memory", file), memory_bytes, orgs, |group, reserved| Demand {
            reserved,
            used: read_sum(&group.join("memory.stat"), names).max(if lends { 0 } else { reserved }),
        });
        let of_kernel =
            ["pid_max", "threads-max"].map(|name| read_number(&Path::new("/proc/sys/kernel").join(name)));
        if let Some(processes) = of_kernel.into_iter().flatten().min() {
            self.divide(("pids", "pids.max"), processes / 4 * 3, orgs, |group, _| Demand {
                reserved: 0,
                used: read_number(&group.join("pids.current")).unwrap_or(0),
            });
        }
    }

    fn divide(
        &self,
        (controller, file): (&str, &str),
        pool: u64,
        orgs: &BTreeMap<OrgName, u64>,
        demand: impl Fn(&Path, u64) -> Demand,
    ) {
        let groups =
            Vec::from_iter(orgs.keys().map(|org| self.hierarchy.group(controller, &self.of_org(org).path())));
        let demands = Vec::from_iter(
            groups.iter().zip(orgs.values()).map(|(group, reserved)| demand(group, *reserved)),
        );
        let top = self.hierarchy.group(controller, &self.path());
        for (group, limit) in [(&top, pool)].into_iter().chain(groups.iter().zip(limits(pool, &demands))) {
            // Version 1 refuses a limit below the use, and a host without root has no groups.
            let _keeps_its_limit = fs::write(group.join(file), limit.to_string()).is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_organization_beyond_its_share_meets_its_limit_first() {
        let of = |pairs: &[(u64, u64)]| {
            limits(1_600, &Vec::from_iter(pairs.iter().map(|&(reserved, used)| Demand { reserved, used })))
        };
        assert_eq!(of(&[(0, 10)]), [1_600], "a lone one has all");
        assert_eq!(of(&[(0, 1_300), (0, 100)]), [1_400, 750]);
        assert_eq!(of(&[(0, 1_300), (0, 300)]), [1_200, 750], "the small one grows");
        assert_eq!(of(&[(0, 500), (1_200, 1_100)]), [400, 1_350], "reservations come first");
    }
}
