//! Packs the `files` of a manifest, and uploads what control doesn't have.

mod filters;
mod mounts;
mod site;

use super::build::platform::{BuildOptions, PlatformBuilds, build_all};
use super::build::{ScratchFolder, build};
use super::bundles::{self, saying};
use crate::api::Api;
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use crate::program::{program_digest, program_fault, start_fault};
use atoll_bundle::{Digest, Entry, PackError, PackedBundle, pack};
use atoll_manifest::{Build, Manifest, ManifestError, variables_of};
use atoll_model::app::CompiledApp;
use atoll_model::files::Files;
use atoll_model::size::format_size;
use atoll_model::{Bundle, Check, ServiceName, ServiceSpec};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Builds the app's services and uploads their files. Returns the app with the names of their bundles. A dry run
/// uploads nothing, and builds only on this machine.
pub(super) async fn upload(api: &Api, manifest: &Manifest, options: BuildOptions) -> Outcome<CompiledApp> {
    let modules = filters::bundles(manifest)?;
    let mut packed = pack_files(manifest, options.is_pushed).await?;
    packed.built = build_all(api, manifest, options).await?;
    add_results(api, manifest, &mut packed, options.dry_run).await?;
    let packed = pack_containers(manifest, packed).await?;
    let mut sent: Vec<Digest> = Vec::new();
    for (service, packed) in packed.all.iter().filter(|_| !options.dry_run) {
        let digest = packed.list.digest();
        if !sent.contains(&digest) {
            out::note(&format!("{service}  {}", bundles::upload(api, packed).await?));
            sent.push(digest);
        }
    }
    for (path, module) in modules.iter().filter(|_| !options.dry_run) {
        out::note(&format!("{}  {}", out::harmless(path), bundles::upload(api, module).await?));
    }
    let mut app = with_bundles(manifest, &packed);
    for filter in app.hosts.iter_mut().flat_map(|host| &mut host.protection.filters) {
        filter.bundle = modules.get(filter.wasm.as_str()).map(|module| name_of(module));
    }
    Ok(app)
}

fn name_of(packed: &PackedBundle) -> Bundle {
    Bundle { digest: packed.list.digest().to_string(), size: packed.list.size() }
}

/// The bundle of each service that has one.
type Bundles = BTreeMap<ServiceName, Arc<PackedBundle>>;

#[derive(Debug, Default)]
struct AllPacked {
    all: Bundles,
    /// What the platform has built. A service that is not in `all` runs the result as it is.
    built: PlatformBuilds,
    /// The health check of each image that was built.
    checks: Vec<(Build, Check)>,
    /// Keeps the files of built images until they are uploaded.
    _images: Vec<ScratchFolder>,
}

fn with_bundles(manifest: &Manifest, packed: &AllPacked) -> CompiledApp {
    let mut app = manifest.compile();
    for spec in app.services.values_mut().filter(|spec| !spec.working_dir.is_empty()) {
        spec.program = program_digest(spec);
    }
    let uses_healthcheck = |spec: &ServiceSpec| spec.container.read_only.is_none() || spec.network_identity;
    for (service, recipe) in &manifest.builds {
        if let Some(spec) = app.services.get_mut(service).filter(|spec| uses_healthcheck(spec)) {
            spec.container.healthcheck =
                packed.checks.iter().find(|(of, _)| of == recipe).map(|(_, check)| check.clone());
        }
    }
    for (service, result) in &packed.built {
        if let Some(spec) = app.services.get_mut(service) {
            spec.bundle = Some(result.bundle.clone());
            spec.container.healthcheck = result.healthcheck.clone().filter(|_| uses_healthcheck(spec));
        }
    }
    for (service, packed) in &packed.all {
        if let Some(spec) = app.services.get_mut(service) {
            spec.bundle = Some(name_of(packed));
        }
    }
    app
}

/// Packs each service's files. Services with the same list share a bundle.
async fn pack_files(manifest: &Manifest, is_pushed: bool) -> Outcome<AllPacked> {
    let mut all = Bundles::new();
    let mut known: Vec<(&Files, Arc<PackedBundle>)> = Vec::new();
    for (service, files) in &manifest.files {
        let same = known.iter().find(|(known, _)| *known == files).map(|(_, packed)| Arc::clone(packed));
        let packed = match same {
            Some(packed) => packed,
            None => {
                let packed = pack_one(manifest.folder.clone(), files.clone()).await?;
                let packed = Arc::new(packed.map_err(|error| not_packed(manifest, service, &error))?);
                say_passed(service, &packed.passed);
                known.push((files, Arc::clone(&packed)));
                packed
            }
        };
        let fault = manifest.services.get(service).and_then(|spec| fault_of(spec, &packed));
        if let Some(what) = fault {
            return Err(wrong(&manifest.run_error(service, what)));
        }
        all.insert(service.clone(), packed);
    }
    for (service, folder) in manifest.sites.iter().filter(|(site, _)| !manifest.builds.contains_key(*site)) {
        let (top, folder) = (manifest.folder.clone(), folder.clone());
        let ignored = match manifest.version {
            _ if is_pushed => site::IgnoredFiles::Committed,
            1 => site::IgnoredFiles::Published,
            _ => site::IgnoredFiles::LeftOut,
        };
        let packed = tokio::task::spawn_blocking(move || site::bundle(&top, &folder, ignored)).await;
        let packed = packed.map_err(|error| Failure::failed(format!("cannot pack the files: {error}")))?;
        let packed = packed.map_err(|error| wrong_key(manifest, service, "static", &error))?;
        all.insert(service.clone(), Arc::new(packed));
    }
    Ok(AllPacked { all, ..AllPacked::default() })
}

/// Adds the results from which other bundles are made: a static site, or an image with mounts.
async fn add_results(api: &Api, manifest: &Manifest, packed: &mut AllPacked, dry_run: bool) -> Outcome {
    for (service, result) in &packed.built {
        let site = manifest.sites.get(service);
        if site.is_none()
            && manifest.services.get(service).is_none_or(|spec| spec.container.mounts.is_empty())
        {
            continue;
        }
        let mut bundle = match bundles::fetch(api, &result.bundle).await {
            // It has not been built.
            Err(failure) if dry_run && failure.exit == Exit::Failed => continue,
            bundle => bundle?,
        };
        match site.map(|folder| atoll_site::published(&bundle.list, folder)).transpose() {
            Ok(published) => bundle.list = published.unwrap_or(bundle.list),
            Err(_) if dry_run => continue,
            Err(error) => return Err(wrong_key(manifest, service, "static", &error)),
        }
        packed.all.insert(service.clone(), Arc::new(bundle));
    }
    Ok(())
}

/// Builds the images that the platform has not built, and adds the files that containers mount.
async fn pack_containers(
    manifest: &Manifest,
    AllPacked { mut all, built, .. }: AllPacked,
) -> Outcome<AllPacked> {
    let (mut images, mut checks) = (Vec::new(), Vec::new());
    for (service, recipe) in manifest.builds.iter().filter(|(service, _)| !built.contains_key(*service)) {
        let mut same = manifest.builds.iter().filter(|(_, other)| *other == recipe);
        if let Some(packed) = same.find_map(|(name, _)| all.get(name).cloned()) {
            all.insert(service.clone(), packed);
            continue;
        }
        let (manifest, name, own) = (manifest.clone(), service.clone(), recipe.clone());
        let built = tokio::task::spawn_blocking(move || build(&manifest, &name, &own)).await;
        let built = built.map_err(|error| Failure::failed(format!("cannot build the images: {error}")))??;
        all.insert(service.clone(), Arc::new(built.packed));
        images.push(built.folder);
        checks.extend(built.healthcheck.map(|check| (recipe.clone(), check)));
    }
    for (service, spec) in manifest.services.iter().filter(|(_, spec)| !spec.container.mounts.is_empty()) {
        let (folder, wanted, image) =
            (manifest.folder.clone(), spec.container.mounts.clone(), all.remove(service));
        let packed =
            tokio::task::spawn_blocking(move || mounts::bundle(&folder, &wanted, image.as_deref())).await;
        let packed = packed.map_err(|error| Failure::failed(format!("cannot pack the files: {error}")))?;
        let packed = packed.map_err(|error| match wrong_key(manifest, service, "mount", &error) {
            failure if error.is_outward_link() => failure.fix(
                "remove the link, or make it relative, to a file that is mounted too; or copy the folder into the image with a Dockerfile",
            ),
            failure => failure,
        })?;
        say_passed(service, &packed.passed);
        all.insert(service.clone(), Arc::new(packed));
    }
    Ok(AllPacked { all, built, checks, _images: images })
}

async fn pack_one(folder: PathBuf, files: Files) -> Outcome<Result<PackedBundle, PackError>> {
    let read = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&read);
    let packing = tokio::task::spawn_blocking(move || {
        pack(&folder, &files, &mut |bytes| {
            count.fetch_add(bytes, Ordering::Relaxed);
        })
    });
    let packed =
        saying(packing, || format!("reading files: {}", format_size(read.load(Ordering::Relaxed)))).await;
    packed.map_err(|error| Failure::failed(format!("cannot pack the files: {error}")))
}

/// Prints which sockets and pipes are not uploaded.
fn say_passed(service: &ServiceName, passed: &[String]) {
    let rest = match passed.len() {
        0 => return,
        1 => String::new(),
        more => format!(" and {} more", more - 1),
    };
    let first = out::harmless(&passed[0]);
    out::note(&format!("{service}  left out {first}{rest}: sockets and pipes are not uploaded"));
}

fn wrong(error: &ManifestError) -> Failure {
    Failure::usage(out::harmless(&error.to_string()))
}

fn wrong_key(
    manifest: &Manifest,
    service: &ServiceName,
    key: &str,
    error: &dyn std::error::Error,
) -> Failure {
    let key = format!("service.{service}.{key}");
    wrong(&ManifestError { key, ..manifest.run_error(service, error.to_string()) })
}

fn not_packed(manifest: &Manifest, service: &ServiceName, error: &PackError) -> Failure {
    let mut failure = wrong(&manifest.files_error(service, error.to_string()));
    if matches!(error, PackError::Changes(_) | PackError::Io { .. }) {
        failure.exit = Exit::Failed;
    }
    failure
}

/// Returns what is wrong with the program of a service that has `files`.
fn fault_of(spec: &ServiceSpec, packed: &PackedBundle) -> Option<String> {
    let program = spec.run.first()?;
    if variables_of(program).is_ok_and(|names| !names.is_empty()) {
        return None;
    }
    let path = program.replace("$$", "$");
    if !path.contains('/') || path.starts_with('/') {
        return program_fault(spec);
    }
    match packed.list.file(&path) {
        None => Some(format!("the program `{path}` is not among the service's `files`; add it there")),
        Some(Entry::File { executable: false, .. }) => {
            Some(format!("`{path}` is not executable; make it so with `chmod +x`"))
        }
        Some(Entry::File { sha256, .. }) => {
            packed.sources.get(sha256).and_then(|source| start_fault(source.open().ok()?, &path))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    fn manifest(folder: &Path, more: &str) -> Manifest {
        let text = format!(
            "manifest = 1\napp = \"shop\"\nregions = {{ fra = {{ min = 1 }} }}\n\
             [service.web]\n{more}\n[service.api]\nrun = [\"sh\"]\nfiles = [\"static/\"]\n"
        );
        atoll_manifest::parse(&text, "atoll.toml", folder).unwrap()
    }

    #[tokio::test]
    async fn the_program_must_be_among_the_files() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("static")).unwrap();
        std::fs::write(folder.path().join("static/x"), "x").unwrap();
        std::fs::write(folder.path().join("web"), "#!/bin/sh\n").unwrap();
        let plan = async |more: &str| {
            let manifest = manifest(folder.path(), more);
            pack_files(&manifest, false).await.map(|packed| with_bundles(&manifest, &packed))
        };
        let run = "run = [\"./web\"]\nfiles = [\"web\", \"static/\"]";
        let why = plan(run).await.unwrap_err();
        assert_eq!(why.exit, Exit::Usage);
        assert!(why.what.contains("atoll.toml:5:1: service.web.run: `./web` is not executable"), "{why}");
        std::fs::set_permissions(folder.path().join("web"), std::fs::Permissions::from_mode(0o755)).unwrap();
        let app = plan(run).await.unwrap();
        let bundle = |name: &str| app.services[&name.parse::<ServiceName>().unwrap()].bundle.clone().unwrap();
        assert_eq!(bundle("web").size, 11);
        assert_ne!(bundle("web").digest, bundle("api").digest);
        assert_eq!(app.services[&"web".parse::<ServiceName>().unwrap()].working_dir, "");
        let why = plan("run = [\"./web\"]\nfiles = [\"static/\"]").await.unwrap_err();
        assert!(why.what.contains("not among the service's `files`"), "{why}");
        let why = plan("run = [\"sh\"]\nfiles = [\"none/\"]").await.unwrap_err();
        assert!(why.what.contains("atoll.toml:6:1: service.web.files: `none/` matches nothing"), "{why}");
        assert!(plan("run = [\"./web\"]").await.is_ok(), "it runs in the manifest's folder");
    }
}
