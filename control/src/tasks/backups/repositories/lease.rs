//! An object in the bucket that says which platform backs its control up there, and that it is alive.

use super::Repositories;
use atoll_backup::{FileName, HttpError, RepositoryFileKind};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// No organization's name begins with a dot.
const FOLDER: &str = ".lease";
/// How long schedules wait for the first reading of the lease. A bucket that is down must not stop them.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// See [`Repositories::key_id`].
    pub key_id: String,
    /// Grows with each recovery, so that the platform before it can't mix its backups with those of its successor.
    pub generation: u64,
    /// When it was written, ms since 1970.
    pub renewed_ms: u64,
    /// The time of control's newest backup, by which a recovery notices that this one is missing.
    pub backup_ms: u64,
    /// The URL under which that backup was made. The bucket may be a copy, or have several names.
    #[serde(default)]
    pub location: String,
    /// The storage to which the platform has changed since. The backups here are then outdated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<String>,
    /// The moment of that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_after: Option<MoveMoment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MoveMoment {
    /// The number of earlier changes of storage. A store that knows no more than these was rolled back.
    pub storage_changes: u64,
    pub at_ms: u64,
}

/// A lease's `moved_to` and `moved_after`.
pub(crate) type StorageMove = (String, MoveMoment);

impl Lease {
    pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(30);
}

/// Whether a recovery has replaced this platform, by the last reading of the lease. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseStatus(Arc<Mutex<LeaseState>>);

#[derive(Debug, Clone, Default)]
enum LeaseState {
    UnknownSince(Instant),
    #[default]
    Current,
    /// With the message for users.
    Replaced(String),
}

impl LeaseStatus {
    pub(super) fn new(has_bucket: bool) -> Self {
        let state = if has_bucket { LeaseState::UnknownSince(Instant::now()) } else { LeaseState::Current };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Says that this platform was replaced, and what to do.
    pub(crate) fn replacement(&self) -> Option<String> {
        if let LeaseState::Replaced(message) = self.state() { Some(message) } else { None }
    }

    /// Whether cron jobs may start. The successor of a replaced platform runs the same ones.
    pub(crate) fn allows_schedules(&self) -> bool {
        match self.state() {
            LeaseState::UnknownSince(start) => start.elapsed() > FIRST_READ_TIMEOUT,
            LeaseState::Current => true,
            LeaseState::Replaced(_) => false,
        }
    }

    fn state(&self) -> LeaseState {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, state: LeaseState) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }
}

impl Repositories {
    /// Identifies the key, and reveals nothing of it.
    pub(crate) fn key_id(&self) -> String {
        format!("{:.16}", self.password(FOLDER))
    }

    /// The lease's key in the bucket.
    pub(crate) fn lease_object(&self) -> Result<String, String> {
        Ok(format!("{}/config", self.bucket()?.prefix(FOLDER)))
    }

    /// Reads the lease. A damaged one counts as absent: backups don't depend on it.
    pub(crate) async fn lease(&self) -> Result<Option<Lease>, String> {
        let place = self.bucket()?;
        let read = async {
            // Unlike a 404, a list tells a missing object from a missing bucket.
            let files =
                place.bucket.list(&place.http, &place.prefix(FOLDER), RepositoryFileKind::Config).await?;
            if files.is_empty() {
                return Ok(None);
            }
            Ok(serde_json::from_slice(&place.get(FOLDER, &FileName::CONFIG, None).await?).ok())
        };
        read.await.map_err(|error: HttpError| format!("the bucket can't be read: {error}"))
    }

    /// Fails if the lease belongs to another platform, or to a successor of this one.
    pub(crate) async fn check_lease(&self, generation: u64) -> Result<Option<Lease>, String> {
        let lease = self.lease().await?;
        self.check_generation(lease.as_ref(), generation)?;
        match lease {
            Some(lease) if lease.key_id != self.key_id() => Err(
                "a platform with another key has its backups under this prefix: choose another prefix, or bring that \
                 platform back with `atoll setup --restore`. If they are this platform's, put its earlier \
                 `backups.key` back into control's data folder, and restart control".to_owned()),
            lease => Ok(lease),
        }
    }

    /// Fails if a successor of this platform has the lease. Backups of volumes would push out those that it relies on.
    pub(crate) async fn check_not_replaced(&self, generation: u64) -> Result<(), String> {
        let lease = if self.bucket().is_ok() { self.lease().await? } else { None };
        self.check_generation(lease.as_ref(), generation)
    }

    fn check_generation(&self, lease: Option<&Lease>, generation: u64) -> Result<(), String> {
        if lease.is_none_or(|lease| lease.key_id != self.key_id() || lease.generation <= generation) {
            self.lease_status.set(LeaseState::Current);
            return Ok(());
        }
        let message = format!(
            "this platform was restored on other servers, which use the bucket now: reach them with `atoll context set \
             NAME --api URL`. If those are off for good, the operator deletes the object {}",
            self.lease_object()?
        );
        self.lease_status.set(LeaseState::Replaced(message.clone()));
        Err(message)
    }

    /// Notes in the lease, also at its further renewals, that control changes to another storage; `None` takes that back.
    pub(crate) async fn announce_move(
        &self,
        next: Option<StorageMove>,
        generation: u64,
    ) -> Result<(), String> {
        *self.storage_move() = next;
        match self
            .lease()
            .await?
            .filter(|lease| lease.key_id == self.key_id() && lease.generation <= generation)
        {
            Some(lease) => self.write_lease(&lease).await,
            None => Ok(()),
        }
    }

    pub(crate) fn storage_move(&self) -> std::sync::MutexGuard<'_, Option<StorageMove>> {
        self.next_location.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn write_lease(&self, lease: &Lease) -> Result<(), String> {
        let (moved_to, moved_after) = self.storage_move().clone().unzip();
        let json = serde_json::json!(Lease { moved_to, moved_after, ..lease.clone() }).to_string();
        let result = self.bucket()?.put(FOLDER, &FileName::CONFIG, json.into()).await;
        result.map_err(|error| format!("the bucket can't be written: {error}"))
    }
}
