//! The `atoll` binary.

mod api;
mod args;
mod commands;
mod contexts;
mod dev;
mod failure;
mod out;
mod program;
pub(crate) mod watch;

use atoll_allocator as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(ended) =
        atoll_process::relay::run_if_asked().or_else(atoll_process::network::launcher::run_if_asked)
    {
        return ended;
    }
    // Answers a shell that asks for completions, and exits.
    commands::complete();
    commands::run(args::Cli::read())
}
