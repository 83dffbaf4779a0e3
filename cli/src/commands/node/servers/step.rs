//! One change of this machine. A dry run shows the steps, and a real one takes them.

use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_process::files::write_atomic;
use std::fmt;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const LINES_SHOWN: usize = 12;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Folder {
        path: PathBuf,
        mode: u32,
    },
    Write {
        path: PathBuf,
        bytes: Vec<u8>,
        mode: u32,
    },
    Move {
        from: PathBuf,
        to: PathBuf,
    },
    /// A file, or a folder with all in it.
    Remove(PathBuf),
    Run(Vec<String>),
    /// A command without which the node works too.
    Try(Vec<String>),
}

impl Step {
    pub(super) fn write(path: impl Into<PathBuf>, bytes: impl Into<Vec<u8>>, mode: u32) -> Self {
        Self::Write { path: path.into(), bytes: bytes.into(), mode }
    }

    /// `command` has no argument with a space in it.
    pub(super) fn run(command: &str) -> Self {
        Self::Run(command.split(' ').map(str::to_owned).collect())
    }

    pub(super) fn attempt(command: &str) -> Self {
        Self::Try(command.split(' ').map(str::to_owned).collect())
    }

    /// Whether the machine is already as the step would leave it.
    pub(super) fn is_done(&self) -> bool {
        match self {
            Self::Folder { path, .. } => path.is_dir(),
            Self::Write { path, bytes, .. } => std::fs::read(path).is_ok_and(|found| found == *bytes),
            Self::Move { from: path, .. } | Self::Remove(path) => path.symlink_metadata().is_err(),
            Self::Run(_) | Self::Try(_) => false,
        }
    }

    fn take(&self) -> Outcome {
        let folder = |path: &Path, mode| std::fs::DirBuilder::new().recursive(true).mode(mode).create(path);
        let above = |path: &Path| path.parent().map_or(Ok(()), |parent| folder(parent, 0o755));
        let done: io::Result<()> = match self {
            Self::Folder { path, mode } => above(path).and_then(|()| folder(path, *mode)),
            Self::Write { path, bytes, mode } => above(path).and_then(|()| write_atomic(path, bytes, *mode)),
            Self::Move { from, to } => above(to).and_then(|()| std::fs::rename(from, to)),
            Self::Remove(path) if path.is_dir() => std::fs::remove_dir_all(path),
            Self::Remove(path) => std::fs::remove_file(path),
            Self::Run(command) => return output(command).map(drop),
            Self::Try(command) => {
                if let Err(failure) = output(command) {
                    let reason = failure.details.last().map(|line| format!(": {}", out::harmless(line)));
                    out::note(&format!("    note: {}{}", failure.what, reason.unwrap_or_default()));
                }
                Ok(())
            }
        };
        done.map_err(|error| failure::io(format!("cannot {self}"), &error))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder { path, .. } => write!(f, "create {}", path.display()),
            Self::Write { path, .. } => write!(f, "write {}", path.display()),
            Self::Move { from, to } => write!(f, "move {} to {}", from.display(), to.display()),
            Self::Remove(path) => write!(f, "remove {}", path.display()),
            Self::Run(command) | Self::Try(command) => write!(f, "run {}", command.join(" ")),
        }
    }
}

/// Takes steps, or only names them, and remembers which.
#[derive(Debug)]
pub(super) struct Journal {
    pub is_dry_run: bool,
    pub steps: Vec<String>,
}

impl Journal {
    pub(super) const fn new(is_dry_run: bool) -> Self {
        Self { is_dry_run, steps: Vec::new() }
    }

    pub(super) fn take(&mut self, steps: impl IntoIterator<Item = Step>) -> Outcome {
        for step in steps.into_iter().filter(|step| !step.is_done()) {
            out::note(&format!("  {}{step}", if self.is_dry_run { "would " } else { "" }));
            self.steps.push(step.to_string());
            if !self.is_dry_run {
                step.take()?;
            }
        }
        Ok(())
    }
}

/// Runs a program, and returns what it has written.
pub(super) fn output(command: &[impl AsRef<str>]) -> Outcome<String> {
    let words: Vec<&str> = command.iter().map(AsRef::as_ref).collect();
    let mut program = Command::new(words[0]);
    program
        .args(&words[1..])
        .env("DEBIAN_FRONTEND", "noninteractive")
        .env("LC_ALL", "C")
        .stdin(Stdio::null());
    let ended = program.output().map_err(|error| failure::io(format!("cannot run {}", words[0]), &error))?;
    if ended.status.success() {
        return Ok(String::from_utf8_lossy(&ended.stdout).into_owned());
    }
    Err(Failure::failed(format!("`{}` has failed", words.join(" "))).details(last_lines(&ended.stderr)))
}

pub(super) fn last_lines(bytes: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    lines[lines.len().saturating_sub(LINES_SHOWN)..].iter().map(|line| (*line).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_taken_once_and_never_in_a_dry_run() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("etc/file");
        let taken = |is_dry_run| {
            let mut journal = Journal::new(is_dry_run);
            journal
                .take([Step::write(&path, "text", 0o600), Step::Remove(folder.path().join("none"))])
                .unwrap();
            (journal.steps.len(), path.exists())
        };
        assert_eq!([taken(true), taken(false), taken(false)], [(1, false), (1, true), (0, true)]);
    }
}
