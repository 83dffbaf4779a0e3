//! The commands that run or install a node. A client-only build knows them, to say that it can't run them.

use super::examples;
use super::platform::{AnycastArgs, ContainerArgs, ControlCommand, DevArgs, NodeArgs, SidecarArgs};
use super::servers::{JoinArgs, SetupArgs, UninstallArgs, UpgradeArgs};
use clap::Subcommand;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has one value of it")]
pub(crate) enum NodeCommand {
    /// Run the whole platform on this machine
    #[command(after_help = examples::DEV)]
    Dev(DevArgs),
    /// Turn a server into a platform
    #[command(after_help = examples::SETUP)]
    Setup(Box<SetupArgs>),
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
    /// Back up and restore control, on its machine
    #[command(subcommand, after_help = examples::CONTROL)]
    Control(ControlCommand),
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
    /// Deploy what was pushed; control's git runs it
    #[command(hide = true)]
    Received,
    /// Deploy an app's source; control runs it
    #[command(hide = true)]
    SyncSource,
    /// Enter a sandbox and become a program; hosts start it
    #[command(hide = true)]
    Sandbox {
        /// The sandbox, as JSON.
        described: String,
        /// The program and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Run a program and its commands inside a microVM; its first process starts it
    #[command(hide = true)]
    VmAgent {
        /// The agent's configuration.
        config: PathBuf,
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
