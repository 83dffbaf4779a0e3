//! What all instances of a host share.

use super::{InstanceSnapshot, Reporter};
use crate::builds::Builds;
use crate::config::Config;
use crate::container::{self, Containers};
use crate::disk::ephemeral::{EphemeralStorage, FILES};
use crate::disk::monitor::DiskMonitor;
use crate::disk::retention::Retention;
use crate::disk::writable::WritableFolder;
use crate::logs::{Janitor, LogFile, RetiredLogs};
use crate::metrics::HostMetrics;
use crate::moves::VolumeStreams;
use crate::network::identity::NetworkIdentity;
use crate::ports::Ports;
use crate::process::Process;
use crate::region::Region;
use crate::runtime_class::RuntimeClass;
use crate::sandbox::Sandboxes;
use crate::secrets::SecretFetcher;
use crate::sidecars::Sidecars;
use crate::state::{InstanceRecord, instances_dir};
use crate::volumes::Volumes;
use crate::volumes::generation::RollbackGuard;
use crate::workload::Workloads;
use atoll_bundle_replica::Bundles;
use atoll_model::{InstanceId, RegionName, SiteName};
use atoll_stats::usage::ProgramSample;
use atoll_telemetry::Telemetry;
use atoll_wire::sidecar::Denied;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// The host, as its instances use it.
pub(crate) struct HostContext {
    pub(crate) config: Config,
    pub(crate) location: Location,
    pub(crate) storage: Storage,
    pub(crate) runtime: Runtime,
    pub(crate) mesh: Mesh,
    pub(crate) reporting: Reporting,
}

impl HostContext {
    pub(crate) fn network_identity(&self, instance: &InstanceRecord) -> Option<NetworkIdentity> {
        NetworkIdentity::of(instance, &self.location.region, self.runtime.sandboxes.lacks_tap(&instance.spec))
    }

    pub(crate) fn folder_of(&self, instance: &InstanceId) -> PathBuf {
        instances_dir(&self.storage.data_dir).join(instance.as_str())
    }

    /// The folders that an instance loses at its next start, outer ones first.
    pub(super) fn writable_folders(&self, instance: &InstanceRecord) -> Vec<WritableFolder> {
        if instance.spec.image.is_none() {
            let source =
                EphemeralStorage::new(&self.folder_of(&instance.instance), instance).root().join(FILES);
            return vec![WritableFolder { source, target: PathBuf::new() }];
        }
        let mut folders = Vec::from_iter(instance.container_folders.iter().map(|source| WritableFolder {
            source: source.clone(),
            target: instance.anonymous_volumes.get(source).cloned().unwrap_or_else(|| "/".into()),
        }));
        folders.sort_by(|one, other| one.target.cmp(&other.target));
        folders
    }

    /// Kills a program that fills the disk, and those that share its volumes. With time to stop, they would go on writing.
    pub(crate) async fn kill_program(&self, instance: &InstanceRecord) {
        let is_shared =
            instance.volumes.as_ref().is_some_and(|set| !self.storage.volumes.sharing.revoke(set));
        let mut others = self.running_instances();
        others.retain(|other| is_shared && other.shared_volumes == instance.volumes);
        futures_util::future::join_all(others.iter().chain([instance]).map(|one| self.kill(one))).await;
    }

    async fn kill(&self, instance: &InstanceRecord) {
        if let (RuntimeClass::MicroVm, Some(runner)) = (instance.runtime_class(), &instance.program) {
            return crate::sandbox::vm::kill(runner).await;
        }
        if let Some(process) =
            instance.root_process().and_then(|saved| Process::adopt(saved.pid, saved.start_time))
        {
            process.signal(Signal::KILL);
        }
        // The instance removes its container once it has retained the data there.
        if instance.runtime_class() == RuntimeClass::Container {
            self.runtime.containers.kill(&container::name(&instance.instance)).await;
        }
    }

    /// Removes the container that an instance may have, with its processes.
    pub(crate) async fn remove_container(&self, instance: &InstanceRecord) {
        if instance.spec.image.is_some() {
            self.runtime.containers.remove(&container::name(&instance.instance)).await;
            let image = crate::disk::ephemeral::image(&self.folder_of(&instance.instance));
            let _goes_with_the_folder = tokio::task::spawn_blocking(move || image.remove()).await;
        }
    }

    /// The instances and jobs whose program runs.
    pub(crate) fn running_instances(&self) -> Vec<InstanceRecord> {
        let board = self.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        board
            .values()
            .filter(|shown| shown.saved.program.is_some())
            .map(|shown| shown.saved.clone())
            .collect()
    }

    /// A log file whose size the janitor bounds.
    pub(super) fn open_log(&self, path: PathBuf) -> Arc<LogFile> {
        let log = Arc::new(LogFile::new(path, self.config.log_bytes_max));
        self.reporting.janitor.watch(&log);
        log
    }
}

/// Where the host is.
pub(crate) struct Location {
    pub(crate) region: RegionName,
    pub(crate) site: SiteName,
    /// The availability zone; empty: unknown.
    pub(crate) zone: String,
}

/// Provides the files of instances.
pub(crate) struct Storage {
    pub(crate) data_dir: PathBuf,
    /// The files of services that are deployed with a bundle.
    pub(crate) bundles: Arc<Bundles>,
    /// The caches of builds, and the way of their results to control.
    pub(crate) builds: Arc<Builds>,
    /// The folders that outlive instances.
    pub(crate) volumes: Arc<Volumes>,
    pub(crate) volume_streams: VolumeStreams,
    pub(crate) disk: Arc<DiskMonitor>,
    pub(crate) retention: Retention,
    pub(crate) rollback_guard: RollbackGuard,
    /// Requests the secrets of instances.
    pub(crate) ask_secrets: SecretFetcher,
}

/// Starts programs.
pub(crate) struct Runtime {
    pub(crate) base_environment: BTreeMap<String, String>,
    pub(crate) launcher: PathBuf,
    pub(crate) network: crate::network::NetworkSupport,
    /// Puts programs into network namespaces, and records the exits of jobs.
    pub(crate) helper_program: PathBuf,
    pub(crate) ports: Ports,
    pub(crate) containers: Arc<Containers>,
    /// Isolates programs without a container.
    pub(crate) sandboxes: Arc<Sandboxes>,
}

/// Starts and configures sidecars.
pub(crate) struct Mesh {
    pub(crate) sidecar_command: Vec<String>,
    pub(crate) sidecars: Arc<Sidecars>,
    pub(crate) workloads: Arc<Workloads>,
    /// Nodes that were removed, and that sidecars must reject.
    pub(crate) denied: watch::Receiver<Vec<Denied>>,
    /// The region's services and gateways, from gossip.
    pub(crate) neighbourhood: Arc<Region>,
}

/// Takes the state, the output and the counts of instances.
pub(crate) struct Reporting {
    pub(crate) reporter: Reporter,
    /// The current state of each instance, for questions to the host.
    pub(crate) board: Arc<Mutex<BTreeMap<InstanceId, InstanceSnapshot>>>,
    pub(crate) metrics: HostMetrics,
    pub(crate) telemetry: Telemetry,
    pub(crate) janitor: Janitor,
    pub(crate) retired_logs: RetiredLogs,
    pub(crate) ended_programs: EndedPrograms,
}

/// The programs that have ended since usage was last sampled. A short job may be in no other sample.
#[derive(Debug, Default)]
pub(crate) struct EndedPrograms(Mutex<Vec<ProgramSample>>);

impl EndedPrograms {
    /// Far more than a host can start between two samples.
    const MAX: usize = 10_000;

    pub(crate) fn add(&self, sample: Option<ProgramSample>) {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() < Self::MAX {
            samples.extend(sample);
        }
    }

    pub(crate) fn take(&self) -> Vec<ProgramSample> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl HostContext {
    /// The names of the services that have an instance or a job here.
    pub(crate) fn running_services(&self) -> std::collections::BTreeSet<String> {
        let board = self.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        board.values().map(|shown| shown.saved.spec.volume_owner(&shown.saved.cluster).to_string()).collect()
    }
}
