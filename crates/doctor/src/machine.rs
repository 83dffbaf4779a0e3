//! Judges a machine, be it a node's or a laptop.

use crate::finding::grade;
use crate::words::duration;
use crate::{Check, Finding};
use atoll_model::size::format_size;
use atoll_wire::node::{Machine, Resource};

const GIB: u64 = 1 << 30;
/// Below this, hosts fetch no files and control takes no uploads, by default.
const DISK_FREE_BYTES_MIN: u64 = 256 << 20;
/// A connection takes a file, so the usual limit of 1024 is soon reached.
const FILE_LIMIT_MIN: u64 = 8192;
const CLOCK_WARNING_MS: u64 = 2_000;
/// Certificates are valid from a minute before their issue.
const CLOCK_ERROR_MS: u64 = 60_000;

const RAISE_LIMIT: &str = "raise the limit: `ulimit -n 65536` in the shell that starts Atoll, or \
                           `LimitNOFILE=` in its systemd unit";

/// `None` if it was not measured or has no limit, as inodes on btrfs.
fn percent_used(resource: Option<Resource>) -> Option<u128> {
    resource.and_then(|resource| (u128::from(resource.used) * 100).checked_div(resource.limit.into()))
}

/// Judges the data folder's filesystem. A tenth of a large disk is still much, so shares alone don't count.
#[must_use]
pub fn disk(subject: &str, machine: &Machine) -> Option<Finding> {
    let Machine { folder, write_error, .. } = machine;
    let users = disk_users(machine);
    if !write_error.is_empty() {
        let advice =
            "check the folder's owner, the free space (`df -h`), and the kernel's log for disk errors";
        return Some(Check::Disk.error(
            subject,
            &format!("{folder} can't be written: {write_error}{users}"),
            advice,
        ));
    }
    let (bytes, percent) = (machine.disk_bytes?, percent_used(machine.disk_bytes)?);
    let free = bytes.limit.saturating_sub(bytes.used);
    let by_bytes = grade(
        free < GIB || percent >= 90 && free < 20 * GIB,
        free < DISK_FREE_BYTES_MIN || percent >= 97 && free < 2 * GIB,
    );
    let inodes = percent_used(machine.inodes).unwrap_or(0);
    let by_inodes = grade(inodes >= 90, inodes >= 98);
    if by_inodes > by_bytes {
        let summary = format!("{inodes} % of the inodes are used at {folder}{users}");
        return Some(Check::Disk.graded(
            by_inodes,
            subject,
            &summary,
            "remove files: `du --inodes -x` finds them",
        ));
    }
    let summary =
        format!("{} of {} are free at {folder}{users}", format_size(free), format_size(bytes.limit));
    let advice =
        "free space or enlarge the disk; `du -xh` shows what takes it, `atoll volumes` lists apps' data";
    Some(Check::Disk.graded(by_bytes, subject, &summary, advice))
}

/// Names the services that take the space, the largest first.
fn disk_users(machine: &Machine) -> String {
    let mut users = Vec::from_iter(&machine.disk_users);
    users.sort_by_key(|(name, bytes)| (std::cmp::Reverse(**bytes), *name));
    users.iter().map(|(name, bytes)| format!("; {name} takes {}", format_size(**bytes))).collect()
}

/// Judges the memory that is left.
#[must_use]
pub fn memory(subject: &str, machine: &Machine) -> Option<Finding> {
    let (bytes, percent) = (machine.memory_bytes?, percent_used(machine.memory_bytes)?);
    let summary = format!("{percent} % of {} of memory are used", format_size(bytes.limit));
    let advice = "add memory or run less there; `atoll top` shows what instances and nodes use";
    Some(Check::Memory.graded(grade(percent >= 95, percent >= 98), subject, &summary, advice))
}

/// Judges how near the process is to its limit of open files.
pub(crate) fn open_files(subject: &str, machine: &Machine) -> Option<Finding> {
    let (Resource { used, limit }, percent) = (machine.open_files?, percent_used(machine.open_files)?);
    let summary = format!("{used} of {limit} files are open; at the limit, no connection is accepted");
    Some(Check::OpenFiles.graded(grade(percent >= 80, percent >= 95), subject, &summary, RAISE_LIMIT))
}

/// Judges that limit itself.
#[must_use]
pub fn file_limit(subject: &str, machine: &Machine) -> Option<Finding> {
    let limit = machine.open_files?.limit;
    let summary = format!("a process can have {limit} open files and connections");
    Some(Check::FileLimit.graded(grade(limit < FILE_LIMIT_MIN, false), subject, &summary, RAISE_LIMIT))
}

/// By how much another clock is at least ahead, if it was read between two readings of ours. A slow answer is therefore
/// never taken for a wrong clock.
#[must_use]
pub fn ahead_ms(their_ms: u64, asked_ms: u64, answered_ms: u64) -> i64 {
    let nearest = their_ms.clamp(asked_ms, answered_ms.max(asked_ms));
    i64::try_from(their_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(nearest)
}

/// Judges a clock's difference from the platform's time.
#[must_use]
pub fn clock(subject: &str, ahead_ms: i64) -> Finding {
    let off_ms = ahead_ms.unsigned_abs();
    if off_ms < CLOCK_WARNING_MS {
        return Check::Clock.ok(subject, "the clock agrees with the platform's");
    }
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let summary = format!("the clock is {} {direction} the platform's", duration(off_ms));
    let advice =
        "synchronize it: `timedatectl set-ntp true`, and let NTP (UDP port 123) through the firewall";
    Check::Clock.graded(grade(true, off_ms >= CLOCK_ERROR_MS), subject, &summary, advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity::{Error, Ok, Warning};

    #[test]
    fn disks_are_judged_by_share_size_and_inodes() {
        let judged = |free: u64, limit: u64, inodes: Resource| {
            let disk_bytes = Some(Resource { used: limit - free, limit });
            disk("a", &Machine { disk_bytes, inodes: Some(inodes), ..Machine::default() }).unwrap().severity
        };
        let cases = [
            (200 * GIB, 8_000, Ok),
            (9 * GIB, 100, Warning),
            (GIB, 100, Error),
            (GIB / 2, 2, Warning),
            (GIB / 5, 1, Error),
        ];
        for (free, gibibytes, expected) in cases {
            assert_eq!(judged(free, gibibytes * GIB, Resource::default()), expected, "{free}");
        }
        assert_eq!(judged(50 * GIB, 100 * GIB, Resource { used: 99, limit: 100 }), Error);
        assert_eq!(disk("a", &Machine::default()), None);
    }

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        assert_eq!([5_000, 9_500, 0].map(|their_ms| ahead_ms(their_ms, 1_000, 9_000)), [0, 500, -1_000]);
    }

    #[test]
    fn absurd_numbers_cause_no_panic() {
        let all = Some(Resource { used: u64::MAX, limit: 1 });
        let machine = Machine { disk_bytes: all, open_files: all, memory_bytes: all, ..Machine::default() };
        for judge in [disk, memory, open_files] {
            assert_eq!(judge("a", &machine).unwrap().severity, Error);
        }
        assert_eq!(clock("a", i64::MIN).severity, Error);
        assert_eq!(clock("a", ahead_ms(u64::MAX, 9, 1)).severity, Error);
    }
}
