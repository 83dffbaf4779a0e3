//! Takes the place of `node.rs` in a client-only build.

use crate::args::{AddNodeArgs, Global, NodeCommand};
use crate::failure::{self, Outcome};
use std::future::{Ready, ready};
use std::process::ExitCode;

pub(super) fn run(_command: NodeCommand, _global: &Global) -> Outcome<ExitCode> {
    Err(failure::client_only())
}

pub(super) fn add_server(_args: AddNodeArgs, _global: &Global) -> Ready<Outcome> {
    ready(Err(failure::client_only()))
}
