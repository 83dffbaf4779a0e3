//! A process that leads its own group, started here or by an earlier run of the host.

pub(crate) mod first;

use crate::procfs;
use atoll_process::stat::{Stat, pids};
use atoll_process::usage::cpu_and_age_ms;
use atoll_stats::usage::{ProgramId, ProgramSample};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{debug, warn};

/// How often to check for the end of a process that is not a child. There is no signal for it.
const POLL: Duration = Duration::from_millis(50);
/// How often to check for the end of a child. SIGCHLD reports it; this covers lost signals.
const POLL_CHILD: Duration = Duration::from_secs(1);

/// How long the end of a program waits for the rest of its output. A process that has left its group can keep the pipe
/// open.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);

/// A running process and its group.
#[derive(Debug)]
pub(crate) struct Process {
    pid: u32,
    start_time: u64,
    /// `None` if an earlier run of the host started the process: its exit status is then unavailable.
    child: Option<Child>,
    relay: Option<Relay>,
    /// Its CPU time and its age when it ended, in ms, if it was a child.
    last_times: Option<(u64, u64)>,
}

/// The process that copies a program's output to its file. It ends by itself when nobody can write any more.
#[derive(Debug)]
struct Relay {
    child: tokio::process::Child,
    /// Set when the program has ended.
    deadline: Option<Instant>,
}

/// The pipes of a process: its standard input, output and error.
pub(crate) type Pipes = (Option<ChildStdin>, Option<ChildStdout>, Option<ChildStderr>);

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExitInfo {
    /// The exit status; -1 after a signal or if unknown.
    pub status: i32,
    /// The signal that ended the process, or 0.
    pub signal: i32,
}

/// Waits until a process group has no live member.
pub(crate) async fn group_ended(group: u32) {
    let lives =
        move || pids().into_iter().filter_map(Stat::of).any(|stat| stat.group == group && !stat.ended);
    while tokio::task::spawn_blocking(lives).await.unwrap_or(false) {
        tokio::time::sleep(POLL).await;
    }
}

impl Process {
    /// Starts `command` as the leader of a new group, without input. Appends its output to `output`.
    pub(crate) fn start(command: &mut Command, output: &Path) -> io::Result<Self> {
        Self::start_with(command, Stdio::null(), output, None)
    }

    /// The same with an input. With `relay_program`, the output goes through a pipe, so that the program can open
    /// `/dev/stdout` and `/dev/stderr` by name without truncating `output`; that needs a Tokio runtime.
    pub(crate) fn start_with(
        command: &mut Command,
        input: Stdio,
        output: &Path,
        relay_program: Option<&Path>,
    ) -> io::Result<Self> {
        let relay = relay_program.and_then(|program| {
            let failed = |cause: &io::Error| {
                warn!(program = %program.display(), %cause, "no relay: the program writes to its log file itself");
            };
            start_relay(program, output).inspect_err(failed).ok()
        });
        let (relay, (out, err)) = match relay {
            Some((child, pipe)) => {
                (Some(Relay { child, deadline: None }), (pipe.try_clone()?.into(), pipe.into()))
            }
            None => (None, outputs(output)),
        };
        let started = command.stdin(input).stdout(out).stderr(err).process_group(0).spawn();
        // The command holds the pipe, which would keep the relay from ending.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { relay, ..Self::of(started?) })
    }

    /// Starts `command` as the leader of a new group. Returns the pipes that it was given too.
    pub(crate) fn spawn(command: &mut Command) -> io::Result<(Self, Pipes)> {
        Self::spawn_session(command.process_group(0))
    }

    /// The same for a command that begins a session, and with that a group, by itself.
    pub(crate) fn spawn_session(command: &mut Command) -> io::Result<(Self, Pipes)> {
        let mut child = command.spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        Ok((Self::of(child), pipes))
    }

    fn of(child: Child) -> Self {
        let pid = child.id();
        // The process still has its pid, even if it has ended: nobody has collected its status.
        let start_time = Stat::of(pid).map_or(0, |stat| stat.start_time);
        Self { pid, start_time, child: Some(child), relay: None, last_times: None }
    }

    /// Adopts the process with this pid, if its start time matches.
    #[must_use]
    pub(crate) fn adopt(pid: u32, start_time: u64) -> Option<Self> {
        procfs::is_alive(pid, start_time).then(|| Self::adopt_group(pid, start_time))
    }

    /// Adopts the group of a leader that may have ended.
    #[must_use]
    pub(crate) const fn adopt_group(pid: u32, start_time: u64) -> Self {
        Self { pid, start_time, child: None, relay: None, last_times: None }
    }

    /// The pid, which is also that of its group.
    #[must_use]
    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    /// When the process started, in clock ticks since boot.
    #[must_use]
    pub(crate) fn start_time(&self) -> u64 {
        self.start_time
    }

    /// What it has used until its end, if that is known.
    pub(crate) fn last_sample(&self, owner: String) -> Option<ProgramSample> {
        let (id, (cpu_ms, age_ms)) =
            (ProgramId { pid: self.pid, start_time: self.start_time }, self.last_times?);
        Some(ProgramSample { id, owner, age_ms, cpu_ms, memory_bytes: 0 })
    }

    /// Signals the whole group.
    pub(crate) fn signal(&self, signal: Signal) {
        // A child keeps its pid until we collect its status, so the pid can't belong to another process.
        if self.child.is_some() || Stat::of(self.pid).is_some_and(|stat| stat.start_time == self.start_time) {
            signal_group(self.pid, signal);
        }
    }

    /// Like [`Self::ended`], but the rest of the group has until `deadline`: a shell ends at SIGTERM, and does not wait
    /// for the program that it has started. Cancel-safe.
    pub(crate) async fn ended_by(&mut self, deadline: Option<Instant>) -> ExitInfo {
        self.leader_ended().await;
        if let Some(deadline) = deadline.filter(|deadline| Instant::now() < *deadline) {
            let _is_overdue = tokio::time::timeout_at(deadline.into(), group_ended(self.pid)).await;
        }
        self.ended().await
    }

    /// Waits for the leader to end, kills the rest of its group, and collects the exit status. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> ExitInfo {
        self.leader_ended().await;
        // Kill before the status is collected: until then the kernel does not reuse the pid.
        signal_group(self.pid, Signal::KILL);
        if let Some(Relay { child, deadline }) = &mut self.relay {
            // Reports of the exit quote the last lines.
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + RELAY_TIMEOUT);
            let _still_open = tokio::time::timeout_at(deadline.into(), child.wait()).await.is_err();
        }
        let unknown = ExitInfo { status: -1, signal: 0 };
        let Some(child) = &mut self.child else { return unknown };
        self.last_times = self.last_times.or_else(|| cpu_and_age_ms(self.pid));
        match child.wait() {
            Ok(status) => {
                ExitInfo { status: status.code().unwrap_or(-1), signal: status.signal().unwrap_or(0) }
            }
            Err(cause) => {
                warn!(pid = self.pid, %cause, "no exit status");
                unknown
            }
        }
    }

    pub(crate) async fn leader_ended(&self) {
        if self.child.is_none() {
            while procfs::is_alive(self.pid, self.start_time) {
                tokio::time::sleep(POLL).await;
            }
            return;
        }
        // Listen for the signal before the first check, so that no end is missed.
        let mut children = signal(SignalKind::child()).ok();
        while !has_ended(self.pid) {
            match &mut children {
                Some(children) => {
                    let _late = tokio::time::timeout(POLL_CHILD, children.recv()).await;
                }
                None => tokio::time::sleep(POLL).await,
            }
        }
    }
}

/// Whether a child has ended. Leaves its status uncollected, so that the kernel does not reuse the pid.
fn has_ended(pid: u32) -> bool {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return true };
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    // An error means that the child no longer exists.
    !matches!(waitid(WaitId::Pid(pid), options), Ok(None))
}

/// Reads a signal that stops programs, as a manifest or an image names it: `SIGINT`, `INT` or `2`.
pub(crate) fn parse_signal(name: &str) -> Option<Signal> {
    Some(match name.to_ascii_uppercase().trim_start_matches("SIG") {
        "TERM" => Signal::TERM,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "HUP" => Signal::HUP,
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        "WINCH" => Signal::WINCH,
        "KILL" => Signal::KILL,
        number => Signal::from_named_raw(number.parse().ok()?)?,
    })
}

/// Signals every process of a group. An empty group is not an error.
pub(crate) fn signal_group(group: u32, signal: Signal) {
    let Some(group) = i32::try_from(group).ok().filter(|group| *group > 1).and_then(Pid::from_raw) else {
        return;
    };
    if let Err(cause) = kill_process_group(group, signal) {
        debug!(?group, ?signal, %cause, "no process was signalled");
    }
}

/// Starts a relay in a group of its own, so that it outlives the signals that end the program. Returns its input.
fn start_relay(program: &Path, output: &Path) -> io::Result<(tokio::process::Child, io::PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    let mut relay = tokio::process::Command::new(program);
    relay.arg(atoll_process::relay::ARGUMENT).env_clear().current_dir("/").process_group(0);
    Ok((relay.stdin(reader).stdout(outputs(output).0).stderr(Stdio::null()).spawn()?, writer))
}

/// Opens the output file for stdout and stderr. If that fails, output is dropped, so that the program can still start.
fn outputs(path: &Path) -> (Stdio, Stdio) {
    let open = || -> io::Result<(File, File)> {
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
        Ok((file.try_clone()?, file))
    };
    match open() {
        Ok((out, err)) => (out.into(), err.into()),
        Err(cause) => {
            warn!(path = %path.display(), %cause, "output is dropped: its file cannot be opened");
            (Stdio::null(), Stdio::null())
        }
    }
}

/// A process that may have kept running without the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedProcess {
    pub pid: u32,
    /// Identifies the process together with the pid, which the kernel can reuse.
    pub start_time: u64,
}
