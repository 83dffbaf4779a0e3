//! Finds all processes of an instance: its program's process group, their descendants, and those that moved to a group
//! or session of their own, as inits, shells and process managers do.

use atoll_process::stat::{Stat, pids};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time between two checks whether the processes have ended.
const POLL: Duration = Duration::from_millis(50);

/// Identifies the processes of one program. Clones share what was seen.
#[derive(Debug, Clone)]
pub(crate) struct ProcessFamily {
    /// The program's first process, which leads its group.
    leader: u32,
    /// `NAME=value`, which descendants inherit in their environment. Some processes overwrite it with a title of their
    /// own.
    mark: Option<String>,
    /// Processes that were seen, by pid, with their start time. They still count after their parent has ended and their
    /// mark is gone.
    seen: Arc<Mutex<BTreeMap<u32, u64>>>,
}

impl ProcessFamily {
    /// Describes `leader` and its descendants, started with `name=value` in their environment.
    #[must_use]
    pub(crate) fn new(leader: u32, name: &str, value: &str) -> Self {
        Self { leader, mark: Some(format!("{name}={value}")), seen: Arc::default() }
    }

    /// The same without the daemons that have left their parents before the first look.
    #[must_use]
    pub(crate) fn unmarked(leader: u32) -> Self {
        Self { leader, mark: None, seen: Arc::default() }
    }

    /// The processes that are alive now. Reads every process of the machine.
    #[must_use]
    pub(crate) fn members(&self) -> BTreeSet<u32> {
        let all: BTreeMap<u32, Stat> = pids()
            .into_iter()
            .filter_map(|pid| Some((pid, Stat::of(pid).filter(|stat| !stat.ended)?)))
            .collect();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let own = |(pid, stat): (&u32, &Stat)| {
            stat.group == self.leader
                || seen.get(pid) == Some(&stat.start_time)
                || self.mark.as_ref().is_some_and(|mark| has_mark(*pid, mark))
        };
        let first = all.iter().filter(|entry| own(*entry)).map(|(pid, _)| *pid).collect();
        let members = with_descendants(first, &all);
        *seen = members.iter().filter_map(|pid| Some((*pid, all.get(pid)?.start_time))).collect();
        members
    }

    /// Signals all of its processes.
    pub(crate) fn signal(&self, signal: Signal) {
        crate::process::signal_group(self.leader, signal);
        self.signal_strays(signal);
    }

    /// Signals the processes outside of the leader's group, which is signalled as a whole. Returns their number.
    pub(crate) fn signal_strays(&self, signal: Signal) -> usize {
        let group = |pid: u32| Stat::of(pid).map(|stat| stat.group);
        let strays: Vec<u32> =
            self.members().into_iter().filter(|pid| group(*pid) != Some(self.leader)).collect();
        strays.iter().for_each(|pid| send(*pid, signal));
        strays.len()
    }
}

/// Ends the remaining processes after their leader has ended: with SIGTERM and `grace` time, unless that is zero, then
/// with SIGKILL. Returns their number. Blocks.
#[must_use]
pub(crate) fn end_strays(family: &ProcessFamily, grace: Duration) -> usize {
    let strays = if grace.is_zero() { 0 } else { family.signal_strays(Signal::TERM) };
    let until = Instant::now() + grace;
    while strays > 0 && Instant::now() < until && !family.members().is_empty() {
        std::thread::sleep(POLL);
    }
    strays.max(family.signal_strays(Signal::KILL))
}

/// Adds all descendants of `members`.
fn with_descendants(mut members: BTreeSet<u32>, all: &BTreeMap<u32, Stat>) -> BTreeSet<u32> {
    loop {
        let children =
            all.iter().filter(|(pid, stat)| members.contains(&stat.parent) && !members.contains(pid));
        let children: Vec<u32> = children.map(|(pid, _)| *pid).collect();
        if children.is_empty() {
            return members;
        }
        members.extend(children);
    }
}

/// Whether a process was started with `mark` in its environment. False for processes that we may not inspect.
fn has_mark(pid: u32, mark: &str) -> bool {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|entry| entry == mark.as_bytes())
}

pub(crate) fn send(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The process may have ended since.
        let _gone = kill_process(pid, signal);
    }
}

/// The living processes that were started with `NAME=value` in their environment, in whatever group they are now.
#[must_use]
pub(crate) fn marked(name: &str, value: &str) -> Vec<u32> {
    let mark = format!("{name}={value}");
    pids().into_iter().filter(|pid| has_mark(*pid, &mark)).collect()
}

/// Kills the processes with `NAME=value` in their environment: those that left their group, or were started just before
/// the host was killed. Returns their number.
pub(crate) fn kill_strays(name: &str, value: &str) -> usize {
    let strays = marked(name, value);
    strays.iter().for_each(|pid| send(*pid, Signal::KILL));
    strays.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descendants_belong_to_it_through_any_group() {
        let stat = |parent, group| Stat { ended: false, state: 'S', parent, group, ticks: 0, start_time: 1 };
        let all =
            [(2, stat(1, 2)), (3, stat(2, 3)), (4, stat(3, 4)), (5, stat(1, 5)), (6, stat(5, 2))].into();
        assert_eq!(with_descendants([2].into(), &all), [2, 3, 4].into());
        assert_eq!(with_descendants([6].into(), &all), [6].into());
    }
}
