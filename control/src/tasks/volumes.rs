//! Keeps track of volumes: gives them to instances, and has hosts remove those that nobody needs any more.

mod inventory;
mod moves;

pub(crate) use moves::VolumeMoves;

use crate::state::attach::{AskError, AttachedNodes};
use crate::state::store::objects::VolumeSet;
use crate::state::store::{Store, StoreError};
use atoll_process::Drain;
use inventory::Inventory;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often to try, if nothing changes: the host may have been away.
const TRY_EVERY: Duration = Duration::from_secs(10);
/// Maximum wait for a host that removes data.
const REMOVE_WAIT: Duration = Duration::from_secs(300);

/// The removals that have begun. They go on after a restart of control.
#[derive(Debug)]
pub(crate) struct Removals {
    pub store: Store,
    pub attached: AttachedNodes,
}

impl Removals {
    /// Runs until the drain starts.
    pub(crate) async fn run(self, drain: Drain) {
        let mut revisions = self.store.revisions();
        let mut told = BTreeSet::new();
        let mut inventory = Inventory::default();
        loop {
            revisions.mark_unchanged();
            let all = self.store.list::<VolumeSet>("");
            for set in all.into_iter().filter(|set| set.removing && set.active_move().is_none()) {
                tokio::select! {
                    () = drain.draining() => return,
                    removed = self.remove(&set) => match removed {
                        Ok(()) => tracing::info!(id = %set.id, cluster = %set.cluster, "volumes are removed"),
                        Err(why) if told.insert(set.id.clone()) => {
                            tracing::warn!(id = %set.id, host = %set.host, why, "volumes are not removed yet");
                        }
                        Err(_) => {}
                    },
                }
            }
            // In this loop, so that no list is from before a removal that the store has forgotten since.
            tokio::select! {
                () = drain.draining() => return,
                () = inventory.update(&self.store, &self.attached) => {}
            }
            let changed = async {
                let _ended = revisions.changed().await.is_err();
                // Changes come in bursts.
                tokio::time::sleep(Duration::from_millis(500)).await;
            };
            tokio::select! {
                () = drain.draining() => return,
                () = tokio::time::sleep(TRY_EVERY) => {}
                () = changed => {}
            }
        }
    }

    async fn remove(&self, set: &VolumeSet) -> Result<(), String> {
        let removed = self.attached.remove_volumes(&set.host, &set.id, REMOVE_WAIT).await;
        removed.map_err(|error: AskError| error.to_string())?;
        if let Some(copy) = set.stale_copies.first() {
            return Err(format!("host {} still has a copy from a move", copy.host));
        }
        let tail = VolumeSet::tail(&set.cluster, &set.id);
        let done = self.store.change(move |change| {
            change.remove::<VolumeSet>(&tail);
            Ok::<_, StoreError>(())
        });
        done.await.map(drop).map_err(|error| error.to_string())
    }
}
