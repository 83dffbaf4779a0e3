//! Arguments of `atoll usage`, and of the lists that operators get for all organizations.

use super::AllCommand;
use clap::{Args, ValueEnum};

#[derive(Debug, Clone, Args)]
pub(crate) struct UsageArgs {
    /// Show only this app; it may have been deleted
    #[arg(conflicts_with = "all_orgs")]
    pub app: Option<String>,
    /// What gets a row of its own: `org`, `app` and `day`, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "app", hide_possible_values = true)]
    pub by: Vec<UsageGroup>,
    /// A month, such as 2026-01 [default: this one, in UTC]
    #[arg(long, conflicts_with_all = ["from", "to"])]
    pub month: Option<String>,
    /// The first day, such as 2026-01-15
    #[arg(long, value_name = "DAY")]
    pub from: Option<String>,
    /// The last day [default: today]
    #[arg(long, value_name = "DAY", requires = "from")]
    pub to: Option<String>,
    /// Another organization; only for operators
    #[arg(long, conflicts_with = "all_orgs")]
    pub org: Option<String>,
    /// All organizations; only for operators
    #[arg(long)]
    pub all_orgs: bool,
    /// Print CSV, with exact amounts
    #[arg(long)]
    pub csv: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum UsageGroup {
    Org,
    App,
    Day,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AppsArgs {
    #[command(subcommand)]
    pub command: Option<AllCommand>,
    /// Those of all organizations; only for operators
    #[arg(long, global = true)]
    pub all_orgs: bool,
}
