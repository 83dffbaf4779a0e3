//! Packs the source of a build.

use crate::checkout;
use crate::commands::build::{ScratchFolder, fault, inputs};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_bundle::{PackedBundle, SourceRules, pack_source};
use atoll_manifest::{Build, Manifest};
use atoll_model::ServiceName;
use atoll_model::build::SOURCE_FOLDER;
use std::path::Path;

/// Returns the bundle, and the folder that has its generated Dockerfile.
pub(super) async fn pack(
    manifest: &Manifest,
    service: &ServiceName,
    build: &Build,
    is_pushed: bool,
) -> Outcome<(PackedBundle, ScratchFolder)> {
    let scratch = ScratchFolder::create()?;
    if build.omits_source {
        return Ok((pack_placeholder(&scratch.0)?, scratch));
    }
    let (context, dockerfile) = inputs(manifest, service, build, &scratch)?;
    let resolved = |path: &Path| {
        path.canonicalize().map_err(|error| failure::io(format!("cannot read {}", path.display()), &error))
    };
    let (context, dockerfile) = (resolved(&context)?, dockerfile.as_deref().map(resolved).transpose()?);
    let (top, installs, takes_dotenv) =
        (manifest.folder.clone(), build.install.is_some(), manifest.version > 1);
    // A Dockerfile may copy the manifest, and Docker's context has it.
    let own_file =
        Path::new(&manifest.file).file_name().filter(|_| manifest.version > 1 && build.has_commands());
    let own_file = own_file.map(|name| manifest.folder.join(name));
    let has_dotenv = context.join(".env").is_file();
    let packed = tokio::task::spawn_blocking(move || {
        let of_git = if is_pushed { SourceRules::default() } else { checkout::rules(&top, &context) };
        pack_source(
            &context,
            &SourceRules { takes_dotenv, installs, dockerfile, manifest: own_file, ..of_git },
        )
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
    let dotenv = format!("{SOURCE_FOLDER}/.env");
    if has_dotenv && packed.list.entries().iter().all(|entry| entry.path() != dotenv) {
        out::note(&format!(
            "{service}  left out .env: give a build its variables in `build.args`, or upload the file with `!.env` in .atollignore"
        ));
    }
    Ok((packed, scratch))
}

/// A bundle can't be empty. This one never changes, so a change of the app's files does not restart the service.
fn pack_placeholder(folder: &Path) -> Outcome<PackedBundle> {
    std::fs::write(folder.join("README"), "This service has none of the app's files.\n")
        .map_err(|error| failure::io(format!("cannot write to {}", folder.display()), &error))?;
    pack_source(folder, &SourceRules::default())
        .map_err(|error| Failure::failed(format!("cannot pack the source: {error}")))
}
