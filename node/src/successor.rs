//! Hands a running node to the next process, without refusing a connection.

use crate::start::StartedNode;
use crate::supervised::Supervisor;
use atoll_process::files::FileLock;
use atoll_process::hot_restart::{Predecessor, Successor, Successors};
use atoll_process::signals::Terminations;
use atoll_process::sockets::{Handover, Sockets};
use rustix::process::set_parent_process_death_signal;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;
use tracing::{info, warn};

/// How long to wait for a successor. Without one, the node stops for good.
const SUCCESSOR_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait for another one if the first has ended before it served. Meanwhile this process serves on.
const ANOTHER_WITHIN: Duration = Duration::from_secs(300);
/// How long everything but the data path may take to end.
const RELEASED_WITHIN: Duration = Duration::from_secs(10);
/// How long the process before may take to release the node. Longer than it gives itself.
const RELEASE_WITHIN: Duration = Duration::from_secs(20);
/// How long a started node may take until it is ready.
const READY_WITHIN: Duration = Duration::from_secs(5);
/// How long the earlier process may take to accept no more connections.
const STOPPED_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Takes over from the process that runs the node now, if it was asked to stop.
pub(crate) async fn take_over(data_dir: &Path) -> (Option<Predecessor>, Handover) {
    let found = Predecessor::find(data_dir).unwrap_or_else(|error| {
        warn!(%error, "cannot look for the node's earlier process");
        None
    });
    let Some(predecessor) = found else { return (None, Handover::default()) };
    match timeout(RELEASE_WITHIN, predecessor.release()).await {
        Ok(Ok(handover)) => {
            info!(sockets = handover.sockets.len(), "taking over from the node's earlier process");
            (Some(predecessor), handover)
        }
        failed => {
            warn!(?failed, "the node's earlier process did not hand over");
            (None, Handover::default())
        }
    }
}

/// Lets the earlier process drain, once this one is ready.
pub(crate) async fn replace(predecessor: Predecessor, is_ready: impl Fn() -> bool) {
    let ready = async {
        while !is_ready() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    if timeout(READY_WITHIN, ready).await.is_err() {
        warn!("the node is not ready yet; its earlier process drains all the same");
    }
    if timeout(STOPPED_WITHIN, predecessor.replace()).await.is_err() {
        warn!("the node's earlier process still accepts connections");
    }
}

/// Waits for the next process after this one was asked to stop. `None` if there is none, so that the node stops for good.
pub(crate) async fn next(
    data_dir: &Path,
    supervisor: &Supervisor,
    terminations: &mut Terminations,
    is_own_restart: bool,
) -> Option<(Successors, Successor)> {
    // Nobody wants a node to stop that has asked for its own restart, however slow the machine is.
    let wait = if is_own_restart { ANOTHER_WITHIN } else { SUCCESSOR_WITHIN };
    let successors = match Successors::listen(data_dir) {
        Ok(successors) => successors,
        Err(error) => {
            warn!(%error, "cannot hand over to another process");
            return None;
        }
    };
    // The supervisor may end from now on.
    if set_parent_process_death_signal(None).is_err() || !supervisor.start_next() {
        return None;
    }
    tokio::select! {
        next = timeout(wait, successors.next()) => match next {
            Ok(Ok(successor)) => Some((successors, successor)),
            Ok(Err(error)) => {
                warn!(%error, "cannot hand over to another process");
                None
            }
            Err(_elapsed) => {
                info!("no other process takes over");
                None
            }
        },
        _signal = terminations.next() => None,
    }
}

/// Releases what only one process may use, and serves until the next one does. Then this process accepts no more
/// connections. Returns whether there is such a process.
pub(crate) async fn hand_over(
    node: &mut StartedNode,
    lock: FileLock,
    sockets: &Sockets,
    (successors, first): (Successors, Successor),
) -> bool {
    info!("handing over to the next process");
    release(node).await;
    drop(lock);
    let mut successor = first;
    loop {
        let handed = match sockets.for_successor() {
            Ok(handover) => successor.hand_over(&handover).await,
            Err(error) => Err(error),
        };
        match handed {
            Ok(()) if successor.serves().await => {
                info!("the next process serves");
                node.data_path.start_for_successor().await;
                successor.stopped().await;
                return true;
            }
            Ok(()) => warn!("the next process has ended before it served"),
            Err(error) => warn!(%error, "cannot hand over"),
        }
        match timeout(ANOTHER_WITHIN, successors.next()).await {
            Ok(Ok(another)) => successor = another,
            _ => {
                warn!("no other process takes over");
                return false;
            }
        }
    }
}

async fn release(node: &mut StartedNode) {
    node.trigger.start();
    if timeout(RELEASED_WITHIN, node.running.single_ended()).await.is_err() {
        warn!("some roles did not end in time");
    }
    // Other nodes keep it as a member: it is back in a moment.
    node.gossip.close_for_successor().await;
    node.trigger.force();
    if !node.tasks.finished(RELEASED_WITHIN).await {
        warn!("some tasks did not end in time");
    }
}
