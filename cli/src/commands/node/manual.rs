//! Manual pages for packages.

use crate::commands::completions::shown_commands;
use crate::failure::{Failure, Outcome};
use std::path::Path;

/// Writes `atoll.1`, `atoll-deploy.1` and so on into `folder`.
pub(super) fn write(folder: &Path) -> Outcome {
    let mut commands = shown_commands().version(env!("CARGO_PKG_VERSION"));
    if let Some(about) = <crate::args::Cli as clap::CommandFactory>::command().get_about() {
        commands = commands.about(about.clone());
    }
    std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(commands, folder))
        .map_err(|error| Failure::failed(format!("{}: {error}", folder.display())))
}
