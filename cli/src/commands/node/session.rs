//! `atoll session`: hosts start commands with it that get a terminal.

use crate::failure::{self, Failure, Outcome};
use atoll_process::deferred_env::next_command;
use rustix::process::{ioctl_tiocsctty, setsid};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

/// Begins a session, which the terminal on stdin controls, and becomes the command. Returns only if that fails.
pub(super) fn run(command: &[OsString]) -> Outcome<ExitCode> {
    let began = setsid().and_then(|_| ioctl_tiocsctty(std::io::stdin()));
    began.map_err(|error| failure::io("cannot control the terminal", &error.into()))?;
    let (program, arguments) = command.split_first().ok_or_else(|| Failure::usage("which command?"))?;
    let error = next_command(program, arguments).exec();
    Err(failure::io(format!("cannot start {}", program.display()), &error))
}
