//! Watches the bytes of a database connection, and pairs commands with their replies (decision 91).
//!
//! It changes nothing and holds nothing back. A command's name always comes from a fixed list, so no text of a client
//! leaves this module.

mod command;
mod postgres;
mod redis;
#[cfg(test)]
mod tests;

pub use command::{Completion, Outcome};

use atoll_model::AppProtocol;
use command::StopCause;
use std::time::{Duration, Instant};

/// The side of a database connection from which bytes come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// The database's client.
    Client,
    /// The database.
    Server,
}

/// The observer of one connection.
#[derive(Debug)]
pub struct Observer(Option<Parser>);

#[derive(Debug)]
enum Parser {
    Redis(Box<redis::Connection>),
    Postgres(Box<postgres::Connection>),
}

impl Observer {
    /// Begins before the connection's first byte.
    #[must_use]
    pub fn new(protocol: AppProtocol) -> Self {
        Self(Some(match protocol {
            AppProtocol::Redis => Parser::Redis(Box::default()),
            AppProtocol::Postgres => Parser::Postgres(Box::default()),
        }))
    }

    /// Whether closing the connection now would interrupt neither a command nor a transaction. Never true for one that
    /// the observer can't follow.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        match &self.0 {
            None => false,
            Some(Parser::Redis(redis)) => redis.is_idle(),
            Some(Parser::Postgres(postgres)) => postgres.is_idle(),
        }
    }

    /// Reads the next bytes of one direction, and reports the commands that they complete. At anything that it can't
    /// follow, it reports why, as a command of its own, and stops for good.
    pub fn observe(&mut self, sender: Sender, data: &[u8], now: Instant, report: &mut dyn FnMut(Completion)) {
        let parsed = match (&mut self.0, sender) {
            (None, _) => return,
            (Some(Parser::Redis(redis)), Sender::Client) => redis.read_commands(data, now),
            (Some(Parser::Redis(redis)), Sender::Server) => redis.read_replies(data, now, report),
            (Some(Parser::Postgres(postgres)), Sender::Client) => postgres.read_frontend(data, now),
            (Some(Parser::Postgres(postgres)), Sender::Server) => postgres.read_backend(data, now, report),
        };
        let Err(cause) = parsed else { return };
        self.0 = None;
        let (command, outcome) = match cause {
            StopCause::Encrypted => ("_ENCRYPTED", Outcome::Success),
            StopCause::Unsupported => ("_UNSUPPORTED", Outcome::Success),
            StopCause::Overflow => ("_OVERFLOW", Outcome::Success),
            StopCause::Malformed => ("_MALFORMED", Outcome::ClientError),
            StopCause::Cancel => ("CANCEL", Outcome::Success),
        };
        report(Completion { command, outcome, took: Duration::ZERO, count: 1 });
    }
}
