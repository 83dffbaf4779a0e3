//! Arguments of the commands that show what happens: logs, top, cache, audit.

use super::examples;
use clap::{Args, Subcommand};

#[derive(Debug, Clone, Args)]
pub(crate) struct LogsArgs {
    /// An app, `APP/SERVICE`, or an instance's id (its beginning is enough) [default: the app in ./atoll.toml]
    #[arg(value_name = "APP")]
    pub of: Option<String>,
    /// Keep showing new lines until Ctrl-C
    #[arg(short, long)]
    pub follow: bool,
    /// Number of past lines per instance, counted after --since and --grep
    #[arg(short = 'n', long, default_value_t = 100, value_name = "LINES", value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub tail: u32,
    /// Show only instances of this service
    #[arg(long)]
    pub service: Option<String>,
    /// Show only instances in this region
    #[arg(long)]
    pub region: Option<String>,
    /// Show only this instance
    #[arg(long, value_name = "ID")]
    pub instance: Option<String>,
    /// Show lines since this time, also of replaced instances: 10m (ago), or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show only lines that contain this text
    #[arg(long, value_name = "TEXT")]
    pub grep: Option<String>,
    /// Show only instances that were replaced in the last three days
    #[arg(short, long, conflicts_with = "follow")]
    pub previous: bool,
    /// Show when each line was written
    #[arg(short, long)]
    pub times: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TopArgs {
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    /// Measure once and exit
    #[arg(long)]
    pub once: bool,
    /// Length of each measurement, from 1s to 60s
    #[arg(long, default_value = "1s", value_name = "DURATION")]
    pub interval: String,
    /// Also show each instance
    #[arg(short, long)]
    pub instances: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct EndpointsArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
    /// Show only this service
    #[arg(long)]
    pub service: Option<String>,
    /// Count only the requests of this caller: `public`, SERVICE or APP/SERVICE
    #[arg(long, value_name = "CALLER")]
    pub from: Option<String>,
    /// How far to look back, up to 192
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=192))]
    pub hours: u32,
    /// Print the endpoints of the last week as an OpenAPI document
    #[arg(long, conflicts_with = "hours")]
    pub openapi: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct GraphArgs {
    /// Show only the calls from and to this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    pub app: Option<String>,
    /// Print the graph in the DOT language of Graphviz
    #[arg(long)]
    pub dot: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Print the `egress` lists and `[[allow]]` rules that cover an app's recent traffic
    #[command(after_help = examples::POLICY)]
    Suggest(SuggestArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SuggestArgs {
    /// The app [default: the app in ./atoll.toml]
    pub app: Option<String>,
    /// How far to look back, up to 192
    #[arg(long, default_value_t = 192, value_parser = clap::value_parser!(u32).range(1..=192))]
    pub hours: u32,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum CacheCommand {
    /// Purge cached responses on every edge, and wait until that is done
    #[command(after_help = examples::CACHE)]
    Purge(PurgeArgs),
    /// Show each edge's hits, misses and memory use
    #[command(after_help = examples::CACHE_STATS)]
    Stats(CacheStatsArgs),
    /// Explain what each edge would do with a request for a URL
    #[command(after_help = examples::CACHE_EXPLAIN)]
    Explain(CacheExplainArgs),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PurgeArgs {
    /// The app whose responses to purge [default: the app in ./atoll.toml]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// Purge responses with this tag (`Cache-Tag`, `Surrogate-Key`); can be repeated
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
    /// Purge this URL; can be repeated
    #[arg(long = "url", value_name = "URL")]
    pub urls: Vec<String>,
    /// Purge paths that start with this; can be repeated
    #[arg(long = "prefix", value_name = "PATH")]
    pub prefixes: Vec<String>,
    /// Purge everything that is cached for the app
    #[arg(long, conflicts_with_all = ["tags", "urls", "prefixes"], required_unless_present_any = ["tags", "urls", "prefixes"])]
    pub all: bool,
    /// Revalidate the responses before their next use instead of discarding them
    #[arg(long)]
    pub soft: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CacheStatsArgs {
    /// Show only this app [default: on a terminal, the app in ./atoll.toml; otherwise all]
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CacheExplainArgs {
    /// The URL, including the port if clients use one
    #[arg(value_name = "URL")]
    pub url: String,
    /// A request header, `Name: value`; can be repeated
    #[arg(short = 'H', long = "header", value_name = "FIELD")]
    pub headers: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AuditArgs {
    /// Show only changes to this app
    #[arg(id = super::APP_OPTION, short = 'a', long = "app", value_name = "APP")]
    pub app: Option<String>,
    /// Show only changes since this time: 2h (ago), or 2026-05-01T10:00:00Z
    #[arg(long, value_name = "WHEN")]
    pub since: Option<String>,
    /// Show the latest N changes [default: 50, or all with --since]
    #[arg(short = 'n', long, value_name = "N")]
    pub tail: Option<u32>,
    /// Show all changes that are kept
    #[arg(long, conflicts_with = "tail")]
    pub all: bool,
    /// Another organization; only for operators
    #[arg(long)]
    pub org: Option<String>,
}
