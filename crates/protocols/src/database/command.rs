//! What the parsers of all databases share.

use foldhash::HashSet;
use std::time::Duration;

/// Stands for a name that is not in the list.
pub(super) const OTHER: &str = "_OTHER";
/// Most entries for commands that await their replies on one connection: about 200 KiB.
pub(super) const PENDING_MAX: usize = 4096;
/// No known name is longer.
pub(super) const NAME_BYTES_MAX: usize = 24;
/// The first byte of a TLS handshake.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// Commands that have got their replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completion {
    /// In upper case.
    pub command: &'static str,
    /// What the reply says.
    pub outcome: Outcome,
    /// From the end of the command to the end of its reply.
    pub took: Duration,
    /// How many of them were alike, as in a pipeline.
    pub count: u32,
}

/// How a command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Without an error.
    Success,
    /// The command was wrong, as with a syntax error or a duplicate key.
    ClientError,
    /// The database could not serve it, as without memory.
    ServerError,
}

/// Why a connection is no longer parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopCause {
    Encrypted,
    /// Replies no longer follow commands, as in replication.
    Unsupported,
    /// Beyond [`PENDING_MAX`].
    Overflow,
    Malformed,
    /// The connection only cancels another one's query.
    Cancel,
}

/// The names that are reported.
#[derive(Debug)]
pub(super) struct Vocabulary(HashSet<&'static str>);

impl Vocabulary {
    pub(super) fn new(names: &'static str) -> Self {
        Self(names.split_ascii_whitespace().collect())
    }

    /// Finds a word in any case.
    pub(super) fn find(&self, word: &[u8]) -> &'static str {
        let mut buffer = [0; NAME_BYTES_MAX];
        let Some(upper) = buffer.get_mut(..word.len()) else { return OTHER };
        upper.iter_mut().zip(word).for_each(|(upper, byte)| *upper = byte.to_ascii_uppercase());
        str::from_utf8(upper).ok().and_then(|upper| self.0.get(upper).copied()).unwrap_or(OTHER)
    }
}
