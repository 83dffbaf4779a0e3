//! Pauses the programs that write to volumes, for a backup's snapshot (decision 129).
//!
//! Signals reach the processes of every runtime. A freezer would need a control group, which not every instance has.

use crate::family::ProcessFamily;
use atoll_process::Stat;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Resumes the processes, the last one first, if the host dies during a pause.
const WATCHDOG: &str = r#"trap '' HUP INT TERM; while read -r pid; do all="$pid $all"; done; for pid in $all; do kill -s CONT $pid; done"#;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The end of an instance's present or last pause. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct PauseEnd(Arc<Mutex<Option<Instant>>>);

impl PauseEnd {
    pub(crate) fn set(&self, time: Instant) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(time);
    }

    pub(crate) fn is_after(&self, time: Instant) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|end| end > time)
    }
}

/// The processes continue when this is dropped, or at its limit: its owner may be waiting for a slow disk.
#[derive(Debug)]
pub(crate) struct Pause {
    end: mpsc::Sender<()>,
    timer: Option<JoinHandle<()>>,
}

impl Pause {
    /// `on_end` gets its duration. Blocks.
    pub(crate) fn begin(
        families: &[ProcessFamily],
        limit: Duration,
        on_end: impl FnOnce(Duration) + Send + 'static,
    ) -> io::Result<Self> {
        let members = || BTreeSet::from_iter(families.iter().flat_map(ProcessFamily::members));
        let (processes, mut new) = (Arc::new(Mutex::new(Some(StoppedProcesses::new()?))), members());
        let (began, (end, ended), timed) = (Instant::now(), mpsc::channel(), Arc::clone(&processes));
        let timer = thread::Builder::new().name("pause".to_owned()).spawn(move || {
            let _is_overdue = ended.recv_timeout(limit).is_err();
            *timed.lock().unwrap_or_else(PoisonError::into_inner) = None;
            on_end(began.elapsed());
        })?;
        let (pause, mut seen) = (Self { end, timer: Some(timer) }, BTreeSet::new());
        // A process may fork until it has stopped.
        while !new.is_empty() {
            processes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .as_mut()
                .ok_or(io::ErrorKind::TimedOut)?
                .stop(&new, began + limit)?;
            seen.append(&mut new);
            new = &members() - &seen;
        }
        Ok(pause)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        let _has_ended = self.end.send(()).is_err();
        let _result = self.timer.take().map(JoinHandle::join);
    }
}

/// Parents stop before their children, and continue after them. A shell or `su` that saw its child stop would act on that.
struct StoppedProcesses {
    pids: Vec<Pid>,
    watchdog: Child,
}

impl StoppedProcesses {
    fn new() -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCHDOG]).env_clear().process_group(0);
        let watchdog = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { pids: Vec::new(), watchdog })
    }

    /// Leaves out those that somebody else has stopped.
    fn stop(&mut self, pids: &BTreeSet<u32>, deadline: Instant) -> io::Result<()> {
        let running = pids.iter().filter_map(|pid| Some((*pid, Stat::of(*pid).filter(is_running)?.parent)));
        let mut parents = BTreeMap::from_iter(running);
        while !parents.is_empty() {
            let is_eldest = |pid: &&u32| !parents.contains_key(&parents[*pid]);
            let generation = Vec::from_iter(parents.keys().filter(is_eldest).copied());
            for pid in &generation {
                parents.remove(pid);
                self.signal(*pid)?;
            }
            let with_children = BTreeSet::from_iter(parents.values());
            // One that waits for the disk or for `vfork` stops before it could notice anything.
            let may_notice = |pid: &u32| {
                with_children.contains(pid)
                    && Stat::of(*pid).is_some_and(|stat| is_running(&stat) && stat.state != 'D')
            };
            while generation.iter().any(may_notice) && Instant::now() <= deadline {
                thread::sleep(POLL_INTERVAL);
            }
            if Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }

    fn signal(&mut self, pid: u32) -> io::Result<()> {
        let Some((pid, input)) = Pid::from_raw(pid.cast_signed()).zip(self.watchdog.stdin.as_mut()) else {
            return Ok(());
        };
        input.write_all(format!("{}\n", pid.as_raw_nonzero()).as_bytes())?;
        self.pids.push(pid);
        match kill_process(pid, Signal::STOP) {
            Err(Errno::SRCH) => Ok(()),
            result => Ok(result?),
        }
    }
}

impl Drop for StoppedProcesses {
    fn drop(&mut self) {
        for pid in self.pids.iter().rev() {
            let _has_ended = kill_process(*pid, Signal::CONT).is_err();
        }
        let _has_ended = self.watchdog.kill().and_then(|()| self.watchdog.wait()).is_err();
    }
}

fn is_running(stat: &Stat) -> bool {
    !stat.ended && !matches!(stat.state, 'T' | 't')
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_testkit::{require, wait_until};
    use std::io::{BufRead, BufReader};

    const LONG: Duration = Duration::from_secs(60);
    /// Exits with 1 if it sees its child stop. The child ends with its input.
    const PARENT: &str = "import os\n\
        if os.fork() == 0: os.setsid(); print(flush=True); os.read(0, 1)\n\
        else: exit(os.WIFSTOPPED(os.waitpid(-1, os.WUNTRACED)[1]))";

    fn start() -> (Child, ProcessFamily) {
        let mut command = Command::new("python3");
        command.args(["-c", PARENT]).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut parent = command.spawn().unwrap();
        BufReader::new(parent.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        let family = ProcessFamily::unmarked(parent.id());
        (parent, family)
    }

    fn wait_for_running(family: &ProcessFamily, count: usize) {
        let running = || family.members().into_iter().filter_map(Stat::of).filter(is_running).count();
        wait_until("so many of its processes run", LONG, || running() == count);
    }

    #[test]
    fn a_parent_does_not_notice_the_pause_of_its_child() {
        require!("python");
        let (mut parent, family) = start();
        for _ in 0..10 {
            let _pause = Pause::begin(std::slice::from_ref(&family), LONG, drop).unwrap();
            wait_for_running(&family, 0);
        }
        assert!(parent.wait().unwrap().success());
    }

    #[test]
    fn a_pause_ends_at_its_limit_and_with_the_host() {
        require!("python");
        let (mut parent, family) = start();
        let (sender, ended) = mpsc::channel();
        let on_end = move |duration| sender.send(duration).unwrap();
        let _pause = Pause::begin(std::slice::from_ref(&family), Duration::from_secs(5), on_end).unwrap();
        ended.recv_timeout(LONG).unwrap();
        wait_for_running(&family, 2);

        let mut processes = StoppedProcesses::new().unwrap();
        processes.stop(&family.members(), Instant::now() + LONG).unwrap();
        wait_for_running(&family, 0);
        processes.watchdog.stdin = None;
        wait_for_running(&family, 2);
        assert!(parent.wait().unwrap().success());
    }
}
