//! Arguments of `atoll events` and `atoll history`.

use clap::Args;

#[derive(Debug, Clone, Args)]
pub(crate) struct PastArgs {
    /// An app or `APP/SERVICE` [default: the app in ./atoll.toml]
    #[arg(value_name = "APP")]
    pub of: Option<String>,
    /// Begin at this time: 12h (ago), or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// End at this time [default: now]
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    pub past: PastArgs,
    /// Show only so many of the latest [default: 50; with --since, all]
    #[arg(short = 'n', long, value_name = "EVENTS", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: Option<u32>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub past: PastArgs,
    /// Show only this region
    #[arg(long)]
    pub region: Option<String>,
    /// Show each service or region by itself
    #[arg(long, value_parser = ["service", "region"])]
    pub by: Option<String>,
    /// The time of each row, such as 5m or 1h [default: what gives at most about 30 rows]
    #[arg(long, value_name = "DURATION")]
    pub step: Option<String>,
    /// Print CSV, with exact amounts
    #[arg(long)]
    pub csv: bool,
}
