//! The specification of a service, as a revision stores it.

mod check;
pub mod container;
mod faults;
pub mod key;
pub mod keys;
pub mod port;
pub mod restart;
pub mod secrets;
pub mod shared_volume;

pub use self::check::{Check, CheckKind, HttpCheck};

use self::container::ContainerSpec;
use self::key::ServiceKey;
use self::port::NamedPort;
use self::restart::RestartPolicy;
use self::shared_volume::SharedVolume;
use crate::backup::BackupSpec;
use crate::balance::BalanceSpec;
use crate::catalog::{Catalog, EndpointTls};
use crate::egress::{EgressRules, InspectedEgress};
use crate::external::{EgressField, EgressRule, ExternalEndpointUrl};
use crate::image::{Image, Resources, Volume};
use crate::limits::RequestLimits;
use crate::listener::Listener;
use crate::mesh::{AllowRule, CallTarget};
use crate::names::{PortName, RegionName};
use crate::protocol::{AppProtocol, Protocol};
use crate::release::{ReleaseSpec, Strategy};
use crate::scaling::Scaling;
use crate::schedule::Schedule;
use crate::secret::SecretUse;
use crate::site::StaticSite;
use crate::telemetry::TelemetrySpec;
use crate::template::VariableTemplate;
use crate::traffic::TrafficSpec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The number of instances in a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Scale {
    /// The minimum number of instances.
    pub min: u32,
    /// The limit for scaling; at least `min`.
    pub max: u32,
}

/// The files of an instance's working directory: an archive that is identified by its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    /// SHA-256 of the bundle's list of contents, in hex.
    pub digest: String,
    /// The size of all files together, in bytes.
    pub size: u64,
}

/// Marks a bundle as the result of a build in the sandbox. Hosts adapt it to the folder into which they unpack it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BuiltFiles {
    /// Folders of the bundle that come first in `PATH`.
    pub path: Vec<String>,
}

/// The content of a revision: everything that a host needs to run an instance, and control to place it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ServiceSpec {
    /// Program and arguments; `$NAME`, `${NAME}` and `$$` are expanded by the host.
    pub run: Vec<String>,
    /// Absolute working directory; empty with a bundle.
    pub working_dir: String,
    /// Environment variables, added to those that the host sets.
    pub env: BTreeMap<String, String>,
    /// Environment variables with secrets, which hosts get from control.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretUse>,
    /// Environment variables whose values refer to secrets (`${secret:NAME}`) or to other variables (`${var:NAME}`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub templates: BTreeMap<String, VariableTemplate>,
    /// The revision's labels.
    pub labels: BTreeMap<String, String>,
    /// The protocol that instances speak.
    pub protocol: Protocol,
    /// The port of a program without an image, for hosts that isolate instances. Default: the host picks one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Further ports, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<PortName, NamedPort>,
    /// Whether the edges serve it to the internet.
    pub public: bool,
    /// Whether it has the app's own host name, whatever other services are public.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub primary: bool,
    /// How long a replaced instance may finish its open requests, ms.
    pub drain_ms: u64,
    /// Time between SIGTERM and SIGKILL, ms. Default: the host's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout_ms: Option<u64>,
    /// The signal that stops a program without an image, in place of SIGTERM. A container's is in `container`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Whether a program without a port is restarted when it exits.
    #[serde(default, skip_serializing_if = "RestartPolicy::is_always")]
    pub restart: RestartPolicy,
    /// The variables whose values were filled into its Compose file, and its optional `env_file`s as `file:PATH`. A later
    /// deploy of that file must have them too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub compose_inputs: BTreeSet<String>,
    /// The secrets `env.NAME` of the app's variables that it gets, which override its other variables. Control fills
    /// this in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub app_variables: Vec<crate::SecretName>,
    /// The entries of `secrets` that a container gets only as files in `/run/secrets`, without a variable.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub mounted_secrets: BTreeSet<String>,
    /// The hosts on which its instances and jobs may run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_selector: Option<crate::Selector>,
    /// Whether each of its instances and jobs has a kernel of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub microvm: bool,
    /// Whether the platform leaves `PORT` as the image or `env` has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_port_variable: bool,
    /// The version of the manifest that defines it, if that is not 1. `network_identity` implies version 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_version: Option<u8>,
    /// Whether each instance has a hostname and an address of its own, and only its own processes come from 127.0.0.1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub network_identity: bool,
    /// The hostname of its instances. Default: the service's name if it has volumes, or else the instance's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Further names by which the app's instances and jobs resolve it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub aliases: BTreeSet<String>,
    /// The aliases that its instances and jobs resolve, each with its service. Control fills this in.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub app_aliases: BTreeMap<String, crate::ServiceName>,
    /// The app's other services that may form a cluster with it. Control fills this in.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub cluster_peers: BTreeSet<crate::ServiceName>,
    /// Health checks. Without any, the port must accept connections; without a port, the program must run.
    pub checks: Vec<Check>,
    /// The regions where it runs, with their instance counts.
    pub regions: BTreeMap<RegionName, Scale>,
    /// The services that it calls. Each instance has a listener of its sidecar for each of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<CallTarget>,
    /// The callers that it accepts. A change replaces no instance, since this is not part of what runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<AllowRule>,
    /// Whether instances get the variable `http_proxy`, through which they reach `*.internal`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy_env: bool,
    /// Whether the sidecar of each instance serves xDS to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub xds: bool,
    /// What the main port speaks, if `protocol` is `tcp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_protocol: Option<AppProtocol>,
    /// The bundle that hosts unpack as the working directory, instead of `working_dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<Bundle>,
    /// Set if a build in the sandbox has made the bundle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub built: Option<BuiltFiles>,
    /// SHA-256 of the files in `working_dir` that `run` names, in hex. Without a bundle, it shows that the program has
    /// changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// How long the first new instance must have been healthy before old ones drain or the deploy ends, ms. Default:
    /// the platform's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_healthy_ms: Option<u64>,
    /// How long an instance that has taken over volumes gets calls only from its cluster's members, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin_ms: Option<u64>,
    /// The app's services that reach it during a handover, in place of `cluster_peers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejoin_peers: Vec<crate::ServiceName>,
    /// Limits for the requests to it. A change replaces no instance.
    #[serde(default, skip_serializing_if = "RequestLimits::is_default")]
    pub limits: RequestLimits,
    /// How a new revision takes over.
    #[serde(default, skip_serializing_if = "ReleaseSpec::is_default")]
    pub release: ReleaseSpec,
    /// When it runs, as a job. Default: all the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// A command that runs once before instances of a new revision start, such as a migration. If it fails, so does the
    /// deploy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub release_command: Vec<String>,
    /// The services of the app that a deploy updates before it runs this one's release command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub release_after: Vec<crate::ServiceName>,
    /// The services of the app whose instances are replaced before its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<crate::ServiceName>,
    /// A command that removes sensitive data from a preview that is restored from backups, before it gets any traffic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scrub_command: Vec<String>,
    /// The container image in which it runs. `run` then takes the place of the image's own command, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    /// How its container is set up.
    #[serde(default, skip_serializing_if = "ContainerSpec::is_default")]
    pub container: ContainerSpec,
    /// Set if the edges serve the files of its bundle. It then has nothing to run, and no regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<StaticSite>,
    /// What an instance may use of its host.
    #[serde(default, skip_serializing_if = "Resources::is_default")]
    pub resources: Resources,
    /// Folders that stay on their host when an instance is replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// The volumes that it mounts from another service. It runs on their host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_volumes: Vec<SharedVolume>,
    /// Time without requests after which instances sleep, in regions whose `min` is 0, ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep_after_ms: Option<u64>,
    /// What decides about the number of instances, besides requests.
    #[serde(default, skip_serializing_if = "Scaling::is_default")]
    pub scaling: Scaling,
    /// How its volumes are backed up. Control asks hosts to do it; it is not part of what runs.
    #[serde(default, skip_serializing_if = "BackupSpec::is_default")]
    pub backup: BackupSpec,
    /// How requests divide among its instances. A change replaces no instance.
    #[serde(default, skip_serializing_if = "BalanceSpec::is_default")]
    pub balance: BalanceSpec,
    /// Where it is, if Atoll does not run it. Its regions, whose gateways reach it, then have no instances.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<ExternalEndpointUrl>,
    /// Catalogs that list further endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catalogs: Vec<Catalog>,
    /// The gateways that reach its endpoints, by `site` and their labels. A deploy narrows `regions` to theirs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_selector: Option<crate::Selector>,
    /// How all of its endpoints are reached over TLS. Default: those with `https://` are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint_tls: Option<EndpointTls>,
    /// Ports of the edges that lead to it without HTTP. A change replaces no instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<Listener>,
    /// External hosts that it may connect to through its sidecar.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub egress: Vec<EgressRule>,
    /// Further external hosts, whose requests the sidecar inspects. They take precedence over `egress`, which must not
    /// be empty: without other rules, it is `["none"]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub egress_inspected: Vec<InspectedEgress>,
    /// Secrets that the sidecar adds to requests there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub egress_fields: Vec<EgressField>,
    /// Whether connections there leave by the region's gateways, whose addresses don't change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub egress_by_gateway: bool,
    /// How requests divide among its regions. A change replaces no instance.
    #[serde(default, skip_serializing_if = "TrafficSpec::is_default")]
    pub traffic: TrafficSpec,
    /// The app's own collector. A change replaces no instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub telemetry: Option<Box<TelemetrySpec>>,
}

impl ServiceSpec {
    /// COMPAT(3a0bc0ae): the fields of that release, which reach hosts in protobuf or not at all. Later ones travel as
    /// JSON, so this list never grows.
    #[rustfmt::skip]
    pub const FIELDS_OF_3A0BC0AE: &[&str] = &[
        "run", "working_dir", "env", "secrets", "templates", "labels", "protocol", "port", "ports",
        "public", "drain_ms", "stop_timeout_ms", "checks", "regions", "calls", "allow", "proxy_env", "xds",
        "app_protocol", "bundle", "built", "program", "min_healthy_ms", "limits", "release", "schedule",
        "release_command", "scrub_command", "image", "container", "site", "resources", "volumes",
        "sleep_after_ms", "scaling", "backup", "balance", "endpoints", "catalogs", "gateway_selector",
        "endpoint_tls", "listeners", "egress", "egress_inspected", "egress_fields", "egress_by_gateway",
        "traffic", "telemetry",
    ];
    /// The maximum of [`Self::min_healthy_ms`].
    pub const MIN_HEALTHY_MS_MAX: u64 = 600_000;
    /// The maximum of [`Self::rejoin_ms`].
    pub const REJOIN_MS_MAX: u64 = 120_000;
    /// The maximum of [`Self::stop_timeout_ms`].
    pub const STOP_TIMEOUT_MS_MAX: u64 = 3_600_000;

    /// Whether Atoll does not run it, but knows where it is.
    #[must_use]
    pub fn is_external(&self) -> bool {
        !self.endpoints.is_empty() || !self.catalogs.is_empty()
    }

    /// Whether its data is reached through its port.
    #[must_use]
    pub fn is_database(&self) -> bool {
        self.protocol == Protocol::Tcp && !self.volumes.is_empty()
    }

    /// Whether it has one instance at most, in all regions together.
    fn is_single(&self) -> bool {
        self.regions.values().map(|scale| u64::from(scale.max)).sum::<u64>() == 1
    }

    /// Whether the defaults and safeguards of `manifest = 2` apply.
    #[must_use]
    pub fn is_manifest_2(&self) -> bool {
        self.network_identity || self.manifest_version >= Some(2)
    }

    /// Whether a deploy starts an instance's program only when that of its predecessor has ended.
    #[must_use]
    pub fn stops_before_successor(&self) -> bool {
        self.schedule.is_none() && (!self.volumes.is_empty() || self.release.strategy == Strategy::Immediate)
    }

    /// Whether its instance has the service's address as its own. That needs an instance which never overlaps with its
    /// successor, or peers of the new one would reach the old.
    #[must_use]
    pub fn has_service_address(&self) -> bool {
        self.network_identity && self.is_single() && self.stops_before_successor()
    }

    /// Whether instances of one specification can serve for the other. Differences may only concern others, such as
    /// edges.
    #[must_use]
    pub fn runs_like(&self, other: &Self) -> bool {
        self.has_service_address() == other.has_service_address()
            && !keys::all().any(|key| (key.restarts.differ)(self, other))
    }

    /// The manifest keys in which two specifications differ.
    #[must_use]
    pub fn changed_keys(&self, other: &Self) -> Vec<&'static str> {
        let differs =
            |key: &&ServiceKey| (key.restarts.differ)(self, other) || (key.adjusts.differ)(self, other);
        keys::all().filter(differs).map(|key| key.name).collect()
    }

    /// Whether the load decides about the number of instances.
    #[must_use]
    pub fn is_scaled(&self) -> bool {
        let limits = self.limits.concurrency.unwrap_or_default();
        limits.soft.or(limits.hard).is_some() || !self.scaling.is_default()
    }

    /// COMPAT(3a0bc0ae): before `manifest = 2`, a read-only container has no range of user ids, ignores its image's
    /// `EXPOSE` and `HEALTHCHECK`, and gets empty volumes that any user may write.
    #[must_use]
    pub fn is_legacy_container(&self) -> bool {
        self.image.is_some() && !self.container.is_writable() && !self.network_identity
    }

    /// The limit for the folder and the `/tmp` of a program without a container.
    #[must_use]
    pub fn program_disk_bytes(&self) -> Option<u64> {
        self.container.disk_bytes.filter(|_| self.image.is_none())
    }

    /// The lowest and the highest number of instances that scaling chooses in a region with these bounds. Where the
    /// service may sleep, one instance waits for requests.
    #[must_use]
    pub fn bounds(&self, scale: Scale) -> (u32, u32) {
        let least = if self.sleep_after_ms.is_some() { scale.min.max(1) } else { scale.min };
        (least.min(scale.max), scale.max)
    }

    /// Whether its sidecar has a forward proxy.
    #[must_use]
    pub fn has_proxy(&self) -> bool {
        self.proxy_env || self.has_egress_hosts()
    }

    /// Whether its `egress` allows anything.
    #[must_use]
    pub fn has_egress_hosts(&self) -> bool {
        self.egress_destinations().any(|rule| *rule != EgressRule::NONE)
    }

    /// The destinations of all its egress rules, in the order in which they apply.
    pub fn egress_destinations(&self) -> impl Iterator<Item = &EgressRule> {
        self.egress_inspected.iter().map(|rule| &rule.to).chain(&self.egress)
    }

    /// Its egress rules with their secrets.
    #[must_use]
    pub fn egress_rules(&self) -> EgressRules<'_> {
        EgressRules { plain: &self.egress, inspected: &self.egress_inspected, fields: &self.egress_fields }
    }

    /// Whether an egress rule limits methods or paths.
    #[must_use]
    pub fn limits_egress_requests(&self) -> bool {
        self.egress_inspected.iter().any(InspectedEgress::is_limited)
    }

    /// Whether its sidecar terminates TLS for an egress rule.
    #[must_use]
    pub fn inspects_tls(&self) -> bool {
        self.egress_inspected.iter().any(|rule| rule.to.tls_port().is_some())
    }

    /// The port that its manifest names, with or without an image.
    #[must_use]
    pub fn fixed_port(&self) -> Option<u16> {
        self.image.as_ref().map_or(self.port, |image| image.port)
    }

    /// The time after its stop signal that a program gets on any host: its own, or Docker's default.
    #[must_use]
    pub fn least_stop_timeout_ms(&self) -> u64 {
        const DOCKER_DEFAULT_MS: u64 = 10_000;
        let default_ms = if self.image.is_some() && self.network_identity { DOCKER_DEFAULT_MS } else { 0 };
        self.stop_timeout_ms.unwrap_or(default_ms)
    }

    /// The size of the specification's text, in bytes, with eight more for the encoding of each string.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        let pairs = |map: &BTreeMap<String, String>| {
            map.iter().map(|(key, value)| key.len() + value.len() + 16).sum()
        };
        let length = self.scaling.queue.iter().flat_map(|queue| &queue.length);
        let paths = self.volumes.iter().flat_map(|volume| volume.path.iter().chain(&volume.source));
        let commands = self.run.iter().chain(&self.release_command).chain(&self.backup.before);
        let commands =
            commands.chain(&self.scrub_command).chain(&self.backup.exclude).chain(&self.backup.archive);
        let words = commands.chain(length).chain(paths).chain(self.container.texts());
        let run: usize = words.map(|text| text.len() + 8).sum();
        let (env, labels): (usize, usize) = (pairs(&self.env), pairs(&self.labels));
        let secrets: usize =
            self.secrets.iter().map(|(key, used)| key.len() + used.secret.as_str().len() + 16).sum();
        let templates: usize =
            self.templates.iter().map(|(key, template)| key.len() + template.to_string().len() + 32).sum();
        run + env + secrets + templates + labels + self.working_dir.len()
    }
}
