//! The state of an instance that must survive a restart of the host, in one file each.

use crate::container;
use crate::process::SavedProcess;
use crate::runtime_class::RuntimeClass;
use crate::supervisor::{Exit, Sleep};
use atoll_model::build::BuildOrder;
use atoll_model::{ClusterName, InstanceId, Kind, ObjectId, Protocol, RegionName, ServiceSpec};
use atoll_process::clock;
use atoll_process::files::write_atomic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

const VERSION: u32 = 1;
const FILE: &str = "state.json";

/// A service that the instance calls, with the loopback port where its sidecar listens for these calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedCall {
    /// The environment variable with the listener's address.
    pub variable: String,
    pub cluster: ClusterName,
    pub protocol: Protocol,
    /// The port; 0 until one is chosen.
    pub port: u16,
}

/// A program got SIGKILL, because it did not end after SIGTERM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedKill {
    /// ms since 1970.
    pub at_ms: u64,
    /// The time that it was given.
    pub stop_timeout_ms: u64,
}

/// The content of a state file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    /// The format's version.
    pub version: u32,
    /// The boot in which it was written. Pids and start times are meaningless after another boot.
    pub boot: String,
    pub instance: InstanceId,
    pub cluster: ClusterName,
    pub revision: String,
    pub spec: ServiceSpec,
    #[serde(default)]
    pub calls: Vec<SavedCall>,
    /// The port of its sidecar's forward proxy; 0 without one.
    #[serde(default)]
    pub proxy_port: u16,
    /// The port of its sidecar's xDS server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub xds_port: Option<u16>,
    pub program: Option<SavedProcess>,
    /// When the program gets SIGKILL, if it has got SIGTERM, ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kill_at_ms: Option<u64>,
    /// The program's port.
    pub port: u16,
    /// The loopback address on which the program listens.
    #[serde(default = "loopback")]
    pub ip: IpAddr,
    /// When the program was started, ms since 1970.
    pub started_ms: u64,
    /// Whether its checks passed.
    pub healthy: bool,
    /// Whether one of them failed, after its grace time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    /// Whether they have passed since its program started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_healthy: bool,
    pub sidecar: Option<SavedProcess>,
    /// The address on which the sidecar listens.
    pub sidecar_address: String,
    /// How many times the program was restarted.
    pub restarts: u32,
    /// How the program ended last.
    pub last_exit: Option<Exit>,
    /// Whether its restart policy leaves the program stopped, also after a reboot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_terminal: bool,
    /// The first process of its container, or of its isolated network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<SavedProcess>,
    /// Whether its sidecar is its only way in and out. It stays as the host was configured when the instance was placed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_isolated: bool,
    /// Whether it has its service's address, in place of one of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_service_address: bool,
    /// The id of the volumes that its own continue, if it is named after those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_hostname: Option<ObjectId>,
    /// If its volumes have moved here: the region that stays in its hostname.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname_region: Option<RegionName>,
    /// Whether it is a job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_job: bool,
    /// Set if it is a job that builds its bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildOrder>,
    #[serde(default)]
    pub sleep: Sleep,
    /// The folders that it has of its service's volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<ObjectId>,
    /// The other service's volumes that its program has mounted last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_volumes: Option<ObjectId>,
    /// Whether its volumes have no data yet, so that the host may create them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_new_volumes: bool,
    /// Whether it takes over existing volumes, and has not served yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_over: bool,
    /// The last time that its program had to be killed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_kill: Option<SavedKill>,
    /// Paths that its image declares as `VOLUME`, and at which it has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ephemeral_paths: Vec<String>,
    /// The `HEALTHCHECK` of its image, if that applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_check: Option<atoll_model::Check>,
    /// Whether its container was to get an init process, and the engine has none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_init: bool,
    /// The engine's folders to which its container writes. The engine may not answer once the disk is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub container_folders: Vec<PathBuf>,
    /// Where the container sees those of them that are anonymous volumes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub anonymous_volumes: BTreeMap<PathBuf, PathBuf>,
    /// The time from which its program has written files, ms since 1970, until the data among those has been retained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_since_ms: Option<u64>,
    /// Whether its new volumes may wait for the files of a previous instance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopts_files: bool,
    /// Why the limit of its volumes, and its other files, are not as the manifest has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_warning: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_warning: Option<String>,
    /// The name of its [`RuntimeClass`], if its program was started with a sandbox.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub separated: String,
}

impl InstanceRecord {
    /// The class with which its program was started. The host's configuration may have changed since.
    pub(crate) fn runtime_class(&self) -> RuntimeClass {
        let saved = [RuntimeClass::Sandbox, RuntimeClass::MicroVm]
            .into_iter()
            .find(|class| class.name() == self.separated);
        RuntimeClass::of(&self.spec, saved.unwrap_or(RuntimeClass::Process))
    }

    /// The process below which the app's processes run. A container's shim is not one of them.
    pub(crate) fn root_process(&self) -> Option<&SavedProcess> {
        if self.runtime_class() == RuntimeClass::Container { &self.container } else { &self.program }.as_ref()
    }

    /// See [`atoll_model::InstanceSelector::hostname`].
    pub(crate) fn hostname(&self) -> String {
        let volumes = self.inherited_hostname.as_ref().or(self.volumes.as_ref());
        volumes.map_or_else(|| self.instance.to_string(), ToString::to_string)
    }

    /// The state of an instance that has never been started.
    #[must_use]
    pub(crate) fn new(
        instance: InstanceId,
        cluster: ClusterName,
        revision: String,
        spec: ServiceSpec,
        calls: Vec<SavedCall>,
    ) -> Self {
        let port = spec.image.as_ref().map_or(0, container::port);
        Self {
            version: VERSION,
            boot: boot_id(),
            instance,
            cluster,
            revision,
            spec,
            calls,
            proxy_port: 0,
            xds_port: None,
            program: None,
            kill_at_ms: None,
            port,
            ip: loopback(),
            started_ms: 0,
            healthy: false,
            failing: false,
            was_healthy: false,
            sidecar: None,
            sidecar_address: String::new(),
            restarts: 0,
            last_exit: None,
            is_terminal: false,
            container: None,
            is_isolated: false,
            has_service_address: false,
            inherited_hostname: None,
            hostname_region: None,
            container_folders: Vec::new(),
            anonymous_volumes: BTreeMap::new(),
            files_since_ms: None,
            adopts_files: false,
            volume_warning: None,
            disk_warning: None,
            is_job: false,
            build: None,
            sleep: Sleep::default(),
            volumes: None,
            shared_volumes: None,
            has_new_volumes: false,
            takes_over: false,
            last_kill: None,
            ephemeral_paths: Vec::new(),
            image_check: None,
            lacks_init: false,
            separated: String::new(),
        }
    }

    /// Notes that the program ended while nobody looked. A job is not started again then.
    pub(crate) fn program_was_lost(&mut self) {
        self.program = None;
        self.last_exit = Some(Exit { status: -1, at_ms: clock::unix_ms(), ..Exit::default() });
    }

    /// The kind of the record that tells its state.
    pub(crate) fn report_kind(&self) -> Kind {
        if self.is_job { Kind::JOB_STATE } else { Kind::INSTANCE }
    }

    /// Writes the state atomically into the instance's folder.
    pub(crate) fn write(&self, folder: &Path) -> io::Result<()> {
        write_atomic(&folder.join(FILE), &serde_json::to_vec_pretty(self)?, 0o600)
    }
}

fn loopback() -> IpAddr {
    Ipv4Addr::LOCALHOST.into()
}

fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Clears the processes if the machine was restarted since: their pids may belong to others now.
fn after_boot(mut saved: InstanceRecord) -> InstanceRecord {
    let boot = boot_id();
    if saved.boot != boot {
        saved.boot = boot;
        if saved.is_job && saved.program.is_some() {
            saved.program_was_lost();
        }
        saved.program = None;
        saved.sidecar = None;
        saved.container = None;
        (saved.healthy, saved.failing) = (false, false);
    }
    saved
}

#[must_use]
pub(crate) fn instances_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("instances")
}

/// Loads all saved states, and the folders whose file is damaged or missing. Disk errors and a lack of file descriptors
/// are returned as errors, since the instances concerned may still run.
pub(crate) fn load(data_dir: &Path) -> io::Result<(Vec<InstanceRecord>, Vec<PathBuf>)> {
    let (mut saved, mut unreadable) = (Vec::new(), Vec::new());
    let entries = match std::fs::read_dir(instances_dir(data_dir)) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok((saved, unreadable)),
        entries => entries?,
    };
    for entry in entries {
        let folder = entry?.path();
        let bytes = match std::fs::read(folder.join(FILE)) {
            Err(cause) if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
            bytes => Some(bytes?),
        };
        let parsed = bytes.and_then(|bytes| serde_json::from_slice::<InstanceRecord>(&bytes).ok());
        match parsed.filter(|state| state.version == VERSION) {
            Some(state) => saved.push(after_boot(state)),
            None => unreadable.push(folder),
        }
    }
    Ok((saved, unreadable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_of_an_earlier_boot_are_forgotten() {
        let data_dir = tempfile::tempdir().unwrap();
        let spec: ServiceSpec = serde_json::from_value(serde_json::json!({
            "run": ["x"], "working_dir": "/", "env": {}, "labels": {}, "protocol": "http", "public": true,
            "drain_ms": 1, "checks": [], "regions": {},
        }))
        .unwrap();
        let instance = InstanceId::from_parts(1, 1);
        let folder = instances_dir(data_dir.path()).join(instance.as_str());
        std::fs::create_dir_all(&folder).unwrap();
        let call = SavedCall {
            variable: "API_URL".to_owned(),
            cluster: "default/shop/api".parse().unwrap(),
            protocol: Protocol::Tcp,
            port: 20_001,
        };
        let cluster = "default/shop/web".parse().unwrap();
        let mut saved = InstanceRecord::new(instance, cluster, "r-1".to_owned(), spec, vec![call]);
        saved.program = Some(SavedProcess { pid: 1, start_time: 2 });
        saved.write(&folder).unwrap();
        assert_eq!(load(data_dir.path()).unwrap(), (vec![saved.clone()], vec![]));
        saved.boot = "another".to_owned();
        saved.write(&folder).unwrap();
        assert_eq!(load(data_dir.path()).unwrap().0[0].program, None);
        std::fs::write(folder.join(FILE), "{").unwrap();
        assert_eq!(load(data_dir.path()).unwrap(), (vec![], vec![folder.clone()]));
        std::fs::remove_file(folder.join(FILE)).unwrap();
        assert_eq!(load(data_dir.path()).unwrap(), (vec![], vec![folder.clone()]));
        // Not to be read now, which says nothing of what runs.
        std::fs::create_dir(folder.join(FILE)).unwrap();
        assert!(load(data_dir.path()).is_err());
    }
}
