//! The host's part in moving volumes. Control opens a stream for a set of volumes, sends commands on it, and relays the
//! data between the two hosts, which need no connection to each other.

mod connection;
mod session;

use crate::metrics::HostMetrics;
use crate::volumes::Volumes;
use atoll_model::ObjectId;
use atoll_streams::{LinkReceiver, LinkSender};
use connection::Connection;
use session::Session;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{Mutex as Lock, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

/// The streams about volumes. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct VolumeStreams {
    volumes: Arc<Volumes>,
    keep_free_bytes: u64,
    metrics: HostMetrics,
    turns: Arc<Mutex<HashMap<ObjectId, Turn>>>,
}

/// Lets one stream or backup work on a set at a time.
#[derive(Debug, Default)]
struct Turn {
    lock: Arc<Lock<()>>,
    /// Ends the newest stream.
    stop: Option<CancellationToken>,
}

impl VolumeStreams {
    pub(crate) fn new(volumes: Arc<Volumes>, keep_free_bytes: u64, metrics: HostMetrics) -> Self {
        Self { volumes, keep_free_bytes, metrics, turns: Arc::default() }
    }

    /// Keeps moves away from a set until the result is dropped: a backup must not lose its files halfway.
    pub(crate) async fn exclude_moves(&self, set: &ObjectId) -> OwnedMutexGuard<()> {
        self.with_turn(set, |turn| Arc::clone(&turn.lock)).lock_owned().await
    }

    /// Whether control has a stream open for a move of the set.
    pub(crate) fn has_stream(&self, set: &ObjectId) -> bool {
        self.with_turn(set, |turn| turn.stop.as_ref().is_some_and(|stop| !stop.is_cancelled()))
    }

    /// Carries out control's commands until the stream ends. An earlier stream about the same set ends first, so that
    /// none of its commands takes effect after one of these.
    pub(crate) async fn serve(self, set: ObjectId, (sender, receiver): (LinkSender, LinkReceiver)) {
        let (stop, sender) = (CancellationToken::new(), Arc::new(sender));
        let lock = self.with_turn(&set, |turn| {
            turn.stop.replace(stop.clone()).iter().for_each(CancellationToken::cancel);
            Arc::clone(&turn.lock)
        });
        receiver.widen().await;
        let connection =
            Connection::new(Arc::clone(&sender), receiver, stop.clone(), self.metrics.moved_bytes);
        let session = Session::new(self.volumes, set, self.keep_free_bytes, connection);
        let work = async {
            let turn = lock.lock_owned().await;
            let run = move || {
                session.run();
                drop(turn);
            };
            let _ended = tokio::task::spawn_blocking(run).await;
        };
        let _stop_when_dropped = stop.clone().drop_guard();
        tokio::select! {
            () = work => {}
            () = connection::keep_alive(&sender) => {}
            () = stop.cancelled() => {}
        }
    }

    fn with_turn<T>(&self, set: &ObjectId, take: impl FnOnce(&mut Turn) -> T) -> T {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| Arc::strong_count(&turn.lock) > 1);
        take(turns.entry(set.clone()).or_default())
    }
}
