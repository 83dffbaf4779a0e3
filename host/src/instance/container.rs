//! The container of an instance whose service has an image.

use super::container_disk::{self, ContainerDisk};
use super::start_error::StartError;
use super::volumes::MountProgress;
use super::{FILES, INSTANCE_VARIABLE, Instance};
use crate::container::oci_process::OciProcess;
use crate::container::{self, ContainerEnvironment, Engine, LocalImage, Mount};
use crate::expand::expand;
use crate::family::kill_strays;
use crate::network::identity::{self, NetworkIdentity};
use crate::process::first::FirstProcess;
use crate::process::{SavedProcess, parse_signal};
use crate::runtime_class::RuntimeClass;
use crate::sandbox::vm::image::GuestImage;
use crate::secrets;
use crate::supervisor::Event;
use crate::templates;
use crate::volumes::images::FolderId;
use atoll_bundle_replica::ProgressReporter;
use atoll_model::{Check, ClusterName, ServiceSpec};
use atoll_wire::sidecar::{SidecarState, SidecarStatus};
use http::Method;
use rustix::process::Signal;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The file in which the shim reports a kill at the memory limit. The program can write to the output, but not here.
pub(super) const OOM_FILE: &str = "oom-kill";
const HOSTNAME_PATH: &str = "/etc/hostname";
/// How long the sidecar may take to open its ports in a container.
const LISTENS_WAIT: Duration = Duration::from_secs(20);
/// Maximum paths of an image that are reported, and the length of each: the instance's record is small.
const EPHEMERAL_PATHS_MAX: usize = 4;
const PATH_CHARS_MAX: usize = 200;

/// What the preparation of a container needs of its instance.
pub(super) struct Plan {
    context: Arc<super::HostContext>,
    cluster: ClusterName,
    instance: atoll_model::InstanceId,
    spec: ServiceSpec,
    folder: PathBuf,
    /// The platform's variables, which take precedence over those of the service.
    own: BTreeMap<String, String>,
    mounts: Vec<Mount>,
    first: FirstProcess,
    sidecar: watch::Sender<SidecarState>,
    status: watch::Receiver<SidecarStatus>,
    /// Where the sidecar has to listen before the program starts.
    ports: Vec<u32>,
    is_isolated: bool,
    is_job: bool,
    /// A container has it in any network.
    hostname: Option<String>,
    identity: Option<NetworkIdentity>,
}

/// A container that waits for its volumes.
pub(super) struct PreparedContainer {
    plan: Plan,
    image: LocalImage,
    first_id: Option<u32>,
    facts: ContainerFacts,
    /// The folder whose volumes the container has mounted.
    volumes: Option<FolderId>,
}

/// What an instance learns once its image is there.
pub(super) struct ContainerFacts {
    port: u16,
    check: Option<Check>,
    /// Paths that its image declares as `VOLUME`, and at which it has none.
    ephemeral_paths: Vec<String>,
    lacks_init: bool,
    folders: Vec<PathBuf>,
    anonymous_volumes: BTreeMap<PathBuf, PathBuf>,
    /// Why its `resources.disk` is only measured.
    disk_warning: Option<String>,
    guest: Option<GuestContainer>,
}

/// A container whose process a microVM is to run. The engine never starts it.
pub(super) struct GuestContainer {
    pub(super) image: GuestImage,
    pub(super) command: Command,
    pub(super) stop_signal: Option<Signal>,
}

impl Instance {
    /// Whether the engine has a container for it, which either the engine or a microVM runs.
    pub(super) const fn has_image(&self) -> bool {
        self.saved.spec.image.is_some()
    }

    /// What makes the container; `None` without an image.
    pub(super) fn container_plan(&self) -> Option<Plan> {
        self.has_image().then(|| Plan {
            context: Arc::clone(&self.context),
            cluster: self.saved.cluster.clone(),
            instance: self.saved.instance.clone(),
            spec: self.saved.spec.clone(),
            folder: self.folder.clone(),
            own: self.own_variables(),
            mounts: container::volumes(&self.saved.spec, |volume| self.volume_folder(volume)),
            first: self.program.container.clone(),
            sidecar: self.sidecar.state.clone(),
            status: self.sidecar.status.clone(),
            ports: self.listener_ports().map(u32::from).collect(),
            is_isolated: self.saved.is_isolated,
            is_job: self.saved.is_job,
            hostname: identity::hostname(&self.saved),
            identity: self.context.network_identity(&self.saved),
        })
    }

    /// Takes on the image's port and health check, before the program starts.
    pub(super) fn take_container_facts(&mut self, facts: ContainerFacts) {
        let saved = &mut self.saved;
        (saved.port, saved.ephemeral_paths, saved.lacks_init) =
            (facts.port, facts.ephemeral_paths, facts.lacks_init);
        (saved.container_folders, saved.anonymous_volumes) = (facts.folders, facts.anonymous_volumes);
        saved.disk_warning = facts.disk_warning.or_else(|| saved.disk_warning.take());
        self.program.guest = facts.guest;
        saved.image_check = facts.check.filter(|_| !saved.is_job);
    }

    /// The words of a command that runs in the container, with its variables but the secrets filled in.
    pub(super) fn words_in_container(&self, words: &[String]) -> Result<Vec<String>, String> {
        let mut environment = self.saved.spec.env.clone();
        environment.extend(templates::render(&self.saved.spec, &self.own_variables(), &BTreeMap::new()));
        environment.extend(self.own_variables());
        let words = words.iter().map(|word| expand(word, &environment));
        words.collect::<Result<_, _>>().map_err(|error| error.to_string())
    }

    /// The command that starts the container and stands for it.
    pub(super) fn carrier(&self) -> Result<Command, String> {
        let mut command = Command::new(&self.context.runtime.launcher);
        command
            .arg("container")
            .arg("--engine")
            .arg(self.context.runtime.containers.socket().map_err(|error| error.to_string())?);
        command.arg("--name").arg(container::name(&self.saved.instance));
        if let Some(bytes) = self.saved.spec.resources.memory_bytes {
            command.arg("--memory-bytes").arg(bytes.to_string());
        }
        let container = &self.saved.spec.container;
        if let Some(bytes) = self.measured_container_bytes() {
            command.arg("--disk-bytes").arg(bytes.to_string());
        }
        if let Some(signal) = &container.stop_signal {
            command.arg("--stop-signal").arg(signal);
        }
        command.arg("--oom-file").arg(self.folder.join(OOM_FILE));
        command.env_clear().envs(&self.context.runtime.base_environment);
        command.env(INSTANCE_VARIABLE, self.saved.instance.as_str());
        Ok(command)
    }

    /// The limit of the container's files, unless a disk image enforces it.
    fn measured_container_bytes(&self) -> Option<u64> {
        let limit = self.saved.spec.container.disk_limit_bytes();
        limit.filter(|_| !container_disk::has_hard_limit(&self.folder, &self.saved))
    }

    /// Tells the sidecar in whose network the instance is.
    pub(super) fn tell_container(&self) {
        let told = self.has_own_network().then(|| self.program.container.told());
        self.sidecar.state.send_if_modified(|state| {
            let changed = state.container != told;
            state.container = told;
            changed
        });
    }

    /// Finds the first process of a running container, where the engine could not say it before the start.
    pub(super) fn find_container(&mut self) {
        if self.saved.runtime_class() != RuntimeClass::Container
            || self.program.process.is_none()
            || self.program.container.get().is_some()
        {
            return;
        }
        let Ok(engine) = self.context.runtime.containers.engine() else { return };
        let (name, first) = (container::name(&self.saved.instance), self.program.container.clone());
        self.tasks.spawn(async move {
            first.set(container::started(&engine, &name).await);
            Event::Tick
        });
    }
}

impl PreparedContainer {
    /// Gives the container its volumes, which no other instance uses any more.
    pub(super) async fn adopt_volumes(
        mut self,
        say: &ProgressReporter,
        mounting: Option<&MountProgress>,
    ) -> Result<ContainerFacts, StartError> {
        self.plan.adopt_volumes(&self.image, self.first_id, |_| true).await?;
        // The data has got a new disk image, and the container would write to the old one.
        if self.volumes != mounting.and_then(MountProgress::folder_id) {
            self.plan.first.set(None);
            self.plan.tell();
            self = self.plan.create(self.image, say, mounting).await?;
        }
        Ok(self.facts)
    }
}

impl Plan {
    async fn adopt_volumes(
        &self,
        image: &LocalImage,
        first_id: Option<u32>,
        is_selected: fn(&Mount) -> bool,
    ) -> Result<(), String> {
        let (containers, name) = (&self.context.runtime.containers, container::name(&self.instance));
        // Their owner has prepared shared volumes, and uses them now.
        for volume in
            self.mounts.iter().filter(|volume| self.spec.shared_volumes.is_empty() && is_selected(volume))
        {
            let adopted = containers
                .adopt_volume(&name, image, volume, !self.spec.is_legacy_container(), first_id)
                .await;
            adopted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Makes the container, and waits until the sidecar listens in it. The instance's secrets are there.
    pub(super) async fn carry_out(
        self,
        say: &ProgressReporter,
        mounting: Option<&MountProgress>,
    ) -> Result<PreparedContainer, StartError> {
        self.first.set(None);
        self.tell();
        let instance = self.instance.clone();
        let killed = tokio::task::spawn_blocking(move || kill_strays(INSTANCE_VARIABLE, instance.as_str()));
        let _count = killed.await;
        let image = self.fetch_image(say).await?;
        self.create(image, say, mounting).await
    }

    async fn create(
        mut self,
        image: LocalImage,
        say: &ProgressReporter,
        mounting: Option<&MountProgress>,
    ) -> Result<PreparedContainer, StartError> {
        let volumes = mounting.and_then(MountProgress::folder_id);
        let port = image.config.port(&self.spec);
        self.own.entry("PORT".to_owned()).and_modify(|value| *value = port.to_string());
        let (containers, name) = (&self.context.runtime.containers, container::name(&self.instance));
        let running = self.context.running_services();
        let first_id = containers
            .first_user_id((&self.spec.volume_owner(&self.cluster), &self.spec, &image), running)
            .await;
        let first_id = first_id.map_err(|error| error.to_string())?;
        let mut around = self.surroundings(first_id).await?;
        let (variable, proxies) = NetworkIdentity::trusted_proxies();
        if self.identity.is_some() && !image.config.sets(&variable) {
            around.environment.entry(variable).or_insert(proxies);
        }
        // Podman enters the working directory when it makes the container, and that may be a volume. While the previous
        // instance has the volumes, only those that this revision adds are not in use.
        let lock = mounting.map(MountProgress::try_lock);
        if !mounting.is_some_and(MountProgress::is_moving) {
            let is_selected =
                if matches!(lock, Some(None)) { container::is_new_volume } else { |_: &_| true };
            self.adopt_volumes(&image, first_id, is_selected).await?;
        }
        drop(lock);
        let disk = self.create_disk(&image, &mut around, first_id).await?;
        let created = containers.create(&name, (&self.spec, &image), around, first_id).await;
        let created = created?;
        let engine = containers.engine().map_err(|error| error.to_string())?;
        let inspected = engine.ask(Method::GET, &format!("/containers/{name}/json"), None).await;
        let inspected = inspected.map_err(|error| error.to_string())?;
        let mut anonymous_volumes = container::disk::anonymous_volumes(&inspected);
        anonymous_volumes
            .extend(disk.volumes.iter().map(|one| (one.source.clone(), one.target.clone().into())));
        let ephemeral_paths = ephemeral_paths(anonymous_volumes.values(), &self.spec);
        let layer =
            container::disk::writable_folders(&inspected).0.map(|layer| layer.read_link().unwrap_or(layer));
        let folders = Vec::from_iter(anonymous_volumes.keys().cloned().chain(layer));
        let guest = match created.first {
            first if self.spec.microvm => Some(self.guest(&engine, &inspected, first.zip(first_id)).await?),
            Some(first) => self.wait_for_sidecar(first, say).await.map(|()| None)?,
            None => None,
        };
        let check = image.config.check(&self.spec);
        let (lacks_init, disk_warning) = (created.lacks_init, disk.warning(&folders));
        let facts = ContainerFacts {
            port,
            check,
            ephemeral_paths,
            lacks_init,
            folders,
            anonymous_volumes,
            disk_warning,
            guest,
        };
        Ok(PreparedContainer { plan: self, image, first_id, facts, volumes })
    }

    /// Makes the disk image that the container may need, and adds its folders to `around`.
    async fn create_disk(
        &self,
        image: &LocalImage,
        around: &mut ContainerEnvironment,
        first_id: Option<u32>,
    ) -> Result<ContainerDisk, String> {
        if !self.context.config.hard_disk_limits {
            return Ok(ContainerDisk::default());
        }
        let (folder, spec, mounts) = (self.folder.clone(), self.spec.clone(), around.mounts.clone());
        let (declared, is_job) = (image.config.volumes(), self.is_job);
        let disk = tokio::task::spawn_blocking(move || {
            ContainerDisk::create(&folder, &spec, is_job, &declared, &mounts)
        });
        let disk = disk.await.map_err(|cause| cause.to_string())??;
        let (containers, name) = (&self.context.runtime.containers, container::name(&self.instance));
        for volume in &disk.volumes {
            containers
                .adopt_volume(&name, image, volume, true, first_id)
                .await
                .map_err(|error| error.to_string())?;
        }
        around.mounts.extend(disk.volumes.iter().cloned());
        around.layer_folder.clone_from(&disk.folder);
        // Docker's own file is writable, and on the host's disk.
        let has_own = around.mounts.iter().any(|mount| mount.target == HOSTNAME_PATH);
        if let Some(identity) = self.identity.as_ref().filter(|_| disk.folder.is_some() && !has_own) {
            let source = identity.write_hostname(&self.folder);
            let source = source.map_err(|cause| format!("its {HOSTNAME_PATH} can't be written: {cause}"))?;
            around.mounts.push(Mount { source, target: HOSTNAME_PATH.to_owned(), is_writable: false });
        }
        Ok(disk)
    }

    /// `mapped` has the container's waiting process, and the host's id of its root.
    async fn guest(
        &self,
        engine: &Engine,
        inspected: &Value,
        mapped: Option<(SavedProcess, u32)>,
    ) -> Result<GuestContainer, StartError> {
        let (container, root_id) = mapped.ok_or_else(|| {
            "an image in a microVM needs podman as root with overlay storage on its host: ask the operator".to_owned()
        })?;
        let process = OciProcess::read(engine, &container::name(&self.instance)).await?;
        let settings = &self.spec.container;
        let stop_signal =
            settings.stop_signal.as_deref().or_else(|| inspected["Config"]["StopSignal"].as_str());
        Ok(GuestContainer {
            command: process.command(),
            stop_signal: stop_signal.and_then(parse_signal),
            image: GuestImage {
                container,
                root_id,
                user: process.user,
                working_dir: process.cwd,
                volumes: self.mounts.iter().map(|mount| mount.target.clone()).collect(),
                shm_bytes: settings.shm_bytes,
            },
        })
    }

    async fn fetch_image(&self, say: &ProgressReporter) -> Result<LocalImage, StartError> {
        let password = async {
            let image = self.spec.image.as_ref();
            let Some(password) = image.and_then(|image| image.password.as_ref()) else {
                return Ok(String::new());
            };
            let values =
                secrets::ask(&self.context.storage.ask_secrets, (&self.cluster, &self.instance), say).await?;
            let value = values.get(password.as_str()).cloned().unwrap_or_default();
            String::from_utf8(value).map_err(|_| format!("the secret `{password}` is no text"))
        };
        let files = self.folder.join(FILES);
        let image = self
            .context
            .runtime
            .containers
            .fetch_image(self.cluster.org.as_str(), &self.spec, &files, password, say)
            .await;
        let image = image?;
        // The engine has the image now.
        let _removed =
            tokio::task::spawn_blocking(move || atoll_bundle::remove_tree(&files.join("blobs"))).await;
        Ok(image)
    }

    async fn wait_for_sidecar(&mut self, first: SavedProcess, say: &ProgressReporter) -> Result<(), String> {
        let pid = first.pid;
        self.first.set(Some(first));
        self.tell();
        say.send_replace(String::new());
        let is_open = |status: &SidecarStatus| match self.is_isolated {
            true => status.network_pid == pid,
            false => self.ports.iter().all(|port| status.ports_open.contains(port)),
        };
        match tokio::time::timeout(LISTENS_WAIT, self.status.wait_for(is_open)).await {
            Ok(Ok(status)) if status.network_error.is_empty() => Ok(()),
            Ok(Ok(status)) => Err(format!("its network can't be set up: {}", status.network_error)),
            Ok(Err(_gone)) => Err("its sidecar ended before it listened in the container".to_owned()),
            Err(_late) => {
                Err("its sidecar can't listen in the container; the host's log says why".to_owned())
            }
        }
    }

    fn tell(&self) {
        let told = self.first.told();
        self.sidecar.send_modify(|state| state.container = Some(told));
    }

    /// `root_id` is the host's id of the container's root, if it has a user namespace.
    async fn surroundings(&self, root_id: Option<u32>) -> Result<ContainerEnvironment, String> {
        const UNREADABLE: &str = "its secrets can't be read on this host";
        let (folder, spec, own) = (self.folder.clone(), self.spec.clone(), self.own.clone());
        let read = move || {
            let mut values =
                secrets::load(&folder.join(secrets::VARIABLES), &spec.secrets).ok_or(UNREADABLE)?;
            let files = container::secret_files(&spec, &mut values);
            for file in &files {
                // The image's user reads it. On the host, nobody else gets into the folder.
                std::fs::set_permissions(&file.source, std::fs::Permissions::from_mode(0o444))
                    .and_then(|()| give_to_root(file, root_id))
                    .map_err(|cause| {
                        format!("its secret {} can't be given to the container: {cause}", file.target)
                    })?;
            }
            let referenced = secrets::load(&folder.join(templates::SECRETS), &templates::secrets(&spec));
            values.extend(templates::render(&spec, &own, &referenced.ok_or(UNREADABLE)?));
            Ok::<_, String>((values, files))
        };
        let (values, files) =
            tokio::task::spawn_blocking(read).await.map_err(|cause| cause.to_string())??;
        let mut environment = self.spec.env.clone();
        environment.extend(values);
        environment.extend(self.own.clone());
        let mut mounts: Vec<Mount> = self.mounts.iter().cloned().chain(files).collect();
        let (wanted, bundle) = (self.spec.container.clone(), self.folder.join(FILES));
        let with_uploaded = tokio::task::spawn_blocking(move || {
            let uploaded = container::uploaded_files(&wanted.mounts, &bundle)?;
            mounts.extend(uploaded.iter().cloned());
            for mount in &uploaded {
                container::create_mount_points(mount, &mounts, &wanted.tmpfs)?;
                give_to_root(mount, root_id)?;
            }
            Ok::<_, std::io::Error>(mounts)
        });
        let with_uploaded = with_uploaded.await.map_err(|cause| cause.to_string())?;
        let mut mounts =
            with_uploaded.map_err(|cause| format!("the files of its mounts can't be read: {cause}"))?;
        mounts.extend(crate::inspection::mount(&self.spec, &self.folder));
        if self.is_isolated {
            let source = crate::network::write_resolv_conf(&self.folder, &self.cluster.app);
            let source = source.map_err(|cause| format!("its resolv.conf can't be written: {cause}"))?;
            mounts.push(Mount { source, target: "/etc/resolv.conf".to_owned(), is_writable: false });
        }
        if let Some(identity) = &self.identity {
            let source = identity.write_hosts(&self.folder, &self.cluster.service);
            let source = source.map_err(|cause| format!("its /etc/hosts can't be written: {cause}"))?;
            // The app may bring its own.
            if mounts.iter().all(|mount| mount.target != "/etc/hosts") {
                mounts.push(Mount { source, target: "/etc/hosts".to_owned(), is_writable: false });
            }
        }
        let cgroups = self.context.runtime.sandboxes.cgroups.of_org(&self.cluster.org);
        let cgroups = tokio::task::spawn_blocking(move || cgroups.create().is_ok().then_some(cgroups)).await;
        Ok(ContainerEnvironment {
            cgroups: cgroups.ok().flatten(),
            layer_folder: None,
            environment,
            mounts,
            cluster: self.cluster.to_string(),
            hostname: self.hostname.clone(),
            network: if self.is_isolated { "none" } else { "" }.to_owned(),
        })
    }
}

/// The paths of a container's anonymous volumes that look persistent, and are removed with it.
fn ephemeral_paths<'a>(anonymous: impl Iterator<Item = &'a PathBuf>, spec: &ServiceSpec) -> Vec<String> {
    // Nobody expects temporary files to stay.
    let is_temporary = |path: &Path| ["/tmp", "/run", "/var/run"].iter().any(|top| path.starts_with(top));
    let is_volume = |path: &Path| spec.volumes.iter().any(|own| Path::new(&own.path_in_container()) == path);
    let paths = BTreeSet::from_iter(anonymous.filter(|path| !is_temporary(path) && !is_volume(path)));
    let shorten = |path: &PathBuf| path.to_string_lossy().chars().take(PATH_CHARS_MAX).collect();
    paths.into_iter().take(EPHEMERAL_PATHS_MAX).map(shorten).collect()
}

/// The container would see the host's root as `nobody`, and servers such as sshd refuse such files.
fn give_to_root(mount: &Mount, root_id: Option<u32>) -> std::io::Result<()> {
    root_id.map_or(Ok(()), |id| crate::sandbox::give_all(&mount.source, id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_anonymous_volumes_are_ephemeral() {
        let facts = json!({ "Mounts": [
            { "Type": "bind", "Source": "/a", "Destination": "/volumes/data" },
            { "Type": "volume", "Source": "/b", "Destination": "/var/lib/postgresql/data" },
            { "Type": "volume", "Source": "/c", "Destination": "/run/postgresql" },
        ]});
        let paths = |facts| {
            ephemeral_paths(container::disk::anonymous_volumes(&facts).values(), &ServiceSpec::default())
        };
        assert_eq!(paths(facts), ["/var/lib/postgresql/data"]);
        assert!(paths(json!({})).is_empty());
    }
}
