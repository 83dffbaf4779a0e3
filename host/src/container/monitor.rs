//! Conmon, podman's monitor of a command in a container.

use atoll_process::Stat;
use atoll_process::stat::pids;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, DirEntry, File, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// Time for conmon to fork after it has reported the command's status.
const FORK_DELAY: Duration = Duration::from_millis(250);

/// Lets podman remove the command with this id soon. Its status can't be read afterwards.
///
/// Conmon forks a child that sleeps for `exit_command_delay` and then removes the command's record. The API can't
/// shorten that delay, so frequent health checks would pile up processes. A signal that the child handles ends its sleep.
/// If anything differs from this, the processes end after the delay.
pub(super) fn release(id: String) {
    tokio::spawn(async move {
        tokio::time::sleep(FORK_DELAY).await;
        tokio::task::spawn_blocking(move || wake_cleanup(&id));
    });
}

/// Opens the pipe through which conmon writes to the standard input of a running command. It is taken from conmon, since
/// the command chooses its own descriptors. Blocks.
pub(super) fn open_input(pid: u32, id: &str) -> Option<File> {
    let monitor = Stat::of(pid).map(|stat| stat.parent).filter(|parent| is_monitor_of(*parent, id))?;
    let input = fs::read_link(format!("/proc/{pid}/fd/0")).ok()?;
    // The mode of a descriptor's link says how it was opened.
    let is_write_end = |link: &DirEntry| {
        link.metadata().is_ok_and(|link| link.mode() & 0o600 == 0o200)
            && fs::read_link(link.path()).is_ok_and(|target| target == input)
    };
    input.to_str().filter(|name| name.starts_with("pipe:"))?;
    let link = fs::read_dir(format!("/proc/{monitor}/fd")).ok()?.flatten().find(is_write_end)?;
    OpenOptions::new().write(true).open(link.path()).ok()
}

fn wake_cleanup(id: &str) {
    let monitors = Vec::from_iter(pids().into_iter().filter(|pid| is_monitor_of(*pid, id)));
    let is_child = |pid: u32| Stat::of(pid).is_some_and(|stat| monitors.contains(&stat.parent));
    let children =
        monitors.iter().copied().filter(|pid| is_child(*pid) && handles(&read(*pid, "status"), Signal::TERM));
    for pid in children.filter_map(|pid| Pid::from_raw(pid.try_into().ok()?)) {
        let _gone = kill_process(pid, Signal::TERM);
    }
}

fn is_monitor_of(pid: u32, id: &str) -> bool {
    read(pid, "comm") == "conmon\n" && read(pid, "cmdline").split('\0').any(|word| word == id)
}

/// Whether the process with this `/proc/PID/status` has a handler for the signal.
fn handles(status: &str, signal: Signal) -> bool {
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

fn read(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_without_a_handler_is_not_sent() {
        assert!(handles("SigIgn:\t0000000000000000\nSigCgt:\t0000000100004006\n", Signal::TERM));
        assert!(!handles("SigIgn:\t0000000000004000\nSigCgt:\t0000000100008006\n", Signal::TERM));
        assert!(!handles("", Signal::TERM));
    }
}
