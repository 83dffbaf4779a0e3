//! The daemon behind `atoll node`: reads a node's configuration, joins the mesh, starts its roles, and keeps its
//! identity and its link to control.

mod address_change;
pub mod admin;
mod answers;
pub mod anycast;
mod attach;
mod certificates;
pub mod check;
mod clone_guard;
pub mod config;
mod context;
mod control;
mod denials;
mod dns;
mod drains;
pub mod enroll;
mod facts;
mod health;
mod identity;
pub mod machine;
pub mod main_process;
mod node_plane;
mod ports;
mod probe;
mod reload;
mod removal;
mod renewal;
mod roles;
mod run;
mod sidecar_program;
mod start;
mod successor;
pub mod supervised;
mod telemetry;

use std::path::PathBuf;

pub use run::run;

/// Arguments of `atoll node`.
#[derive(Debug, Clone)]
pub struct NodeArgs {
    pub config: PathBuf,
    /// Whether a supervisor on standard input starts the next process.
    pub supervised: bool,
    /// Whether the process must not outlive its parent, except to hand over.
    pub ends_with_parent: bool,
}
