//! Arguments of the commands that deploy, change and show apps.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct DeployArgs {
    /// The app, or one of its services [default: the app in ./atoll.toml]
    #[arg(value_name = "APP[/SERVICE]")]
    pub of: Option<String>,
    /// Deploy an earlier revision instead of the manifest: its number, or `previous`
    #[arg(long, value_name = "N", conflicts_with_all = ["file", "confirm"])]
    pub revision: Option<String>,
    /// Deploy only this service; leave other services and the domains as they are
    #[arg(long, value_name = "NAME", conflicts_with = "revision")]
    pub service: Option<String>,
    /// Cancel the running deploy or build; what ran before it keeps running
    #[arg(long, conflicts_with_all = ["file", "dry_run", "confirm", "revision", "service", "no_wait"])]
    pub cancel: bool,
    /// Path of the manifest, or of a Compose file
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Build the services with `build`; a deploy does so anyway
    #[arg(long, conflicts_with_all = ["revision", "cancel"])]
    pub build: bool,
    /// Build images on this machine, with podman or Docker, instead of on a host
    #[arg(long, conflicts_with_all = ["revision", "cancel"])]
    pub local_build: bool,
    /// Fail where the platform can't build, instead of building on this machine; the self-test uses it
    #[arg(long, hide = true, conflicts_with = "local_build")]
    pub no_local_build: bool,
    /// Build again although the source is unchanged, without installed dependencies, layers and base images of earlier builds
    #[arg(long, conflicts_with_all = ["revision", "cancel", "dry_run", "local_build"])]
    pub rebuild: bool,
    /// Whether the files were pushed to control, where nothing may be built.
    #[arg(skip)]
    pub is_pushed: bool,
    /// Whether it fails if it would discard data outside of volumes, since nobody reads its warnings.
    #[arg(skip)]
    pub is_unattended: bool,
    /// Whether `atoll db upgrade` has prepared a database for its new major version.
    #[arg(skip)]
    pub is_upgrade: bool,
    /// The commit that was pushed.
    #[arg(skip)]
    pub source: Option<atoll_api_types::deploys::DeploySource>,
    /// Don't wait for the deploy to finish
    #[arg(long)]
    pub no_wait: bool,
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
    /// Confirm that the deploy removes N services; needed if it removes many at once
    #[arg(long, value_name = "N")]
    pub confirm: Option<usize>,
    /// Confirm that a service goes on without the data in its volumes, as after a change of its region or name, or while their host is lost
    #[arg(long, conflicts_with = "cancel")]
    pub leave_data: bool,
    /// Deploy a copy beside the app, as APP-NAME, with a host name and secrets of its own
    #[arg(long, value_name = "NAME", conflicts_with_all = ["of", "revision", "service", "cancel", "dry_run"])]
    pub preview: Option<String>,
    /// How long a preview exists after its last deploy
    #[arg(long, value_name = "TIME", default_value = "7d", requires = "preview")]
    pub ttl: String,
    /// Restore the app's latest backups into a new preview, run its `scrub_command`s, and close its egress
    #[arg(long, requires = "preview")]
    pub from_backup: bool,
    /// Let a preview with such data connect to the outside, as the manifest says
    #[arg(long, requires = "preview")]
    pub allow_egress: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PlanArgs {
    /// Fail where the platform can't build, instead of building on this machine; `atoll mcp` uses it
    #[arg(long, hide = true)]
    pub no_local_build: bool,
    /// Path of the manifest, or of a Compose file
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Plan a deploy of only this service
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,
    /// Exit with code 10 if a deploy would change something
    #[arg(long)]
    pub exit_code: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RestartArgs {
    /// The app or service to restart [default: the app in ./atoll.toml]
    #[arg(value_name = "APP[/SERVICE]")]
    pub of: Option<String>,
    /// Don't wait for the restart to finish
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DeleteArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
    /// Don't ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Don't wait until the app's instances have stopped
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct InitArgs {
    /// The app's name [default: the folder's name]
    #[arg(value_name = "APP")]
    pub app: Option<String>,
    /// Write the build as a Dockerfile that you can edit; hosts then need a container engine
    #[arg(long)]
    pub dockerfile: bool,
    /// Add no databases, even if the app has drivers for them
    #[arg(long)]
    pub no_databases: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ConvertArgs {
    /// Path of the manifest
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LaunchArgs {
    #[command(flatten)]
    pub init: InitArgs,
    /// Ask nothing: add the databases that the app has drivers for, and deploy
    #[arg(short, long)]
    pub yes: bool,
    /// Set a variable of the app, as `atoll env set` does; can be repeated
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Set the variables of a dotenv file, as `atoll env import` does
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArgs {
    /// The other platform's file; `-` reads standard input [default: the one in this folder]
    #[arg(value_name = "SOURCE")]
    pub source: Option<PathBuf>,
    /// The app's name [default: as in the source, or the folder's name]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// What the source is, if its name doesn't say it
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub format: Option<SourceFormat>,
    /// Path of the manifest to write; `-` prints it
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Overwrite the manifest if it is there
    #[arg(long)]
    pub force: bool,
}

/// Values of `import --format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SourceFormat {
    Fly,
    Koyeb,
    Compose,
    Procfile,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct OpenArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RollbackArgs {
    /// The app or service to roll back [default: the app in ./atoll.toml]
    #[arg(value_name = "APP[/SERVICE]")]
    pub of: Option<String>,
    /// Revision of one service to go back to, from `atoll revisions`
    #[arg(long, value_name = "N")]
    pub revision: Option<String>,
    /// Confirm that a service goes on without the data in its volumes, as after a change of its region or name
    #[arg(long)]
    pub leave_data: bool,
    /// Don't wait for the rollback to finish
    #[arg(long)]
    pub no_wait: bool,
    /// Only show what would change
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct StatusArgs {
    /// The app [default: the app in ./atoll.toml, or all apps]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RemoteArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
    /// What git calls the platform
    #[arg(long, default_value = "atoll", value_name = "NAME")]
    pub name: String,
}
