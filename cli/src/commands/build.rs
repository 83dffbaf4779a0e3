//! Builds the services with `build`. This file uses the container engine of this machine, and [`platform`] a host.

pub(super) mod platform;

use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_bundle::{PackedBundle, pack};
use atoll_manifest::{Build, Manifest, ManifestError};
use atoll_model::build::has_bind_mount;
use atoll_model::container::ImageHealthcheck;
use atoll_model::files::Files;
use atoll_model::{Check, ServiceName};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The programs that build, in the order in which to look for them.
const ENGINES: [&str; 2] = ["podman", "docker"];
/// Names of the file that says how an image is built.
const NAMES: [&str; 2] = ["Dockerfile", "Containerfile"];

/// A built image, as an OCI layout.
#[derive(Debug)]
pub(super) struct BuiltImage {
    pub packed: PackedBundle,
    pub folder: ScratchFolder,
    /// Its `HEALTHCHECK`, which podman does not read from a layout.
    pub healthcheck: Option<Check>,
}

/// The folder that has the image. It is removed with this value.
#[derive(Debug)]
pub(super) struct ScratchFolder(PathBuf);

impl ScratchFolder {
    fn create() -> Outcome<Self> {
        let folder = std::env::temp_dir().join(format!("atoll-build-{:016x}", rand::random::<u64>()));
        atoll_os::files::private_dir(&folder)
            .map_err(|error| failure::io(format!("cannot create {}", folder.display()), &error))?;
        Ok(Self(folder))
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        // What stays is in the machine's folder for temporary files.
        let _left = std::fs::remove_dir_all(&self.0);
    }
}

/// Builds the image of a service and packs it. Blocks; the engine's output goes to standard error.
pub(super) fn build(manifest: &Manifest, service: &ServiceName, build: &Build) -> Outcome<BuiltImage> {
    let wrong = |what: String| Failure::usage(out::harmless(&fault(manifest, service, what).to_string()));
    let folder = ScratchFolder::create()?;
    let (context, file) = inputs(manifest, service, build, &folder)?;
    let file =
        file.ok_or_else(|| wrong("only images can be built on this machine: add `image`".to_owned()))?;
    if let Some(name) = build.secrets.keys().find(|name| std::env::var_os(name).is_none()) {
        return Err(wrong(format!(
            "a build on this machine can't read the platform's secrets: set the variable {name}"
        )));
    }
    let (id_file, layout) = (folder.0.join("id"), folder.0.join("image"));
    out::note(&format!("{service}  building {}", out::harmless(&file.display().to_string())));
    let engine = ENGINES.into_iter().find(|engine| is_there(engine)).ok_or_else(|| {
        Failure::failed(format!(
            "service {service} has `build`, and neither podman nor docker is installed here"
        ))
        .fix("install podman, or build the image elsewhere and name it with `image`")
    })?;
    let mut arguments = arguments(build, &id_file, &file, &context);
    // Podman's cache also misses a changed argument, in every step but `RUN`.
    let is_cached_wrongly = |text: &str| {
        let mut keywords = text.lines().filter_map(|line| line.split_whitespace().next());
        has_bind_mount(text) || keywords.any(|keyword| keyword.eq_ignore_ascii_case("ARG"))
    };
    if engine == "podman"
        && std::fs::read(&file).is_ok_and(|bytes| is_cached_wrongly(&String::from_utf8_lossy(&bytes)))
    {
        arguments.insert(1, "--no-cache".into());
    }
    run(engine, service, &arguments.iter().map(OsString::as_os_str).collect::<Vec<_>>())?;
    let id = std::fs::read_to_string(&id_file)
        .map_err(|error| failure::io(format!("{engine} has not said which image it built"), &error))?;
    let healthcheck = healthcheck(engine, id.trim())?;
    save(engine, service, id.trim(), &layout)?;
    let everything = Files { listed: "./".parse().into_iter().collect(), ..Files::default() };
    let packed = pack(&layout, &everything, &mut |_| {});
    let packed = packed.map_err(|error| wrong(format!("its image can't be packed: {error}")))?;
    Ok(BuiltImage { packed, folder, healthcheck })
}

fn healthcheck(engine: &str, id: &str) -> Outcome<Option<Check>> {
    let output = Command::new(engine).args(["image", "inspect", id]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure::io(format!("cannot run {engine}"), &error))?;
    let facts: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|error| {
        Failure::failed(format!("{engine} does not describe the image that it built: {error}"))
    })?;
    let places = [&facts[0]["Config"]["Healthcheck"], &facts[0]["Healthcheck"]];
    Ok(places
        .into_iter()
        .find_map(|place| serde_json::from_value::<ImageHealthcheck>(place.clone()).ok()?.check()))
}

/// An error at the service's `build`.
fn fault(manifest: &Manifest, service: &ServiceName, what: String) -> ManifestError {
    ManifestError { key: format!("service.{service}.build"), ..manifest.run_error(service, what) }
}

/// Finds the context, and the Dockerfile of an image. One that is generated is written into `scratch`.
fn inputs(
    manifest: &Manifest,
    service: &ServiceName,
    build: &Build,
    scratch: &ScratchFolder,
) -> Outcome<(PathBuf, Option<PathBuf>)> {
    let wrong = |what: String| Failure::usage(out::harmless(&fault(manifest, service, what).to_string()));
    if !build.has_commands() {
        return locate(&manifest.folder, build).map(|(context, file)| (context, Some(file))).map_err(wrong);
    }
    let (context, file) = (manifest.folder.join(&build.context), scratch.0.join("Dockerfile"));
    if !context.is_dir() {
        return Err(wrong(format!("the context `{}` is no folder", build.context)));
    }
    let Some(text) = build.dockerfile() else { return Ok((context, None)) };
    let site_stage = manifest.sites.get(service).map(|folder| Build::site_stage(folder));
    std::fs::write(&file, text + &site_stage.unwrap_or_default())
        .map_err(|error| failure::io(format!("cannot write {}", file.display()), &error))?;
    Ok((context, Some(file)))
}

/// Finds the context and the Dockerfile.
fn locate(folder: &Path, build: &Build) -> Result<(PathBuf, PathBuf), String> {
    let (shown, path) = (&build.context, folder.join(&build.context));
    match &build.dockerfile {
        None if path.is_file() => Ok((path.parent().unwrap_or(folder).to_owned(), path)),
        None => {
            let file = NAMES.into_iter().map(|name| path.join(name)).find(|file| file.is_file());
            Ok((path, file.ok_or_else(|| format!("`{shown}` is no Dockerfile, and no folder that has one"))?))
        }
        Some(_) if !path.is_dir() => Err(format!("the context `{shown}` is no folder")),
        Some(name) if path.join(name).is_file() => Ok((path.clone(), path.join(name))),
        Some(name) => {
            Err(format!("there is no file `{name}`; `dockerfile` is relative to the context `{shown}`"))
        }
    }
}

/// The arguments of `podman` or `docker`.
fn arguments(build: &Build, id_file: &Path, file: &Path, context: &Path) -> Vec<OsString> {
    let mut all: Vec<OsString> =
        vec!["build".into(), "--iidfile".into(), id_file.into(), "--file".into(), file.into()];
    all.extend(build.args.iter().map(|(name, value)| format!("--build-arg={name}={value}").into()));
    all.extend(build.target.iter().map(|stage| format!("--target={stage}").into()));
    all.extend(build.secrets.keys().map(|name| format!("--secret=id={name},env={name}").into()));
    all.push(context.into());
    all
}

/// Writes the image as an OCI layout.
fn save(engine: &str, service: &ServiceName, id: &str, layout: &Path) -> Outcome {
    let [save, output, id] = ["save", "--output", id].map(OsStr::new);
    if engine == "podman" {
        let format = ["--quiet", "--format", "oci-dir"].map(OsStr::new);
        let [quiet, format, oci] = format;
        return run(engine, service, &[save, quiet, format, oci, output, layout.as_ref(), id]);
    }
    // Docker writes an archive.
    let archive = layout.with_extension("tar");
    run(engine, service, &[save, output, archive.as_ref(), id])?;
    std::fs::create_dir(layout)
        .map_err(|error| failure::io(format!("cannot create {}", layout.display()), &error))?;
    let [extract, into, only] = ["-xf", "-C", "oci-layout"].map(OsStr::new);
    let parts = ["index.json", "blobs"].map(OsStr::new);
    run("tar", service, &[extract, archive.as_ref(), into, layout.as_ref(), only, parts[0], parts[1]])
        .map_err(|failure| {
            failure.fix("use podman, or Docker 25 or later, whose archives are OCI layouts")
        })?;
    // It would be packed twice otherwise, and takes as much room as the image.
    std::fs::remove_file(&archive)
        .map_err(|error| failure::io(format!("cannot remove {}", archive.display()), &error))
}

fn is_there(engine: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .any(|folder| folder.join(engine).with_extension(std::env::consts::EXE_EXTENSION).is_file())
}

/// Runs a program whose output is for people.
fn run(program: &str, service: &ServiceName, arguments: &[&OsStr]) -> Outcome {
    let cannot = |error: &std::io::Error| failure::io(format!("cannot run {program}"), error);
    let mut command = Command::new(program);
    // Podman's default format has no `HEALTHCHECK` and no `SHELL`.
    command.env("BUILDAH_FORMAT", "docker");
    // Docker would add a description of the build to the image, as a second one.
    command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
    let status = command.args(arguments).stdin(Stdio::null()).stdout(std::io::stderr()).status();
    match status.map_err(|error| cannot(&error))? {
        status if status.success() => Ok(()),
        status => {
            Err(Failure::failed(format!("the image of service {service} can't be built: {program} {status}"))
                .fix("its output above says why; nothing was deployed"))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_file_or_its_folder_can_be_named() {
        let folder = tempfile::tempdir().unwrap();
        let located = |context: &str, dockerfile: Option<&str>| {
            let (context, dockerfile) = (context.to_owned(), dockerfile.map(str::to_owned));
            locate(folder.path(), &Build { context, dockerfile, ..Build::default() })
        };
        assert!(located(".", None).unwrap_err().contains("no folder that has one"));
        let (api, file) = (folder.path().join("api"), folder.path().join("api/Containerfile"));
        std::fs::create_dir(&api).unwrap();
        std::fs::write(&file, "FROM scratch").unwrap();
        assert_eq!(located("api", None), Ok((api.clone(), file.clone())));
        assert_eq!(located("api/Containerfile", None), Ok((api, file.clone())));
        assert_eq!(located(".", Some("api/Containerfile")), Ok((folder.path().to_owned(), file)));
        assert!(located("api", Some("api/Containerfile")).unwrap_err().contains("relative to the context"));
        assert!(located("none", Some("File")).unwrap_err().contains("no folder"));
    }
}
