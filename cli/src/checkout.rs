//! Asks git which files of a working copy belong to its project.

use atoll_bundle::SourceRules;
use std::path::Path;
use std::process::{Command, Stdio};

/// The rules for a `context` of the manifest in `top`. Without a repository, `.gitignore` files still apply. Blocks.
pub(crate) fn rules(top: &Path, context: &Path) -> SourceRules {
    let repository = context.ancestors().find(|folder| folder.join(".git").exists());
    let without_git = if context.starts_with(top) { top } else { context };
    let selections =
        repository.map(|_| [["--ignored", "--exclude-standard"], ["--ignored", "--exclude=.env"]]);
    SourceRules {
        git_root: Some(repository.unwrap_or(without_git).to_owned()),
        tracked: selections.iter().flatten().flat_map(|options| tracked(context, options)).collect(),
        ..SourceRules::default()
    }
}

/// Some of the committed files below a folder. None if git is not installed.
fn tracked(folder: &Path, options: &[&str]) -> Vec<String> {
    let mut git = Command::new("git");
    git.args(["-c", "core.fsmonitor=false", "ls-files", "-z", "--cached"]).args(options);
    let listed =
        git.current_dir(folder).stdin(Stdio::null()).output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&listed).split_terminator('\0').map(str::to_owned).collect()
}
