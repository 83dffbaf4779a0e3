//! Packs the source of a build.

use crate::checkout;
use crate::commands::build::{ScratchFolder, fault, inputs};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_bundle::{PackedBundle, SourceRules, pack_source};
use atoll_manifest::{Build, Manifest};
use atoll_model::ServiceName;
use atoll_model::build::BuildRecipe;
use std::path::{Component, Path};

/// Maximum files that a warning names.
const NAMED_MAX: usize = 8;
/// Maximum links that a build makes again: its command has a limited length.
const LINKS_MAX: usize = 16;

/// Returns the bundle, its recipe, and the folder that has its generated Dockerfile.
pub(super) async fn pack(
    manifest: &Manifest,
    service: &ServiceName,
    build: &Build,
    is_pushed: bool,
) -> Outcome<(PackedBundle, BuildRecipe, ScratchFolder)> {
    let mut recipe = BuildRecipe { site: manifest.sites.get(service).cloned(), ..build.recipe() };
    let scratch = ScratchFolder::create()?;
    if build.omits_source {
        return Ok((pack_placeholder(&scratch.0)?, recipe, scratch));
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
    // COMPAT(3a0bc0ae): with `manifest = 1`, git's rules also apply to a Dockerfile.
    let takes_ignored = manifest.version > 1 && !build.has_commands() && recipe.site.is_none();
    let folder = context.clone();
    let packed = tokio::task::spawn_blocking(move || {
        let of_git = if is_pushed { SourceRules::default() } else { checkout::rules(&top, &context) };
        pack_source(
            &context,
            &SourceRules { takes_dotenv, takes_ignored, installs, dockerfile, manifest: own_file, ..of_git },
        )
    });
    let packed = packed.await.map_err(|error| Failure::failed(format!("cannot pack the source: {error}")))?;
    let (packed, notable) = packed.map_err(|error| {
        Failure::usage(out::harmless(&fault(manifest, service, error.to_string()).to_string()))
    })?;
    let can_relink = build.has_commands() && build.image.is_none() && recipe.site.is_none();
    let (mut steps, mut omitted) = (Vec::new(), Vec::new());
    for path in &packed.passed {
        match relink_step(&folder, path).filter(|_| can_relink && steps.len() < LINKS_MAX) {
            Some(step) => steps.push(step),
            None => omitted.push(path.as_str()),
        }
    }
    if !steps.is_empty() {
        // The command may change its folder.
        let own = recipe.command.iter().map(|command| format!("(\n{command}\n)"));
        recipe.command = Some(Vec::from_iter(own.chain(steps)).join("\n"));
    }
    let note = |verb: &str, paths: &[&str], why: &str| {
        let Some(names) = paths.chunks(NAMED_MAX).next() else { return };
        let more = paths.len() - names.len();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        out::note(&out::harmless(&format!("{service}  {verb} {}{more}: {why}", names.join(", "))));
    };
    note(
        "left out",
        &omitted,
        "sockets, pipes and links to files that are not uploaded. If the app needs such a link, let its build make it",
    );
    let ignored = Vec::from_iter(notable.ignored.iter().map(String::as_str));
    if takes_ignored {
        let why =
            "git ignores these, but Docker does not. Add those that the image must not have to .dockerignore";
        note("uploads", &ignored, why);
    } else if !build.has_commands() {
        let why = "git ignores these, although Docker would copy them. Add `!PATH` to .atollignore for each that the image needs";
        note("left out", &ignored, why);
    }
    let why = "give a build its variables in `build.args`, or upload the file with `!.env` in .atollignore";
    note("left out", &Vec::from_iter(notable.dotenv_files.iter().map(String::as_str)), why);
    Ok((packed, recipe, scratch))
}

/// The shell line that makes a link of the source again, if the build has made its target. A bundle has no dangling links.
fn relink_step(context: &Path, path: &str) -> Option<String> {
    let target = std::fs::read_link(context.join(path)).ok()?;
    let folder = Path::new(path).parent()?;
    let end = folder.join(&target);
    end.components().try_fold(0_usize, |depth, part| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    })?;
    let quoted = |text: &Path| Some(format!("'{}'", text.to_str()?.replace('\'', r"'\''")));
    let [path, target, end, folder] = [Path::new(path), &target, &end, folder].map(quoted);
    let (path, target, end, folder) = (path?, target?, end?, folder?);
    Some(format!(
        "mkdir -p ./{folder}; if [ -e ./{path} ]; then :; elif [ -e ./{end} ]; then ln -sf -- {target} ./{path}; \
         else echo warning: the link {path} is left out, because the build has not made {target}; fi"
    ))
}

/// A bundle can't be empty. This one never changes, so a change of the app's files does not restart the service.
fn pack_placeholder(folder: &Path) -> Outcome<PackedBundle> {
    std::fs::write(folder.join("README"), "This service has none of the app's files.\n")
        .map_err(|error| failure::io(format!("cannot write to {}", folder.display()), &error))?;
    pack_source(folder, &SourceRules::default())
        .map(|(packed, _)| packed)
        .map_err(|error| Failure::failed(format!("cannot pack the source: {error}")))
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::fs;

    #[test]
    fn a_link_returns_once_the_build_has_made_its_target() {
        let [source, work] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(source.path().join("it's")).unwrap();
        fs::write(work.path().join("$built"), "text").unwrap();
        for (name, target) in
            [("made", "../$built"), ("absent", "../other"), ("up", "../../a"), ("root", "/a")]
        {
            std::os::unix::fs::symlink(target, source.path().join("it's").join(name)).unwrap();
        }
        let step = |name| relink_step(source.path(), &format!("it's/{name}"));
        assert_eq!((step("up"), step("root")), (None, None));
        let script = [step("made").unwrap(), step("absent").unwrap()].join("\n");
        let output =
            std::process::Command::new("sh").args(["-ec", &script]).current_dir(&work).output().unwrap();
        assert_eq!(fs::read_to_string(work.path().join("it's/made")).unwrap(), "text");
        assert!(String::from_utf8(output.stdout).unwrap().contains("it's/absent is left out"));
    }
}
