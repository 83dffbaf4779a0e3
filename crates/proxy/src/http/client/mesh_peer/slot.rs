//! The slot of one connection: opened, used, lost, opened again.

use super::{Inner, PeerConnection};
use crate::http::client::connect::{ConnectError, ConnectedStream};
use crate::http::client::connection::Connection;
use crate::http::client::connection::http2::ConnectionConfig;
use crate::net::framed_io::spare_for_line;
use crate::net::workers::spawn_task;
use atoll_process::text::chain;
use atoll_routing::Backoff;
use http::uri::Scheme;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::debug;

/// A connection that lasted this long does not count as a failure.
const LIVED: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Phase {
    /// No request needs a connection.
    Idle,
    #[default]
    Connecting,
    Open,
    /// After a failure, until the next attempt.
    Waiting,
}

#[derive(Default)]
pub(crate) struct Slot {
    phase: Cell<Phase>,
    open: RefCell<Option<Connection>>,
    last_error: RefCell<Option<String>>,
}

impl Slot {
    pub(crate) fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Returns the connection if it can take a request.
    pub(crate) fn candidate(&self) -> Option<Connection> {
        self.open.borrow().as_ref().filter(|connection| takes_requests(connection)).cloned()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.borrow().as_ref().is_some_and(takes_requests)
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.open.borrow().as_ref().is_some_and(|connection| connection.occupancy().is_retired())
    }

    /// Whether the connection has ended, and the slot's task has not noticed yet.
    pub(crate) fn is_lost(&self) -> bool {
        let open = self.open.borrow();
        self.phase() == Phase::Open
            && open.as_ref().is_some_and(|connection| {
                connection.occupancy().is_closed() && !connection.occupancy().is_retired()
            })
    }

    /// Whether it is connecting, and has not failed to since its last connection.
    pub(crate) fn is_first_attempt(&self) -> bool {
        self.phase() == Phase::Connecting && self.last_error.borrow().is_none()
    }

    /// Drops the slot's handle to its connection.
    pub(crate) fn abandon(&self) {
        *self.open.borrow_mut() = None;
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.open.borrow().as_ref().map_or(0, |connection| connection.occupancy().streams())
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.borrow().clone()
    }
}

fn takes_requests(connection: &Connection) -> bool {
    !connection.occupancy().is_retired() && !connection.occupancy().is_closed()
}

/// Keeps the slot's connection open for as long as the task runs.
pub(crate) async fn keep_connected(inner: Rc<Inner>, index: usize) {
    let slot = &inner.slots[index];
    let enter = |phase| {
        slot.phase.set(phase);
        inner.changed.notify_waiters();
    };
    let note_silence = || inner.silent_since.set(inner.silent_since.get().or_else(|| Some(Instant::now())));
    let mut failures = 0_u32;
    loop {
        if !inner.config.warm {
            let mut wanted = pin!(inner.wanted.notified());
            wanted.as_mut().enable();
            enter(Phase::Idle);
            wanted.await;
        }
        enter(Phase::Connecting);
        let started = Instant::now();
        match open(&inner, index).await {
            Ok(connection) => {
                *slot.last_error.borrow_mut() = None;
                inner.silent_since.set(None);
                enter(Phase::Open);
                connection.occupancy().closed().await;
                if connection.occupancy().is_suspect() {
                    inner.metrics.upstream_suspects.inc();
                    note_silence();
                }
                *slot.open.borrow_mut() = None;
                failures = if started.elapsed() > LIVED { 0 } else { failures + 1 };
            }
            Err(error) => {
                if error.is_silence() {
                    note_silence()
                } else {
                    inner.silent_since.set(None)
                }
                inner.metrics.upstream_connect_errors.inc();
                inner.failures.set(inner.failures.get() + 1);
                let text = chain(&error);
                debug!(address = %inner.config.address, error = text, "no connection");
                *slot.last_error.borrow_mut() = Some(text);
                failures += 1;
            }
        }
        if failures > 0 {
            enter(Phase::Waiting);
            tokio::time::sleep(backoff(&inner, failures)).await;
        }
    }
}

/// With jitter, so that peers don't reconnect all at once.
fn backoff(inner: &Inner, failures: u32) -> Duration {
    let backoff = Backoff::new(inner.config.backoff_min, inner.config.backoff_max);
    backoff.after(failures.saturating_sub(1)).next_wait(rand::random())
}

/// Connects, and puts the connection into its slot.
async fn open(inner: &Rc<Inner>, index: usize) -> Result<Connection, ConnectError> {
    let address = inner.config.address;
    let within = inner.config.connect_timeout;
    let connecting = async {
        let began = Instant::now();
        let ConnectedStream { stream, handle, guard, peer, speaks_mux } =
            inner.connector.connect(address, inner.config.shared_port, inner.config.spare_window > 0).await?;
        let config = ConnectionConfig {
            stream_window: inner.config.stream_window,
            spare_window: spare_for_line(inner.config.spare_window, began.elapsed()),
            connection_window: inner.config.connection_window(),
            streams_max: inner.config.streams_max,
            keep_alive: Some((inner.config.keep_alive, inner.config.timers)),
            scheme: Scheme::HTTPS,
        };
        let connection = match speaks_mux {
            true => {
                let passes_fields = inner.config.passes_fields;
                let connection = Connection::open_mux(stream, config, passes_fields, &inner.metrics).await;
                connection.map_err(|cause| ConnectError::Mux { address, cause })?
            }
            false => {
                let connection = Connection::open_http2(stream, config, &inner.metrics).await;
                connection.map_err(|cause| ConnectError::Http { address, cause })?
            }
        };
        Ok((connection, handle, guard, peer))
    };
    let connected = tokio::time::timeout(within, connecting).await;
    let (connection, handle, guard, peer) =
        connected.map_err(|_elapsed| ConnectError::Timeout { address, within })??;
    inner.metrics.upstream_connects.inc();
    *inner.slots[index].open.borrow_mut() = Some(connection.clone());

    let for_hook = PeerConnection { index, peer, connection: connection.clone() };
    let hook = inner.hook.as_ref().map(|hook| (hook(for_hook), connection.clone()));
    let watched = Rc::clone(inner);
    // Needs a task of its own: after GOAWAY, the slot reconnects while the old connection finishes its streams.
    spawn_task("peer connection watch", &inner.metrics, async move {
        let hooked = async {
            match hook {
                Some((hook, connection)) => {
                    hook.await;
                    connection.occupancy().is_suspect()
                }
                None => std::future::pending().await,
            }
        };
        let keeps_streams = tokio::select! {
            () = guard.cut() => {
                watched.metrics.connections_cut.inc();
                false
            }
            is_suspect = hooked => is_suspect,
            () = handle.closed() => return,
            () = abandoned(&watched) => true,
        };
        if keeps_streams {
            tokio::select! {
                () = guard.cut() => {}
                () = handle.closed() => return,
            }
        }
        handle.sever();
    });

    Ok(connection)
}

async fn abandoned(inner: &Inner) {
    loop {
        let changed = inner.changed.notified();
        if inner.closing.get() {
            return;
        }
        changed.await;
    }
}
