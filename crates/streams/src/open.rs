//! The first messages on a client's WebSocket, as text in JSON: what it wants, and what it got.

use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// What the client wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The instance; any healthy one of the service by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    pub to: Target,
    /// Only says which instance it would be.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The other end of the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Target {
    /// A command that runs beside the instance.
    Command {
        /// The program and its arguments.
        run: Vec<String>,
        /// Gives it a terminal instead of pipes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        terminal: Option<Terminal>,
    },
    /// A TCP port of the instance.
    Port {
        /// The main one by default. Only an instance with a network identity has others.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        number: Option<NonZeroU16>,
    },
}

/// The terminal that a command gets, as the client's own is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Terminal {
    /// The variable TERM; the instance's by default.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub kind: String,
    pub rows: u16,
    pub columns: u16,
}

/// What the client got. In place of this, control can answer with a problem (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    pub instance: String,
    pub host: String,
}
