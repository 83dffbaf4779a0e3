//! `atoll ca …`

use super::examples;
use atoll_model::NodeName;
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum CaCommand {
    /// Show the root and the intermediate, the phase of a rotation, and the nodes whose certificates need attention
    Status,
    /// Try every mesh certificate by a new handshake now; control does that twice a day
    Check,
    /// Print the roots that clients of the API should trust, as PEM
    Roots {
        /// Store them in the context instead, in place of the CA that it pins
        #[arg(long)]
        pin: bool,
    },
    /// Replace the intermediate, and the certificates of all nodes and services
    RotateIntermediate(CaWait),
    /// Replace the root, step by step; both roots are trusted meanwhile
    #[command(after_help = examples::CA_ROTATE_ROOT)]
    RotateRoot(RotateRootArgs),
    /// Revoke the certificates of a node or a service
    #[command(after_help = examples::CA_REVOKE)]
    Revoke(CaRevokeArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CaWait {
    /// Don't wait until the nodes have followed
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait for them
    #[arg(long, default_value = "5m", value_name = "DURATION")]
    pub timeout: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RotateRootArgs {
    /// The step to take
    #[arg(value_enum, default_value = "start")]
    pub step: RootStep,
    /// Go on without these nodes
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub without: Vec<NodeName>,
    /// Don't ask before `finish`
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: CaWait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RootStep {
    /// Make a new root, and have all nodes trust it beside the old one
    Start,
    /// Issue all certificates again, under the new root
    Switch,
    /// Drop the old root; this can't be undone
    Finish,
    /// Go back to the old root alone
    Abort,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CaRevokeArgs {
    /// Remove this node, and revoke the certificates of the services on it too
    #[arg(long, required_unless_present = "service", conflicts_with = "service")]
    pub node: Option<NodeName>,
    /// Revoke all certificates that this service has got so far
    #[arg(long, value_name = "[ORG/]APP/SERVICE")]
    pub service: Option<String>,
    /// Don't ask
    #[arg(long, short)]
    pub yes: bool,
}
