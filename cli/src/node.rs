//! `atoll node`: one node, from a configuration file.

pub(crate) mod admin;
pub(crate) mod anycast;
mod attach;
mod certificates;
pub(crate) mod check;
pub(crate) mod config;
mod context;
mod control;
mod denials;
mod dns;
mod drains;
mod facts;
mod health;
mod identity;
pub(crate) mod main_process;
mod node_plane;
mod ports;
mod reload;
mod renewal;
mod roles;
mod run;
mod sidecar_program;
mod start;
mod successor;
mod telemetry;

use std::path::PathBuf;

pub(crate) use run::run;

/// Arguments of `atoll node`.
#[derive(Debug, Clone)]
pub(crate) struct NodeArgs {
    pub config: PathBuf,
    /// Whether a supervisor on standard input starts the next process.
    pub supervised: bool,
    /// Whether the process must not outlive its parent, except to hand over.
    pub ends_with_parent: bool,
}
