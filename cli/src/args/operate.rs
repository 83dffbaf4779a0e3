//! Arguments of the commands that change what runs where: scale, drain, domains, nodes, held, gossip.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct ScaleArgs {
    /// The service; APP/ is optional for the app in ./atoll.toml [default: its only service]
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: Option<String>,
    /// Instances per region, such as `fra=3`; `fra=min` restores the manifest's number [default: show the numbers]
    #[arg(value_name = "REGION=N")]
    pub counts: Vec<String>,
    /// Don't wait for new instances to be healthy
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DrainArgs {
    /// The node or region; without one, show what is drained
    #[arg(value_name = "NODE|REGION")]
    pub name: Option<String>,
    /// End the drain, so that it takes requests and instances again
    #[arg(long, requires = "name")]
    pub off: bool,
    /// Move its volumes to other hosts too, with their instances; each pauses for some seconds
    #[arg(long, requires = "name", conflicts_with = "off")]
    pub move_volumes: bool,
    /// Where volumes go; without it, to other hosts of their region
    #[arg(long, requires = "move_volumes", value_name = "HOST|REGION")]
    pub to: Option<String>,
    /// Don't wait until the node or region can be stopped
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait until the node or region can be stopped
    #[arg(long, default_value = "10m", value_name = "DURATION")]
    pub timeout: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DomainsArgs {
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    #[command(subcommand)]
    pub command: Option<DomainsCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum DomainsCommand {
    /// List domains and the state of their certificates
    List {
        /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
        app: Option<String>,
    },
    /// Add a domain of your own, or replace its certificate
    Add(DomainArgs),
    /// Look at a domain's DNS as a CA does, and say what to change
    Check {
        /// The domain, such as example.com
        domain: String,
    },
    /// Remove a domain; edges stop serving it
    Remove {
        /// The domain, such as example.com
        domain: String,
        /// Remove only the certificate that this site has in place of the usual one
        #[arg(long)]
        site: Option<String>,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DomainArgs {
    /// The domain, such as www.example.com; `*.example.com` matches one label before it
    pub domain: String,
    /// App that the domain leads to [default: the app in ./atoll.toml]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// Public service that the domain leads to [default: the primary one]
    #[arg(long)]
    pub service: Option<String>,
    /// PEM file with the domain's certificate, followed by its issuers' [default: the platform gets one]
    #[arg(long, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// PEM file with the private key
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
    /// Use the certificate at this site only; the domain must have been added before
    #[arg(long, requires = "cert")]
    pub site: Option<String>,
    /// How the CA validates the domain: http-01, tls-alpn-01 or dns-01 [default: as its DNS allows]
    #[arg(long, value_name = "KIND", conflicts_with = "cert")]
    pub challenge: Option<String>,
    /// Don't wait until every edge serves the domain
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DnsArgs {
    #[command(subcommand)]
    pub command: Option<DnsCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum DnsCommand {
    /// List the domains that are delegated to the platform
    List,
    /// Let the platform answer for a domain; shows the name servers to set at the registrar
    Add {
        /// The domain, such as example.com
        domain: String,
    },
    /// Look at what the registrar has, and say what to change
    Check {
        /// The domain, such as example.com
        domain: String,
    },
    /// Show a domain's records, or change them
    Records(RecordsArgs),
    /// Stop answering for a domain, and delete its records
    Remove {
        /// The domain, such as example.com
        domain: String,
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RecordsArgs {
    /// The domain, such as example.com
    pub domain: String,
    #[command(subcommand)]
    pub command: Option<RecordsCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum RecordsCommand {
    /// List the records
    List,
    /// Set the records of a name and type, in place of those that were there
    Set {
        /// The name below the domain, such as www; `@` for the domain itself
        name: String,
        /// The type, such as MX
        #[arg(value_name = "TYPE")]
        kind: String,
        /// The values, as in a zone file: each one an argument
        #[arg(required = true, allow_hyphen_values = true)]
        values: Vec<String>,
        /// How long resolvers may keep them, in seconds
        #[arg(long, default_value_t = 300, value_name = "SECONDS")]
        ttl: u32,
    },
    /// Remove the records of a name and type
    Remove {
        /// The name below the domain
        name: String,
        /// The type, such as MX
        #[arg(value_name = "TYPE")]
        kind: String,
    },
    /// Set all records of a zone file, such as another provider's export
    Import {
        /// The file; `-` for stdin
        file: PathBuf,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NodesArgs {
    #[command(subcommand)]
    pub command: Option<NodesCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum NodesCommand {
    /// List nodes
    List,
    /// Show each host's resources, and how much of them is reserved and used
    Capacity,
    /// Add a server over ssh, or print the command that adds it
    Add(Box<super::AddNodeArgs>),
    /// Remove a node for good: every other node refuses it, and it must join again to come back
    Remove {
        /// The node's name
        name: String,
        /// Don't ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct HeldArgs {
    #[command(subcommand)]
    pub command: Option<HeldCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum HeldCommand {
    /// List the records that are held back
    List,
    /// Confirm the removal of the records that are held back
    Confirm {
        /// How many records there are, as `atoll held list` says
        count: usize,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct GossipArgs {
    #[command(subcommand)]
    pub command: Option<GossipCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum GossipCommand {
    /// Show the first site, failed records, held removals, and nodes that misbehave
    Status,
    /// Choose the site that tries changes first; without an option, the first one by name
    Stage {
        /// The site that gets changes first
        #[arg(long, value_name = "SITE")]
        first: Option<String>,
        /// Give changes to all sites at once
        #[arg(long, conflicts_with = "first")]
        off: bool,
    },
    /// Have all nodes apply the changes that were stopped or held
    Confirm {
        /// Don't ask
        #[arg(long, short)]
        yes: bool,
    },
}

/// Lists that can be narrowed to an app: `atoll services`, `atoll services shop`, `atoll services list shop`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListedArgs {
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    #[command(subcommand)]
    pub command: Option<ListedCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ListedCommand {
    /// List them, for one app or for all
    List {
        /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
        app: Option<String>,
    },
}

/// Lists that can't be narrowed: `atoll apps`, `atoll apps list`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AllArgs {
    #[command(subcommand)]
    pub command: Option<AllCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum AllCommand {
    /// List all of them
    List,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RoutesArgs {
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    #[command(subcommand)]
    pub command: Option<RoutesCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum RoutesCommand {
    /// List domains and where their requests go
    List {
        /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
        app: Option<String>,
    },
    /// Check where the requests in a file go, by the manifest
    Test(RoutesTestArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RoutesTestArgs {
    /// The file; each line is a request and its target: `GET /api/items -> api`
    #[arg(value_name = "TABLE")]
    pub table: PathBuf,
    /// Path of the manifest
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
    /// Ask the platform, which goes by what is deployed
    #[arg(long)]
    pub deployed: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ExplainArgs {
    /// An address, with a port where clients have one; or the `X-Request-Id` of a request of the last minutes
    #[arg(value_name = "URL|ID")]
    pub subject: Option<String>,
    /// Look at this app's latest requests [default: the app in ./atoll.toml, or all]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// Look at the latest requests to this region
    #[arg(long, conflicts_with = "subject")]
    pub region: Option<String>,
    /// The method
    #[arg(short = 'X', long, default_value = "GET", value_name = "METHOD")]
    pub method: String,
    /// A header field of the request, `Name: value`; can be repeated
    #[arg(short = 'H', long = "header", value_name = "FIELD")]
    pub headers: Vec<String>,
    /// The client's address
    #[arg(long, value_name = "IP")]
    pub client: Option<std::net::IpAddr>,
    /// Ask only this edge
    #[arg(long, value_name = "NODE")]
    pub edge: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ReleaseCommand {
    /// Show the share, the step and what a release waits for
    #[command(visible_alias = "list")]
    Status {
        /// The app [default: the app in ./atoll.toml, or all]
        app: Option<String>,
    },
    /// Keep the share as it is
    Pause(ReleaseOfArgs),
    /// Go on
    Resume(ReleaseOfArgs),
    /// Let the new revision take over now
    Promote(ReleaseOfArgs),
    /// Give all requests back to the previous revision
    Abort(ReleaseOfArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ReleaseOfArgs {
    /// The service [default: the one under release]
    #[arg(value_name = "APP[/SERVICE]")]
    pub of: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SecretsArgs {
    #[command(subcommand)]
    pub command: Option<SecretsCommand>,
    /// Work on this app's own secrets, which override the organization's
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP", global = true)]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SecretsCommand {
    /// List secrets and the services that use them; values are never shown
    List {
        /// List those of the organization and of all its apps
        #[arg(long)]
        all: bool,
    },
    /// Set a secret to what is on stdin, and give the services that use it new instances, one by one
    #[command(after_help = super::examples::SECRETS)]
    Set {
        /// The secret's name, such as DB_URL
        name: String,
        /// Store the bytes exactly as they are, also a last line end, a byte-order mark, or UTF-16
        #[arg(long)]
        raw: bool,
        #[command(flatten)]
        options: SecretChangeArgs,
    },
    /// Set all secrets of a dotenv file, and give the services that use them new instances, once
    #[command(after_help = super::examples::SECRETS_IMPORT)]
    Import {
        /// The file with lines of NAME=value, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        options: SecretChangeArgs,
    },
    /// Remove a secret that no service uses, or return an app to the organization's value
    Remove {
        /// The secret's name
        name: String,
    },
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct SecretChangeArgs {
    /// Leave running instances as they are; those that start later get the new value
    #[arg(long)]
    pub no_restart: bool,
    /// Don't wait for the new instances
    #[arg(long)]
    pub no_wait: bool,
    /// Change the organization's secrets without a question, also those that only other apps than this folder's use
    #[arg(long, short)]
    pub yes: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// The service whose files and environment the command gets [default: the only one, or `web`]
    #[arg(value_name = "[APP/]SERVICE", required_unless_present = "command")]
    pub of: Option<String>,
    /// Region [default: the first of the service's in which a host is free]
    #[arg(long)]
    pub region: Option<String>,
    /// Return at once
    #[arg(long)]
    pub detach: bool,
    /// The program and its arguments, without a shell [default: the service's own]
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct JobsArgs {
    /// The app [default: the app in ./atoll.toml, or all]
    pub app: Option<String>,
    #[command(subcommand)]
    pub command: Option<JobsCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum JobsCommand {
    /// List running jobs and the last ones of each service
    List {
        /// The app [default: the app in ./atoll.toml, or all]
        app: Option<String>,
    },
    /// Show how a job ended, and its last output
    Show {
        /// The job's id
        id: String,
    },
    /// Stop a running job, and wait until its program has ended
    Stop {
        /// The job's id
        id: String,
        /// Don't wait for its host, and let later jobs start even if this one still runs
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct VolumesArgs {
    #[command(subcommand)]
    pub command: Option<VolumesCommand>,
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    /// List those of all organizations; only for operators
    #[arg(long, global = true)]
    pub all_orgs: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum VolumesCommand {
    /// List volumes
    List {
        /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
        app: Option<String>,
    },
    /// Make a folder of a service a volume, with the files that it has written there, and deploy
    Add(VolumeAddArgs),
    /// List the databases and uploads that instances have left outside their volumes
    Retained {
        /// The app [default: the one in ./atoll.toml]
        app: Option<String>,
    },
    /// Save retained data as a tar archive
    Download {
        /// Its id, as `atoll volumes retained` shows it
        id: String,
        /// The new file, or `-` for standard output [default: retained-ID.tar]
        file: Option<PathBuf>,
    },
    /// Run an instance with volumes that are replaced, free, or older than their backup
    Use {
        /// Their id, as `atoll volumes` shows it
        id: String,
    },
    /// Move the volumes of an instance to another host, while it runs
    Move(VolumeMoveArgs),
    /// Remove the volumes of an instance that is gone, with all their data
    Remove {
        /// Their id, as `atoll volumes` shows it
        id: String,
        /// The data is gone already: its host will not come back, or has lost it
        #[arg(long)]
        lost: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct VolumeAddArgs {
    /// A folder or a SQLite file among a program's files, or an absolute folder in a container
    pub path: String,
    /// The service [default: the only one, or `web`]
    #[arg(long, value_name = "NAME")]
    pub service: Option<atoll_model::ServiceName>,
    /// The volume's name [default: that of the folder]
    #[arg(long, value_name = "NAME")]
    pub name: Option<atoll_model::VolumeName>,
    /// The most that it may hold, such as 10GiB
    #[arg(long, value_name = "SIZE")]
    pub size: Option<String>,
    /// Path of the manifest
    #[arg(short, long, default_value = "atoll.toml", value_name = "FILE")]
    pub file: PathBuf,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct VolumeMoveArgs {
    /// Their id, as `atoll volumes` shows it
    pub id: String,
    /// Where they go; without it, to another host of their region
    #[arg(long, value_name = "HOST|REGION")]
    pub to: Option<String>,
    /// Cancel the move that is under way
    #[arg(long, conflicts_with_all = ["to", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Don't wait until they have moved
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait until they have moved
    #[arg(long, default_value = "24h", value_name = "DURATION")]
    pub timeout: String,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupsArgs {
    #[command(subcommand)]
    pub command: Option<BackupsCommand>,
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum BackupsCommand {
    /// List backups
    List {
        /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
        app: Option<String>,
    },
    /// Back up the volumes of a service now
    Create {
        /// The service, such as shop/db
        #[arg(value_name = "[APP/]SERVICE")]
        of: String,
    },
    /// Read the backups of a service back from the storage, check them, and start a database on the newest
    Verify {
        /// The service, such as shop/db
        #[arg(value_name = "[APP/]SERVICE")]
        of: String,
    },
    /// Save the files of a backup as a tar archive
    Download {
        /// The backup's id, as `atoll backups` shows it
        id: String,
        /// A new file, or `-` for stdout [default: backup-ID.tar]
        file: Option<PathBuf>,
        /// Go on after a damaged file, and save what is left of it as NAME.atoll-damaged
        #[arg(long)]
        salvage: bool,
    },
    /// Write a backup into new volumes, and give them to the service
    Restore {
        /// The backup's id, as `atoll backups` shows it; with --at, the service as [APP/]SERVICE
        id: String,
        /// Restore the data of a time, such as "2027-01-31 12:00:05Z", 10m (ago) or `latest`
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        /// The host or region that gets the data and the instance [default: where the volumes are now]
        #[arg(long, visible_alias = "region", value_name = "HOST|REGION")]
        to: Option<String>,
    },
    /// Remove all backups of volumes
    Remove {
        /// The id of the volumes, as `atoll backups` shows it
        volumes: String,
        /// Remove them at once, even if restored volumes have no other backup yet
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RebalanceArgs {
    /// Let the instances stay whose successors are not healthy yet
    #[arg(long, conflicts_with = "dry_run")]
    pub cancel: bool,
    /// Show the first moves, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}
