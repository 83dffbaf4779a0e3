//! An instance's part in [sharing](crate::volumes::sharing) volumes, as their owner or as the holder of a lease.

use super::Instance;
use crate::supervisor::{Event, State};
use atoll_model::{ClusterName, ObjectId};
use std::sync::PoisonError;
use tokio_util::sync::CancellationToken;

impl Instance {
    /// The service whose volumes it mounts. Both have the same user ids, since they use the same files.
    pub(super) fn volume_owner(&self) -> ClusterName {
        self.saved.spec.volume_owner(&self.saved.cluster)
    }

    /// Takes a new lease if it needs one. Returns false if the owner offers no volumes yet.
    pub(super) fn lease_volumes(&mut self, adopted: Option<ObjectId>) -> bool {
        self.inputs.lease = None;
        let (sharing, spec) = (&self.context.storage.volumes.sharing, &self.saved.spec);
        if spec.shared_volumes.is_empty() {
            return true;
        }
        self.inputs.lease = sharing.lease(&self.saved.instance, &self.volume_owner(), spec, adopted);
        self.saved.shared_volumes = self.inputs.lease.as_ref().map(|lease| lease.set.clone());
        self.inputs.lease.is_some()
    }

    /// Lets other services mount the volumes on which its program has started.
    pub(super) fn offer_volumes(&self) {
        let (saved, inputs) = (&self.saved, &self.inputs);
        // The job that scrubs a preview's volumes has the real app's data.
        let is_shareable = inputs.volumes.is_some() && !inputs.is_on_trial && !saved.is_job;
        if let Some(set) = saved.volumes.as_ref().filter(|_| is_shareable) {
            self.context.storage.volumes.sharing.offer(&saved.cluster, set, &saved.spec);
        }
    }

    /// Offers the volumes of a program that has started, or arranges for its stop when its lease is revoked.
    pub(super) fn share_volumes(&mut self) {
        self.offer_volumes();
        let Some(revocation) = self.inputs.lease.as_ref().map(|lease| lease.revocation.clone()) else {
            return;
        };
        let (stop, owner) = (CancellationToken::new(), self.volume_owner().service);
        self.program.volume_watch = Some(stop.clone().drop_guard());
        self.tasks.spawn(async move {
            let cause = || Event::Pause(format!("stopped until `{owner}` runs on its volumes again"));
            stop.run_until_cancelled(revocation.cancelled()).await.map_or(Event::Tick, |()| cause())
        });
    }

    /// Stops the other users of its volumes.
    pub(super) fn revoke_leases(&self) {
        if let Some(set) = &self.saved.volumes {
            self.context.storage.volumes.sharing.revoke(set);
        }
    }

    /// Does so unless another instance of its service has the volumes, or is about to take them over.
    pub(super) fn revoke_leases_without_successor(&self) {
        let board = self.context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        let mut others = board.values().filter(|other| {
            other.saved.instance != self.saved.instance && other.view.state != State::Stopped
        });
        let has_successor = others.any(|other| other.saved.volumes == self.saved.volumes);
        drop(board);
        if !has_successor {
            self.revoke_leases();
        }
    }
}
