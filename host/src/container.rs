//! Runs instances in containers, by the engine that the host has: podman or Docker.
//!
//! [`Containers::create`] makes a container with a network of its own. A [`carrier`] starts it and stands for it: to the
//! supervisor, that is the program.

mod carrier;
mod cgroup_driver;
mod diagnosis;
pub(crate) mod disk;
mod engine;
mod error;
mod exec;
#[cfg(test)]
mod fake_engine;
mod frames;
mod image;
mod kept;
mod layer;
mod layout;
mod libpod;
mod monitor;
mod oci_index;
pub(crate) mod oci_process;
mod owners;
mod probe;
mod pull;
mod seed;
mod session;
mod session_input;
mod spec;
mod unpacking;
pub(crate) mod user_ranges;
mod version;

pub use carrier::{CarrierConfig, carry_container};
pub(crate) use carrier::{NOT_STARTED, over_memory};
pub(crate) use engine::Engine;
pub(crate) use exec::exec;
pub(crate) use owners::id_in_container;
pub(crate) use session::ExecSession;
pub(crate) use spec::{
    ContainerEnvironment, Mount, create_mount_points, name, port, secret_files, uploaded_files, volumes,
};

use crate::config::Config;
use crate::process::SavedProcess;
use atoll_bundle_replica::ProgressReporter;
use atoll_model::{ClusterName, ServiceSpec};
use atoll_process::Stat;
use atoll_process::fair_share::FairSemaphore;
pub(crate) use error::ContainerError;
use error::{ImageTimeoutError, NoEngineError};
use http::Method;
use image::ImageConfig;
use kept::ImageUsage;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::fs::Permissions;
use std::future::Future;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::warn;
use user_ranges::UserRanges;

/// Maximum images that are pulled at once.
const PULLS_MAX: usize = 4;
/// How often to ask for the first process of a container that is being started, and for how long.
const FIRST_EVERY: Duration = Duration::from_millis(20);
const FIRST_WAIT: Duration = Duration::from_secs(90);

/// The host's containers.
pub(crate) struct Containers {
    config: Config,
    data_dir: PathBuf,
    kept: ImageUsage,
    pulls: FairSemaphore,
    /// Notified when a start has failed in a way that may be the engine's fault.
    pub(crate) suspicion: tokio::sync::Notify,
    user_ranges: Arc<UserRanges>,
    /// The engine's kind of isolated network. Debian's podman 4 takes seconds to tell its version, so it is asked once.
    isolated_network: tokio::sync::Mutex<Option<&'static str>>,
    cgroup_driver: cgroup_driver::CgroupDriver,
}

/// An image that the engine has.
#[derive(Debug)]
pub(crate) struct LocalImage {
    /// The engine's name for it.
    reference: String,
    pub config: ImageConfig,
}

/// A container that is ready to start.
#[derive(Debug)]
pub(crate) struct CreatedContainer {
    /// `None` if the engine makes it only at the start.
    pub first: Option<SavedProcess>,
    /// Whether it was to get an init process, and the engine has none.
    pub lacks_init: bool,
}

impl fmt::Debug for Containers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Containers").finish_non_exhaustive()
    }
}

/// How long something about an image may take, and how often the status says so. Control waits for an instance for as long as
/// its status changes.
#[derive(Debug, Clone, Copy)]
struct ImageTimeouts {
    say_every: Duration,
    most: Duration,
}

impl ImageTimeouts {
    const IMAGE: Self = Self { say_every: Duration::from_secs(10), most: Duration::from_secs(3_600) };

    async fn wait<T>(
        self,
        say: &ProgressReporter,
        what: &'static str,
        work: impl Future<Output = T>,
    ) -> Result<T, ImageTimeoutError> {
        let began = Instant::now();
        let mut work = pin!(work);
        while began.elapsed() < self.most {
            if let Ok(done) = tokio::time::timeout(self.say_every, work.as_mut()).await {
                say.send_if_modified(|said| !std::mem::take(said).is_empty());
                return Ok(done);
            }
            say.send_replace(format!("{what} ({} s)", began.elapsed().as_secs()));
        }
        Err(ImageTimeoutError { step: what, minutes: self.most.as_secs() / 60 })
    }
}

impl Containers {
    pub(crate) fn new(config: &Config, data_dir: &Path) -> Self {
        Self {
            config: config.clone(),
            data_dir: data_dir.to_owned(),
            kept: ImageUsage::new(data_dir),
            pulls: FairSemaphore::new("image-pulls", PULLS_MAX),
            suspicion: tokio::sync::Notify::new(),
            user_ranges: Arc::new(UserRanges::new(data_dir)),
            isolated_network: tokio::sync::Mutex::default(),
            cgroup_driver: cgroup_driver::CgroupDriver::default(),
        }
    }

    /// The socket of the host's container engine.
    pub(crate) fn socket(&self) -> Result<PathBuf, NoEngineError> {
        let sockets = self.config.engine_sockets(std::env::var_os("XDG_RUNTIME_DIR").map(Into::into));
        sockets.iter().find(|socket| socket.exists()).cloned().ok_or(NoEngineError { sockets })
    }

    /// The host's container engine.
    pub(crate) fn engine(&self) -> Result<Engine, NoEngineError> {
        self.socket().map(Engine::new)
    }

    /// Gets a service's image into the engine. `password` gives that of the registry; it is used only if the image is not
    /// here. `layout` has the image if no registry has it.
    pub(crate) async fn fetch_image(
        &self,
        org: &str,
        spec: &ServiceSpec,
        layout: &Path,
        password: impl Future<Output = Result<String, String>>,
        say: &ProgressReporter,
    ) -> Result<LocalImage, ContainerError> {
        let engine = self.engine()?;
        let mut image = spec.image.clone().unwrap_or_default();

        let place = async || {
            ImageTimeouts::IMAGE
                .wait(say, "it waits until other images are there", self.pulls.acquire(org))
                .await
        };
        let is_new = if image.reference.is_empty() {
            let _place = place().await?;
            let loaded = layout::load(&engine, layout, &self.data_dir);
            image.reference = ImageTimeouts::IMAGE.wait(say, "the engine takes its image", loaded).await??;
            true
        } else if pull::has(&engine, &image.reference).await? {
            false
        } else {
            let password = password.await.map_err(ContainerError::Password)?;
            let _place = place().await?;
            let pulled =
                unpacking::within_disk(&self.data_dir, pull::pull(&engine, &image, &password, say)).await;
            pulled.map_err(|cause| ContainerError::Pull { reference: image.reference.clone(), cause })?;
            true
        };
        if is_new && spec.image.is_some() {
            blocking(sync_image_stores).await?;
        }
        let noted = if is_new { self.kept.note(&image.reference) } else { self.kept.renew(&image.reference) };
        noted.map_err(ContainerError::Disk)?;
        let config = ImageConfig::inspect(&engine, &image.reference).await?;
        Ok(LocalImage { reference: image.reference, config })
    }

    /// The first of the host's user ids to which those of a service are mapped. `None` if they are not: Docker and rootless
    /// podman have one mapping for all their containers. `running` has the services with instances here.
    pub(crate) async fn first_user_id(
        &self,
        (cluster, spec, image): (&ClusterName, &ServiceSpec, &LocalImage),
        running: BTreeSet<String>,
    ) -> Result<Option<u32>, ContainerError> {
        if !self.maps_users(spec, image).await? {
            return Ok(None);
        }
        self.user_range(cluster, running).await.map(Some)
    }

    async fn maps_users(&self, spec: &ServiceSpec, image: &LocalImage) -> Result<bool, ContainerError> {
        // That driver gives the folder of all containers to the root of the newest one, and locks the others out.
        Ok(!image.config.is_on_vfs
            && (!spec.is_legacy_container() || spec.microvm)
            && self.has_user_namespaces().await?)
    }

    /// Whether the engine can give each container a mapping of user ids.
    pub(crate) async fn has_user_namespaces(&self) -> Result<bool, ContainerError> {
        let engine = self.engine()?;
        let is_rootful = std::fs::metadata(engine.socket()).is_ok_and(|socket| socket.uid() == 0);
        Ok(is_rootful && user_ranges::is_available() && engine.is_podman().await?)
    }

    /// The first id of the range that belongs to a service, or to an app's builds.
    pub(crate) async fn user_range(
        &self,
        cluster: &ClusterName,
        running: BTreeSet<String>,
    ) -> Result<u32, ContainerError> {
        let (ranges, cluster) = (Arc::clone(&self.user_ranges), cluster.clone());
        blocking(move || ranges.first_id(&cluster, &running)).await
    }

    /// Makes the container of an instance, and its network if the engine can do so before the program starts.
    pub(crate) async fn create(
        &self,
        name: &str,
        (spec, image): (&ServiceSpec, &LocalImage),
        mut around: ContainerEnvironment,
        first_id: Option<u32>,
    ) -> Result<CreatedContainer, ContainerError> {
        let engine = self.engine()?;
        if around.network.is_empty() {
            around.network = self.network(&engine).await?;
        }
        let mut request = spec::creation(spec, (&image.reference, &image.config), &around)?;
        if !spec.container.tmpfs.is_empty() {
            spec::add_tmpfs(&mut request["HostConfig"], spec, engine.is_podman().await?);
        }
        if let Some(cgroups) = &around.cgroups {
            request["HostConfig"]["CgroupParent"] = self.cgroup_driver.parent(&engine, cgroups).await?.into();
        }
        let relocate = async || match &around.layer_folder {
            Some(folder) => layer::relocate(&engine, name, folder).await,
            None => Ok(()),
        };
        let create = async {
            // The engines' inits are packages of their own. Podman misses it now, and Docker only at the start.
            let is_optional = spec.container.init.is_none() && request["HostConfig"]["Init"] == true;
            let lacks_init = match replace(&engine, name, &request, first_id).await {
                Err(error) if is_optional && error.to_string().contains("container-init binary") => true,
                made => made.map(|()| is_optional)? && is_docker_without_init(&engine).await?,
            };
            if lacks_init {
                request["HostConfig"]["Init"] = false.into();
                replace(&engine, name, &request, first_id).await?;
            }
            // Images from scratch have none.
            if request["HostConfig"]["Tmpfs"].get("/tmp").is_none()
                && !has_path(&engine, name, "/tmp").await?
            {
                spec::add_tmp(&mut request["HostConfig"]);
                replace(&engine, name, &request, first_id).await?;
            }
            relocate().await?;
            let is_initialized = match engine.initialize(name).await {
                // Podman has mounted its init first, and then the folder over it: it is a link to `/run`.
                Err(error)
                    if error.to_string().contains("/run/podman-init")
                        && spec::rename_var_run(&mut request) =>
                {
                    replace(&engine, name, &request, first_id).await?;
                    relocate().await?;
                    engine.initialize(name).await?
                }
                result => result?,
            };
            let first = if is_initialized { first_process(&engine, name).await? } else { None };
            if let Some(first) = first.as_ref().filter(|_| first_id.is_some()) {
                share_output(first.pid);
            }
            Ok(CreatedContainer { first, lacks_init })
        };
        let created = create.await;
        if created.is_err() {
            self.cgroup_driver.forget().await;
            // The engine may have been upgraded to one with another kind of network.
            *self.isolated_network.lock().await = None;
        }
        created.map_err(|error| match error {
            ContainerError::Engine(cause) => ContainerError::Create(cause),
            other => other,
        })
    }

    /// Makes a volume fit for a container that is about to start. With `is_seeded`, a new one gets the image's files. No
    /// other program may be using it.
    pub(crate) async fn adopt_volume(
        &self,
        name: &str,
        image: &LocalImage,
        volume: &Mount,
        is_seeded: bool,
        first_id: Option<u32>,
    ) -> Result<(), ContainerError> {
        let (new, used) = (volume.source.clone(), volume.source.clone());
        if is_seeded && blocking(move || seed::is_new(&new)).await? {
            seed::seed(&self.engine()?, &seed_name(name), &image.reference, volume).await?;
        }
        blocking(move || owners::shift(&used, first_id)).await
    }

    /// The network of containers, as the engine names it. Isolated ones by podman need no firewall rules. Those of Docker
    /// would let containers reach each other.
    async fn network(&self, engine: &Engine) -> Result<String, engine::EngineError> {
        if let Some(network) = &self.config.container_network {
            return Ok(network.clone());
        }
        let mut known = self.isolated_network.lock().await;
        let network = match *known {
            Some(network) => network,
            None => isolated_network(&engine.ask(Method::GET, "/version", None).await?),
        };
        *known = Some(network);
        Ok(network.to_owned())
    }

    /// Notes that instances here have these images, also while they sleep.
    pub(crate) fn in_use(&self, images: &[String]) {
        for image in images {
            if let Err(cause) = self.kept.renew(image) {
                warn!(image, %cause, "the list of images could not be changed");
            }
        }
    }

    /// Removes images that have not been used for this long.
    pub(crate) async fn sweep_images(&self, unused_kept: Duration) {
        self.kept.sweep(|| self.engine(), unused_kept).await;
    }

    /// Kills the container of an instance, if that still runs.
    pub(crate) async fn kill(&self, name: &str) {
        let Ok(engine) = self.engine() else { return };
        if let Err(error) = engine.kill(name).await {
            tracing::debug!(name, %error, "a container was not killed");
        }
    }

    /// Removes the container of an instance, if there is one.
    pub(crate) async fn remove(&self, name: &str) {
        let Ok(engine) = self.engine() else { return };
        if let Err(error) = engine.remove(name).await {
            warn!(name, %error, "a container could not be removed");
        }
    }

    /// Removes what is left if an instance was stopped while its new volume got the image's files.
    pub(crate) async fn remove_seed(&self, name: &str) {
        let Ok(engine) = self.engine() else { return };
        if let Err(error) = seed::remove(&engine, &seed_name(name)).await {
            warn!(name, %error, "a container could not be removed");
        }
    }
}

/// Lets the users of a container open `/dev/stdout`, to which images link their logs. Its pipes belong to the host's
/// root, and runc can't give them to a mapped user. The process is still the runtime's.
fn share_output(pid: u32) {
    for path in [1, 2].map(|fd| format!("/proc/{pid}/fd/{fd}")) {
        let is_pipe = std::fs::metadata(&path).is_ok_and(|facts| facts.file_type().is_fifo());
        if is_pipe && let Err(cause) = std::fs::set_permissions(&path, Permissions::from_mode(0o666)) {
            warn!(path, %cause, "a container can't open its output by name");
        }
    }
}

/// Engines don't sync the files of a new image. After a power cut they would still list it, with empty files.
fn sync_image_stores() -> std::io::Result<()> {
    let mut stores =
        ["/var/lib/containers/storage", "/var/lib/docker"].into_iter().flat_map(std::fs::File::open);
    Ok(stores.try_for_each(rustix::fs::syncfs)?)
}

/// Whether no container has had the volume yet.
pub(crate) fn is_new_volume(volume: &Mount) -> bool {
    seed::is_new(&volume.source).unwrap_or(false)
}

fn seed_name(container: &str) -> String {
    format!("{container}-seed")
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, ContainerError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| ContainerError::Panicked)?
        .map_err(ContainerError::Disk)
}

/// Creates a container in place of one of that name, which an earlier start leaves if its carrier is killed.
async fn replace(
    engine: &Engine,
    name: &str,
    request: &Value,
    first_id: Option<u32>,
) -> Result<(), engine::EngineError> {
    engine.remove(name).await?;
    let made = match first_id {
        Some(first) => {
            engine
                .ask_podman(Method::POST, "/containers/create", Some(&libpod::creation(name, request, first)))
                .await
        }
        None => engine.ask(Method::POST, &format!("/containers/create?name={name}"), Some(request)).await,
    };
    made.map(drop)
}

async fn is_docker_without_init(engine: &Engine) -> Result<bool, engine::EngineError> {
    Ok(!engine.is_podman().await?
        && engine.ask(Method::GET, "/info", None).await?["InitCommit"]["ID"] == "N/A")
}

async fn has_path(engine: &Engine, name: &str, path: &str) -> Result<bool, engine::EngineError> {
    match engine.ask(Method::HEAD, &format!("/containers/{name}/archive?path={path}"), None).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The first process of a container; `None` before there is one.
async fn first_process(engine: &Engine, name: &str) -> Result<Option<SavedProcess>, engine::EngineError> {
    let facts = engine.ask(Method::GET, &format!("/containers/{name}/json"), None).await?;
    let pid = facts["State"]["Pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0);
    Ok(pid.and_then(|pid| Some(SavedProcess { pid, start_time: Stat::of(pid)?.start_time })))
}

/// Waits for the first process of a container that is being started.
pub(crate) async fn started(engine: &Engine, name: &str) -> Option<SavedProcess> {
    let look = async {
        loop {
            if let Ok(Some(process)) = first_process(engine, name).await {
                return process;
            }
            tokio::time::sleep(FIRST_EVERY).await;
        }
    };
    tokio::time::timeout(FIRST_WAIT, look).await.ok()
}

fn isolated_network(version: &Value) -> &'static str {
    let components = version["Components"].as_array().map(Vec::as_slice).unwrap_or_default();
    let podman = components.iter().find(|component| component["Name"] == "Podman Engine");
    let version = podman.and_then(|podman| podman["Version"].as_str());
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    match major {
        None => "none",
        Some(..5) => "slirp4netns",
        Some(_) => "pasta",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn what_takes_long_says_so_and_has_an_end() {
        let say = ProgressReporter::new("before".to_owned());
        let patience = ImageTimeouts { say_every: Duration::from_millis(1), most: Duration::from_millis(20) };
        assert_eq!(patience.wait(&say, "it loads", async { 1 }).await, Ok(1));
        assert_eq!(*say.borrow(), "");
        let stuck = patience
            .wait(&say, "it loads", std::future::pending::<()>())
            .await
            .map_err(|error| error.to_string());
        assert!(stuck.is_err_and(|why| why.starts_with("it loads: ")));
        assert_eq!(*say.borrow(), "it loads (0 s)");
    }

    #[tokio::test]
    async fn the_engine_is_asked_for_its_version_once() {
        let folder = tempfile::tempdir().unwrap();
        let body = json!({ "Components": [{ "Name": "Podman Engine", "Version": "4.3.1" }] }).to_string();
        let engine = fake_engine::start(folder.path(), move |_| (200, "1.41", body.clone()));
        let containers = Containers::new(&Config::default(), folder.path());
        assert_eq!(containers.network(&engine).await.unwrap(), "slirp4netns");
        std::fs::remove_file(engine.socket()).unwrap();
        assert_eq!(containers.network(&engine).await.unwrap(), "slirp4netns", "nothing listens any more");
    }

    #[test]
    fn containers_are_isolated_as_the_engine_can() {
        let podman = |version: &str| {
            let components = json!([{ "Name": "Podman Engine", "Version": version }]);
            isolated_network(&json!({ "Components": components }))
        };
        assert_eq!((podman("4.3.1"), podman("5.0.0")), ("slirp4netns", "pasta"));
        assert_eq!(isolated_network(&json!({ "Components": [{ "Name": "Engine" }] })), "none");
    }
}
