//! `atoll connect`

use super::exec;
use super::remote_database::RemoteDatabase;
use crate::args::{ConnectArgs, ExecArgs, Global};
use crate::failure::Outcome;
use std::process::ExitCode;

/// Runs a database's client beside its instance, and exits with the client's status.
pub(super) async fn run(args: ConnectArgs, global: &Global) -> Outcome<ExitCode> {
    let remote = RemoteDatabase::find(&args.of, global).await?;
    let command = remote.client(args.arguments);
    exec::run(ExecArgs { of: Some(remote.to_string()), instance: None, command }, global).await
}
