//! Reads `/proc/PID/stat`, which identifies processes.

use std::fs;

/// Facts about a process, from the kernel's line about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// Whether it has ended, and its parent has not waited for it.
    pub ended: bool,
    /// The letter for its state, such as `T` for a stopped one.
    pub state: char,
    /// Pid of the process that started it, or took it over.
    pub parent: u32,
    /// Id of its process group.
    pub group: u32,
    /// CPU time since its start, in clock ticks, with that of children that have ended.
    pub ticks: u64,
    /// Clock ticks from boot to its start. Together with the pid, this identifies a process for good.
    pub start_time: u64,
}

impl Stat {
    /// Reads the facts about a process; `None` if there is none with this pid.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The second field is the program's name in parentheses, and may hold anything, also `)`.
        let (_, rest) = text.rsplit_once(')')?;
        // Hosts read this for every process of the machine, so the 30 fields after the start time are left alone.
        let mut fields = rest.split_ascii_whitespace();
        let state = fields.next()?.chars().next()?;
        let mut after = |skipped: usize| fields.nth(skipped)?.parse::<u64>().ok();
        Some(Self {
            ended: matches!(state, 'Z' | 'X' | 'x'),
            state,
            parent: after(0)?.try_into().ok()?,
            group: after(0)?.try_into().ok()?,
            // utime, stime, cutime, cstime.
            ticks: after(8)? + after(0)? + after(0)? + after(0)?,
            start_time: after(4)?,
        })
    }
}

/// Returns the pids of all processes of the machine, as far as they are visible to us.
#[must_use]
pub fn pids() -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_anything() {
        let text = "7 (a) b) S 1 77 7 0 -1 4 1 0 0 0 3 2 1 4 20 0 1 0 12345 0 0";
        let stat = Stat { ended: false, state: 'S', parent: 1, group: 77, ticks: 10, start_time: 12345 };
        assert_eq!(Stat::parse(text), Some(stat));
        assert_eq!(Stat::parse("9 (x"), None);
        assert!(pids().contains(&std::process::id()));
    }
}
