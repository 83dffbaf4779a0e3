//! Without a bucket, each control node has a copy of the folder for backups. The highest version of a repository wins,
//! also against the leader's: it may have been away while another node led.

mod session;
mod state;

pub(crate) use session::serve_replica;

use super::sharing::{follower_count, unshared_folder};
use crate::state::store::Store;
use atoll_backup::Replica;
use atoll_process::clock::unix_ms;
use atoll_wire::node::RepositoryVersion;
use state::ReplicationState;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a new leader waits for the followers' versions before it changes a repository.
const STARTUP_WAIT: Duration = Duration::from_secs(10);
/// How long a change waits for its copies. Larger ones go on afterwards.
const COPY_WAIT: Duration = Duration::from_secs(60);

/// The leader's side. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct Replication {
    replica: Replica,
    folder_id: String,
    start: Instant,
    state: watch::Sender<ReplicationState>,
}

/// The exclusive right to change a repository.
#[derive(Debug)]
pub(crate) struct RepositoryLock<'a> {
    replication: &'a Replication,
    repository: String,
}

impl Replication {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            replica: Replica(folder.to_owned()),
            folder_id: format!("{:032x}", rand::random::<u128>()),
            start: Instant::now(),
            state: watch::Sender::default(),
        }
    }

    /// Waits until the leader has the newest version that it can get.
    pub(super) async fn lock(&self, store: &Store, repository: &str) -> RepositoryLock<'_> {
        let mut states = self.state.subscribe();
        let expected = unshared_folder(Some(&self.replica.0), store).map_or(0, |_| follower_count(store));
        let all_known = states.wait_for(|state| state.followers.len() >= expected);
        let _some_are_away = timeout_at(self.start + STARTUP_WAIT, all_known).await.is_err();
        loop {
            if let Some(lock) = self.try_lock(repository, |state| !state.expects_upload(repository))
                && !lock.needs_repair(false).await
            {
                return lock;
            }
            let _never_closed = states.changed().await;
        }
    }

    /// Checks every file of the leader's copy, and gets bad ones from a follower. Returns whether there were any.
    pub(super) async fn repair(&self, store: &Store, repository: &str) -> bool {
        let Some(lock) = self.try_lock(repository, |state| state.has_copy(repository)) else { return false };
        let is_needed = lock.needs_repair(true).await;
        drop(lock);
        if is_needed {
            drop(self.lock(store, repository).await);
        }
        is_needed
    }

    /// Has the followers copy files that were added without the lock. Whoever holds it does that at its end.
    pub(crate) async fn publish_additions(&self, repository: &str) -> Result<(), String> {
        let is_due =
            |state: &ReplicationState| !state.followers.is_empty() && !state.expects_upload(repository);
        match self.try_lock(repository, is_due) {
            Some(lock) if !lock.needs_repair(false).await => lock.publish().await,
            _ => Ok(()),
        }
    }

    fn try_lock(
        &self,
        repository: &str,
        condition: impl FnOnce(&ReplicationState) -> bool,
    ) -> Option<RepositoryLock<'_>> {
        let is_locked = self
            .state
            .send_if_modified(|state| condition(state) && state.locks.insert(repository.to_owned()));
        is_locked.then(|| RepositoryLock { replication: self, repository: repository.to_owned() })
    }

    /// The repositories that followers have changed since the last call.
    pub(crate) fn take_uploads(&self) -> BTreeSet<String> {
        let mut uploads = BTreeSet::new();
        self.state.send_if_modified(|state| {
            uploads = std::mem::take(&mut state.uploads);
            false
        });
        uploads
    }

    /// Why backups could be lost with the leader, although there are other control nodes.
    pub(crate) fn problem(&self, store: &Store) -> Option<String> {
        unshared_folder(Some(&self.replica.0), store).and_then(|_| self.state.borrow().problem(unix_ms()))
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Replica) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let replica = self.replica.clone();
        let result =
            tokio::task::spawn_blocking(move || work(&replica)).await.map_err(io::Error::from).flatten();
        result.map_err(|cause| format!("the leader's folder for backups: {cause}"))
    }
}

impl RepositoryLock<'_> {
    /// Reads the version from the disk. Returns whether a follower has a better copy.
    async fn needs_repair(&self, checks_hashes: bool) -> bool {
        let name = self.repository.clone();
        let scan = self.replication.on_disk(move |replica| {
            if checks_hashes {
                replica.quarantine(&name)?;
            }
            replica.version(&name)
        });
        let Ok(version) = scan.await else { return false };
        self.replication.state.send_modify(|state| state.own.set(version));
        self.replication.state.borrow().expects_upload(&self.repository)
    }

    /// Has the followers copy a new backup.
    pub(super) async fn publish(self) -> Result<(), String> {
        self.change(|replica, repository, number| replica.advance(&repository, number)).await
    }

    /// Removes the repository on all control nodes.
    pub(super) async fn remove(self) -> Result<(), String> {
        self.change(|replica, repository, number| {
            let number = number.max(replica.version(&repository)?.number.saturating_add(1));
            let version = RepositoryVersion { repository, number, config_id: String::new() };
            replica.commit(&version).map(|()| version)
        })
        .await
    }

    async fn change(
        self,
        work: fn(&Replica, String, u64) -> io::Result<RepositoryVersion>,
    ) -> Result<(), String> {
        let (replication, repository) = (self.replication, self.repository.clone());
        let number = unix_ms().max(replication.state.borrow().highest(&repository).saturating_add(1));
        let version = replication.on_disk(move |replica| work(replica, repository, number)).await?;
        replication.state.send_modify(|state| state.own.set(version.clone()));
        drop(self);
        let mut states = replication.state.subscribe();
        let _goes_on =
            timeout(COPY_WAIT, states.wait_for(|state| !state.expects_copy(&version))).await.is_err();
        Ok(())
    }
}

impl Drop for RepositoryLock<'_> {
    fn drop(&mut self) {
        self.replication.state.send_if_modified(|state| state.locks.remove(&self.repository));
    }
}
