//! The arguments of `atoll source`.

use super::Database;
use clap::{Args, Subcommand};

#[derive(Debug, Clone, Args)]
pub(crate) struct SourceArgs {
    #[command(subcommand)]
    pub command: Option<SourceCommand>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SourceCommand {
    /// Show the app's source, its deploy key and webhook, and the output of its last deploy
    Show,
    /// Set the repository or the image of an app, which need not exist yet; what you leave out stays
    #[command(after_help = super::examples::SOURCE)]
    Set(SourceSetArgs),
    /// Deploy the branch's newest commit, or the image, and wait for the result
    Deploy {
        /// Return once the deploy is queued
        #[arg(long)]
        no_wait: bool,
        /// Let a generated manifest replace one that was written by hand, with all of its settings
        #[arg(long)]
        overwrite: bool,
        /// Let the app go on without data that it has now, in a volume or outside of one
        #[arg(long)]
        leave_data: bool,
    },
    /// Stop deploying from the source; the app keeps running
    Remove,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SourceSetArgs {
    /// The repository's HTTPS URL, or its SSH URL if it is private
    pub url: Option<String>,
    /// The branch to deploy; "" for the repository's default branch
    #[arg(long, conflicts_with = "image")]
    pub branch: Option<String>,
    /// Deploy this container image in place of a repository
    #[arg(long, conflicts_with = "url")]
    pub image: Option<String>,
    /// The port on which the image serves HTTP [default: $PORT]
    #[arg(long, conflicts_with = "url")]
    pub port: Option<u16>,
    /// Add this database, besides those that the app has drivers for; can be repeated
    #[arg(long = "database", value_enum, value_name = "DATABASE")]
    pub databases: Vec<Database>,
    /// Take a database out of the source again; can be repeated
    #[arg(long = "no-database", value_enum, value_name = "DATABASE")]
    pub removed_databases: Vec<Database>,
}
