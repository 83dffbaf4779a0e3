//! Pairs PostgreSQL's queries with their results, in the simple and the extended protocol.

mod framing;
mod keyword;
mod message_types;

use super::command::{Completion, OTHER, Outcome, PENDING_MAX, StopCause, TLS_HANDSHAKE};
use foldhash::HashMap;
use framing::Framer;
use keyword::keyword_of;
use message_types::{backend, frontend};
use std::collections::VecDeque;
use std::hash::BuildHasher as _;
use std::time::Instant;

/// Most prepared statements, and most portals, whose keywords are remembered. Others are named by their command tags.
const NAMES_MAX: usize = 1024;
/// As in PostgreSQL.
const STARTUP_BYTES_MAX: u32 = 10_000;
/// The classes of SQLSTATE for connections, resources, the operator, the system, configuration files and defects.
const SERVER_ERRORS: [&[u8]; 6] = [b"08", b"53", b"57", b"58", b"F0", b"XX"];

#[derive(Debug, Default)]
pub(super) struct Connection {
    phase: Phase,
    /// The length and the code with which the client begins.
    startup: Vec<u8>,
    frontend: Framer,
    backend: Framer,
    session: Session,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Startup,
    /// The server is to say in one byte whether it encrypts.
    Negotiation,
    Messages,
}

impl Connection {
    pub(super) fn is_idle(&self) -> bool {
        self.frontend.is_at_boundary() && self.backend.is_at_boundary() && self.session.is_idle()
    }

    pub(super) fn read_frontend(&mut self, mut data: &[u8], now: Instant) -> Result<(), StopCause> {
        while self.phase == Phase::Startup
            && let Some(byte) = data.split_off_first()
        {
            self.startup.push(*byte);
            self.read_startup(now)?;
        }
        if self.phase == Phase::Negotiation && !data.is_empty() {
            return Err(StopCause::Malformed);
        }
        self.frontend.scan(data, |kind, prefix| self.session.on_request(kind, prefix, now))
    }

    fn read_startup(&mut self, now: Instant) -> Result<(), StopCause> {
        let (length, code) = match *self.startup {
            [TLS_HANDSHAKE] => return Err(StopCause::Encrypted),
            [a, b, c, d, e, f, g, h] => {
                (u32::from_be_bytes([a, b, c, d]), [[e, f], [g, h]].map(u16::from_be_bytes))
            }
            _ => return Ok(()),
        };
        self.startup.clear();
        self.phase = match (length, code) {
            // SSLRequest and GSSENCRequest.
            (8, [1234, 5679 | 5680]) => Phase::Negotiation,
            (_, [1234, 5678]) => return Err(StopCause::Cancel),
            (8..=STARTUP_BYTES_MAX, [3, _]) => {
                self.frontend.skip(length as usize - 8);
                self.session.push(Step::Query, "STARTUP", now)?;
                Phase::Messages
            }
            _ => return Err(StopCause::Malformed),
        };
        Ok(())
    }

    pub(super) fn read_backend(
        &mut self,
        data: &[u8],
        now: Instant,
        report: &mut dyn FnMut(Completion),
    ) -> Result<(), StopCause> {
        match (self.phase, data) {
            (Phase::Messages, _) | (_, []) => self.backend.scan(data, |kind, prefix| {
                if let Some((request, outcome)) = self.session.on_response(kind, prefix, now)? {
                    let took = now.saturating_duration_since(request.since);
                    report(Completion { command: request.command, outcome, took, count: 1 });
                }
                Ok(())
            }),
            (Phase::Negotiation, b"N") => {
                self.phase = Phase::Startup;
                Ok(())
            }
            (Phase::Negotiation, [b'S' | b'G', ..]) => Err(StopCause::Encrypted),
            _ => Err(StopCause::Unsupported),
        }
    }
}

#[derive(Debug, Default)]
struct Session {
    pending: VecDeque<PendingRequest>,
    statements: Keywords,
    portals: Keywords,
    /// That of the last Parse or Execute. It names an error that belongs to no Execute.
    last_keyword: Option<&'static str>,
    /// After an error in the extended protocol, the server discards all messages up to a Sync.
    is_discarding: bool,
    /// Whether the last ReadyForQuery has said that no transaction is open.
    is_outside_transaction: bool,
    /// Whether messages of the extended protocol wait for their Sync. They form an implicit transaction.
    needs_sync: bool,
}

#[derive(Debug, Clone, Copy)]
struct PendingRequest {
    step: Step,
    command: &'static str,
    since: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Ends with ReadyForQuery, however many statements it has.
    Query,
    /// The same, after its error was counted.
    FailedQuery,
    Execute,
    Sync,
}

impl Session {
    fn is_idle(&self) -> bool {
        self.is_outside_transaction && !self.needs_sync && self.pending.is_empty()
    }

    fn push(&mut self, step: Step, command: &'static str, since: Instant) -> Result<(), StopCause> {
        if self.pending.len() >= PENDING_MAX {
            return Err(StopCause::Overflow);
        }
        self.pending.push_back(PendingRequest { step, command, since });
        Ok(())
    }

    fn on_request(&mut self, kind: u8, prefix: &[u8], now: Instant) -> Result<(), StopCause> {
        self.needs_sync = match kind {
            frontend::SYNC | frontend::QUERY => false,
            frontend::PARSE | frontend::BIND | frontend::EXECUTE | frontend::DESCRIBE | frontend::CLOSE => {
                true
            }
            _ => self.needs_sync,
        };
        match kind {
            frontend::QUERY => self.push(Step::Query, keyword_of(prefix), now)?,
            frontend::FUNCTION_CALL => self.push(Step::Query, "FUNCTION", now)?,
            frontend::PARSE => {
                let (statement, text) = split_string(prefix);
                self.statements.set(statement, self.last_keyword.insert(keyword_of(text)));
            }
            frontend::BIND => {
                let (portal, rest) = split_string(prefix);
                self.portals.set(portal, self.statements.get(split_string(rest).0));
            }
            frontend::EXECUTE => {
                let keyword = *self.last_keyword.insert(self.portals.get(split_string(prefix).0));
                self.push(Step::Execute, keyword, now)?;
            }
            frontend::SYNC => self.push(Step::Sync, self.last_keyword.unwrap_or(OTHER), now)?,
            // The server ignores a Sync that was sent since the COPY.
            frontend::COPY_DONE | frontend::COPY_FAIL => {
                while self.pending.back().is_some_and(|last| last.step == Step::Sync) {
                    self.pending.pop_back();
                }
            }
            frontend::CLOSE
            | frontend::DESCRIBE
            | frontend::FLUSH
            | frontend::TERMINATE
            | frontend::COPY_DATA
            | frontend::PASSWORD => {}
            _ => return Err(StopCause::Malformed),
        }
        Ok(())
    }

    fn on_response(
        &mut self,
        kind: u8,
        prefix: &[u8],
        now: Instant,
    ) -> Result<Option<(PendingRequest, Outcome)>, StopCause> {
        let succeeded = match kind {
            backend::COMMAND_COMPLETE | backend::EMPTY_QUERY_RESPONSE | backend::PORTAL_SUSPENDED => {
                if let Some(first) = self.pending.front_mut().filter(|first| first.command == OTHER) {
                    first.command = keyword_of(prefix);
                }
                self.pending.pop_front_if(|first| first.step == Step::Execute)
            }
            backend::READY_FOR_QUERY => {
                self.is_outside_transaction = prefix == b"I";
                if std::mem::take(&mut self.is_discarding) {
                    while self.pending.pop_front_if(|first| first.step != Step::Sync).is_some() {}
                }
                self.pending.pop_front().filter(|request| request.step == Step::Query)
            }
            backend::ERROR_RESPONSE => return Ok(Some((self.fail(now), outcome_of(prefix)))),
            // Replication begins.
            backend::COPY_BOTH_RESPONSE => return Err(StopCause::Unsupported),
            _ => None,
        };
        Ok(succeeded.map(|request| (request, Outcome::Success)))
    }

    /// An error counts at once: after a fatal one, nothing more comes.
    fn fail(&mut self, now: Instant) -> PendingRequest {
        match self.pending.front_mut() {
            Some(first) if first.step == Step::Query => first.step = Step::FailedQuery,
            _ => self.is_discarding = true,
        }
        self.pending.front().copied().unwrap_or(PendingRequest {
            step: Step::Sync,
            command: OTHER,
            since: now,
        })
    }
}

/// Keywords by the hashes of names.
#[derive(Debug, Default)]
struct Keywords(HashMap<u64, &'static str>);

impl Keywords {
    fn get(&self, name: &[u8]) -> &'static str {
        self.0.get(&self.0.hasher().hash_one(name)).copied().unwrap_or(OTHER)
    }

    fn set(&mut self, name: &[u8], keyword: &'static str) {
        if self.0.len() >= NAMES_MAX {
            self.0.clear();
        }
        self.0.insert(self.0.hasher().hash_one(name), keyword);
    }
}

/// Splits after a string that ends with NUL.
fn split_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

fn outcome_of(error: &[u8]) -> Outcome {
    let class = error.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"C")?.get(..2));
    if class.is_some_and(|class| SERVER_ERRORS.contains(&class)) {
        Outcome::ServerError
    } else {
        Outcome::ClientError
    }
}
