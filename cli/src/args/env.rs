//! The arguments of `atoll env`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct EnvArgs {
    #[command(subcommand)]
    pub command: Option<EnvCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum EnvCommand {
    /// List the app's variables and the services that get them; values are never shown
    List,
    /// Set variables, and deploy the app with them; nothing is built
    #[command(after_help = super::examples::ENV)]
    Set {
        /// NAME=VALUE, or only NAME to type or pipe in the value
        #[arg(value_name = "NAME[=VALUE]", required = true)]
        variables: Vec<String>,
        #[command(flatten)]
        scope: EnvScopeArgs,
        #[command(flatten)]
        rollout: EnvRolloutArgs,
    },
    /// Set all variables of a dotenv file, and deploy the app with them
    Import {
        /// The file with lines of NAME=value, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        scope: EnvScopeArgs,
        #[command(flatten)]
        rollout: EnvRolloutArgs,
    },
    /// Remove variables, and deploy the app without them
    Unset {
        /// The variables' names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        rollout: EnvRolloutArgs,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct EnvScopeArgs {
    /// Give them only to this service; can be repeated [default: as before, or all services but databases]
    #[arg(long = "service", short, value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct EnvRolloutArgs {
    /// Only store the change, for the next deploy
    #[arg(long)]
    pub no_deploy: bool,
    /// Don't wait for the new instances
    #[arg(long, conflicts_with = "no_deploy")]
    pub no_wait: bool,
    /// Deploy although instances have a database or uploads outside of volumes, which are then lost
    #[arg(long, conflicts_with = "no_deploy")]
    pub leave_data: bool,
}
