//! What `--json` means for commands that have no document to print.

use crate::args::{Command, ControlCommand, Global, NodeCommand};
use crate::failure::{Failure, Outcome};
use crate::out::OutputArgument;

/// Returns the chosen format. Refuses `--json` where it would have no effect; `-o json` has always been accepted there.
pub(super) fn format(command: &Command, global: &Global) -> Outcome<OutputArgument> {
    let has_own_format = match command {
        Command::OnNode(command) => matches!(
            command,
            NodeCommand::Dev(_)
                | NodeCommand::Node(_)
                | NodeCommand::Anycast(_)
                | NodeCommand::Control(ControlCommand::Backup(_))
        ),
        _ => matches!(command, Command::Exec(_) | Command::Connect(_) | Command::Completions { .. }),
    };
    match global.shown {
        shown if !global.json => Ok(shown),
        OutputArgument::Wide => Err(Failure::usage("`--json` and `-o wide` are two formats")
            .fix("leave out `-o wide`: JSON has all fields")),
        _ if has_own_format => {
            Err(Failure::usage("this command's output has no JSON form").fix("leave out --json"))
        }
        _ => Ok(OutputArgument::Json),
    }
}

/// Whether some of a command's verbs report success only on stderr. They print `{}`, so that a parser gets a document.
pub(super) fn may_be_silent(command: &Command) -> bool {
    matches!(
        command,
        Command::Context(_)
            | Command::Remote(_)
            | Command::Tokens(_)
            | Command::Orgs(_)
            | Command::Ci(_)
            | Command::Logout
            | Command::Members(_)
            | Command::Nodes(_)
            | Command::Held(_)
            | Command::Gossip(_)
            | Command::Dns(_)
            | Command::Ca(_)
            | Command::Jobs(_)
            | Command::Launch(_)
    )
}
