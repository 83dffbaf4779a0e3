//! Runs the steps of a build, and says why one has failed.

use atoll_bundle::{PackError, PackedBundle, pack_filtered, remove_tree};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::SystemTime;

/// Why a build has failed. The messages are for the app's developer.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("{step} {}", how(*status))]
    Failed { step: String, status: ExitStatus },
    #[error("{step} can't be started: {source}")]
    Start { step: String, source: io::Error },
    #[error(
        "it needs {name} {range}, and {found}; {cause}. Change `build.runtime`, or install it on the hosts (Debian's own \
         version: `apt install {packages}`)"
    )]
    Runtime { name: &'static str, range: String, found: String, cause: String, packages: &'static str },
    #[error("{packages} can't be provided: {source}")]
    Packages { packages: String, source: Box<dyn std::error::Error + Send + Sync> },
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

/// Copies a folder's content over that of another one, with times and links.
pub(super) fn copy(from: &Path, into: &Path) -> Result<(), StepError> {
    let mut command = Command::new("cp");
    command.args(["-a", "--reflink=auto", "--remove-destination", "--"]).arg(from.join(".")).arg(into);
    run("copying files", &mut command)
}

/// Makes a cached folder the last that [`remove_oldest`] takes.
pub(super) fn mark_used(folder: &Path) -> io::Result<()> {
    File::open(folder)?.set_modified(SystemTime::now())
}

pub(super) fn remove_oldest(folder: &Path, kept: usize) -> io::Result<()> {
    let used = |entry: io::Result<fs::DirEntry>| {
        entry.and_then(|entry| Ok((entry.metadata()?.modified()?, entry.path())))
    };
    let mut all = fs::read_dir(folder)?.map(used).collect::<io::Result<Vec<_>>>()?;
    all.sort_unstable();
    all.iter().rev().skip(kept).try_for_each(|(_, path)| remove_tree(path))
}

/// Packs only the site's folder, under its path.
pub(super) fn pack_site(work: &Path, folder: &str) -> Result<PackedBundle, StepError> {
    if !work.join(folder).is_dir() {
        return Err(StepError::NoSite(folder.to_owned()));
    }
    let mut belongs = |path: &str, facts: &fs::Metadata| {
        let is_hidden = path.starts_with('.') && !path.starts_with(".well-known");
        Ok(match folder {
            "." => !is_hidden && !path.ends_with("node_modules"),
            _ => {
                Path::new(path).starts_with(folder) || (facts.is_dir() && Path::new(folder).starts_with(path))
            }
        })
    };
    Ok(pack_filtered(work, &mut belongs)?)
}
