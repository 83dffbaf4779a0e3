//! Tells an app's developer what its sidecar has refused, in the program's own output.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::{Duration, Instant};
use tracing::{info, warn};

/// A peer appears once in this time.
const WINDOW: Duration = Duration::from_secs(60);
/// Most lines in that time.
const LINES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct RefusalLog {
    /// The prefix of its lines: `egress` or `call`.
    subject: &'static str,
    /// Empty: the instance is not isolated.
    output_file: RefCell<String>,
    window_start: Cell<Option<Instant>>,
    written: RefCell<HashSet<String>>,
    count: Cell<u64>,
}

impl RefusalLog {
    pub(crate) fn new(subject: &'static str) -> Self {
        Self {
            subject,
            output_file: RefCell::default(),
            window_start: Cell::default(),
            written: RefCell::default(),
            count: Cell::default(),
        }
    }

    pub(crate) fn write_to(&self, output_file: &str) {
        output_file.clone_into(&mut self.output_file.borrow_mut());
    }

    /// Refusals since the sidecar's start.
    pub(crate) fn count(&self) -> u64 {
        self.count.get()
    }

    /// Writes the line before the program sees the refusal, so that it precedes the program's own error.
    pub(crate) fn note(&self, peer: &str, why: &str) {
        self.count.set(self.count.get() + 1);
        let (mut written, path) = (self.written.borrow_mut(), self.output_file.borrow());
        if self.window_start.get().is_none_or(|start| start.elapsed() >= WINDOW) {
            self.window_start.set(Some(Instant::now()));
            written.clear();
        }
        if written.len() >= LINES_MAX || !written.insert(peer.to_owned()) {
            return;
        }
        info!(peer, why, "{} refused", self.subject);
        if path.is_empty() {
            return;
        }
        let line = format!("atoll: {} refused: {}: {why}\n", self.subject, peer.escape_debug());
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&*path);
        if let Err(cause) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            warn!(%cause, "the program's output does not show a refusal");
        }
    }
}
