//! Arguments of the commands that install Atoll on servers.

use atoll_model::{NodeName, RegionName, Role, SiteName};
use clap::Args;
use std::net::IpAddr;
use std::path::PathBuf;

/// What every server is told about itself.
#[derive(Debug, Clone, Args)]
pub(crate) struct MachineArgs {
    /// The node's name [default: the site's, and a letter]
    #[arg(long, value_name = "NAME")]
    pub name: Option<NodeName>,
    /// The address at which clients and other nodes reach the server [default: detected, and followed when it changes]
    #[arg(long, value_name = "IP")]
    pub public_address: Option<IpAddr>,
    /// A label that `advertise` can select; can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// Don't install podman and the image builder, and skip the self-test
    #[arg(long)]
    pub no_containers: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Change the keys of an existing configuration that differ, without asking
    #[arg(long)]
    pub overwrite: bool,
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SetupArgs {
    /// The server, as ssh names it [default: this machine]
    #[arg(value_name = "USER@HOST")]
    pub server: Option<String>,
    /// The domain below which apps get their names, such as apps.example.com
    #[arg(long, value_name = "DOMAIN", required_unless_present = "restore")]
    pub zone: Option<String>,
    /// The server's region [default: main]
    #[arg(long, value_name = "NAME")]
    pub region: Option<RegionName>,
    /// The server's site [default: the region's name and 1]
    #[arg(long, value_name = "NAME")]
    pub site: Option<SiteName>,
    /// Run name servers for the zone, which you delegate to them, instead of setting a wildcard record
    #[arg(long)]
    pub delegate: bool,
    /// Serve the API and the dashboard under this name, such as atoll.example.com
    #[arg(long, value_name = "NAME")]
    pub public_name: Option<String>,
    /// Where certificates come from: `letsencrypt`, `letsencrypt-staging`, the URL of an ACME directory, or `off` for a
    /// test CA [default: letsencrypt]
    #[arg(long, value_name = "CA")]
    pub acme: Option<String>,
    /// PEM file with the root of that directory's own certificate
    #[arg(long, value_name = "FILE", requires = "acme")]
    pub acme_root: Option<PathBuf>,
    /// Where the CA may write to you
    #[arg(long, value_name = "ADDRESS")]
    pub email: Option<String>,
    /// Agree to the CA's terms of service without being asked, and that earlier backups stay in their storage
    #[arg(long, short)]
    pub yes: bool,
    #[command(flatten)]
    pub machine: MachineArgs,
    /// The program for the server, if this one does not run there
    #[arg(long, value_name = "FILE", requires = "server")]
    pub program: Option<PathBuf>,
    /// The address at which ssh has reached this machine
    #[arg(long, hide = true)]
    pub reached_at: Option<IpAddr>,
    #[command(flatten)]
    pub bucket: BucketArgs,
    #[command(flatten)]
    pub recovery: RecoveryArgs,
}

/// The bucket for backups, and how to reach it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Backups")]
pub(crate) struct BucketArgs {
    /// Back control and all volumes up to this bucket, and print the recovery key
    #[arg(long, value_name = "s3://BUCKET/PREFIX", group = "bucket", requires = "s3_credentials")]
    pub backups: Option<String>,
    /// Rebuild the platform whose backups are there
    #[arg(long, value_name = "s3://BUCKET/PREFIX", group = "bucket", requires_all = ["s3_credentials", "recovery_key"],
        conflicts_with_all = ["zone", "acme", "email", "public_name"])]
    pub restore: Option<String>,
    /// File with aws_access_key_id and aws_secret_access_key
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub s3_credentials: Option<PathBuf>,
    /// The store's URL, without the bucket [default: that of AWS in --s3-region]
    #[arg(long, value_name = "URL", requires = "bucket")]
    pub s3_endpoint: Option<String>,
    /// The bucket's region [default: us-east-1]
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub s3_region: Option<String>,
    /// PEM file with the CA of the store's certificate
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub s3_ca: Option<PathBuf>,
}

/// The options of `atoll setup --restore`. Clap ignores `requires` beside a conflicting option, so they name that too.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "With --restore")]
pub(crate) struct RecoveryArgs {
    /// File with the recovery key
    #[arg(long, value_name = "FILE", requires = "restore", conflicts_with = "zone")]
    pub recovery_key: Option<PathBuf>,
    /// Try it beside the living platform: only read the bucket, and run no cron jobs
    #[arg(long, requires = "restore", conflicts_with = "zone")]
    pub rehearsal: bool,
    /// Run the services of a region without a server in this server's region; can be repeated
    #[arg(long, value_name = "LOST=REGION", requires = "restore", conflicts_with = "zone", value_parser = super::settings::region_pair)]
    pub map_region: Vec<(RegionName, RegionName)>,
    /// An earlier backup of control [default: the newest]
    #[arg(long, value_name = "ID", requires = "restore", conflicts_with = "zone")]
    pub control_backup: Option<String>,
    /// Go on without the apps' files and images that can't be read; those apps must be deployed again
    #[arg(long, requires = "restore", conflicts_with = "zone")]
    pub skip_damaged_files: bool,
    /// Leave the wait for the volumes to the machine that runs this over ssh
    #[arg(long, hide = true)]
    pub over_ssh: bool,
}

impl SetupArgs {
    /// With `--restore`, it is empty until the backup has been read.
    #[cfg(feature = "node")]
    pub(crate) fn zone(&self) -> &str {
        self.zone.as_deref().unwrap_or_default()
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct JoinArgs {
    /// The token from `atoll setup` or `atoll nodes add`; `-` reads it from stdin
    pub token: String,
    #[command(flatten)]
    pub machine: MachineArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AddNodeArgs {
    /// The server, as ssh names it [default: print the command to run on it]
    #[arg(value_name = "USER@HOST")]
    pub server: Option<String>,
    /// The server's region, which may be a new one [default: the site's, or the only one]
    #[arg(long, value_name = "NAME")]
    pub region: Option<RegionName>,
    /// The server's site [default: the region's name and 1]
    #[arg(long, value_name = "NAME")]
    pub site: Option<SiteName>,
    /// Make it a control node too; with three of them, any one may fail
    #[arg(long)]
    pub control: bool,
    /// Its roles, separated by commas
    #[arg(long = "role", value_delimiter = ',', default_value = "edge,gateway,host", value_name = "ROLE")]
    pub roles: Vec<Role>,
    #[command(flatten)]
    pub machine: MachineArgs,
    /// The program for the server, if this one does not run there
    #[arg(long, value_name = "FILE", requires = "server")]
    pub program: Option<PathBuf>,
    /// After printing the command, wait until the server has joined, and run the self-test
    #[arg(long, conflicts_with = "server")]
    pub wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct UninstallArgs {
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct UpgradeArgs {
    /// The new version: a .deb, a .tar.gz, or the program itself
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The file's SHA-256 [default: from SHA256SUMS or FILE.sha256 beside it]
    #[arg(long, value_name = "HEX")]
    pub sha256: Option<String>,
    /// How ssh reaches a node; can be repeated [default: the user at the node's address]
    #[arg(long, value_name = "NODE=USER@HOST", value_parser = label)]
    pub ssh: Vec<(String, String)>,
    /// The user on all other servers: root, or one who may use sudo without a password
    #[arg(long, default_value = "root", value_name = "NAME")]
    pub user: String,
    /// Leave this node out; can be repeated
    #[arg(long, value_name = "NODE")]
    pub skip: Vec<String>,
    /// How long a node must be healthy before the next one is upgraded
    #[arg(long, default_value = "10s", value_name = "DURATION")]
    pub min_healthy_time: String,
    /// Only check the file and the servers, and show the order
    #[arg(long)]
    pub dry_run: bool,
}
