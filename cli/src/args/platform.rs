//! Arguments of the commands that run nodes, and that choose or inspect a platform.

use clap::{Args, Subcommand};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct DevArgs {
    /// Folder for the platform's data [default: atoll/dev in the user's state directory]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Regions to run, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "fra,was,sin", value_name = "NAMES")]
    pub regions: Vec<String>,
    /// Port for HTTPS on 127.0.0.1, 127.0.0.2, …; 0 picks free ones
    #[arg(long, default_value_t = 8443, value_name = "PORT")]
    pub https_port: u16,
    /// Port for plain HTTP, which redirects; 0 picks free ones
    #[arg(long, default_value_t = 8080, value_name = "PORT")]
    pub http_port: u16,
    /// Deploy the example app and print its URLs
    #[arg(long)]
    pub demo: bool,
    /// Don't add the platform to the CLI's contexts
    #[arg(long)]
    pub no_context: bool,
    /// Get certificates from a CA on this machine that validates domains as Let's Encrypt does (package `pebble`)
    #[arg(long)]
    pub acme: bool,
    /// DNS server that this CA and control ask [default: one that leads every name to this machine]
    #[arg(long, value_name = "ADDRESS", requires = "acme", hide = true)]
    pub acme_dns: Option<SocketAddr>,
    /// Lifetime of the certificates that it issues; use a short one to see renewal
    #[arg(long, value_name = "DURATION", requires = "acme", hide = true)]
    pub acme_certificate_life: Option<String>,
    /// The zone in which apps get their names; any other than the default needs DNS
    #[arg(long, default_value = "localhost", value_name = "DOMAIN", hide = true)]
    pub zone: String,
    /// Simulate the distances between the regions (without it, another region is less than 1 ms away)
    #[arg(long)]
    pub wan: bool,
    /// Send all traces, metrics and logs to this OpenTelemetry collector, such as http://127.0.0.1:4318
    #[arg(long, value_name = "URL")]
    pub otlp: Option<String>,
    /// Speak gRPC to that collector instead of HTTP
    #[arg(long, requires = "otlp")]
    pub otlp_grpc: bool,
    /// Edges per site; they share their caches
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=4))]
    pub edges: u8,
    /// Worker threads per edge and gateway; 0 lets each node choose
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub workers: usize,
    /// Lifetime of node certificates, such as 7d; use a short one to see renewal
    #[arg(long, value_name = "DURATION", hide = true)]
    pub node_certificate_life: Option<String>,
    /// Lifetime of workload certificates, such as 48h
    #[arg(long, value_name = "DURATION", hide = true)]
    pub workload_certificate_life: Option<String>,
    /// How long a deploy's first new instance must be healthy before it replaces an old one
    #[arg(long, value_name = "DURATION", hide = true)]
    pub min_healthy_time: Option<String>,
    /// Separate programs from each other, as hosts do that run as root
    #[arg(long)]
    pub sandbox: bool,
    /// Give each instance a network of its own, with service names and enforced egress (the default of new data folders)
    #[arg(long, overrides_with = "no_isolate")]
    pub isolate: bool,
    /// Run programs in this machine's network
    #[arg(long, overrides_with = "isolate")]
    pub no_isolate: bool,
    #[command(flatten)]
    pub images: ImageArgs,
}

/// How `atoll dev` runs container images.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ImageArgs {
    /// The engine that runs images, such as unix:///run/podman/podman.sock [default: where podman and Docker listen]
    #[arg(long, value_name = "SOCKET")]
    pub engine: Option<String>,
    /// The network of containers, as the engine names it
    #[arg(long, value_name = "NAME", hide = true)]
    pub container_network: Option<String>,
    /// A registry on this machine or in its network from which apps may use images, such as localhost:5000
    #[arg(long = "registry", value_name = "HOST:PORT")]
    pub registries: Vec<String>,
    /// PEM file with the CA of these registries
    #[arg(long, value_name = "FILE")]
    pub registry_ca: Option<PathBuf>,
    /// A registry from which Docker Hub's public images are pulled, such as mirror.gcr.io
    #[arg(long, value_name = "HOST:PORT")]
    pub docker_hub_mirror: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AnycastArgs {
    /// Path of the edge's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct NodeArgs {
    /// Path of the node's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Check that the node could start here, and exit
    #[arg(long)]
    pub check: bool,
    /// With --check: check only the file, not this machine
    #[arg(long, requires = "check")]
    pub file_only: bool,
    /// Run the node in a process of its own, so that a restart refuses no connection
    #[arg(long)]
    pub hot_restart: bool,
    /// A supervisor on standard input starts the next process
    #[arg(long, hide = true)]
    pub supervised: bool,
    /// End at once if the parent process dies
    #[arg(long, hide = true)]
    pub ends_with_parent: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SidecarArgs {
    /// The host's unix socket.
    #[arg(long)]
    pub socket: PathBuf,
    /// Id of the instance that it serves.
    #[arg(long)]
    pub instance: String,
    /// Address for connections from gateways; the port is chosen automatically.
    #[arg(long, default_value = "127.0.0.1")]
    pub listen: IpAddr,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ContainerArgs {
    /// The container engine's unix socket.
    #[arg(long)]
    pub engine: PathBuf,
    /// Name of the container.
    #[arg(long)]
    pub name: String,
    /// The container's limit of memory.
    #[arg(long)]
    pub memory_bytes: Option<u64>,
    /// How much the container may write outside its volumes.
    #[arg(long)]
    pub disk_bytes: Option<u64>,
    /// The signal that stops the container, in place of the image's.
    #[arg(long)]
    pub stop_signal: Option<String>,
    /// The file to which a kill at the memory limit is reported.
    #[arg(long)]
    pub oom_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ControlCommand {
    /// Write the store, the mesh CA, keys and uploaded files into one encrypted file
    Backup(ControlBackupArgs),
    /// Show what a backup would change, and put it in place; the node must be stopped
    Restore(ControlRestoreArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ControlBackupArgs {
    /// The file to write; `-` is stdout
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Path of the node's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Encrypt it for this public key, as `age-keygen` writes it
    #[arg(long, value_name = "KEY", conflicts_with = "passphrase_file")]
    pub recipient: Option<String>,
    /// File with the passphrase [default: ask for it]
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Leave out the files that apps were deployed with
    #[arg(long)]
    pub without_uploads: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ControlRestoreArgs {
    /// The backup; `-` is stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Path of the node's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// File with the secret key, as `age-keygen` writes it
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    pub identity: Option<PathBuf>,
    /// File with the passphrase [default: ask for it]
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Put only the mesh CA, keys and files in place, for another control node of the same platform
    #[arg(long)]
    pub keys_only: bool,
    /// Only show what would change
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Don't ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ContextCommand {
    /// List contexts; the current one is marked
    List,
    /// Choose the current context
    Use {
        /// The context's name
        name: String,
    },
    /// Add or replace a context; the token comes from ATOLL_TOKEN, a file or stdin
    Add {
        /// The context's name
        name: String,
        /// URL of the API; with several control nodes, their URLs with commas between them
        #[arg(long)]
        api: String,
        /// File with the token; `-` for stdin [default: ATOLL_TOKEN]
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// PEM file with the CA that issued the API's certificate
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
    },
    /// Change a context's address, and keep its CA, token and session
    Set {
        /// The context's name
        name: String,
        /// The new URL of the same platform's API; several have commas between them
        #[arg(long)]
        api: String,
    },
    /// Remove a context
    Remove {
        /// The context's name
        name: String,
    },
    /// Show the context that commands use
    Show,
}
