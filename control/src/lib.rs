//! The control role: the API, the store, the reconciler that places instances, public certificates,
//! and the node plane.
//!
//! An accepted change is on disk before it is answered. No user request passes through control.
//!
//! [`Control::bind`] opens the store and the sockets; [`Bound::run`] serves until the drain.

mod acme;
mod addresses;
mod alerts;
mod api;
mod apps;
pub mod archive;
mod attach;
mod backups;
mod bundles;
mod ca;
mod caller;
mod certificates;
mod ci;
mod config;
mod control;
mod dns_updates;
mod doctor;
mod domain_dns;
mod git;
mod images;
mod jobs;
mod local;
mod metrics;
mod node_plane;
mod observer;
mod publish;
mod publisher;
mod quotas;
mod reconciler;
mod restore;
mod rollout;
mod standby;
mod store;
mod ticket_keys;
mod traffic;
mod volumes;
mod world;
mod zones;

pub use alerts::AlertsConfig;
pub use api::ADMIN_TOKEN_FILE;
pub use bundles::BundlesConfig;
pub use ca::{KeysError, has_ca, open_ca, stale_signers, take_over_keys};
pub use certificates::PUBLIC_CA_FILE;
pub use config::{
    AcmeConfig, BackupsConfig, CiIssuer, CiKind, Config, DnsUpdateConfig, PublicCa, S3Config, Timing,
};
pub use control::{BindError, Bound, Control, Handles};
pub use local::{LocalError, issue_record_locally, renew_locally};
pub use store::{EtcdConfig, snapshot::Difference};

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod testing;
