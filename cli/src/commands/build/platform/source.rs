//! Packs the source of a build.

use crate::commands::build::{ScratchFolder, fault, inputs};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_bundle::{PackedBundle, SourceRules, pack_source};
use atoll_manifest::{Build, Manifest};
use atoll_model::ServiceName;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the bundle, and the folder that has its generated Dockerfile.
pub(super) async fn pack(
    manifest: &Manifest,
    service: &ServiceName,
    build: &Build,
    is_pushed: bool,
) -> Outcome<(PackedBundle, ScratchFolder)> {
    let scratch = ScratchFolder::create()?;
    let (context, dockerfile) = inputs(manifest, service, build, &scratch)?;
    let resolved = |path: &Path| {
        path.canonicalize().map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
    };
    let (context, dockerfile) = (resolved(&context)?, dockerfile.as_deref().map(resolved).transpose()?);
    let mut rules = SourceRules { installs: build.install.is_some(), dockerfile, ..SourceRules::default() };
    let top = manifest.folder.clone();
    let packed = tokio::task::spawn_blocking(move || {
        if !is_pushed {
            let repository = context.ancestors().find(|folder| folder.join(".git").exists());
            let without_git = if context.starts_with(&top) { &top } else { &context };
            rules.git_root = Some(repository.unwrap_or(without_git).to_owned());
            rules.tracked = repository.map(|_| tracked_and_ignored(&context)).unwrap_or_default();
        }
        pack_source(&context, &rules)
    });
    let packed = packed.await.map_err(|error| Failure::failed(format!("cannot pack the source: {error}")))?;
    let packed = packed.map_err(|error| {
        Failure::usage(out::harmless(&fault(manifest, service, error.to_string()).to_string()))
    })?;
    if let Some(first) = packed.passed.first() {
        let rest = if packed.passed.len() > 1 {
            format!(" and {} more", packed.passed.len() - 1)
        } else {
            String::new()
        };
        let first = out::harmless(first);
        out::note(&format!(
            "{service}  left out {first}{rest}: sockets, pipes and links that leave the source are not uploaded"
        ));
    }
    Ok((packed, scratch))
}

/// The files below a folder that are committed although `.gitignore` matches them. None if git is not installed.
fn tracked_and_ignored(folder: &Path) -> Vec<String> {
    let mut git = Command::new("git");
    git.args(["-c", "core.fsmonitor=false", "ls-files", "-z", "--cached", "--ignored", "--exclude-standard"]);
    let listed =
        git.current_dir(folder).stdin(Stdio::null()).output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&listed).split_terminator('\0').map(str::to_owned).collect()
}
