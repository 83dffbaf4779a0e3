//! Divides the host among organizations: memory and processes here, and also [CPU](super::cpu_weights) and
//! [I/O](super::io_cost).
//!
//! At the limit of all instances, the kernel kills the largest process, whoever has caused the shortage. So each
//! organization's own limit follows what the others leave, and the one that takes more than its share meets that first.

use super::cpu_weights::CpuHistory;
use super::{Cgroups, Hierarchy, read_number, read_sum};
use atoll_model::OrgName;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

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

/// An amount that organizations share.
#[derive(Debug, Clone, Copy)]
struct Pool {
    size: u64,
    /// How much more the machine can give now. The platform may use more than its reserve.
    spare: u64,
}

/// The resources that a host divides.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SharedResources<'a> {
    pub memory_bytes: u64,
    pub spare_memory_bytes: u64,
    pub data_dir: &'a Path,
    /// Zero if the disk is not divided; `None` leaves the kernel's settings alone.
    pub disk_latency_target: Option<Duration>,
}

/// The part of a pool that an organization is sure to get, and its limit.
#[derive(Debug, Clone, Copy)]
struct Share {
    guarantee: u64,
    limit: u64,
}

/// Each organization may use its reservations and an equal part of the rest. Beyond that, it gets what the others don't
/// use, less some headroom for their growth until the next adjustment, and as far as the machine can spare it.
fn shares(pool: Pool, demands: &[Demand]) -> Vec<Share> {
    let (usable, spare) =
        if demands.len() > 1 { (pool.size - pool.size / 16, pool.spare) } else { (pool.size, u64::MAX) };
    let sum = |amount: fn(&Demand) -> u64| demands.iter().map(amount).fold(0, u64::saturating_add);
    let (reserved, used) = (sum(|demand| demand.reserved), sum(|demand| demand.used));
    // Apps without reservations must be able to start on an overcommitted host too.
    let equal_part = usable.saturating_sub(reserved).max(usable / 8) / demands.len().max(1) as u64;
    let share = |demand: &Demand| {
        let guarantee = demand.reserved.saturating_add(equal_part).min(pool.size);
        // A shortage of the platform only slows growth down: a limit at the present use would kill at the next page.
        let growth = demand.used.saturating_add(spare.max(pool.size / 64));
        Share { guarantee, limit: guarantee.max(usable.saturating_sub(used - demand.used).min(growth)) }
    };
    demands.iter().map(share).collect()
}

impl Cgroups {
    /// Sets the limits of the tree and of the organizations, which come with the memory that they have reserved. It must be
    /// repeated: their use changes, and systemd resets the limits of its slices. Blocks.
    pub(crate) fn adjust_shares(
        &self,
        history: &mut CpuHistory,
        resources: SharedResources<'_>,
        orgs: &BTreeMap<OrgName, u64>,
    ) {
        let paths = Vec::from_iter(orgs.keys().map(|org| self.of_org(org).path()));
        self.divide_memory(resources, &paths, orgs.values().copied());
        self.divide_processes(&paths);
        self.adjust_cpu_weights(history, &paths);
        // It stays on when an organization leaves, since each change stops the disk's queue for a moment.
        if let Some(target) =
            resources.disk_latency_target.filter(|target| target.is_zero() || orgs.len() > 1)
        {
            self.adjust_io_cost(resources.data_dir, target);
        }
    }

    fn divide_memory(
        &self,
        resources: SharedResources<'_>,
        paths: &[String],
        reservations: impl Iterator<Item = u64>,
    ) {
        let is_unified = matches!(self.hierarchy, Hierarchy::Unified(_));
        let (file, names): (_, &[&str]) = if is_unified {
            ("memory.max", &UNRECLAIMABLE)
        } else {
            ("memory.limit_in_bytes", &UNRECLAIMABLE_V1)
        };
        let demands = Vec::from_iter(paths.iter().zip(reservations).map(|(path, reserved)| {
            let used = read_sum(&self.hierarchy.group("memory", path).join("memory.stat"), names);
            // Version 1 can't take memory back, so it does not lend what is reserved.
            Demand { reserved, used: used.max(if is_unified { 0 } else { reserved }) }
        }));
        let pool = Pool { size: resources.memory_bytes, spare: resources.spare_memory_bytes };
        self.set("memory", &self.path(), file, pool.size);
        for (path, share) in paths.iter().zip(shares(pool, &demands)) {
            self.set("memory", path, file, share.limit);
            // At the tree's limit, the kernel then takes the page cache of those beyond their guarantee first.
            if is_unified {
                self.set("memory", path, "memory.low", share.guarantee);
            }
        }
    }

    fn divide_processes(&self, paths: &[String]) {
        let of_kernel =
            ["pid_max", "threads-max"].map(|name| read_number(&Path::new("/proc/sys/kernel").join(name)));
        let Some(most) = of_kernel.into_iter().flatten().min() else { return };
        let demands = Vec::from_iter(paths.iter().map(|path| Demand {
            reserved: 0,
            used: read_number(&self.hierarchy.group("pids", path).join("pids.current")).unwrap_or(0),
        }));
        let pool = Pool { size: most / 4 * 3, spare: u64::MAX };
        self.set("pids", &self.path(), "pids.max", pool.size);
        for (path, share) in paths.iter().zip(shares(pool, &demands)) {
            self.set("pids", path, "pids.max", share.limit);
        }
    }

    fn set(&self, controller: &str, path: &str, file: &str, value: u64) {
        // Version 1 refuses a limit below the use, and a host without root has no groups.
        let _keeps_its_value =
            fs::write(self.hierarchy.group(controller, path).join(file), value.to_string()).is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(spare: u64, pairs: &[(u64, u64)]) -> Vec<u64> {
        let demands = Vec::from_iter(pairs.iter().map(|&(reserved, used)| Demand { reserved, used }));
        shares(Pool { size: 1_600, spare }, &demands).iter().map(|share| share.limit).collect()
    }

    #[test]
    fn memory_that_the_platform_uses_is_not_lent() {
        assert_eq!(limits(200, &[(0, 800), (0, 100)]), [1_000, 750]);
        assert_eq!(limits(0, &[(0, 800), (0, 100)]), [825, 750], "nothing is taken back");
        assert_eq!(limits(0, &[(0, 800)]), [1_600], "a lone one harms nobody else");
    }

    #[test]
    fn the_organization_beyond_its_share_meets_its_limit_first() {
        let of = |pairs: &[(u64, u64)]| limits(u64::MAX, pairs);
        assert_eq!(of(&[(0, 10)]), [1_600], "a lone one has all");
        assert_eq!(of(&[(0, 1_300), (0, 100)]), [1_400, 750]);
        assert_eq!(of(&[(0, 1_300), (0, 300)]), [1_200, 750], "the small one grows");
        assert_eq!(of(&[(0, 500), (1_200, 1_100)]), [400, 1_350], "reservations come first");
    }
}
