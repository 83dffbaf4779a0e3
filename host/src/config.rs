//! The configuration of a host.

use atoll_model::external::EgressRule;
use atoll_model::{Resources, ServiceSpec};
use atoll_wire::sidecar::EgressGuard;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The section `[host]` of a node's configuration. Every value has a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The address on which sidecars accept connections from the region's gateways. If gateways run on other machines,
    /// they must be able to reach it. Default 127.0.0.1.
    pub sidecar_listen: IpAddr,
    /// The address that is announced to gateways and other sidecars, if it differs from `sidecar_listen`. Ports stay
    /// the same.
    pub sidecar_advertise: Option<IpAddr>,
    /// One TCP port by which other machines reach all sidecars, instead of the port of each. 0: none. Default: none, or
    /// with `public_address` the number of gossip's port.
    pub shared_port: Option<u16>,
    /// Whether instances end together with the host (for `atoll dev`) instead of continuing without it. Default false.
    pub stop_instances_on_exit: bool,
    /// Time between SIGTERM and SIGKILL for a program, ms. Default 5000.
    pub stop_grace_ms: u64,
    /// The same time when `stop_instances_on_exit` ends the programs, ms. Default 2000.
    pub exit_grace_ms: u64,
    /// Minimum time between announcing an instance's drain and stopping it, ms, so that gateways learn of it first.
    /// Default 500.
    pub drain_min_ms: u64,
    /// How long instances from an earlier run are kept while their placement is unknown, ms. A host that lost its
    /// records must not stop working instances before gossip has delivered their placements. Default 10000.
    pub orphan_grace_ms: u64,
    /// How long a check may get no answer before its program is restarted, ms; 0: never.
    pub liveness_timeout_ms: u64,
    /// Maximum instances. Further placements are reported as failed. Default 1024.
    pub instances_max: usize,
    /// The memory that instances can reserve, bytes. Default: the machine's, less a reserve for the platform.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocatable_memory_bytes: Option<u64>,
    /// How much of an instance's latest output is kept, bytes. The file can be up to an eighth larger. Default 8 MiB.
    pub log_bytes_max: u64,
    /// Disk space for the output of all removed instances, bytes. Default 256 MiB; 0 keeps none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retired_log_bytes_max: Option<u64>,
    /// How long unused bundles are kept, ms, so that a rollback needs no download. Default one hour.
    pub bundles_unused_kept_ms: u64,
    /// Free disk space that bundles must leave, bytes. Default 256 MiB.
    pub bundles_keep_free_bytes: u64,
    /// The most that any volume may hold, whatever its `size`, bytes. Default: no limit.
    pub volume_bytes_max: Option<u64>,
    /// Whether limits of disk space get file systems of their own, and instances are evicted before they fill the disk.
    /// Default false; `atoll setup` turns it on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hard_disk_limits: bool,
    /// The memory that all instances together must leave to the platform, bytes. Default: a tenth, from 256 MiB to 2 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_reserve_bytes: Option<u64>,
    /// The latency at which a disk counts as saturated once organizations share it, ms; 0 does not divide its bandwidth.
    /// Default: 25 with `hard_disk_limits`, and otherwise none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_latency_target_ms: Option<u16>,
    /// The name of the slice with all instances. Default `atoll`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slice: Option<atoll_model::NodeName>,
    /// The container engine, podman or Docker, as `unix:///run/podman/podman.sock`. Without it, the host looks where
    /// they usually listen.
    #[serde(deserialize_with = "unix_socket")]
    pub engine: Option<String>,
    /// The network of containers, as the engine names it; `none` has no way out. Without it, containers are isolated
    /// from each other, and reach the internet if the engine is podman.
    pub container_network: Option<String>,
    /// Whether each new instance and job gets a network of its own. Default `auto`.
    #[serde(skip_serializing_if = "NetworkMode::is_auto")]
    pub network: NetworkMode,
    /// Private networks that services may reach through their sidecars. Others are only reached on the internet.
    pub egress_networks: Vec<String>,
    /// Whether they may also reach this machine (`atoll dev`), except at `egress_refused`.
    pub egress_loopback: bool,
    /// Addresses of the platform.
    pub egress_refused: Vec<SocketAddr>,
    /// TCP ports of an instance's 127.0.0.1 that lead to this machine's, unless its program listens there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub egress_loopback_ports: Vec<u16>,
    /// Names and networks that no service may reach through its sidecar.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub egress_deny: Vec<EgressRule>,
    /// Whether programs without a container are separated from each other. Default `auto`.
    pub sandbox: SandboxMode,
    /// Boot files and defaults of microVMs, for services with `microvm` and for the sandbox `vm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<VmConfig>,
    /// The limits and the surroundings of builds.
    #[serde(skip_serializing_if = "BuildsConfig::is_default")]
    pub builds: BuildsConfig,
}

/// `[host.builds]`: the limits and the surroundings of builds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BuildsConfig {
    /// Whether builds are placed on this host. Default true.
    pub enabled: bool,
    /// Thousandths of a processor that a build may use; 0: no limit. Default 4000.
    pub cpu_millis: u32,
    /// Memory that a build may use, bytes; 0: no limit. Default 4 GiB.
    pub memory_bytes: u64,
    /// Disk space that a build may use, with its app's cache, bytes. Default 20 GiB.
    pub disk_bytes: u64,
    /// How long a build may run, ms. Default 30 minutes.
    pub timeout_ms: u64,
    /// Disk space for the caches of all apps, bytes. Default 40 GiB, at most a quarter of the disk.
    pub caches_bytes_max: u64,
    /// Private networks that builds may reach besides `host.egress_networks`, such as that of a package mirror.
    pub egress_networks: Vec<String>,
    /// Variables of every build, such as `PIP_INDEX_URL`. All tenants can read them.
    pub env: BTreeMap<String, String>,
    /// The URL of conda-forge or of its mirror, from which builds get runtimes and packages; empty: they get none.
    #[serde(deserialize_with = "channel_url", skip_serializing_if = "is_conda_forge")]
    pub conda_channel: String,
}

const CONDA_FORGE: &str = "https://conda.anaconda.org/conda-forge";

fn is_conda_forge(channel: &str) -> bool {
    channel == CONDA_FORGE
}

fn channel_url<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    let is_public =
        |url: http::Uri| matches!(url.scheme_str(), Some("http" | "https")) && !text.contains('@');
    if !text.is_empty() && !text.parse().is_ok_and(is_public) {
        let what =
            format!("expected a URL such as `{CONDA_FORGE}`, without a login, since tenants can read it");
        return Err(serde::de::Error::custom(what));
    }
    Ok(text.trim_end_matches('/').to_owned())
}

impl Default for BuildsConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            cpu_millis: 4_000,
            memory_bytes: 4 << 30,
            disk_bytes: 20 << 30,
            timeout_ms: 30 * 60_000,
            caches_bytes_max: 40 << 30,
            egress_networks: Vec::new(),
            env: BTreeMap::new(),
            conda_channel: CONDA_FORGE.to_owned(),
        }
    }
}

impl BuildsConfig {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The limits of processors, memory and processes.
    pub(crate) fn resources(&self) -> Resources {
        const PROCESSES_MAX: u32 = 4_096;
        let cpu_millis = Some(self.cpu_millis).filter(|millis| *millis > 0);
        let memory_bytes = Some(self.memory_bytes).filter(|bytes| *bytes > 0);
        Resources { cpu_millis, memory_bytes, processes: memory_bytes.map(|_| PROCESSES_MAX) }
    }
}

/// The network in which instances run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// `Isolated` if the machine allows it, unless the platform was created by a version that had no isolation.
    #[default]
    Auto,
    /// Programs use the host's network, and containers one of their engine.
    Shared,
    /// Each instance has a namespace whose only way in and out is its sidecar. A host that can't make them does not
    /// start.
    Isolated,
}

impl NetworkMode {
    fn is_auto(&self) -> bool {
        *self == Self::Auto
    }
}

/// Whether programs get a sandbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SandboxMode {
    /// Where the host may make them: it has to run as root.
    #[default]
    Auto,
    /// Always: a host that can't make them does not start.
    On,
    /// A virtual machine for each program, within its sandbox. Needs `[host.vm]`.
    Vm,
    /// Programs run as the host's user.
    Off,
}

/// `[host.vm]`: what virtual machines are made of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VmConfig {
    /// The folder with `kernel` and `initrd`, which `infra/vm/build` makes.
    pub images: PathBuf,
    /// `kvm`, or `tcg` for emulation. Default `kvm`.
    #[serde(default = "kvm")]
    pub accelerator: String,
    /// Memory of services without a limit of their own, bytes. Default 512 MiB.
    #[serde(default = "usual_memory")]
    pub memory_bytes: u64,
}

fn kvm() -> String {
    "kvm".to_owned()
}

const fn usual_memory() -> u64 {
    512 << 20
}

const UNIX: &str = "unix://";

fn unix_socket<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    if text.as_ref().is_some_and(|text| !text.starts_with("unix:///")) {
        let what =
            "the container engine is a socket of this machine, such as `unix:///run/podman/podman.sock`";
        return Err(serde::de::Error::custom(what));
    }
    Ok(text)
}

impl Default for Config {
    fn default() -> Self {
        Self {
            sidecar_listen: Ipv4Addr::LOCALHOST.into(),
            sidecar_advertise: None,
            shared_port: None,
            stop_instances_on_exit: false,
            stop_grace_ms: 5_000,
            exit_grace_ms: 2_000,
            drain_min_ms: 500,
            orphan_grace_ms: 10_000,
            liveness_timeout_ms: 60_000,
            instances_max: 1_024,
            allocatable_memory_bytes: None,
            log_bytes_max: 8 << 20,
            retired_log_bytes_max: None,
            bundles_unused_kept_ms: 3_600_000,
            bundles_keep_free_bytes: 256 << 20,
            volume_bytes_max: None,
            hard_disk_limits: false,
            memory_reserve_bytes: None,
            disk_latency_target_ms: None,
            slice: None,
            engine: None,
            container_network: None,
            network: NetworkMode::Auto,
            egress_networks: Vec::new(),
            egress_loopback: false,
            egress_refused: Vec::new(),
            egress_loopback_ports: Vec::new(),
            egress_deny: Vec::new(),
            sandbox: SandboxMode::Auto,
            vm: None,
            builds: BuildsConfig::default(),
        }
    }
}

impl Config {
    /// The time between SIGTERM and SIGKILL for a service's program. Images are written for Docker's default.
    pub(crate) fn stop_timeout_ms(&self, spec: &ServiceSpec) -> u64 {
        spec.stop_timeout_ms.unwrap_or_else(|| self.stop_grace_ms.max(spec.least_stop_timeout_ms()))
    }

    /// Where services may go, for their sidecars.
    pub(crate) fn egress_guard(&self, is_build: bool) -> EgressGuard {
        let of_builds = self.builds.egress_networks.iter().filter(|_| is_build);
        EgressGuard {
            networks: self.egress_networks.iter().chain(of_builds).cloned().collect(),
            loopback: self.egress_loopback,
            deny: self.egress_deny.iter().map(ToString::to_string).collect(),
            own: self.egress_refused.iter().map(ToString::to_string).collect(),
        }
    }

    /// Where the container engine can listen, in the order in which to look.
    pub(crate) fn engine_sockets(&self, runtime_dir: Option<PathBuf>) -> Vec<PathBuf> {
        if let Some(engine) = &self.engine {
            return vec![Path::new(engine.trim_start_matches(UNIX)).to_owned()];
        }
        let own = runtime_dir.map(|folder| folder.join("podman/podman.sock"));
        own.into_iter().chain(["/run/podman/podman.sock", "/run/docker.sock"].map(PathBuf::from)).collect()
    }

    /// The first socket of a container engine that exists. Its engine may have been stopped.
    #[must_use]
    pub fn engine_socket(&self) -> Option<PathBuf> {
        let sockets = self.engine_sockets(std::env::var_os("XDG_RUNTIME_DIR").map(Into::into));
        sockets.into_iter().find(|socket| socket.exists())
    }

    /// Where [`Self::shared_port`] is opened.
    #[must_use]
    pub fn shared_listen(&self) -> Option<SocketAddr> {
        self.shared_port.filter(|port| *port != 0).map(|port| SocketAddr::new(self.sidecar_listen, port))
    }

    /// The address where others reach a sidecar that listens at `bound`.
    pub(crate) fn advertised(&self, bound: &str) -> String {
        match (self.sidecar_advertise, bound.parse::<SocketAddr>()) {
            (Some(ip), Ok(bound)) => SocketAddr::new(ip, bound.port()).to_string(),
            _ => bound.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_is_reached_where_the_operator_says() {
        let mut config = Config::default();
        assert_eq!(config.advertised("127.0.0.1:7"), "127.0.0.1:7");
        config.sidecar_advertise = Some("192.0.2.1".parse().unwrap());
        assert_eq!(config.advertised("[::]:7"), "192.0.2.1:7");
        assert_eq!(config.advertised(""), "", "it does not listen yet");
    }

    #[test]
    fn an_image_with_a_network_identity_gets_docker_s_time_to_stop() {
        let mut spec = ServiceSpec { image: Some(atoll_model::Image::default()), ..ServiceSpec::default() };
        assert_eq!(Config::default().stop_timeout_ms(&spec), 5_000);
        spec.network_identity = true;
        assert_eq!(Config::default().stop_timeout_ms(&spec), 10_000);
        spec.stop_timeout_ms = Some(1_000);
        assert_eq!(Config::default().stop_timeout_ms(&spec), 1_000);
    }

    #[test]
    fn the_engine_is_where_the_operator_says() {
        let read = serde_json::from_str::<Config>;
        let config = read(r#"{ "engine": "unix:///x/s.sock" }"#).unwrap();
        assert_eq!(config.engine_sockets(Some("/run/user/1".into())), [Path::new("/x/s.sock")]);
        let usual = Config::default().engine_sockets(Some("/run/user/1".into()));
        assert_eq!((usual.len(), usual[0].as_path()), (3, Path::new("/run/user/1/podman/podman.sock")));
        assert!(read(r#"{ "engine": "tcp://a.b:1" }"#).unwrap_err().to_string().contains("unix:///"));
    }
}
