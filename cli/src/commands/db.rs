//! `atoll db`, and what it shares with `atoll connect`.

mod dump;
mod export;
pub(super) mod import;
mod status;
mod upgrade;

use crate::args::{DbCommand, Global};
use crate::failure::Outcome;

pub(super) async fn run(command: DbCommand, global: &Global) -> Outcome {
    match command {
        DbCommand::Status { of } => status::run(&of, global).await,
        DbCommand::Upgrade(args) => Box::pin(upgrade::run(args, global)).await,
        DbCommand::Export(args) => export::run(args, global).await,
        DbCommand::Import(args) => import::run(args, global).await,
    }
}
