//! Pairs Redis commands with their replies, which come in the same order. Pub/sub messages answer no command.

mod resp;

use super::command::{Completion, OTHER, Outcome, PENDING_MAX, StopCause, Vocabulary};
use resp::{Message, Scanner};
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::Instant;

static COMMANDS: LazyLock<Vocabulary> = LazyLock::new(|| Vocabulary::new(include_str!("redis/commands.txt")));
/// Errors that say something about the server, whatever the command was.
const SERVER_ERRORS: [&str; 9] = [
    "OOM ",
    "LOADING ",
    "BUSY ",
    "MISCONF ",
    "MASTERDOWN ",
    "CLUSTERDOWN ",
    "NOREPLICAS ",
    "READONLY ",
    "ERR max number",
];

#[derive(Debug, Default)]
pub(super) struct Connection {
    commands: Scanner,
    replies: Scanner,
    pipeline: Pipeline,
}

#[derive(Debug, Default)]
struct Pipeline {
    pending: VecDeque<PendingCommands>,
    /// Saves the search when a command is repeated.
    last_name: &'static str,
    /// Whether the connection has ordinary subscriptions and sharded ones, in RESP2. Arrays may then be pushed.
    subscribed: [bool; 2],
    /// A subscription is confirmed once for each channel.
    confirmations_left: u32,
    transaction: Transaction,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Transaction {
    #[default]
    None,
    /// After WATCH.
    Watching,
    /// After MULTI.
    Queuing,
}

/// Equal commands that arrived together.
#[derive(Debug)]
struct PendingCommands {
    name: &'static str,
    since: Instant,
    count: u32,
    strings: u32,
}

impl Connection {
    pub(super) fn is_idle(&self) -> bool {
        let Pipeline { pending, transaction, .. } = &self.pipeline;
        pending.is_empty()
            && *transaction == Transaction::None
            && self.commands.is_at_boundary()
            && self.replies.is_at_boundary()
    }

    pub(super) fn read_commands(&mut self, data: &[u8], now: Instant) -> Result<(), StopCause> {
        self.commands.scan(data, true, |command| self.pipeline.push(command, now))
    }

    pub(super) fn read_replies(
        &mut self,
        data: &[u8],
        now: Instant,
        report: &mut dyn FnMut(Completion),
    ) -> Result<(), StopCause> {
        let mut flush = |batch: Option<((&'static str, Instant, Outcome), u32)>| {
            if let Some(((command, since, outcome), count)) = batch {
                report(Completion { command, outcome, took: now.saturating_duration_since(since), count });
            }
        };
        let mut batch = None;
        let scanned = self.replies.scan(data, false, |reply| {
            match (self.pipeline.pop(reply, now)?, &mut batch) {
                (None, _) => {}
                (Some(answered), Some((alike, count))) if answered == *alike => *count += 1,
                (Some(answered), _) => flush(batch.replace((answered, 1))),
            }
            Ok(())
        });
        flush(batch);
        scanned
    }
}

impl Pipeline {
    fn push(&mut self, command: &Message, now: Instant) -> Result<(), StopCause> {
        let text = command.first.as_bytes();
        if text.is_empty() || !text.eq_ignore_ascii_case(self.last_name.as_bytes()) {
            let mut words = text.trim_ascii().split(u8::is_ascii_whitespace);
            let word = words.next().unwrap_or_default();
            // Redis skips empty lines and arrays.
            if word.is_empty() && command.strings == 0 {
                return Ok(());
            }
            self.last_name = COMMANDS.find(word);
            let mutes = self.last_name == "CLIENT" && words.any(|word| word.eq_ignore_ascii_case(b"reply"));
            if mutes || matches!(self.last_name, "MONITOR" | "SYNC" | "PSYNC") {
                return Err(StopCause::Unsupported);
            }
        }
        let (name, strings, is_full) = (self.last_name, command.strings, self.pending.len() >= PENDING_MAX);
        match self.pending.back_mut() {
            Some(last) if std::ptr::eq(last.name, name) && (last.since, last.strings) == (now, strings) => {
                last.count = last.count.saturating_add(1)
            }
            _ if is_full => return Err(StopCause::Overflow),
            _ => self.pending.push_back(PendingCommands { name, since: now, count: 1, strings }),
        }
        Ok(())
    }

    /// Returns the command that a message answers, with its start.
    fn pop(
        &mut self,
        reply: &Message,
        now: Instant,
    ) -> Result<Option<(&'static str, Instant, Outcome)>, StopCause> {
        if matches!(reply.kind, b'*' | b'>') && self.is_pushed(reply) {
            return Ok(None);
        }
        let outcome = outcome_of(reply);
        let Some(first) = self.pending.front_mut() else {
            // A server that refuses a connection says why at once.
            return if outcome == Outcome::Success {
                Err(StopCause::Unsupported)
            } else {
                Ok(Some((OTHER, now, outcome)))
            };
        };
        let (name, since) = (first.name, first.since);
        first.count -= 1;
        if first.count == 0 {
            self.pending.pop_front();
        }
        self.transaction = match (name, self.transaction) {
            ("MULTI", _) => Transaction::Queuing,
            ("WATCH", Transaction::None) => Transaction::Watching,
            ("EXEC" | "DISCARD" | "RESET", _) | ("UNWATCH", Transaction::Watching) => Transaction::None,
            (_, unchanged) => unchanged,
        };
        if name == "RESET" {
            self.subscribed = [false; 2];
        }
        Ok(Some((name, since, outcome)))
    }

    /// A list may begin with the word `message` too, so it depends on the connection's subscriptions.
    fn is_pushed(&mut self, reply: &Message) -> bool {
        let word = reply.first.as_bytes();
        let may_be_pushed =
            reply.kind == b'>' || self.subscribed.contains(&true) || self.confirmations_left > 0;
        if !word.ends_with(b"subscribe") {
            return reply.kind == b'>' || (may_be_pushed && word.ends_with(b"message"));
        }
        let asked = self.pending.front().filter(|first| first.name.as_bytes().eq_ignore_ascii_case(word));
        if asked.is_none() && !may_be_pushed {
            return false;
        }
        let is_sharded = matches!(word, b"ssubscribe" | b"sunsubscribe");
        self.subscribed[usize::from(is_sharded)] = reply.kind == b'*' && reply.last_integer > 0;
        let answered = asked.filter(|_| self.confirmations_left == 0);
        let further = self.confirmations_left.saturating_sub(1);
        self.confirmations_left = answered.map_or(further, |asked| asked.strings.saturating_sub(2));
        answered.is_none()
    }
}

fn outcome_of(reply: &Message) -> Outcome {
    match reply.kind {
        b'-' | b'!'
            if SERVER_ERRORS.iter().any(|code| reply.first.as_bytes().starts_with(code.as_bytes())) =>
        {
            Outcome::ServerError
        }
        b'-' | b'!' => Outcome::ClientError,
        _ => Outcome::Success,
    }
}
