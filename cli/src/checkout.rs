//! Asks git which files of a working copy belong to its project.

use crate::out;
use atoll_bundle::SourceRules;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Once;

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

/// Some of the committed files below a folder. None if git fails, as when it is not installed or distrusts the folder's owner.
fn tracked(folder: &Path, options: &[&str]) -> Vec<String> {
    static WARNING: Once = Once::new();
    let mut git = Command::new("git");
    git.args(["-c", "core.fsmonitor=false", "ls-files", "-z", "--cached"]).args(options);
    let cause = match git.current_dir(folder).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => {
            return String::from_utf8_lossy(&output.stdout)
                .split_terminator('\0')
                .map(str::to_owned)
                .collect();
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned(),
        Err(error) => error.to_string(),
    };
    WARNING.call_once(|| {
        out::note(&out::harmless(&format!(
            "warning: git can't list the committed files ({cause}), so all that .gitignore matches are left out: make \
             `git status` work here, or name those files in .atollignore, as in `!config.py`"
        )));
    });
    Vec::new()
}
