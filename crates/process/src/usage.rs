//! Reads from `/proc` which resources processes use.

use crate::stat::{self, Stat};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Unit in which Linux counts CPU time, on every machine that we run on.
const TICK_MS: u64 = 10;

/// Resources used by a process, or by a group of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// CPU time since the start, in ms, with that of children that have ended.
    pub cpu_ms: u64,
    /// Resident memory, in bytes. Pages shared by several processes count for each.
    pub memory_bytes: u64,
}

impl Usage {
    fn add(&mut self, other: Self) {
        self.cpu_ms += other.cpu_ms;
        self.memory_bytes += other.memory_bytes;
    }
}

/// Returns the usage of this process.
#[must_use]
pub fn of_self() -> Usage {
    let pid = std::process::id();
    Stat::of(pid).and_then(|stat| read(pid, stat)).unwrap_or_default()
}

/// Returns the usage of each process group. Groups without a process are left out. Examines every process of the
/// machine.
#[must_use]
pub fn of_groups(groups: &BTreeSet<u32>) -> BTreeMap<u32, Usage> {
    let mut used = BTreeMap::<u32, Usage>::new();
    for pid in stat::pids() {
        let stat = Stat::of(pid).filter(|stat| groups.contains(&stat.group));
        if let Some(stat) = stat
            && let Some(usage) = read(pid, stat)
        {
            used.entry(stat.group).or_default().add(usage);
        }
    }
    used
}

/// All processes of the machine at one moment.
#[derive(Debug)]
pub struct ProcessTable {
    processes: BTreeMap<u32, Stat>,
    /// By pid: its children, and the members of the group that it leads.
    followers: BTreeMap<u32, Vec<u32>>,
    uptime_ms: u64,
}

impl ProcessTable {
    /// Examines every process of the machine.
    #[must_use]
    pub fn read() -> Self {
        let processes: BTreeMap<u32, Stat> =
            stat::pids().into_iter().filter_map(|pid| Some((pid, Stat::of(pid)?))).collect();
        let mut followers = BTreeMap::<u32, Vec<u32>>::new();
        for (pid, stat) in &processes {
            followers.entry(stat.parent).or_default().push(*pid);
            followers.entry(stat.group).or_default().push(*pid);
        }
        Self { processes, followers, uptime_ms: uptime_ms() }
    }

    /// The facts about one process.
    #[must_use]
    pub fn get(&self, pid: u32) -> Option<&Stat> {
        self.processes.get(&pid)
    }

    /// The age of a process with this [`Stat::start_time`].
    #[must_use]
    pub const fn age_ms(&self, start_time: u64) -> u64 {
        self.uptime_ms.saturating_sub(start_time * TICK_MS)
    }

    /// The usage of these processes, their groups and their descendants. Servers such as PostgreSQL give each child a
    /// group of its own.
    #[must_use]
    pub fn usage_below(&self, roots: &[u32]) -> Usage {
        let (mut used, mut seen, mut open) = (Usage::default(), BTreeSet::new(), roots.to_vec());
        while let Some(pid) = open.pop() {
            if seen.insert(pid) {
                open.extend(self.followers.get(&pid).into_iter().flatten());
                used.add(self.get(pid).and_then(|stat| read(pid, *stat)).unwrap_or_default());
            }
        }
        used
    }
}

/// The CPU time and the age of a process, in ms. One that has ended has them until its parent waits for it.
#[must_use]
pub fn cpu_and_age_ms(pid: u32) -> Option<(u64, u64)> {
    Stat::of(pid).map(|stat| (stat.ticks * TICK_MS, uptime_ms().saturating_sub(stat.start_time * TICK_MS)))
}

fn uptime_ms() -> u64 {
    let text = fs::read_to_string("/proc/uptime").unwrap_or_default();
    text.split(' ')
        .next()
        .and_then(|seconds| seconds.parse::<f64>().ok())
        .map_or(0, |seconds| (seconds * 1e3) as u64)
}

fn read(pid: u32, stat: Stat) -> Option<Usage> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(Usage { cpu_ms: stat.ticks * TICK_MS, memory_bytes: resident(&status) })
}

/// Returns 0 for a process that has ended and was not waited for.
fn resident(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()).unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_own_usage_is_there_and_our_group_has_it() {
        let own = of_self();
        assert!(own.memory_bytes > 100_000, "{own:?}");
        let group = Stat::of(std::process::id()).unwrap().group;
        let used = of_groups(&[group, 999_999_999].into());
        assert_eq!(used.len(), 1);
        assert!(used[&group].memory_bytes > 100_000);
    }

    #[test]
    fn a_child_in_another_group_counts_for_its_parent() {
        use std::os::unix::process::CommandExt;
        let mut child = std::process::Command::new("sleep").arg("60").process_group(0).spawn().unwrap();
        let table = ProcessTable::read();
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(table.followers[&std::process::id()].contains(&child.id()));
        assert!(table.age_ms(table.get(child.id()).unwrap().start_time) < 60_000);
        assert!(table.usage_below(&[std::process::id()]).memory_bytes > 100_000);
    }

    #[test]
    fn memory_is_read_in_bytes() {
        assert_eq!(resident("Name:\tx\nVmRSS:\t    12 kB\n"), 12 * 1024);
    }
}
