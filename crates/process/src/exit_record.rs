//! A process that runs a job's program, and records its exit in a file.
//!
//! Only its parent learns how a process has ended, and a job outlives the host's process that has started it.

use crate::deferred_env::next_command;
use crate::files::write_atomic;
use nix::sys::signal::SigSet;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// `record-exit FILE -- COMMAND…`, as the first argument of `atoll` and `atoll-sidecar`.
pub const ARGUMENT: &str = "record-exit";

/// The end of a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitRecord {
    /// Its exit status.
    Status(u8),
    /// The signal that ended it.
    Signal(u8),
    /// The program that could not be run, and the number of that error.
    StartError(PathBuf, i32),
}

impl ExitRecord {
    /// Reads the file; `None` if the recorder was killed, or could not write it.
    #[must_use]
    pub fn read(file: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(file).ok()?).ok()
    }

    /// The status that a shell would report.
    const fn shell_status(&self) -> u8 {
        match self {
            Self::Status(status) => *status,
            Self::Signal(signal) => signal.saturating_add(128),
            Self::StartError(..) => 126,
        }
    }
}

/// If this process was started as a recorder, runs its command, and ends with that command's status.
#[must_use]
pub fn run_if_asked() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let [first, file, _, program, rest @ ..] = &arguments[..] else { return None };
    (first == ARGUMENT).then(|| {
        let record = run(program, rest);
        // On a full disk, a host that has not restarted still gets the status from this process.
        let _unwritten = serde_json::to_vec(&record).map(|text| write_atomic(file.as_ref(), &text, 0o600));
        record.shell_status().into()
    })
}

fn run(program: &OsString, arguments: &[OsString]) -> ExitRecord {
    let ended = next_command(program, arguments).spawn().and_then(|mut child| {
        // Signals go to the whole process group, and are meant for the program. It must not inherit this mask.
        let _unblocked = SigSet::all().thread_block();
        child.wait()
    });
    let byte = |number: Option<i32>| number.and_then(|number| u8::try_from(number).ok());
    match ended {
        Ok(ended) => match byte(ended.signal()) {
            Some(signal) => ExitRecord::Signal(signal),
            None => ExitRecord::Status(byte(ended.code()).unwrap_or(u8::MAX)),
        },
        Err(cause) => ExitRecord::StartError(program.into(), cause.raw_os_error().unwrap_or_default()),
    }
}
