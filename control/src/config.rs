//! The configuration of a control node.

pub(crate) mod alerts;
mod people;
pub(crate) mod shared;
mod usage;

pub use people::{OidcConfig, RoleMapping, SessionsConfig};
pub use usage::UsageConfig;

use crate::health::alerts::AlertsConfig;
use crate::state::store::EtcdConfig;
use atoll_acme::{Directory, Limits};
use atoll_model::{RegionName, SiteName};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;

/// The configuration file's section for the control role.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Where the API listens: plain HTTP on loopback, HTTPS elsewhere.
    pub api_listen: SocketAddr,
    /// Names and addresses in the API's certificate, besides the listening address.
    pub api_names: Vec<String>,
    /// A name under which edges pass connections on to the API and the dashboard, with a public certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_name: Option<String>,
    /// Where nodes reach control: gRPC over TLS.
    pub node_plane_listen: SocketAddr,
    /// Apps answer at `<app>.<zone>`.
    pub zone: String,
    /// The port in displayed URLs, which omit 443.
    pub public_https_port: u16,
    /// Regions that apps may name.
    pub regions: Vec<RegionName>,
    /// The region of each known site, for join tokens that don't name one.
    pub sites: BTreeMap<SiteName, RegionName>,
    /// The CA that issues public certificates.
    pub public_ca: PublicCa,
    /// The CA that issues certificates for custom domains, and better ones for the zone's names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme: Option<AcmeConfig>,
    /// Another name server that has the zone, if it is not delegated to the platform.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_update: Option<DnsUpdateConfig>,
    /// Where the names of apps are published besides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<PublishConfig>,
    /// Resolvers that look up custom domains; empty: the machine's.
    pub resolvers: Vec<SocketAddr>,
    /// Registries off the public internet from which apps may use images, as `host:port` or `host`.
    pub registries: Vec<String>,
    /// PEM file with CAs of registries, besides the machine's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_ca: Option<PathBuf>,
    /// A registry from which Docker Hub's public images are pulled, as `host:port` or `host`, perhaps with a path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker_hub_mirror: Option<String>,
    /// CI providers whose jobs can get tokens, besides GitHub and gitlab.com.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ci_issuers: Vec<CiIssuer>,
    /// The OpenID provider at which people sign in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcConfig>,
    /// How long people stay signed in.
    #[serde(skip_serializing_if = "SessionsConfig::is_default")]
    pub sessions: SessionsConfig,
    /// How the usage of apps is kept.
    #[serde(skip_serializing_if = "UsageConfig::is_default")]
    pub usage: UsageConfig,
    /// Where volumes are backed up to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupsConfig>,
    /// Where the store is: empty for a file in the data folder, or `etcd://` with the servers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub store: String,
    /// Credentials for etcd.
    #[serde(skip_serializing_if = "EtcdConfig::is_default")]
    pub etcd: EtcdConfig,
    /// Whether `git push` to the API deploys, and apps can have sources. It needs the program `git`.
    pub git: bool,
    /// Git servers off the public internet from which apps may be deployed, as `host:port` or `host`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub git_servers: Vec<String>,
    /// Maximum segments in the path templates of all apps. An endpoint takes up to 15 KiB for its week.
    pub endpoint_segments_max: usize,
    /// Disk space for the history of apps' metrics. Beyond that, the oldest minutes and hours go early.
    #[serde(skip_serializing_if = "is_default_history")]
    pub history_bytes_max: u64,
    /// Maximum open log streams, which organizations share.
    #[serde(skip_serializing_if = "is_default_log_streams")]
    pub log_streams_max: NonZeroUsize,
    /// Who is told of problems, and when.
    #[serde(skip_serializing_if = "AlertsConfig::is_default")]
    pub alerts: AlertsConfig,
    /// Waits and deadlines.
    pub timing: Timing,
    /// Limits for bundles.
    pub bundles: BundlesConfig,
}

impl Config {
    /// The URL below which backups are, if that is in a bucket.
    pub(crate) fn bucket_location(&self) -> Option<String> {
        self.backups.as_ref().filter(|backups| backups.s3.is_some()).map(BackupsConfig::location)
    }

    /// Whether the loss of its servers would be the loss of a platform. One with its API on loopback is for development.
    pub(crate) fn lacks_bucket(&self) -> bool {
        self.bucket_location().is_none() && !self.api_listen.ip().is_loopback()
    }
}

/// The folder for backups that `atoll setup` configures.
pub const SETUP_BACKUP_FOLDER: &str = "/var/backups/atoll";
const HISTORY_BYTES_MAX: u64 = 4 << 30;
const LOG_STREAMS_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("it is not zero");

/// Files that are written without the key can still be read by earlier versions.
const fn is_default_history(bytes: &u64) -> bool {
    *bytes == HISTORY_BYTES_MAX
}

fn is_default_log_streams(count: &NonZeroUsize) -> bool {
    *count == LOG_STREAMS_MAX
}

/// `[control.backups]`: a folder or a bucket, and the key of all backups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupsConfig {
    /// A folder on control's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
    /// A bucket of an S3-compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Config>,
    /// The file with the key; `backups.key` in the data folder by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

impl BackupsConfig {
    /// The file with the key of all backups.
    #[must_use]
    pub fn key_path(&self, data_dir: &std::path::Path) -> PathBuf {
        self.key_file.clone().unwrap_or_else(|| data_dir.join("backups.key"))
    }

    /// The folder, or the URL of the prefix in the bucket.
    pub(crate) fn location(&self) -> String {
        match &self.s3 {
            Some(s3) => [&s3.endpoint, &s3.bucket, &s3.prefix].map(|part| part.trim_matches('/')).join("/"),
            None => self.folder.clone().unwrap_or_default().display().to_string(),
        }
    }
}

/// `[control.backups.s3]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Config {
    /// The store's URL, without the bucket. Control and all hosts must reach it.
    pub endpoint: String,
    pub bucket: String,
    #[serde(default = "usual_region")]
    pub region: String,
    /// What the names of all objects begin with.
    #[serde(default = "usual_prefix")]
    pub prefix: String,
    /// The file with the access key, as the tools of AWS write it.
    pub credentials_file: PathBuf,
    /// PEM file with the CA of the store's certificate; those that the machines trust by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
}

fn usual_region() -> String {
    "us-east-1".to_owned()
}

fn usual_prefix() -> String {
    "atoll".to_owned()
}

/// A CA for public domains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PublicCa {
    /// The built-in CA for tests and development. Its root is in `public-ca.pem` in the data folder.
    Test,
}

/// `[control.acme]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcmeConfig {
    /// `letsencrypt`, `letsencrypt-staging`, or the URL of another CA's directory.
    #[serde(default)]
    pub directory: Directory,
    /// Where the CA writes to, such as `mailto:ops@example.com`.
    #[serde(default)]
    pub contact: Vec<String>,
    /// Whether the operator has agreed to the CA's terms.
    #[serde(deserialize_with = "agreed")]
    pub terms_agreed: bool,
    /// The kind of certificate, by the CA's name for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// PEM file with the root of the directory's own certificate; the machine's roots by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<PathBuf>,
    /// The key's id of an external account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_account_id: Option<String>,
    /// The file with that account's HMAC key, in base64url.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_account_key_file: Option<PathBuf>,
    /// The CA's limit of certificates for new names of one registered domain; 0 is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificates_per_week: Option<u32>,
    /// The CA's limit of orders for new names; 0 is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orders_per_3_hours: Option<u32>,
}

impl AcmeConfig {
    /// The CA's rate limits: those that are set, or else those that it is known to have.
    pub(crate) fn limits(&self) -> Limits {
        let known = self.directory.limits();
        Limits {
            certificates_per_week: self.certificates_per_week.unwrap_or(known.certificates_per_week),
            orders_per_3_hours: self.orders_per_3_hours.unwrap_or(known.orders_per_3_hours),
        }
    }
}

/// `[[control.ci_issuers]]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CiIssuer {
    /// The name for `atoll ci trust`.
    pub name: String,
    /// Whose claims its tokens have.
    pub kind: CiKind,
    /// The issuer in its tokens, and where its keys are found: `https://…`.
    pub url: String,
    /// PEM file with the CA of its server's certificate; the machine's by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
}

/// A kind of CI provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CiKind {
    /// GitHub Actions, also of GitHub Enterprise Server.
    Github,
    /// GitLab CI.
    Gitlab,
}

/// `[control.dns_update]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DnsUpdateConfig {
    /// The server's address, with the port.
    pub server: SocketAddr,
    /// The zone there; `control.zone` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The file with the TSIG key, as `tsig-keygen` writes it.
    pub key_file: PathBuf,
}

/// `[control.publish]`: places where clients look names up.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishConfig {
    /// Consul's catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consul: Option<PublishTo>,
    /// Kubernetes, for ExternalDNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<PublishTo>,
}

/// `[control.publish.consul]` and `[control.publish.kubernetes]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PublishTo {
    /// The server's URL.
    pub url: String,
    /// The namespace in Kubernetes.
    #[serde(default = "usual_namespace")]
    pub namespace: String,
    /// The file with the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// PEM file with the CA of the server's certificate; the machine's by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
}

fn usual_namespace() -> String {
    "default".to_owned()
}

fn agreed<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    match bool::deserialize(from)? {
        true => Ok(true),
        false => Err(serde::de::Error::custom(
            "CAs issue only to those who agree to their terms: read them, and set `terms_agreed = true`",
        )),
    }
}

/// Waits and deadlines, all in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// How long a new instance may take to become healthy before its deploy fails.
    pub healthy_deadline_ms: u64,
    /// How long gateways need at most to learn that an instance is healthy.
    pub settle_ms: u64,
    /// How long the first new instance must have been healthy before an old one drains or the deploy ends. This catches
    /// programs that exit a few seconds after their start.
    pub min_healthy_ms: u64,
    /// Added to a service's own drain time. A placement is removed after that, even if its host has not reported the
    /// end.
    pub drain_grace_ms: u64,
    /// A host that has been dead this long loses its instances to other hosts of its region.
    pub host_gone_ms: u64,
    /// How long live edges may take to serve a deploy before it fails.
    pub serve_deadline_ms: u64,
    /// How long control gathers gossip after its start before it decides anything.
    pub warm_up_ms: u64,
    /// Time between two checks for certificates to renew.
    pub certificate_check_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            healthy_deadline_ms: 60_000,
            settle_ms: 1_200,
            min_healthy_ms: 6_000,
            drain_grace_ms: 5_000,
            host_gone_ms: 30_000,
            serve_deadline_ms: 30_000,
            warm_up_ms: 2_000,
            certificate_check_ms: 600_000,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            api_listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 7400)),
            api_names: Vec::new(),
            public_name: None,
            node_plane_listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 7401)),
            zone: "localhost".to_owned(),
            public_https_port: 443,
            regions: Vec::new(),
            sites: BTreeMap::new(),
            public_ca: PublicCa::Test,
            acme: None,
            dns_update: None,
            publish: None,
            resolvers: Vec::new(),
            registries: Vec::new(),
            registry_ca: None,
            docker_hub_mirror: None,
            ci_issuers: Vec::new(),
            oidc: None,
            sessions: SessionsConfig::default(),
            usage: UsageConfig::default(),
            backups: None,
            store: String::new(),
            etcd: EtcdConfig::default(),
            git: false,
            git_servers: Vec::new(),
            endpoint_segments_max: 20_000,
            history_bytes_max: HISTORY_BYTES_MAX,
            log_streams_max: LOG_STREAMS_MAX,
            alerts: AlertsConfig::default(),
            timing: Timing::default(),
            bundles: BundlesConfig::default(),
        }
    }
}

impl Config {
    /// Checks what the types can't say.
    ///
    /// # Errors
    /// The key that is wrong, and why.
    pub fn check(&self) -> Result<(), String> {
        self.alerts.check()?;
        self.sessions.check()?;
        self.usage.check()?;
        self.public_name.iter().try_for_each(|name| people::check_public_name(name, &self.zone))?;
        self.oidc.as_ref().map_or(Ok(()), OidcConfig::check)
    }

    /// The URL of a public domain.
    #[must_use]
    pub fn url(&self, domain: &str) -> String {
        https_url(domain, self.public_https_port)
    }
}

pub(crate) fn https_url(domain: &str, port: u16) -> String {
    match port {
        443 => format!("https://{domain}"),
        port => format!("https://{domain}:{port}"),
    }
}

/// Limits for bundles: the section `[control.bundles]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BundlesConfig {
    /// Maximum bytes that one organization can store. Default 20 GiB.
    pub org_bytes_max: u64,
    /// Free disk space that uploads must leave, so that the store has room. Default 256 MiB.
    pub keep_free_bytes: u64,
    /// How long files are kept after their last use, in ms. Default one day.
    pub unused_kept_ms: u64,
    /// Time between two searches for unused files, in ms. Default ten minutes.
    pub sweep_every_ms: u64,
}

impl Default for BundlesConfig {
    fn default() -> Self {
        Self {
            org_bytes_max: 20 << 30,
            keep_free_bytes: 256 << 20,
            unused_kept_ms: 24 * 3_600 * 1_000,
            sweep_every_ms: 600_000,
        }
    }
}
