//! Arguments of the commands with which people sign in, and are let in.

use atoll_model::OrgName;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct LoginArgs {
    /// The API's address, or the link of an invitation [default: the current context]
    #[arg(value_name = "URL|LINK")]
    pub target: Option<String>,
    /// Show a code to confirm in a browser on any machine, instead of opening one here
    #[arg(long)]
    pub device: bool,
    /// The organization [default: the one in which you have the highest role]
    #[arg(long)]
    pub org: Option<OrgName>,
    /// PEM file with the CA of the API's certificate [default: the CAs that this machine trusts]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct InviteArgs {
    /// The person's name in the audit log, such as an email address
    pub name: String,
    /// What the person may do: `read`, `deploy`, `admin` or `operator`
    #[arg(long, value_parser = ["read", "deploy", "admin", "operator"], hide_possible_values = true)]
    pub role: String,
    /// How long the link can be used, up to 30d
    #[arg(long, default_value = "3d", value_name = "DURATION")]
    pub ttl: String,
    /// Another organization; only for operators
    #[arg(long)]
    pub org: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MembersArgs {
    #[command(subcommand)]
    pub command: Option<MembersCommand>,
    /// Another organization; only for operators
    #[arg(long, global = true)]
    pub org: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum MembersCommand {
    /// List the people who have signed in or are invited
    List,
    /// End a person's sessions at once, or withdraw an invitation
    Remove {
        /// The name or id, from `atoll members`
        member: String,
    },
    /// Let a person who was removed sign in at the provider again
    Unblock {
        /// The name or id, from `atoll members`
        member: String,
    },
}
