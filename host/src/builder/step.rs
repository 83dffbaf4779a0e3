//! Runs one step of a build, and says why it has failed.

use atoll_bundle::PackError;
use std::fmt;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};

/// Why a build has failed. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("{step} {}", how(*status))]
    Failed { step: String, status: ExitStatus },
    #[error("{step} can't be started: {source}")]
    Start { step: String, source: io::Error },
    #[error(
        "it needs {name} {range}, and {found}. Install that on the hosts (Debian: `apt install {packages}`), change `build.runtime`, or set `build.image`"
    )]
    Runtime { name: String, range: String, found: String, packages: &'static str },
    #[error("`{0}` is in `install_files`, but not in the source: create it, or check the ignore files")]
    InstallFile(String),
    #[error("it has made no folder `{0}`, which `static` names")]
    NoSite(String),
    #[error(transparent)]
    Syntax(#[from] super::lowering::UnsupportedSyntax),
    #[error("its result can't be packed: {0}")]
    Pack(#[from] PackError),
    #[error("the builder has failed: {0}")]
    Io(#[from] io::Error),
}

fn how(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exited with status {code}"),
        None => format!("was ended by signal {}", status.signal().unwrap_or_default()),
    }
}

/// Writes a heading into the build's output.
pub(super) fn announce(heading: fmt::Arguments<'_>) {
    let _nobody_reads = writeln!(io::stdout(), "==> {heading}").is_err();
}

/// Runs a command, whose output is the build's. `step` names it in errors.
pub(super) fn run(step: &str, command: &mut Command) -> Result<(), StepError> {
    match command.stdin(Stdio::null()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(StepError::Failed { step: step.to_owned(), status }),
        Err(source) => Err(StepError::Start { step: step.to_owned(), source }),
    }
}
