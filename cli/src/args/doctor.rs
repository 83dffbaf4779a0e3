//! Arguments of `atoll doctor` and `atoll alerts`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct DoctorArgs {
    /// Only check whether `atoll dev` can run on this machine
    #[arg(long)]
    pub dev: bool,
    /// Also build, deploy, request and delete a tiny app in each region; for operators
    #[arg(long, conflicts_with = "dev")]
    pub self_test: bool,
    /// As for `atoll dev` [default: atoll/dev in the user's state directory]
    #[arg(long, value_name = "DIR", requires = "dev")]
    pub data: Option<PathBuf>,
    /// As for `atoll dev`
    #[arg(long, default_value_t = 8443, value_name = "PORT", requires = "dev")]
    pub https_port: u16,
    /// As for `atoll dev`
    #[arg(long, default_value_t = 8080, value_name = "PORT", requires = "dev")]
    pub http_port: u16,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AlertsArgs {
    #[command(subcommand)]
    pub command: Option<AlertsCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum AlertsCommand {
    /// List the alerts that fire now
    List,
    /// Send a test message to the webhook and the mail command
    Test,
}
