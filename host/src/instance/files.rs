//! Prepares what an instance needs before its program starts: its secrets, and the working directory of a service with
//! a bundle. Each start gets a new directory. The volumes are locked last, so that their previous instance serves until
//! nothing else is missing.

use super::HostContext;
use super::container::ContainerFacts;
use super::start_error::StartError;
use super::volume_image::VolumeResize;
use super::volumes::MountProgress;
use super::{FILES, INSTANCE_VARIABLE, Instance};
use crate::disk::ephemeral::{self, EphemeralStorage, JOB_VOLUMES};
use crate::disk::image::Provisioning;
use crate::family::kill_strays;
use crate::state::InstanceRecord;
use crate::supervisor::{Event, Exit};
use crate::volumes::sharing::VolumeLease;
use crate::volumes::{self, VolumeLock};
use crate::{inspection, secrets, templates};
use atoll_bundle_replica::ProgressReporter;
use atoll_model::Volume;
use atoll_model::external::EgressField;
use atoll_model::size::format_size;
use atoll_process::clock;
use atoll_wire::record::exit::StartFailure;
use atoll_wire::record::instance::Volumes as VolumeState;
use atoll_wire::sidecar::EgressValue;
use futures_util::future::OptionFuture;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// What the program needs before it starts.
#[derive(Default)]
pub(super) struct ProgramInputs {
    /// The program starts once its files are complete.
    pub(super) preparing: Option<PreparationStep>,
    /// Keeps other instances away from its volumes.
    pub(super) volumes: Option<VolumeLock>,
    /// Keeps another service's volumes in place for it.
    pub(super) lease: Option<VolumeLease>,
    /// Whether its volumes have moved here, and no program has been healthy on them yet.
    pub(super) is_on_trial: bool,
    /// The time of the next look for shortages, and the last result.
    pub(super) resource_check: Option<tokio::time::Instant>,
    pub(super) shortages: super::resources::Shortages,
    pub(super) data: super::data_watch::DataWatch,
    /// The environment variables that have secrets.
    pub(super) secrets: BTreeMap<String, String>,
    /// The secrets that templates refer to, by name.
    template_secrets: BTreeMap<String, String>,
}

/// What is being prepared.
pub(super) struct PreparationStep {
    /// Ends with `None` if it must begin again, because its shared volumes have come or gone.
    done: JoinHandle<Result<Option<Preparation>, StartError>>,
    said: watch::Receiver<String>,
    volumes: watch::Receiver<VolumeState>,
    stop: CancellationToken,
}

impl Drop for PreparationStep {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The result of the preparation.
pub(super) struct Preparation {
    /// `None` if the instance has no volumes, or has them already.
    lock: Option<VolumeLock>,
    container: Option<ContainerFacts>,
    volume_warning: Option<String>,
    disk_warning: Option<String>,
}

/// Progress of the preparation.
pub(super) enum Files {
    /// The files are complete, or can't be provided.
    Done(Box<Result<Preparation, StartError>>),
    /// The status text or the state of the volumes has changed.
    News,
    /// Its shared volumes have come or gone.
    Outdated,
}

impl PreparationStep {
    /// Waits for progress; forever if nothing is being prepared. Cancel-safe.
    pub(super) async fn next(preparing: &mut Option<Self>) -> Files {
        let Some(preparing) = preparing else { return std::future::pending().await };
        tokio::select! {
            done = &mut preparing.done => {
                let done = done.unwrap_or_else(|_panicked| Err("the host failed".to_owned().into()));
                done.transpose().map_or(Files::Outdated, |done| Files::Done(Box::new(done)))
            }
            Ok(()) = preparing.said.changed() => Files::News,
            Ok(()) = preparing.volumes.changed() => Files::News,
        }
    }

    /// The status text for people.
    pub(super) fn said(&self) -> String {
        self.said.borrow().clone()
    }
}

impl Instance {
    pub(super) fn ephemeral_storage(&self) -> EphemeralStorage {
        EphemeralStorage::new(&self.folder, &self.saved)
    }

    /// The program's working directory on the host.
    pub(super) fn working_dir(&self) -> PathBuf {
        match self.saved.spec.bundle {
            _ if self.has_image() => PathBuf::from("/"),
            Some(_) => self.ephemeral_storage().root().join(FILES),
            None => PathBuf::from(&self.saved.spec.working_dir),
        }
    }

    /// Starts to prepare what the program needs. Returns false if it needs nothing.
    pub(super) fn prepare(&mut self) -> bool {
        let awaited_owner = (!self.lease_volumes(None)).then(|| self.volume_owner());
        let revocation = self.inputs.lease.as_ref().map(|lease| lease.revocation.clone().cancelled_owned());
        let uses = self.saved.spec.secrets.clone();
        let of_egress = secrets::of_egress(&self.saved.spec);
        let (of_service, container) = (self.saved.spec.volumes.clone(), self.container_plan());
        let has_inspection = !self.saved.spec.egress_inspected.is_empty();
        let (inspects_tls, enforced) =
            (self.saved.spec.inspects_tls(), inspection::check(&self.saved.spec, self.saved.is_isolated));
        let of_templates = templates::secrets(&self.saved.spec);
        if self.saved.spec.bundle.is_none()
            && self.saved.spec.program_disk_bytes().is_none()
            && of_templates.is_empty()
            && !has_inspection
            && uses.is_empty()
            && of_egress.is_empty()
            && self.saved.spec.mounted_volumes().next().is_none()
            && container.is_none()
        {
            return false;
        }
        let (mounting, progress) = self.mounting().unzip();
        let volumes = progress.unwrap_or_else(|| watch::channel(VolumeState::Unreported).1);
        let folders: Vec<PathBuf> = of_service.iter().map(|volume| self.volume_folder(volume)).collect();
        let has_stable_paths = of_service.iter().any(|volume| self.stable_volume_path(volume).is_some());
        let (mount_points, adoption) = (self.mount_points(), self.adoption());
        let access = volumes::VolumeAccess::of(&self.saved.spec);
        let (size_limits, mut resize) = (self.volume_limits(), self.volume_resize());
        let (say, said) = watch::channel(String::new());
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (context, cluster) = (Arc::clone(&self.context), self.saved.cluster.clone());
        let (folder, instance) = (self.folder.clone(), self.saved.instance.clone());
        let (record, cancellation) = (self.saved.clone(), stop.clone());
        let prepared = async move {
            enforced?;
            if let Some(owner) = awaited_owner {
                say.send_replace(format!(
                    "it waits until `{}` runs on the volumes that they share",
                    owner.service
                ));
                context.storage.volumes.sharing.wait_for_offer(&owner, &record.spec).await;
                return Ok(None);
            }
            context.storage.disk.check_start(&instance)?;
            if inspects_tls {
                inspection::prepare(folder.clone()).await?;
            }
            for (uses, name) in
                [(uses, secrets::VARIABLES), (of_egress, secrets::EGRESS), (of_templates, templates::SECRETS)]
            {
                if !uses.is_empty() {
                    let folder = folder.join(name);
                    secrets::prepare(
                        &context.storage.ask_secrets,
                        (&cluster, &instance),
                        &folder,
                        &uses,
                        &say,
                    )
                    .await?;
                }
            }
            let is_usable = match &mounting {
                Some(mounting) => mounting.find(&say).await?,
                None => {
                    limit_job_volumes(&context, &record, volumes::size::image_bytes(&size_limits)).await;
                    let created = folders.iter().try_for_each(|folder| volumes::create(folder, access));
                    created.map(|()| true).map_err(|error| error.to_string())?
                }
            };
            let image_bytes = mounting.as_ref().and_then(MountProgress::image_bytes);
            volumes::size::room(&atoll_process::files::blocking(|| {
                volumes::size::unenforced(size_limits, image_bytes)
            }))
            .await
            .map_err(|full| full.to_string())?;
            let disk_warning = unpack_files(&context, &record, &say).await?;
            mount_points.check()?;
            if let Some(adoption) = adoption.as_ref().filter(|_| is_usable) {
                adoption.plan().await?;
            }
            if let Some(resize) = resize.as_mut().filter(|_| is_usable) {
                resize.begin(&say, cancellation).await?;
            }
            let container = match container {
                Some(plan) => Some(plan.carry_out(&say, mounting.as_ref()).await?),
                None => None,
            };
            if let Some((adoption, mounting)) = adoption.as_ref().zip(mounting.as_ref()) {
                adoption.await_previous(mounting, &say).await;
            }
            let mut lock = match &mounting {
                Some(mounting) => mounting.lock(&say).await?,
                None => None,
            };
            if let Some(resize) = &mut resize {
                lock = resize.finish(lock).await?;
            }
            if let Some(adoption) = &adoption {
                adoption.finish().await?;
            }
            let container = match container {
                Some(prepared) => Some(prepared.adopt_volumes(&say, mounting.as_ref()).await?),
                None => None,
            };
            let disk_warning = mount_points.prepare().await?.or(disk_warning).or_else(|| {
                let set = record.volumes.as_ref().filter(|_| record.spec.image.is_none())?;
                atoll_process::files::blocking(|| {
                    folders.iter().find_map(|folder| {
                        volumes::stale_paths::warning(folder, (!has_stable_paths).then_some(set))
                    })
                })
            });
            let volume_warning = resize.as_ref().map_or(record.volume_warning, VolumeResize::warning);
            Ok(Some(Preparation { lock, container, volume_warning, disk_warning }))
        };
        let done = tokio::spawn(async move {
            tokio::select! {
                done = prepared => done,
                Some(()) = OptionFuture::from(revocation) => Ok(None),
                () = stopped.cancelled() => Err("it was stopped before its files were there".to_owned().into()),
            }
        });
        self.inputs.preparing = Some(PreparationStep { done, said, volumes, stop });
        true
    }

    /// How far the start that is being prepared is with its volumes.
    pub(super) fn volume_progress(&self) -> Option<VolumeState> {
        self.inputs.preparing.as_ref().map(|preparing| *preparing.volumes.borrow())
    }

    /// Stops the preparation for an instance that is about to end.
    pub(super) fn give_up_files(&self) {
        if let Some(preparing) = self.inputs.preparing.as_ref().filter(|_| self.supervisor.is_draining()) {
            preparing.stop.cancel();
        }
    }

    /// Continues with the program's start once its files are complete.
    pub(super) async fn take_files(&mut self, files: Files) -> Event {
        match files {
            Files::Outdated => {
                self.prepare();
                self.report().await;
                Event::Tick
            }
            Files::News => {
                let is_prepared =
                    matches!(self.volume_progress(), Some(VolumeState::Prepared | VolumeState::Mounted));
                if self.saved.has_new_volumes && self.volume_progress() == Some(VolumeState::Prepared) {
                    // New volumes wait only for the files of a previous instance, which is about to stop.
                    self.supervisor.begin_handover();
                    self.tell_sidecar();
                }
                self.saved.has_new_volumes &= !is_prepared;
                self.report().await;
                if is_prepared { Event::Prepared } else { Event::Tick }
            }
            Files::Done(done) => {
                self.inputs.preparing = None;
                let done = done.map(|Preparation { lock, container, volume_warning, disk_warning }| {
                    (self.saved.volume_warning, self.saved.disk_warning) = (volume_warning, disk_warning);
                    self.inputs.volumes = lock.or_else(|| self.inputs.volumes.take());
                    self.saved.has_new_volumes = false;
                    if let Some(facts) = container {
                        self.take_container_facts(facts);
                    }
                });
                match done {
                    Ok(()) if self.take_secrets() => self.start_program().await,
                    Ok(()) => self.start_failed("its secrets can't be read on this host".to_owned().into()),
                    Err(why) => self.start_failed(why),
                }
            }
        }
    }

    /// The variables with the paths of its volumes.
    pub(super) fn volume_variables(&self) -> Vec<(String, String)> {
        let path = |volume: &Volume| match self.has_image() {
            true => volume.path_in_container(),
            false => self
                .stable_volume_path(volume)
                .unwrap_or_else(|| self.volume_folder(volume))
                .display()
                .to_string(),
        };
        self.saved.spec.mounted_volumes().map(|volume| (volume.variable(), path(&volume))).collect()
    }

    /// A volume's folder, with each further path at which its sandbox has it. After a restore, that includes the path of the
    /// first volumes, which the program may have stored under `manifest = 1`.
    pub(super) fn volume_aliases(&self, volume: &Volume) -> Vec<(PathBuf, PathBuf)> {
        let Some(stable) = self.stable_volume_path(volume) else { return Vec::new() };
        let folder = self.volume_folder(volume);
        let first =
            self.saved.inherited_hostname.iter().map(|set| self.context.storage.volumes.path(set, volume));
        first.filter(|path| *path != folder).chain([stable]).map(|alias| (folder.clone(), alias)).collect()
    }

    fn stable_volume_path(&self, volume: &Volume) -> Option<PathBuf> {
        self.context.runtime.sandboxes.stable_volume_path(&self.saved.spec, volume)
    }

    /// The host's folder of a volume. A job runs anywhere, so that it has volumes of its own, which are gone with it.
    pub(super) fn volume_folder(&self, volume: &Volume) -> PathBuf {
        match self.saved.volumes.as_ref().or(self.saved.shared_volumes.as_ref()) {
            Some(set) => self.context.storage.volumes.path(set, volume),
            None => self.folder.join(JOB_VOLUMES).join(volume.name.as_str()),
        }
    }

    /// The variables that refer to other values.
    pub(super) fn template_values(&self) -> BTreeMap<String, String> {
        templates::render(&self.saved.spec, &self.own_variables(), &self.inputs.template_secrets)
    }

    /// Reads the secrets that are in the instance's folder. Returns whether all are there.
    pub(super) fn take_secrets(&mut self) -> bool {
        let spec = &self.saved.spec;
        let loaded = secrets::load(&self.folder.join(secrets::VARIABLES), &spec.secrets);
        let of_egress = secrets::load(&self.folder.join(secrets::EGRESS), &secrets::of_egress(spec));
        let ca = spec.inspects_tls().then(|| inspection::load(&self.folder)).flatten();
        let of_templates = secrets::load(&self.folder.join(templates::SECRETS), &templates::secrets(spec));
        let is_whole = loaded.is_some()
            && of_templates.is_some()
            && of_egress.is_some()
            && ca.is_some() == spec.inspects_tls();
        self.inputs.template_secrets = of_templates.unwrap_or_default();
        self.inputs.secrets = loaded.unwrap_or_default();
        let of_egress = of_egress.unwrap_or_default();
        let value = |field: &EgressField| {
            let value = of_egress.get(field.secret.as_str())?.trim();
            let value = if field.bearer { format!("Bearer {value}") } else { value.to_owned() };
            Some(EgressValue { to: field.to.to_string(), field: field.field.clone(), value: value.into() })
        };
        let values: Vec<EgressValue> = spec.egress_fields.iter().filter_map(value).collect();
        self.sidecar.state.send_if_modified(|state| {
            let changed = state.egress_values != values || state.inspection_ca != ca;
            (state.egress_values, state.inspection_ca) = (values, ca);
            changed
        });
        is_whole
    }

    pub(super) fn start_failed(&self, StartError { code, message: start_error }: StartError) -> Event {
        if self.has_image() && matches!(code, StartFailure::Engine | StartFailure::Other) {
            self.context.runtime.containers.suspicion.notify_one();
        }
        if self.inputs.volumes.is_some() {
            // The volumes may be full, and only a running owner measures them.
            self.revoke_leases();
        }
        tracing::warn!(instance = %self.saved.instance, cluster = %self.saved.cluster, %start_error, "not started");
        if self.saved.is_job {
            // Nothing follows: who reads the output is told so.
            self.output.log.close();
        }
        Event::StartFailed(Exit {
            status: -1,
            start_error,
            start_failure: code.into(),
            at_ms: clock::unix_ms(),
            ..Exit::default()
        })
    }
}

/// Puts the temporary volumes of a job with `resources.disk` into an image too. Without one, they are measured.
async fn limit_job_volumes(context: &HostContext, record: &InstanceRecord, size_bytes: Option<u64>) {
    let is_limited = context.config.hard_disk_limits && record.spec.container.disk_bytes.is_some();
    let image = ephemeral::job_volumes_image(&context.folder_of(&record.instance));
    let Some(size_bytes) = size_bytes.filter(|_| is_limited && record.is_job) else { return };
    let create =
        move || if image.folder.exists() { Ok(()) } else { image.create(size_bytes, Provisioning::Thin) };
    if let Ok(Err(cause)) = tokio::task::spawn_blocking(create).await {
        tracing::warn!(job = %record.instance, %cause, "the volumes of a job get no disk image");
    }
}

/// Makes a new working directory. Returns a warning about its limit.
async fn unpack_files(
    context: &HostContext,
    record: &InstanceRecord,
    say: &ProgressReporter,
) -> Result<Option<String>, String> {
    let (instance, spec) = (record.instance.clone(), &record.spec);
    let storage = EphemeralStorage::new(&context.folder_of(&instance), record);
    let (root, limit_bytes, uses_images) =
        (storage.root(), storage.limit_bytes, context.config.hard_disk_limits);
    let reset = tokio::task::spawn_blocking(move || storage.reset(uses_images))
        .await
        .map_err(|cause| cause.to_string())?;
    let warning = reset.map_err(|cause| format!("its folder can't be made: {cause}"))?;
    let Some(bundle) = &spec.bundle else { return Ok(warning) };
    // Processes that an earlier start left behind must not write into the new folder.
    let before = move || {
        kill_strays(INSTANCE_VARIABLE, instance.as_str());
    };
    let result = context.storage.bundles.prepare(&record.cluster, bundle, say, &root, FILES, before).await;
    result.map_err(|error| match limit_bytes.map(format_size) {
        Some(limit) if record.build.is_some() => {
            format!("its source may take {limit}, which is half of the organization's quota of disk: {error}")
        }
        Some(limit) => format!("its files count toward its `resources.disk` of {limit}: {error}"),
        None => error,
    })?;
    if spec.built.is_some() && record.build.is_none() && spec.image.is_none() {
        let folder = root.join(FILES);
        let home = context.runtime.sandboxes.stable_working_dir(spec).unwrap_or_else(|| folder.clone());
        let relocated = tokio::task::spawn_blocking(move || atoll_bundle::relocate(&folder, &home)).await;
        relocated.map_err(|cause| cause.to_string())?.map_err(|error| error.to_string())?;
    }
    Ok(warning)
}
