//! The main process of a node under a service manager that ends the old process before it starts the next, as systemd
//! does. It does nothing but supervise the process that serves. Asked to stop, it ends at once; the other one goes on until
//! its successor serves. If this process is killed, the other one ends too, so that the node's folder is free.

use crate::supervised::{Outcome, SupervisedProcess};
use anyhow::{Context, bail};
use atoll_process::signals::{Hangups, Terminations};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use tokio::process::Command;
use tokio::runtime::Builder;

/// Runs `atoll node` in a process of its own until that ends or hands over.
pub fn run(config: &Path) -> anyhow::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start the runtime")?;
    runtime.block_on(supervise(config))
}

async fn supervise(config: &Path) -> anyhow::Result<()> {
    let (mut terminations, mut hangups) = (Terminations::listen()?, Hangups::listen()?);
    let program = std::env::current_exe().context("cannot find the atoll executable")?;
    let mut command = Command::new(program);
    // The watchdog expects signs of life from the process that serves.
    command.arg("node").arg("--config").arg(config).arg("--ends-with-parent").env_remove("WATCHDOG_PID");
    let mut node = SupervisedProcess::spawn(command).context("cannot start the node's process")?;
    let pid = node.process.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    let tell = |signal| {
        if let Some(pid) = pid {
            // It has not been waited for, so its pid can't have been reused.
            let _gone = kill_process(pid, signal);
        }
    };
    let mut was_asked = false;
    loop {
        tokio::select! {
            outcome = node.outcome() => return match outcome {
                Outcome::HandsOver if was_asked => Ok(()),
                // A failure, since not every service manager starts a program again that has succeeded.
                Outcome::HandsOver => bail!("the node asks to be started again, and serves until then"),
                Outcome::Ended(status) if status.success() => Ok(()),
                Outcome::Ended(status) => bail!("the node's process has failed: {status}"),
            },
            _signal = terminations.next() => {
                was_asked = true;
                tell(Signal::TERM);
            }
            () = hangups.next() => tell(Signal::HUP),
        }
    }
}
