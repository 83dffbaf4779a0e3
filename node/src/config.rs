//! A node's configuration: one TOML file with a section for each role.
//!
//! Every section has defaults. An unknown key is an error that names its line.

pub(crate) mod dns;
mod public_address;

pub use public_address::{GATEWAY_PORT, GOSSIP_PORT, NODE_PLANE_PORT, PublicAddress};

use atoll_host::SandboxMode;
use atoll_mesh_ca::Lifetimes;
use atoll_model::spelling::nearest;
use atoll_model::{NodeName, RegionName, Role, Roles, SiteName};
use atoll_process::text;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// `[anycast]`
pub use atoll_anycast::Config as AnycastConfig;
/// `[control]`
pub use atoll_control::Config as ControlConfig;
/// `[gateway]`
pub use atoll_core_gateway::Config as GatewayConfig;
/// `[dns]`
pub use atoll_dns::Config as DnsConfig;
/// `[edge]`
pub use atoll_edge::Config as EdgeConfig;
/// `[host]`
pub use atoll_host::Config as HostConfig;
/// `[telemetry]`
pub use atoll_telemetry::Config as TelemetryConfig;

/// The environment variable that turns `host.sandbox = "auto"` into `"on"`.
const REQUIRE_SANDBOX: &str = "ATOLL_REQUIRE_SANDBOX";
/// Maximum size of the file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// They travel in the node's record.
const LABELS_MAX: usize = 32;
/// Keys that a running node applies when it reloads its configuration.
const LIVE_KEYS: [&str; 4] = ["drain_ms", "restart_drain_ms", "latitude", "longitude"];

/// Contents of a node's configuration file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's name, unique in the trust domain.
    pub name: NodeName,
    /// The site at which the node is.
    pub site: SiteName,
    /// The site's region.
    pub region: RegionName,
    /// The site's availability zone within the region, such as a building. Requests prefer instances in their own.
    #[serde(default)]
    pub availability_zone: String,
    /// The labels by which `advertise` and `host_selector` select the node, besides its site and region.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The address at which clients and other nodes reach this machine. It stands for every `advertise` key that is not
    /// set.
    #[serde(default)]
    pub public_address: Option<PublicAddress>,
    /// What `public_address` was found to be.
    #[serde(skip)]
    pub public_ip: Option<IpAddr>,
    /// The node's roles.
    pub roles: Roles,
    /// Folder for keys, certificates, known records and the roles' data. Created with mode 0700.
    pub data_dir: PathBuf,
    /// Degrees north. Used for maps, and to sort regions by distance until round trips are
    /// measured.
    #[serde(default)]
    pub latitude: f64,
    /// Degrees east.
    #[serde(default)]
    pub longitude: f64,
    /// How the node joins the mesh. Not needed on a control node that holds the CA.
    #[serde(default)]
    pub join: JoinConfig,
    #[serde(default)]
    pub gossip: GossipConfig,
    #[serde(default)]
    pub admin: AdminConfig,
    #[serde(default)]
    pub telemetry: TelemetryConfig,
    #[serde(default)]
    pub edge: EdgeConfig,
    /// Addresses that the edge shares with others.
    #[serde(default)]
    pub anycast: AnycastConfig,
    #[serde(default)]
    pub gateway: GatewayConfig,
    #[serde(default)]
    pub host: HostConfig,
    #[serde(default)]
    pub control: ControlConfig,
    /// DNS for the platform's zone, on nodes with the role control or edge.
    #[serde(default)]
    pub dns: DnsConfig,
    /// The mesh CA, on control nodes.
    #[serde(default)]
    pub ca: CaConfig,
    /// How long open work may take to finish after SIGTERM, ms.
    #[serde(default = "drain_ms")]
    pub drain_ms: u64,
    /// The same after a restart, while another process serves already, ms.
    #[serde(default = "restart_drain_ms")]
    pub restart_drain_ms: u64,
}

fn drain_ms() -> u64 {
    30_000
}

/// Nobody waits for this process any more, so WebSockets and downloads get as long as with Envoy.
pub fn restart_drain_ms() -> u64 {
    900_000
}

/// `[join]`
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JoinConfig {
    /// Node-plane addresses of control nodes.
    pub control: Vec<SocketAddr>,
    /// File with the single-use join token. Read only if the node has no identity.
    pub token_file: Option<PathBuf>,
}

/// `[gossip]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GossipConfig {
    /// UDP address. With port 0, the node uses its last port if that is free, else any.
    pub listen: SocketAddr,
    /// The address at which other nodes reach this one, if not `listen`.
    pub advertise: Option<SocketAddr>,
    /// Gossip addresses to contact first, usually those of control nodes.
    pub seeds: Vec<SocketAddr>,
    /// Time between two exchanges, ms.
    pub interval_ms: u64,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self { listen: loopback(), advertise: None, seeds: Vec::new(), interval_ms: 200 }
    }
}

/// `[admin]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdminConfig {
    /// Loopback TCP address for `/livez`, `/readyz` and `/metrics`. The unix socket is `DATA_DIR/admin.sock`.
    pub listen: SocketAddr,
    /// TCP address for only `/livez` and `/readyz`, so that load balancers on other machines can
    /// check them.
    pub health_listen: Option<SocketAddr>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self { listen: loopback(), health_listen: None }
    }
}

/// `[ca]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CaConfig {
    /// Trust domain of the issued identities. Can't change after the first start.
    pub trust_domain: String,
    /// Lifetime of node certificates, s.
    pub node_certificate_s: u64,
    /// Lifetime of workload certificates, s.
    pub workload_certificate_s: u64,
}

impl Default for CaConfig {
    fn default() -> Self {
        Self {
            trust_domain: "atoll.internal".to_owned(),
            node_certificate_s: Lifetimes::default().node.as_secs(),
            workload_certificate_s: Lifetimes::default().workload.as_secs(),
        }
    }
}

fn loopback() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Why a configuration is not valid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// Not TOML, or a wrong key or value; the message has the line.
    #[error("{path}: {message}")]
    Parse {
        path: PathBuf,
        /// The line, and what is wrong.
        message: String,
    },
    /// Keys that don't fit together.
    #[error("{path}: {message}")]
    Rule {
        path: PathBuf,
        /// What is wrong, and what to do.
        message: String,
    },
}

impl NodeConfig {
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = text::read_file(path, FILE_BYTES_MAX)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        Self::parse(&text, path)
    }

    /// Reads the text of the file at `path`.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let mut config: Self = toml::from_str(text).map_err(|cause| ConfigError::Parse {
            path: path.to_owned(),
            message: with_nearest_key(&cause.to_string()),
        })?;
        // Launchers and container engines get paths below it, and have other working directories.
        config.data_dir = std::path::absolute(&config.data_dir).map_err(|cause| ConfigError::Rule {
            path: path.to_owned(),
            message: format!("`data_dir` can't be used ({cause}): give an absolute path"),
        })?;
        let checked = public_address::apply(&mut config).and_then(|()| config.check());
        checked.map_err(|message| ConfigError::Rule { path: path.to_owned(), message })?;
        config.edge.labels = config.labels.clone();
        // The units run hosts as root for the sake of sandboxes. Without one, a program would be root too.
        if config.host.sandbox == SandboxMode::Auto
            && std::env::var_os(REQUIRE_SANDBOX).is_some_and(|value| value == "1")
        {
            config.host.sandbox = SandboxMode::On;
        }
        Ok(config)
    }

    fn check(&self) -> Result<(), String> {
        self.telemetry.check()?;
        if atoll_gossip::authority::is_reserved(self.name.as_str()) {
            return Err(format!(
                "`name` can't be `{0}`, which is reserved: choose one such as `{0}-1`",
                self.name
            ));
        }
        if self.roles.is_empty() {
            return Err("`roles` is empty: name at least one of edge, gateway, host, control".to_owned());
        }
        if self.roles.has(Role::Edge) && self.edge.https.is_empty() {
            return Err("`edge.https` is empty: an edge needs an address to serve HTTPS on".to_owned());
        }
        if !self.roles.has(Role::Control) && self.join.control.is_empty() {
            return Err("`join.control` is empty: name the node-plane address of a control node".to_owned());
        }
        if !self.admin.listen.ip().is_loopback() {
            return Err("`admin.listen` must be a loopback address".to_owned());
        }
        if !self.anycast.addresses.is_empty() && !self.roles.has(Role::Edge) {
            return Err("`anycast.addresses` are those of an edge, and this node has another role".to_owned());
        }
        self.anycast.check(&self.edge.https.iter().map(SocketAddr::ip).collect::<Vec<_>>())?;
        self.edge.check_networks()?;
        self.control.check()?;
        self.check_advertised()?;
        self.check_labels()?;
        if self.ca.node_certificate_s < 2 || self.ca.workload_certificate_s < 2 {
            return Err("certificates must live for at least 2 seconds".to_owned());
        }
        if self.roles.has(Role::Control) {
            let name = &self.ca.trust_domain;
            atoll_identity::TrustDomain::new(name)
                .map_err(|why| format!("`ca.trust_domain` = {name:?}: {why}"))?;
        }
        dns::check(self)
    }

    fn check_labels(&self) -> Result<(), String> {
        if self.labels.len() > LABELS_MAX {
            return Err(format!("a node has at most {LABELS_MAX} `labels`"));
        }
        for (label, value) in &self.labels {
            if ["region", "site", "network"].contains(&label.as_str()) {
                return Err(format!(
                    "`labels.{label}`: every node has this label already; choose another name"
                ));
            }
            let is_word = |text: &String| {
                (1..=63).contains(&text.len())
                    && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
            };
            if !is_word(label) || !is_word(value) {
                return Err(format!(
                    "the label {label:?} = {value:?}: write 1 to 63 letters, digits, `-`, `_`, `.` and `/`"
                ));
            }
        }
        Ok(())
    }

    /// Checks that other nodes can connect to the addresses that they are told.
    fn check_advertised(&self) -> Result<(), String> {
        let (gossip, gateway, edge, host) = (&self.gossip, &self.gateway, &self.edge, &self.host);
        let whole = |address: SocketAddr| (address.ip(), Some(address.port()));
        let ip_alone = |address: IpAddr| (address, None);
        let mut told =
            vec![("gossip.listen", "gossip.advertise", whole(gossip.listen), gossip.advertise.map(whole))];
        if self.roles.has(Role::Gateway) {
            let advertised = gateway.advertise.map(whole);
            told.push(("gateway.listen", "gateway.advertise", whole(gateway.listen), advertised));
        }
        if let Some(listen) = edge.peer_listen.filter(|_| self.roles.has(Role::Edge)) {
            let advertised = edge.peer_advertise.map(whole);
            told.push(("edge.peer_listen", "edge.peer_advertise", whole(listen), advertised));
        }
        if self.roles.has(Role::Host) {
            let advertised = host.sidecar_advertise.map(ip_alone);
            told.push((
                "host.sidecar_listen",
                "host.sidecar_advertise",
                ip_alone(host.sidecar_listen),
                advertised,
            ));
        }
        for (listen_key, advertise_key, (listen, _), advertised) in told {
            match advertised {
                None if listen.is_unspecified() => {
                    return Err(format!(
                        "`{listen_key}` is {listen}, which means every address of this machine: \
                         set `{advertise_key}` or `public_address` to the one at which other nodes reach it"
                    ));
                }
                Some((address, port)) if address.is_unspecified() || port == Some(0) => {
                    return Err(format!(
                        "`{advertise_key}` must be an address and port that other nodes can connect to"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the changed keys that take effect only after a restart, such as `gossip.listen`.
    pub fn needs_restart(&self, newer: &Self) -> Vec<String> {
        let value = |config: &Self| serde_json::to_value(config).unwrap_or_default();
        let mut keys = Vec::new();
        differing(&value(self), &value(newer), "", &mut keys);
        keys.retain(|key| !LIVE_KEYS.contains(&key.as_str()));
        keys
    }
}

/// Adds the paths at which two configurations differ.
fn differing(older: &Value, newer: &Value, path: &str, keys: &mut Vec<String>) {
    let (Value::Object(before), Value::Object(after)) = (older, newer) else {
        if older != newer {
            keys.push(path.to_owned());
        }
        return;
    };
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for name in names {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let value = |of: &serde_json::Map<String, Value>| of.get(name).cloned().unwrap_or_default();
        differing(&value(before), &value(after), &path, keys);
    }
}

/// Shortens the error for an unknown key: suggests the nearest valid key instead of listing all.
fn with_nearest_key(message: &str) -> String {
    let parts = message.split_once("unknown field `").and_then(|(before, rest)| {
        let (unknown, known) = rest.split_once("`, expected ")?;
        Some((before, unknown, known))
    });
    let Some((before, unknown, known)) = parts else { return message.to_owned() };
    // The valid keys are between backquotes.
    let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
    match nearest(unknown, known.iter().copied()) {
        Some(key) => format!("{before}there is no key `{unknown}` here; did you mean `{key}`?"),
        None => format!("{before}there is no key `{unknown}` here; the keys are {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: &str = r#"
        name = "fra1-edge"
        site = "fra1"
        region = "fra"
        roles = ["edge"]
        data_dir = "/tmp/x"
        [join]
        control = ["127.0.0.1:7000"]
        [edge]
        https = ["127.0.0.1:8443"]
    "#;

    #[test]
    fn the_least_file_is_taken() {
        let config: NodeConfig = toml::from_str(LEAST).unwrap();
        config.check().unwrap();
        assert_eq!(config.gossip.interval_ms, 200);
    }

    #[test]
    fn a_reserved_name_is_refused() {
        let config: NodeConfig = toml::from_str(&LEAST.replace("fra1-edge", "control")).unwrap();
        assert!(config.check().unwrap_err().contains("`name` can't be `control`"));
    }

    #[test]
    fn a_relative_data_folder_is_below_the_working_directory() {
        let config =
            NodeConfig::parse(&LEAST.replace("/tmp/x", "data"), Path::new("/etc/node.toml")).unwrap();
        assert_eq!(config.data_dir, std::env::current_dir().unwrap().join("data"));
    }

    #[test]
    fn an_unknown_key_names_its_line() {
        let text = LEAST.replace("[edge]", "[edge]\nhtttps = 1");
        let message = toml::from_str::<NodeConfig>(&text).unwrap_err().to_string();
        assert!(message.contains("htttps") && message.contains("line"), "{message}");
    }

    #[test]
    fn an_unknown_key_is_answered_with_the_nearest() {
        let refused =
            |text: &str| with_nearest_key(&toml::from_str::<NodeConfig>(text).unwrap_err().to_string());
        let top = refused(&format!("drian_ms = 1\n{LEAST}"));
        assert!(
            top.contains("line 1") && top.contains("`drian_ms`") && top.contains("did you mean `drain_ms`?")
        );
        let section = refused(&LEAST.replace("[edge]", "[edge]\nhtttps = 1"));
        assert!(section.contains("did you mean `https`?"), "{section}");
        let far = refused(&LEAST.replace("[join]", "[join]\nsomething_else = 1"));
        assert!(far.contains("the keys are control, token_file"), "{far}");
        let value = refused(&LEAST.replace("[\"edge\"]", "7"));
        assert!(value.contains("line"), "{value}");
    }

    #[test]
    fn what_waits_for_a_restart_is_named() {
        let read = |text: &str| toml::from_str::<NodeConfig>(text).unwrap();
        let before = read(LEAST);
        let live = read(&format!("drain_ms = 5\nlatitude = 50.1\n{LEAST}"));
        assert!(before.needs_restart(&live).is_empty());
        let more = read(&format!("{LEAST}\nworkers = 3\n[gossip]\nseeds = [\"192.0.2.1:7402\"]"));
        assert_eq!(before.needs_restart(&more), ["edge.workers", "gossip.seeds"]);
        assert_eq!(more.needs_restart(&before), ["edge.workers", "gossip.seeds"]);
    }

    #[test]
    fn every_address_that_others_are_told_can_be_reached() {
        let text = LEAST.replace(r#"["edge"]"#, r#"["edge", "gateway", "host"]"#);
        let check = |more: &str| toml::from_str::<NodeConfig>(&text.replace("[edge]", more)).unwrap().check();
        for (section, listen, advertise, address) in [
            ("gossip", r#"listen = "0.0.0.0:7402""#, "advertise", "192.0.2.1:7402"),
            ("gateway", r#"listen = "[::]:7403""#, "advertise", "[2001:db8::1]:7403"),
            ("edge", r#"peer_listen = "0.0.0.0:7404""#, "peer_advertise", "192.0.2.1:7404"),
            ("host", r#"sidecar_listen = "::""#, "sidecar_advertise", "192.0.2.1"),
        ] {
            let told = |advertise: &str| {
                let own = if section == "edge" { "" } else { "[edge]" };
                check(&format!("[{section}]\n{listen}\n{advertise}\n{own}"))
            };
            let refused = told("").unwrap_err();
            assert!(refused.contains(&format!("set `{section}.{advertise}`")), "{refused}");
            told(&format!("{advertise} = \"{address}\"")).unwrap();
            let nowhere = listen.split('"').nth(1).unwrap();
            assert!(told(&format!("{advertise} = \"{nowhere}\"")).is_err());
        }
    }

    #[test]
    fn labels_can_be_selected() {
        let parse =
            |labels: &str| NodeConfig::parse(&format!("labels = {labels}\n{LEAST}"), Path::new("node.toml"));
        assert_eq!(parse(r#"{ tier = "gold" }"#).unwrap().edge.labels["tier"], "gold");
        for wrong in [r#"{ region = "was" }"#, r#"{ tier = "a, b" }"#, r#"{ tier = "" }"#] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_role_without_its_address_is_refused() {
        let text = LEAST.replace("https = [\"127.0.0.1:8443\"]", "");
        let config: NodeConfig = toml::from_str(&text).unwrap();
        assert!(config.check().unwrap_err().contains("edge.https"));
    }
}
