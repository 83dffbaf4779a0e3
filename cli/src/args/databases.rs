//! Arguments of the commands for databases.

use atoll_model::{RegionName, ServiceName};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct AddArgs {
    /// The database
    #[arg(value_enum)]
    pub database: Database,
    /// The service's name [default: `db`, or `cache` for Redis]
    #[arg(long, value_name = "NAME")]
    pub name: Option<ServiceName>,
    /// The region where it runs [default: the first one in the manifest]
    #[arg(long, value_name = "REGION")]
    pub region: Option<RegionName>,
    /// The variable with its URL [default: DATABASE_URL, or REDIS_URL]
    #[arg(long, value_name = "NAME")]
    pub variable: Option<String>,
    /// Give the URL only to this service; can be repeated [default: all but other databases]
    #[arg(long = "for", value_name = "SERVICE")]
    pub clients: Vec<ServiceName>,
    /// How it runs [default: `image`; without a container engine `provided`, or `host` with `manifest = 1`]
    #[arg(long, value_enum)]
    pub runtime: Option<DatabaseRuntime>,
    /// Use this image in place of the official one, on which it must be based
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Path of the manifest
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Whether the app has no data elsewhere, which the database would lack.
    #[arg(skip)]
    pub has_no_other_data: bool,
}

/// The databases that `add`, `connect` and `db` know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Database {
    #[value(alias = "postgresql")]
    Postgres,
    Redis,
    Mysql,
}

/// Values of `add --runtime`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DatabaseRuntime {
    /// In a container
    Image,
    /// With programs that the platform gets from conda-forge
    Provided,
    /// With the programs that are installed on the hosts
    Host,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectArgs {
    /// The database's service; without APP, of the app in ./atoll.toml
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: String,
    /// Further arguments for psql, redis-cli or mysql
    #[arg(last = true, value_name = "ARGUMENTS")]
    pub arguments: Vec<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum DbCommand {
    /// Show a database's instance, its backups, and the times to which it can be restored
    Status {
        /// The database's service; without APP, of the app in ./atoll.toml
        #[arg(value_name = "[APP/]SERVICE")]
        of: String,
    },
    /// Replace a database's data with a dump, after a backup; a dump that fails changes nothing
    Import(DbImportArgs),
    /// Write a consistent dump of a database to a file
    Export(DbExportArgs),
    /// Bring a PostgreSQL to the major version that the manifest now has; its former data stays until you confirm
    Upgrade(DbUpgradeArgs),
}

#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct DbUpgradeArgs {
    /// The database's service; without APP, of the app in ./atoll.toml
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: String,
    /// Path of the manifest
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Remove the former version's data
    #[arg(long, conflicts_with_all = ["undo", "no_backup"])]
    pub confirm: bool,
    /// Go back to the former version and its data, without the writes since the upgrade
    #[arg(long)]
    pub undo: bool,
    /// Don't ask
    #[arg(short, long)]
    pub yes: bool,
    /// Make no backup first
    #[arg(long)]
    pub no_backup: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DbImportArgs {
    /// The database's service; without APP, of the app in ./atoll.toml
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: String,
    /// A dump, which may be compressed with gzip; `-` for standard input; or the URL of another server
    #[arg(value_name = "FILE|URL")]
    pub source: String,
    /// Don't ask
    #[arg(short, long)]
    pub yes: bool,
    /// Make no backup first
    #[arg(long)]
    pub no_backup: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DbExportArgs {
    /// The database's service; without APP, of the app in ./atoll.toml
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: String,
    /// A new file, or `-` for standard output. For PostgreSQL, one that ends with .sql gets plain text [default:
    /// APP-SERVICE.dump, .sql or .rdb]
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
}
