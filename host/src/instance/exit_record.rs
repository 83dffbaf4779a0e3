//! The exit of a job or of a program with a restart policy, which a recorder keeps for a host that restarts meanwhile.

use super::Instance;
use crate::program::{launched, start_fault};
use crate::supervisor::Exit;
use atoll_process::exit_record::{ARGUMENT, ExitRecord};
use atoll_wire::record::exit::StartFailure;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The record, in the instance's folder.
const FILE: &str = "exit.json";

/// Starts a command below a recorder.
pub(super) struct ExitRecorder {
    program: PathBuf,
    file: String,
}

impl ExitRecorder {
    pub(super) fn wrap(&self, command: &Command) -> Command {
        launched(command, &self.program, &[ARGUMENT, &self.file])
    }
}

impl Instance {
    /// `None` if nothing depends on the exit status. A build writes its result by itself.
    pub(super) fn exit_recorder(&self) -> Option<ExitRecorder> {
        let needs_status = self.saved.is_job || !self.saved.spec.restart.is_always();
        (needs_status && self.saved.build.is_none()).then(|| ExitRecorder {
            program: self.context.runtime.helper_program.clone(),
            file: self.folder.join(FILE).display().to_string(),
        })
    }

    /// Removes the record of the previous start, which would pass for that of the next.
    pub(super) async fn clear_exit_record(&mut self) -> io::Result<()> {
        if self.saved.spec.restart.is_always() {
            return Ok(());
        }
        match tokio::fs::remove_file(self.folder.join(FILE)).await {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// Corrects an exit by the record in the instance's folder, if there is one. Blocks.
pub(super) fn as_recorded(folder: &Path, exit: Exit) -> Exit {
    match ExitRecord::read(&folder.join(FILE)) {
        None => exit,
        Some(ExitRecord::Status(status)) => Exit { status: status.into(), signal: 0, ..exit },
        Some(ExitRecord::Signal(signal)) => Exit { status: -1, signal: signal.into(), ..exit },
        Some(ExitRecord::StartError(program, number)) => {
            let start_error = start_fault(&program, &io::Error::from_raw_os_error(number));
            Exit { status: -1, signal: 0, start_error, start_failure: StartFailure::Program.into(), ..exit }
        }
    }
}
