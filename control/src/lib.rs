//! The control role: the API, the store, the reconciler that places instances, public certificates,
//! and the node plane.
//!
//! An accepted change is on disk before it is answered. No user request passes through control.
//!
//! [`Control::bind`] opens the store and the sockets; [`BoundControl::run`] serves until the drain.

mod api;
mod apps;
pub mod archive;
mod artifacts;
mod config;
mod control;
mod direct;
mod domains;
mod etcd;
mod events;
mod health;
mod history;
mod local;
mod metrics;
mod node_plane;
mod people;
mod policy;
pub mod recovery;
mod scheduler;
mod settings;
mod standby;
mod state;
mod tasks;
mod usage;

pub use config::shared::{SETTINGS_FILE, SharedSettings};
pub use config::{
    AcmeConfig, BackupsConfig, CiIssuer, CiKind, Config, DnsUpdateConfig, PublicCa, S3Config, Timing,
};
pub use config::{BundlesConfig, SETUP_BACKUP_FOLDER};
pub use config::{OidcConfig, RoleMapping, SessionsConfig, UsageConfig};
pub use control::{BindError, BoundControl, Control, Ending, Handles};
pub use direct::{Reflection, closed_ports, reflect};
pub use domains::certificates::PUBLIC_CA_FILE;
pub use etcd::{ProgramError as EtcdProgramError, check_program as check_etcd, has_store as has_own_etcd};
pub use health::alerts::AlertsConfig;
pub use local::{LocalError, issue_record_locally, renew_locally};
pub use settings::checks::{check_acme, check_contact};
pub use state::admin_token::ADMIN_TOKEN_FILE;
pub use state::store::EtcdConfig;
pub use state::store::snapshot::Difference;
pub use tasks::ca::{KeysError, has_ca, open_ca, stale_signers, take_over_keys};

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod testing;
