//! The program `atoll`. It is a library because cargo starts on one as soon as its dependencies are type-checked, while a
//! binary waits for their machine code.

mod api;
mod args;
mod checkout;
mod command_line;
mod commands;
mod contexts;
#[cfg(feature = "node")]
mod dev;
mod failure;
mod out;
mod program;
pub(crate) mod watch;

use std::process::ExitCode;

/// Runs the command that the process's arguments name.
pub fn run() -> ExitCode {
    #[cfg(feature = "node")]
    if let Some(ended) = atoll_process::run_helper_if_asked() {
        return ended;
    }
    // Answers a shell that asks for completions, and exits.
    commands::complete();
    commands::run(command_line::read())
}
