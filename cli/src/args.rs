//! The command line.

mod access;
mod apps;
mod ca;
mod dashboard;
mod databases;
mod doctor;
mod env;
mod examples;
mod history;
mod instances;
mod node;
mod observe;
mod operate;
mod people;
mod platform;
mod protection;
mod servers;
mod settings;
mod source;
mod usage;

pub(crate) use access::*;
pub(crate) use apps::*;
pub(crate) use ca::*;
pub(crate) use dashboard::*;
pub(crate) use databases::*;
pub(crate) use doctor::*;
pub(crate) use env::*;
pub(crate) use history::*;
pub(crate) use instances::*;
pub(crate) use node::*;
pub(crate) use observe::*;
pub(crate) use operate::*;
pub(crate) use people::*;
pub(crate) use platform::*;
pub(crate) use protection::*;
pub(crate) use servers::*;
pub(crate) use settings::*;
pub(crate) use source::*;
pub(crate) use usage::*;

use crate::out::{Color, Format, OutputArgument};
use clap::{Args, Parser, Subcommand};

/// The id of `--app`. A command that describes it in its own words uses this id too, and so replaces the global one.
pub(crate) const APP_OPTION: &str = "app_option";

/// Atoll: a multi-region edge and service mesh in one binary.
#[derive(Debug, Parser)]
#[command(
    name = "atoll",
    version,
    disable_help_subcommand = true,
    arg_required_else_help = true,
    after_help = examples::ALL
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Options that every command takes.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Global {
    /// The app [default, for most commands: the one in ./atoll.toml]
    #[arg(id = APP_OPTION, short = 'a', long = "app", global = true, value_name = "APP", help_heading = "Global options")]
    pub app: Option<String>,
    /// Show all apps, also in an app's folder
    #[arg(short = 'A', long, global = true, help_heading = "Global options")]
    pub all_apps: bool,
    /// Print JSON; short for `-o json`
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Context to use [default: ATOLL_API, ATOLL_CONTEXT, or the current context]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Global options")]
    pub context: Option<String>,
    /// Output format: `table`, `wide` (all columns, full ids) or `json`
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        value_enum,
        default_value_t,
        hide_possible_values = true,
        value_name = "FORMAT",
        help_heading = "Global options"
    )]
    pub shown: OutputArgument,
    /// `shown` without the width: commands only tell tables from JSON.
    #[arg(skip)]
    pub output: Format,
    /// Use colours: `auto` (on a terminal, unless NO_COLOR is set), `always` or `never`
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        hide_possible_values = true,
        value_name = "WHEN",
        help_heading = "Global options"
    )]
    pub color: Color,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    OnNode(NodeCommand),
    /// Detect the app in this folder, write its atoll.toml, and deploy it
    #[command(after_help = examples::LAUNCH)]
    Launch(LaunchArgs),
    /// Deploy an app from its manifest and wait until it serves
    #[command(after_help = examples::DEPLOY)]
    Deploy(DeployArgs),
    /// Delete an app and everything it owns
    #[command(after_help = examples::DELETE)]
    Delete(DeleteArgs),
    /// Show what a deploy would change
    #[command(after_help = examples::PLAN)]
    Plan(PlanArgs),
    /// Show an app's revisions, regions, instances, health and URLs
    #[command(after_help = examples::STATUS)]
    Status(StatusArgs),
    /// Write an atoll.toml for the program in this folder
    #[command(after_help = examples::INIT)]
    Init(InitArgs),
    /// Write an atoll.toml from another platform's file: fly.toml, koyeb.yaml, compose.yaml or Procfile
    #[command(after_help = examples::IMPORT)]
    Import(ImportArgs),
    /// Convert atoll.toml to the newest version of its format, and say what that changes
    #[command(after_help = examples::CONVERT)]
    Convert(ConvertArgs),
    /// Add PostgreSQL, Redis or MySQL to atoll.toml, with a volume, a password and backups
    #[command(after_help = examples::ADD)]
    Add(AddArgs),
    /// Open psql, redis-cli or mysql on a database
    #[command(after_help = examples::CONNECT)]
    Connect(ConnectArgs),
    /// Show a database's state, import or export its data, or upgrade it
    #[command(subcommand, after_help = examples::DB)]
    Db(DbCommand),
    /// Open an app in the browser
    #[command(after_help = examples::OPEN)]
    Open(OpenArgs),
    /// Open the dashboard in the browser: a live map, apps, logs and deploys
    #[command(after_help = examples::DASHBOARD)]
    Dashboard(DashboardArgs),
    /// Roll back the last deploy of an app, or run an earlier revision
    #[command(after_help = examples::ROLLBACK)]
    Rollback(RollbackArgs),
    /// List apps
    Apps(AppsArgs),
    /// List services
    Services(ListedArgs),
    /// List instances
    #[command(after_help = examples::INSTANCES)]
    Instances(ListedArgs),
    /// List revisions
    #[command(after_help = examples::REVISIONS)]
    Revisions(ListedArgs),
    /// Set how many instances of a service run in each region, within the manifest's limits
    #[command(after_help = examples::SCALE)]
    Scale(ScaleArgs),
    /// Show canary and blue-green releases; pause, resume, promote or abort them
    #[command(subcommand, after_help = examples::RELEASE)]
    Release(ReleaseCommand),
    /// Replace running instances one by one with new ones of the same revision
    #[command(after_help = examples::RESTART)]
    Restart(RestartArgs),
    /// List domains and their certificates; add or remove your own domains
    #[command(after_help = examples::DOMAINS)]
    Domains(DomainsArgs),
    /// Manage the DNS records of domains that are delegated to the platform
    #[command(after_help = examples::DNS)]
    Dns(DnsArgs),
    /// List domains and where their requests go, or test where some go
    #[command(after_help = examples::ROUTES)]
    Routes(RoutesArgs),
    /// Explain where a request goes or went, and where the problem is
    #[command(after_help = examples::EXPLAIN)]
    Explain(ExplainArgs),
    /// List the endpoints that an app's requests show, with errors and latency
    #[command(after_help = examples::ENDPOINTS)]
    Endpoints(EndpointsArgs),
    /// Show the service graph: requests, connections, bytes and external destinations
    #[command(after_help = examples::GRAPH)]
    Graph(GraphArgs),
    /// Derive `egress` lists and `[[allow]]` rules from an app's traffic
    #[command(subcommand, after_help = examples::POLICY)]
    Policy(PolicyCommand),
    /// Deny clients by network, country or autonomous system, and keep lists for rules
    #[command(after_help = examples::ADDRESSES)]
    Addresses(AddressesArgs),
    /// Show what an app's rate limits, authentication and firewall (WAF) have refused, and why
    #[command(after_help = examples::PROTECTION)]
    Protection(ProtectionArgs),
    /// List the certificates of domains and of the mesh, and when they expire
    #[command(after_help = examples::CERTS)]
    Certs(ListedArgs),
    /// List, add or remove nodes
    #[command(after_help = examples::NODES)]
    Nodes(NodesArgs),
    /// List the regions in which apps can run
    #[command(after_help = examples::REGIONS)]
    Regions(AllArgs),
    /// List sites with their region, health, nodes and location
    #[command(after_help = examples::SITES)]
    Sites(AllArgs),
    /// Move work away from a node or region so that it can be stopped
    #[command(after_help = examples::DRAIN)]
    Drain(DrainArgs),
    /// Even out instances without volumes, as after a host has joined
    #[command(after_help = examples::REBALANCE)]
    Rebalance(RebalanceArgs),
    /// Review large removals waiting for confirmation
    #[command(after_help = examples::HELD)]
    Held(HeldArgs),
    /// Inspect gossip, and stage how changes reach the nodes
    #[command(after_help = examples::GOSSIP)]
    Gossip(GossipArgs),
    /// Troubleshoot this machine, its connection to the platform, and the platform
    #[command(after_help = examples::DOCTOR)]
    Doctor(DoctorArgs),
    /// List the problems that need an operator, or test their delivery
    #[command(after_help = examples::ALERTS)]
    Alerts(AlertsArgs),
    /// Show and change the platform's settings, back it up, and follow its recovery
    #[command(after_help = examples::PLATFORM)]
    Platform(PlatformArgs),
    /// Inspect and purge cached responses
    #[command(subcommand, after_help = examples::CACHE)]
    Cache(CacheCommand),
    /// Show the output of an app's instances
    #[command(after_help = examples::LOGS)]
    Logs(LogsArgs),
    /// Show an app's timeline: deploys, crashes, failovers
    #[command(after_help = examples::EVENTS)]
    Events(EventsArgs),
    /// Show past requests, errors, latency, CPU and memory
    #[command(after_help = examples::HISTORY)]
    History(HistoryArgs),
    /// Show live requests, errors, latency, CPU and memory
    #[command(after_help = examples::TOP)]
    Top(TopArgs),
    /// Show the CPU time, memory, storage, requests and traffic that apps have used
    #[command(after_help = examples::USAGE)]
    Usage(UsageArgs),
    /// Inspect the mesh's certificate authority for mTLS, rotate its keys, and revoke certificates
    #[command(subcommand, after_help = examples::CA)]
    Ca(CaCommand),
    /// Run a one-off job, with the files and environment of a service
    #[command(after_help = examples::RUN)]
    Run(RunArgs),
    /// Run a command beside a running instance, in its folder and with its environment; without a command, a shell
    #[command(after_help = examples::EXEC)]
    Exec(ExecArgs),
    /// Forward a local port to a port of an instance, public or not
    #[command(after_help = examples::FORWARD)]
    Forward(ForwardArgs),
    /// List jobs: one-off jobs of `atoll run`, and cron jobs
    #[command(after_help = examples::JOBS)]
    Jobs(JobsArgs),
    /// List, set, import and unset the variables of an app, which outlast its deploys
    #[command(after_help = examples::ENV)]
    Env(EnvArgs),
    /// List, set, import and remove secrets, which services get as environment variables or files
    #[command(after_help = examples::SECRETS)]
    Secrets(SecretsArgs),
    /// List the volumes of instances, move them, and remove those that nobody needs any more
    #[command(after_help = examples::VOLUMES)]
    Volumes(VolumesArgs),
    /// List, create, verify and restore backups of volumes
    #[command(after_help = examples::BACKUPS)]
    Backups(BackupsArgs),
    /// Manage tokens: join tokens for nodes, API tokens for people and programs
    #[command(subcommand, after_help = examples::TOKENS)]
    Tokens(TokensCommand),
    /// Let CI jobs deploy with their OIDC token instead of a stored one
    #[command(subcommand, after_help = examples::CI)]
    Ci(CiCommand),
    /// Manage the organizations that share the platform
    #[command(subcommand, after_help = examples::ORGS)]
    Orgs(OrgsCommand),
    /// Sign in to a platform, at its OpenID provider or with an invitation
    #[command(after_help = examples::LOGIN)]
    Login(LoginArgs),
    /// End your session in the current context
    Logout,
    /// Make a link with which one person signs in
    #[command(after_help = examples::INVITE)]
    Invite(InviteArgs),
    /// List and remove the people of an organization
    #[command(after_help = examples::MEMBERS)]
    Members(MembersArgs),
    /// Show the owner, organization and role of your token
    Whoami,
    /// Show the audit log: who changed what, and when
    #[command(after_help = examples::AUDIT)]
    Audit(AuditArgs),
    /// Manage contexts: the platforms that this CLI can talk to
    #[command(subcommand, after_help = examples::CONTEXT)]
    Context(ContextCommand),
    /// Print a shell completion script
    #[command(after_help = examples::COMPLETIONS)]
    Completions {
        /// The shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Print the JSON Schema of atoll.toml, for completion in editors
    #[command(after_help = examples::SCHEMA)]
    Schema,
    /// Serve tools to an AI agent, by the Model Context Protocol on stdin and stdout
    #[command(after_help = examples::MCP)]
    Mcp {
        /// Also offer the tools that deploy, roll back, restart and scale
        #[arg(long)]
        allow_write: bool,
    },
    /// Print the version
    Version,
    /// Explain a command or a reason code
    #[command(after_help = examples::HELP)]
    Help {
        /// A command, a reason code such as `no-instance`, or `commands` or `codes` to list them all
        #[arg(value_name = "TOPIC")]
        topic: Option<String>,
        /// A subcommand, such as `create` of `tokens`
        #[arg(hide = true)]
        below: Option<String>,
    },
    /// Let `git push` deploy, from the repository here
    #[command(after_help = examples::REMOTE)]
    Remote(RemoteArgs),
    /// Let the platform deploy an app from a git repository or an image
    #[command(after_help = examples::SOURCE)]
    Source(SourceArgs),
    /// Tell git the password for a remote; git asks for it
    #[command(hide = true)]
    Credential {
        /// `get`, `store` or `erase`.
        operation: String,
    },
}
