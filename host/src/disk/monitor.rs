//! The results of the host's measurements of its disk, and its evictions, as instances and reports need them.

use super::ephemeral::EphemeralStorage;
use crate::state::InstanceRecord;
use atoll_model::{InstanceId, ObjectId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Maximum services that `atoll doctor` names, and the least that each takes.
const USERS_MAX: usize = 3;
const USER_BYTES_MIN: u64 = 16 << 20;

/// The results of the measurements.
#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    state: Mutex<MonitorState>,
    /// Asks for a sweep of the caches.
    pub(crate) pressure: Notify,
    eviction_end: Notify,
}

#[derive(Debug, Default)]
struct MonitorState {
    volume_sizes: Option<Vec<(String, u64)>>,
    users: Vec<(String, u64)>,
    /// The latest eviction with its cause, until its instance has taken that.
    eviction: Option<(InstanceId, String)>,
    /// The instances that don't start until the disk has room, each with the cause.
    holds: BTreeMap<InstanceId, String>,
    /// The volumes in which a backup's command has run since the last measurement. A running one has a clone.
    dumps: BTreeMap<ObjectId, Arc<()>>,
}

/// The space of one set of volumes.
pub(crate) struct VolumeUsage {
    pub set: ObjectId,
    pub cluster: String,
    pub data_bytes: u64,
    pub image_bytes: Option<u64>,
    pub is_on_data_disk: bool,
}

impl DiskMonitor {
    /// The bytes in each service's volumes; `None` before the first measurement.
    pub(crate) fn volume_sizes(&self) -> Option<Vec<(String, u64)>> {
        self.state().volume_sizes.clone()
    }

    /// The services that take most of the data folder's disk.
    pub(crate) fn users(&self) -> Vec<(String, u64)> {
        self.state().users.clone()
    }

    /// The future resolves once the program has ended, and its files are gone.
    pub(crate) fn begin_eviction(&self, instance: &InstanceId, cause: String) -> Notified<'_> {
        let end = self.eviction_end.notified();
        self.state().eviction = Some((instance.clone(), cause));
        end
    }

    /// Notes that a backup's command writes to the volumes, until the result is dropped.
    pub(crate) fn begin_dump(&self, set: &ObjectId) -> Arc<()> {
        Arc::clone(self.state().dumps.entry(set.clone()).or_default())
    }

    /// The volumes in which such a command runs, or has run since the last call.
    pub(crate) fn take_dumps(&self) -> Vec<ObjectId> {
        let dumps = &mut self.state().dumps;
        let sets = dumps.keys().cloned().collect();
        dumps.retain(|_, guard| Arc::strong_count(guard) > 1);
        sets
    }

    pub(crate) fn hold(&self, instance: &InstanceId, cause: String) {
        self.state().holds.insert(instance.clone(), cause);
    }

    pub(crate) fn release_holds(&self) {
        self.state().holds.clear();
    }

    pub(crate) fn check_start(&self, instance: &InstanceId) -> Result<(), String> {
        self.state().holds.get(instance).cloned().map_or(Ok(()), Err)
    }

    /// Frees the files of a program that has ended, if the disk needs the room. Returns why it was evicted. Blocks.
    pub(crate) fn program_ended(
        &self,
        instance: &InstanceId,
        storage: &EphemeralStorage,
        is_tight: bool,
    ) -> Option<String> {
        let eviction = self.state().eviction.take_if(|(victim, _)| victim == instance);
        if (eviction.is_some() || is_tight)
            && let Err(cause) = storage.discard()
        {
            tracing::warn!(%instance, %cause, "the files of a program could not be removed");
        }
        eviction.map(|(_, cause)| cause)
    }

    pub(crate) fn is_evicting(&self, instance: &InstanceId) -> bool {
        self.state().eviction.as_ref().is_some_and(|(victim, _)| victim == instance)
    }

    /// Notes that the files of the evicted program are gone, those of its container too.
    pub(crate) fn end_eviction(&self) {
        self.eviction_end.notify_waiters();
    }

    pub(crate) fn publish(&self, writers: &[(InstanceRecord, u64)], volumes: &[VolumeUsage]) {
        let of_volumes = volumes.iter().filter(|volume| volume.is_on_data_disk);
        let of_volumes = of_volumes
            .map(|volume| (volume.cluster.clone(), volume.image_bytes.unwrap_or(volume.data_bytes)));
        let mut totals = BTreeMap::<_, u64>::new();
        for (cluster, bytes) in
            writers.iter().map(|(record, bytes)| (record.cluster.to_string(), *bytes)).chain(of_volumes)
        {
            let total = totals.entry(cluster).or_default();
            *total = total.saturating_add(bytes);
        }
        let mut users = Vec::from_iter(totals.into_iter().filter(|(_, bytes)| *bytes >= USER_BYTES_MIN));
        users.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        users.truncate(USERS_MAX);
        let mut state = self.state();
        state.users = users;
        state.volume_sizes =
            Some(volumes.iter().map(|volume| (volume.cluster.clone(), volume.data_bytes)).collect());
    }

    fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
