//! Packs the `files` of a manifest, and uploads what control doesn't have.

mod mounts;
mod site;

use super::build::{ScratchFolder, build};
use crate::api::{Api, Uploader, encode};
use crate::failure::{Exit, Failure, Outcome};
use crate::out;
use crate::program::{program_digest, program_fault, start_fault};
use atoll_bundle::{ContentSource, Digest, Entry, List, PackError, PackedBundle, pack};
use atoll_manifest::{Build, Manifest, ManifestError, variables_of};
use atoll_model::app::CompiledApp;
use atoll_model::files::Files;
use atoll_model::size::format_size;
use atoll_model::{Bundle, Check, ServiceName, ServiceSpec};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Number of parallel uploads.
const UPLOADS: usize = 4;
/// Attempts to upload a file if control becomes unreachable.
const TRIES: u32 = 3;
/// How often control is asked what is missing: its cleanup can remove files that it has just
/// reported.
const ROUNDS: usize = 3;
const SAY_AFTER: Duration = Duration::from_secs(1);
const SAY_EVERY: Duration = Duration::from_secs(2);

/// Returns the app as it would be deployed. Builds its images, and uploads nothing.
pub(super) async fn planned(manifest: &Manifest) -> Outcome<CompiledApp> {
    let packed = pack_all(manifest).await?;
    Ok(with_bundles(manifest, &packed))
}

/// Uploads the files of the app's services. Returns the app with the names of their bundles.
pub(super) async fn upload(api: &Api, manifest: &Manifest) -> Outcome<CompiledApp> {
    let packed = pack_all(manifest).await?;
    let mut sent: Vec<Digest> = Vec::new();
    for (service, packed) in &packed.all {
        let digest = packed.list.digest();
        if !sent.contains(&digest) {
            let done = upload_one(api, packed).await?;
            out::note(&format!("{service}  {}", done.text(&packed.list)));
            sent.push(digest);
        }
    }
    Ok(with_bundles(manifest, &packed))
}

/// The bundle of each service that has one.
type Bundles = BTreeMap<ServiceName, Arc<PackedBundle>>;

#[derive(Debug, Default)]
struct AllPacked {
    all: Bundles,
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
    for (service, recipe) in &manifest.builds {
        if let Some(spec) = app.services.get_mut(service).filter(|spec| spec.container.read_only.is_none()) {
            spec.container.healthcheck =
                packed.checks.iter().find(|(of, _)| of == recipe).map(|(_, check)| check.clone());
        }
    }
    for (service, packed) in &packed.all {
        if let Some(spec) = app.services.get_mut(service) {
            spec.bundle = Some(Bundle { digest: packed.list.digest().to_string(), size: packed.list.size() });
        }
    }
    app
}

/// Packs each service's files. Services with the same list share a bundle.
async fn pack_all(manifest: &Manifest) -> Outcome<AllPacked> {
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
    for (service, folder) in &manifest.sites {
        let (top, folder) = (manifest.folder.clone(), folder.clone());
        let packed = tokio::task::spawn_blocking(move || site::bundle(&top, &folder)).await;
        let packed = packed.map_err(|error| Failure::failed(format!("cannot pack the files: {error}")))?;
        let packed = packed.map_err(|error| wrong_key(manifest, service, "static", &error))?;
        all.insert(service.clone(), Arc::new(packed));
    }
    let (mut images, mut checks) = (Vec::new(), Vec::new());
    for (service, recipe) in &manifest.builds {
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
        let packed = packed.map_err(|error| wrong_key(manifest, service, "mount", &error))?;
        say_passed(service, &packed.passed);
        all.insert(service.clone(), Arc::new(packed));
    }
    Ok(AllPacked { all, checks, _images: images })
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

/// The result of an upload.
#[derive(Debug, Default)]
struct UploadResult {
    contents: usize,
    bytes: u64,
}

impl UploadResult {
    fn text(&self, list: &List) -> String {
        let files = list.entries().iter().filter(|entry| matches!(entry, Entry::File { .. })).count();
        let files = if files == 1 { "1 file".to_owned() } else { format!("{files} files") };
        match self.contents {
            0 => format!("{files}, none new"),
            new => format!("{files}, {new} new, {} uploaded", format_size(self.bytes)),
        }
    }
}

async fn upload_one(api: &Api, packed: &PackedBundle) -> Outcome<UploadResult> {
    let entries =
        serde_json::to_value(packed.list.entries()).map_err(|error| Failure::failed(error.to_string()))?;
    let offer = json!({ "entries": entries });
    let mut done = UploadResult::default();
    for _ in 0..ROUNDS {
        let answer = api.change(Method::POST, "/v1/bundles", Some(&offer)).await?;
        let missing = missing(&answer, packed)?;
        if missing.is_empty() {
            return Ok(done);
        }
        let total = missing.iter().map(|(_, source)| source.size).sum();
        done.contents += missing.len();
        done.bytes += total;
        send_all(api, missing, total).await?;
    }
    Err(Failure::failed("control still misses files after they were uploaded").fix("deploy again"))
}

/// Returns the files that control asks for.
fn missing(answer: &Value, packed: &PackedBundle) -> Outcome<Vec<(Digest, ContentSource)>> {
    let odd = || Failure::failed("the API asks for files that are not in the bundle");
    let digests = answer["missing"].as_array().ok_or_else(odd)?;
    let source = |digest: &Value| {
        let digest: Digest = digest.as_str()?.parse().ok()?;
        Some((digest, packed.sources.get(&digest)?.clone()))
    };
    digests.iter().map(|digest| source(digest).ok_or_else(odd)).collect()
}

async fn send_all(api: &Api, contents: Vec<(Digest, ContentSource)>, total: u64) -> Outcome {
    let sent = Arc::new(AtomicU64::new(0));
    let queue = Mutex::new(contents.into_iter());
    let sender = || async {
        let mut uploader = Uploader::new(api, Arc::clone(&sent));
        loop {
            let next = queue.lock().await.next();
            let Some((digest, source)) = next else { return Ok::<(), Failure>(()) };
            send(&mut uploader, digest, &source).await?;
        }
    };
    let sending = futures_util::future::try_join_all((0..UPLOADS).map(|_| sender()));
    let say = || {
        format!(
            "uploading: {} of {}",
            format_size(sent.load(Ordering::Relaxed).min(total)),
            format_size(total)
        )
    };
    saying(sending, say).await.map(|_| ())
}

async fn send(uploader: &mut Uploader, digest: Digest, source: &ContentSource) -> Outcome {
    let changed = || {
        Failure::failed(format!("`{}` changed during the upload", out::harmless(&source.path)))
            .fix("deploy again once the file no longer changes")
    };
    let path = format!("/v1/blobs/{}", encode(&digest.to_string()));
    let mut tries = 0;
    loop {
        tries += 1;
        let file = source.open().map_err(|error| match error {
            PackError::Changes(_) => changed(),
            error => Failure::failed(out::harmless(&error.to_string())),
        })?;
        match uploader.put(&path, file, source.size).await {
            Err(failure) if failure.exit == Exit::Unreachable && tries < TRIES => {
                tokio::time::sleep(Duration::from_millis(300 * u64::from(tries))).await;
            }
            Err(failure) => return Err(failure),
            Ok(None) => return Err(changed()),
            Ok(Some(())) => return Ok(()),
        }
    }
}

/// Prints progress while `work` runs, once it takes more than a second.
async fn saying<T>(work: impl Future<Output = T>, say: impl Fn() -> String) -> T {
    tokio::pin!(work);
    let mut due = tokio::time::interval_at(Instant::now() + SAY_AFTER, SAY_EVERY);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = due.tick() => out::note(&say()),
        }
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
        let plan = async |more: &str| planned(&manifest(folder.path(), more)).await;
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
