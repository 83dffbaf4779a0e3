//! Arguments of the commands that keep requests away: addresses, protection, orgs quota.

use atoll_model::{ListName, OrgName};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct AddressesArgs {
    #[command(subcommand)]
    pub command: Option<AddressesCommand>,
    /// Use the operator's lists `deny` and `allow`, which hold for all organizations
    #[arg(long, global = true)]
    pub platform: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum AddressesCommand {
    /// Show all lists, or the entries of one
    List {
        /// The list's name
        list: Option<ListName>,
    },
    /// Refuse clients at all apps of the organization: adds to the list `deny`
    Deny(AddedArgs),
    /// Make exceptions from `deny`: adds to the list `allow`
    Allow(AddedArgs),
    /// Add to a list that rules and routes can name, and create it if it is new
    Add {
        /// The list's name
        list: ListName,
        #[command(flatten)]
        added: AddedArgs,
    },
    /// Remove entries from a list
    Remove {
        /// The list's name
        list: ListName,
        #[command(flatten)]
        entries: EntriesArgs,
    },
    /// Delete a list that no app names
    Delete {
        /// The list's name
        list: ListName,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct EntriesArgs {
    /// An address, a network, `country:DE` or `as:64496`
    #[arg(value_name = "ENTRY")]
    pub entries: Vec<String>,
    /// A file with an entry at the start of each line; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AddedArgs {
    #[command(flatten)]
    pub entries: EntriesArgs,
    /// How long the entries stay, such as 1h [default: until they are removed]
    #[arg(long = "for", value_name = "DURATION", value_parser = atoll_model::duration::parse_duration_ms)]
    pub for_ms: Option<u64>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ProtectionArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct QuotaArgs {
    /// The organization [default: the token's]
    pub org: Option<OrgName>,
    /// Apps, previews included
    #[arg(long, value_name = "N")]
    pub apps: Option<String>,
    /// The sum of `max` over all services and regions
    #[arg(long, value_name = "N")]
    pub instances: Option<String>,
    /// Custom domains, over all apps
    #[arg(long, value_name = "N")]
    pub domains: Option<String>,
    /// Uploaded files, such as 2GiB
    #[arg(long, value_name = "SIZE")]
    pub bundles: Option<String>,
    /// Entries in lists of addresses
    #[arg(long, value_name = "N")]
    pub addresses: Option<String>,
    /// Requests to all apps at all edges, such as 1000/s or 5000000/d
    #[arg(long, value_name = "RATE")]
    pub requests: Option<String>,
    /// The sum of `resources.memory` over all instances, such as 8GiB
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<String>,
    /// The sum of `resources.cpu` over all instances
    #[arg(long, value_name = "CPUS")]
    pub cpu: Option<String>,
    /// The sum of `resources.disk` over all instances; it limits each build too
    #[arg(long, value_name = "SIZE")]
    pub disk: Option<String>,
    /// The sum of `size` over all volumes, including those that no instance has
    #[arg(long, value_name = "SIZE")]
    pub volumes: Option<String>,
    /// The backups of all volumes; beyond it, new ones fail
    #[arg(long, value_name = "SIZE")]
    pub backups: Option<String>,
    /// The `resources.memory` of services that are deployed without one
    #[arg(long, value_name = "SIZE")]
    pub default_memory: Option<String>,
    /// The `resources.cpu` of services that are deployed without one, such as 0.5
    #[arg(long, value_name = "CPUS")]
    pub default_cpu: Option<String>,
    /// The `resources.disk` of services that are deployed without one
    #[arg(long, value_name = "SIZE")]
    pub default_disk: Option<String>,
    /// The `size` of new volumes that are deployed without one
    #[arg(long, value_name = "SIZE")]
    pub default_volume_size: Option<String>,
    /// Whether each service and build gets a microVM, from its next deploy on
    #[arg(long, value_name = "BOOL", value_parser = ["true", "false"])]
    pub require_microvms: Option<String>,
}
