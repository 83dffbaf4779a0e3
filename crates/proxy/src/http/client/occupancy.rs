//! What a connection is used for, and whether it takes more.

use std::cell::Cell;
use std::rc::Rc;
use tokio::sync::Notify;

/// Counts the streams of a connection.
#[derive(Debug)]
pub(crate) struct Occupancy {
    pub(super) streams: Rc<Cell<usize>>,
    /// Streams without a client's request, such as a tunnel's control stream. They count towards the peer's limit, too.
    pub(super) own_streams: Rc<Cell<usize>>,
    pub(super) streams_max: Cell<usize>,
    /// Bytes read since the connection began.
    pub(super) received: Cell<u64>,
    /// Bytes written since then. Not counted over HTTP/2.
    pub(super) written: Cell<u64>,
    suspect: Cell<bool>,
    retired: Cell<bool>,
    closed: Cell<bool>,
    changed: Notify,
}

impl Occupancy {
    pub(super) fn new(streams_max: usize) -> Self {
        Self {
            streams: Rc::default(),
            own_streams: Rc::default(),
            streams_max: Cell::new(streams_max),
            received: Cell::new(0),
            written: Cell::new(0),
            suspect: Cell::new(false),
            retired: Cell::new(false),
            closed: Cell::new(false),
            changed: Notify::new(),
        }
    }

    /// Number of requests in flight, without the connection's own ones.
    pub(crate) fn streams(&self) -> usize {
        self.streams.get()
    }

    /// Most requests at once that the peer accepts.
    pub(crate) fn streams_max(&self) -> usize {
        self.streams_max.get().saturating_sub(self.own_streams.get())
    }

    /// Stops taking new requests.
    pub(crate) fn retire(&self) {
        self.retired.set(true);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.get()
    }

    /// Whether the peer takes no new requests, or the connection is gone.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Resolves once [`Self::is_closed`] holds.
    pub(crate) async fn closed(&self) {
        loop {
            let changed = self.changed.notified();
            if self.closed.get() {
                return;
            }
            changed.await;
        }
    }

    /// Notes that the peer has fallen silent. The streams go on, but new requests get a new connection: after an outage,
    /// that works sooner than one whose retransmissions have backed off.
    pub(super) fn suspect(&self) {
        self.suspect.set(true);
        self.closed.set(true);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect.get()
    }

    /// Resolves once [`Self::is_suspect`] holds.
    pub(super) async fn suspected(&self) {
        while !self.suspect.get() {
            self.changed.notified().await;
        }
    }

    pub(super) fn close(&self) {
        if !self.closed.replace(true) {
            self.changed.notify_waiters();
        }
    }
}
