//! Observes a body on its way.

use crate::http::body_error::{BodyError, Side};
use atoll_model::{Hop, Reason};
use bytes::Bytes;
use http_body::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Counts how much of a body has passed, and records how it ended. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct ByteCount(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    bytes: Cell<u64>,
    /// Since when the reader waits for the source.
    waits: Cell<Option<Instant>>,
    waited: Cell<Duration>,
    /// When the last piece passed. `None` unless it was asked for: other bodies need not read the clock.
    progress: Cell<Option<tokio::time::Instant>>,
    ended: Cell<bool>,
    failed: Cell<Option<Side>>,
    blame: Cell<Option<(Hop, Reason)>>,
}

impl ByteCount {
    /// Bytes of content that have passed so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.bytes.get()
    }

    /// When the last piece passed, or else when this was first called.
    pub(crate) fn last_progress(&self) -> tokio::time::Instant {
        let time = self.0.progress.get().unwrap_or_else(tokio::time::Instant::now);
        self.0.progress.set(Some(time));
        time
    }

    /// Whether the source is silent: the reader has room, and no data arrives.
    pub(crate) fn is_starved(&self) -> bool {
        self.0.waits.get().is_some()
    }

    /// How long the reader has waited for the source so far. For the rest of the time, the source has waited for it.
    #[must_use]
    pub fn starved_for(&self) -> Duration {
        self.0.waited.get() + self.0.waits.get().map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Side that broke the body off; `None` if neither did.
    #[must_use]
    pub fn failed(&self) -> Option<Side> {
        self.0.failed.get()
    }

    /// Hop that failed and the reason, when the upstream broke a response off.
    #[must_use]
    pub fn blame(&self) -> Option<(Hop, Reason)> {
        self.0.blame.get()
    }

    /// Whether the end of the body was seen.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.0.ended.get()
    }

    /// Reads the clock only when a wait begins or ends.
    pub(super) fn note_starved(&self, is_starved: bool) {
        if is_starved != self.is_starved() {
            self.0.waited.set(self.starved_for());
            self.0.waits.set(is_starved.then(Instant::now));
        }
    }

    pub(super) fn note_end(&self) {
        self.0.ended.set(true);
    }

    pub(super) fn note_failure(&self, side: Side) {
        self.0.failed.set(Some(side));
    }

    pub(super) fn note(&self, frame: Option<&Result<Frame<Bytes>, BodyError>>) {
        if self.0.progress.get().is_some() {
            self.0.progress.set(Some(tokio::time::Instant::now()));
        }
        match frame {
            None => self.0.ended.set(true),
            Some(Err(error)) => {
                self.0.failed.set(Some(error.side));
                self.0.blame.set((error.side == Side::Upstream).then(|| error.blame()));
            }
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    self.0.bytes.set(self.0.bytes.get() + data.len() as u64);
                } else {
                    self.0.ended.set(true);
                }
            }
        }
    }
}
