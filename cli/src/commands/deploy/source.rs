//! Asks git which commit is deployed. Without git or a repository, a deploy names none.

use atoll_api_types::deploys::DeploySource;
use std::path::Path;
use std::process::Command;

/// The commit that is checked out in the manifest's folder.
pub(super) fn of_checkout(manifest: &Path) -> Option<DeploySource> {
    let folder = std::path::absolute(manifest).ok()?.parent()?.to_owned();
    // A repository further up, as of a home folder, may have none of the app's files.
    git(&folder, &["ls-tree", "--name-only", "HEAD"]).filter(|files| !files.is_empty())?;
    let mut source = of_commit(&folder, "HEAD")?;
    if !git(&folder, &["status", "--porcelain", "--untracked-files=no", "."])?.is_empty() {
        source.commit += "-dirty";
    }
    Some(source)
}

pub(in crate::commands) fn of_commit(folder: &Path, commit: &str) -> Option<DeploySource> {
    let shown = git(
        folder,
        &["log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H%n%an%n%s", commit, "--"],
    )?;
    let mut lines = shown.lines().map(str::to_owned);
    Some(DeploySource {
        commit: lines.next()?,
        author: lines.next()?,
        message: lines.next().unwrap_or_default(),
    })
}

fn git(folder: &Path, words: &[&str]) -> Option<String> {
    let output =
        Command::new("git").current_dir(folder).arg("--no-optional-locks").args(words).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
