//! Arguments of `atoll platform`.

use atoll_model::RegionName;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Clone, Args)]
pub(crate) struct PlatformArgs {
    #[command(subcommand)]
    pub command: PlatformCommand,
    /// Confirm that existing backups stay behind in their storage
    #[arg(short, long, global = true)]
    pub yes: bool,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum PlatformCommand {
    /// Show the settings that differ from their defaults, and where they come from
    Get {
        /// Only this key or section
        key: Option<String>,
    },
    /// Change settings for all control nodes
    Set {
        /// Keys of `[control]` with their values; files are read on this machine
        #[arg(value_name = "KEY=VALUE", required_unless_present = "file")]
        settings: Vec<String>,
        /// A TOML file with settings
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Return keys or sections to their defaults
    Unset {
        /// Keys such as `alerts.webhook`, or sections such as `oidc`
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
    /// Remove sections from the store, so that each node's file applies again
    Reset {
        /// Sections such as `alerts`
        #[arg(value_name = "SECTION", required = true)]
        sections: Vec<String>,
    },
    /// Back up control and all volumes to the bucket now
    Backup,
    /// After `atoll setup --restore`: repeat failed restores, wait for them, and show what is still missing
    Recover {
        /// Run the services of a region without a host in another one; can be repeated
        #[arg(long, value_name = "LOST=REGION", value_parser = region_pair)]
        map_region: Vec<(RegionName, RegionName)>,
    },
}

pub(super) fn region_pair(text: &str) -> Result<(RegionName, RegionName), &'static str> {
    let pair =
        text.split_once('=').and_then(|(lost, substitute)| lost.parse().ok().zip(substitute.parse().ok()));
    pair.ok_or("name two regions, as in was=fra")
}
