//! The command line.

mod access;
mod apps;
mod ca;
mod dashboard;
mod databases;
mod doctor;
mod examples;
mod instances;
mod observe;
mod operate;
mod people;
mod platform;
mod protection;
#[cfg(test)]
mod reference;
mod servers;
mod usage;

pub(crate) use access::*;
pub(crate) use apps::*;
pub(crate) use ca::*;
pub(crate) use dashboard::*;
pub(crate) use databases::*;
pub(crate) use doctor::*;
pub(crate) use instances::*;
pub(crate) use observe::*;
pub(crate) use operate::*;
pub(crate) use people::*;
pub(crate) use platform::*;
pub(crate) use protection::*;
pub(crate) use servers::*;
pub(crate) use usage::*;

use crate::out::{Color, Format, OutputArgument};
use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory, Parser, Subcommand};
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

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
    /// Run the whole platform on this machine
    #[command(after_help = examples::DEV)]
    Dev(DevArgs),
    /// Turn a server into a platform
    #[command(after_help = examples::SETUP)]
    Setup(SetupArgs),
    /// Make this server a node of a platform
    #[command(after_help = examples::JOIN)]
    Join(JoinArgs),
    /// Upgrade all nodes, one by one
    #[command(after_help = examples::UPGRADE)]
    Upgrade(UpgradeArgs),
    /// Stop this server's node and its apps, and remove everything but their data
    #[command(after_help = examples::UNINSTALL)]
    Uninstall(UninstallArgs),
    /// Replace the installed unit with this version's; `atoll upgrade` runs it
    #[command(hide = true)]
    RefreshUnit,
    /// Run one node from a configuration file
    #[command(after_help = examples::NODE)]
    Node(NodeArgs),
    /// Announce an edge's anycast addresses to routers, for as long as it serves
    #[command(after_help = examples::ANYCAST)]
    Anycast(AnycastArgs),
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
    /// Add PostgreSQL, Redis or MySQL to atoll.toml, with a volume, a password and backups
    #[command(after_help = examples::ADD)]
    Add(AddArgs),
    /// Open psql, redis-cli or mysql on a database
    #[command(after_help = examples::CONNECT)]
    Connect(ConnectArgs),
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
    /// List sites with their region, health, nodes and location
    #[command(after_help = examples::SITES)]
    Sites(AllArgs),
    /// Move work away from a node or region so that it can be stopped
    #[command(after_help = examples::DRAIN)]
    Drain(DrainArgs),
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
    /// Inspect and purge cached responses
    #[command(subcommand, after_help = examples::CACHE)]
    Cache(CacheCommand),
    /// Show the output of an app's instances
    #[command(after_help = examples::LOGS)]
    Logs(LogsArgs),
    /// Show live requests, errors, latency, CPU and memory
    #[command(after_help = examples::TOP)]
    Top(TopArgs),
    /// Show the CPU time, memory, storage, requests and traffic that apps have used
    #[command(after_help = examples::USAGE)]
    Usage(UsageArgs),
    /// Back up and restore control, on its machine
    #[command(subcommand, after_help = examples::CONTROL)]
    Control(ControlCommand),
    /// Inspect the mesh's certificate authority for mTLS, rotate its keys, and revoke certificates
    #[command(subcommand, after_help = examples::CA)]
    Ca(CaCommand),
    /// Run a one-off job, with the files and environment of a service
    #[command(after_help = examples::RUN)]
    Run(RunArgs),
    /// Run a command beside a running instance, in its folder and with its environment; without a command, a shell
    #[command(after_help = examples::EXEC)]
    Exec(ExecArgs),
    /// Forward a local port to the port of an instance, public or not
    #[command(after_help = examples::FORWARD)]
    Forward(ForwardArgs),
    /// List jobs: one-off jobs of `atoll run`, and cron jobs
    #[command(after_help = examples::JOBS)]
    Jobs(JobsArgs),
    /// List, set, import and remove secrets, which services get as environment variables or files
    #[command(after_help = examples::SECRETS)]
    Secrets(SecretsArgs),
    /// List the volumes of instances, move them, and remove those that nobody needs any more
    #[command(after_help = examples::VOLUMES)]
    Volumes(VolumesArgs),
    /// List, create and restore backups of volumes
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
    /// Print the version
    Version,
    /// Explain a command or a reason code
    #[command(after_help = examples::HELP)]
    Help {
        /// A command, a reason code such as `no-instance`, or `codes` to list all codes
        #[arg(value_name = "TOPIC")]
        topic: Option<String>,
        /// A subcommand, such as `create` of `tokens`
        #[arg(hide = true)]
        below: Option<String>,
    },
    /// Write a manual page for each command into a folder, for packages
    #[command(hide = true)]
    ManualPages {
        /// The folder
        folder: PathBuf,
    },
    /// Run the proxy beside an instance; hosts start it
    #[command(hide = true)]
    Sidecar(SidecarArgs),
    /// Start a container and stand for it; hosts start it
    #[command(hide = true)]
    Container(ContainerArgs),
    /// Run the steps of a build; hosts start it
    #[command(hide = true)]
    Builder,
    /// Run a command that the terminal on standard input controls; hosts start it
    #[command(hide = true)]
    Session {
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Let `git push` deploy, from the repository here
    #[command(after_help = examples::REMOTE)]
    Remote(RemoteArgs),
    /// Tell git the password for a remote; git asks for it
    #[command(hide = true)]
    Credential {
        /// `get`, `store` or `erase`.
        operation: String,
    },
    /// Deploy what was pushed; control's git runs it
    #[command(hide = true)]
    Received,
    /// Enter a sandbox and become a program; hosts start it
    #[command(hide = true)]
    Sandbox {
        /// The sandbox, as JSON.
        described: String,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Run the example app's server; hosts start it under `atoll dev --demo`
    #[command(hide = true, disable_help_flag = true)]
    DemoShop {
        /// Arguments of the example.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the server that `atoll dev` requests through every hop before it prints `ready`
    #[command(hide = true)]
    ProbeInstance {
        /// Address to listen on.
        #[arg(long)]
        listen: SocketAddr,
    },
}

impl Cli {
    /// Parses the command line. Prints the error and exits if it is invalid.
    pub(crate) fn read() -> Self {
        Self::try_parse().unwrap_or_else(|error| without_hidden(error).exit())
    }
}

/// Removes hidden commands from the suggestions for an unknown command.
fn without_hidden(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::Strings(like)) = error.get(ContextKind::SuggestedSubcommand) else { return error };
    let all = Cli::command();
    let hidden = |name: &String| all.find_subcommand(name).is_some_and(clap::Command::is_hide_set);
    let shown: Vec<String> = like.iter().filter(|name| !hidden(name)).cloned().collect();
    if shown.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
    } else {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(shown));
    }
    error
}

/// The loopback address of edge `n`, counted from 0.
pub(crate) fn edge_ip(n: usize) -> IpAddr {
    IpAddr::from([127, 0, 0, u8::try_from(n + 1).unwrap_or(u8::MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app_of(arguments: &[&str]) -> Option<String> {
        let all = ["atoll"].iter().chain(arguments);
        match Cli::parse_from(all).command {
            Command::Services(args) | Command::Instances(args) | Command::Certs(args) => args.app(),
            Command::Domains(args) => args.app,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn lists_are_asked_for_in_one_way() {
        for kind in ["services", "instances", "certs"] {
            assert_eq!(app_of(&[kind]), None);
            assert_eq!(app_of(&[kind, "list"]), None);
            assert_eq!(app_of(&[kind, "shop"]).as_deref(), Some("shop"));
            assert_eq!(app_of(&[kind, "list", "shop"]).as_deref(), Some("shop"));
        }
        assert_eq!(app_of(&["domains", "shop"]).as_deref(), Some("shop"));
        for kind in ["apps", "sites", "nodes", "held"] {
            assert!(Cli::try_parse_from(["atoll", kind]).is_ok(), "{kind}");
            assert!(Cli::try_parse_from(["atoll", kind, "list"]).is_ok(), "{kind}");
        }
    }

    #[test]
    fn a_hidden_command_is_not_suggested() {
        let refused =
            |word: &str| without_hidden(Cli::try_parse_from(["atoll", word]).unwrap_err()).to_string();
        assert!(!refused("demo").contains("demo-shop") && !refused("side").contains("sidecar"));
        assert!(refused("deplyo").contains("'deploy'"));
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
