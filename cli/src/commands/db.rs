//! `atoll db`, and what it shares with `atoll connect`.

mod dump;
mod export;
mod import;
mod remote;
mod scripts;
mod sql;

pub(super) use remote::{RemoteDatabase, database_of};

use crate::args::{DbCommand, Global};
use crate::failure::Outcome;

pub(super) async fn run(command: DbCommand, global: &Global) -> Outcome {
    match command {
        DbCommand::Export(args) => export::run(args, global).await,
        DbCommand::Import(args) => import::run(args, global).await,
    }
}
