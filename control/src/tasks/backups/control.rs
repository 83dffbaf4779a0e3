//! Backs control up to the bucket soon after each change: its store, its settings, its keys and the apps' files.

use super::repositories::{Lease, Repositories, StoreAge};
use crate::config::Config;
use crate::config::shared::SharedSettings;
use crate::metrics::BackupMetrics;
use crate::state::store::objects::{ControlBackups, Service, StoredSettings, VolumeSet};
use crate::state::store::snapshot::is_worth_backup;
use crate::state::store::{Store, StoreError, StoredObject};
use crate::state::world::World;
use crate::tasks::ca::{CA_FOLDER, SEAL_KEY_FILE};
use atoll_backup::{BackupError, ReadBack, Retention, StoredBackup};
use atoll_model::{RegionName, SiteName};
use atoll_process::clock::unix_ms;
use atoll_process::{Drain, files};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Files and folders in control's data folder that belong to the platform. The node's own identity, and what other
/// nodes know as well, are not among them.
pub(crate) const KEPT: [&str; 7] =
    [CA_FOLDER, SEAL_KEY_FILE, "public-ca", "public-ca.pem", "admin-token", "backups.key", "git"];
/// The contents of bundles, which include the images that hosts have built.
pub(crate) const UPLOADS: &str = "uploads";
/// No organization's name begins with a dot.
pub(crate) const REPOSITORY: &str = ".control";
/// The folder with the two files that are written for each backup.
pub(crate) const EXPORT: &str = "backup-export";
pub(crate) const MANIFEST_FILE: &str = "manifest.json";
pub(crate) const STORE_FILE: &str = "store.jsonl";
pub(crate) const FORMAT: u32 = 1;

const RETENTION: Retention = Retention { daily: 14, ..Retention::last(10) };
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The usual time between two backups while the store changes.
const PAUSE_MIN: Duration = Duration::from_secs(30);
/// The most: the audit log and usage change all the time, and cause no backup.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The pause after volumes have changed: a recovery must know which ones a service has.
const URGENT_PAUSE: Duration = Duration::from_secs(5);

/// The backup's format version, and the configuration for a new server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupManifest {
    pub(crate) format: u32,
    /// The version of Atoll that wrote it.
    pub atoll: String,
    /// The domain below which apps have their names.
    pub zone: String,
    /// That of the mesh CA.
    pub trust_domain: String,
    /// The leader's site.
    pub site: SiteName,
    /// The leader's region.
    pub region: RegionName,
    /// Whether the zone is delegated to the platform's name servers.
    pub serves_dns: bool,
    /// `[control]` of the leader's file, without the places of the store and the backups.
    pub settings: SharedSettings,
}

/// The loop that makes these backups, and renews the bucket's lease.
#[derive(Debug)]
pub(crate) struct ControlBackupLoop {
    pub store: Store,
    pub world: watch::Receiver<Arc<World>>,
    pub repositories: Repositories,
    pub location: String,
    /// The configuration as the node's file has it.
    pub file: Arc<Config>,
    pub data_dir: PathBuf,
    pub trust_domain: String,
    pub place: (SiteName, RegionName),
    pub metrics: BackupMetrics,
}

impl ControlBackupLoop {
    /// Runs until the drain starts.
    pub(crate) async fn run(self, drain: Drain) {
        // The node's file may have changed before this start.
        let is_outdated = AtomicBool::new(true);
        let renewals = async {
            loop {
                let (renewal, ()) = tokio::join!(self.renew_lease(), sleep(Lease::RENEW_INTERVAL));
                // A backup fills a bucket that was emptied, or reports why it can't.
                is_outdated.fetch_or(renewal != Ok(true), Ordering::Relaxed);
            }
        };
        tokio::select! {
            () = drain.draining() => {}
            () = renewals => {}
            () = self.back_up_when_due(&is_outdated) => {}
        }
    }

    async fn back_up_when_due(&self, is_outdated: &AtomicBool) {
        let (mut revision, mut ended, mut pause) = (0, Instant::now(), Duration::ZERO);
        loop {
            sleep(CHECK_INTERVAL).await;
            let (newest, keys) = self.store.changed_since(revision);
            revision = newest;
            let has_changed = |kind| keys.iter().flatten().any(|key| key.starts_with(kind));
            if has_changed(VolumeSet::KIND)
                || (has_changed(Service::KIND) && self.volumes_ms() > self.status().volumes_ms)
            {
                pause = pause.min(URGENT_PAUSE);
            }
            is_outdated.fetch_or(
                keys.is_none_or(|keys| keys.iter().any(|key| is_worth_backup(key))),
                Ordering::Relaxed,
            );
            let status = self.status();
            let wait = if is_outdated.load(Ordering::Relaxed) { pause } else { PAUSE_MAX };
            if ended.elapsed() < wait && status.asked_ms <= status.tried_ms {
                continue;
            }
            is_outdated.store(false, Ordering::Relaxed);
            let succeeded = self.attempt(status).await.unwrap_or_else(|error| {
                tracing::error!(%error, "the result of control's backup can't be stored");
                false
            });
            is_outdated.fetch_or(!succeeded, Ordering::Relaxed);
            (ended, pause) = (Instant::now(), PAUSE_MIN);
        }
    }

    /// The latest assignment of volumes that a recovery would keep. It undoes a first deploy that has not ended.
    fn volumes_ms(&self) -> u64 {
        let is_kept = |set: &&VolumeSet| {
            self.store
                .get::<Service>(&set.cluster)
                .is_none_or(|service| service.current.is_some() || service.target.is_none())
        };
        self.store.list::<VolumeSet>("").iter().filter(is_kept).map(VolumeSet::assigned_ms).max().unwrap_or(0)
    }

    fn status(&self) -> ControlBackups {
        ControlBackups::in_location(self.store.get(ControlBackups::TAIL), &self.location)
    }

    /// Returns whether the bucket had a lease.
    async fn renew_lease(&self) -> Result<bool, String> {
        let generation = crate::apps::recovery::generation(&self.store);
        let renewal = async {
            let (lease, status) = (self.repositories.check_lease(generation).await?, self.status());
            let age = self.update_store_age(&status, lease.as_ref(), generation);
            let newer = lease.as_ref().filter(|_| age != StoreAge::Current);
            let (key_id, backup_ms) =
                (self.repositories.key_id(), newer.map_or(status.backup_ms, |lease| lease.backup_ms));
            self.repositories
                .write_lease(&Lease {
                    key_id,
                    generation,
                    renewed_ms: unix_ms(),
                    backup_ms,
                    location: newer.map_or(&self.location, |lease| &lease.location).clone(),
                    ..Lease::default()
                })
                .await?;
            let Some(Lease { moved_to, .. }) = newer else { return Ok(lease.is_some()) };
            if let Some(next) = moved_to.as_ref().filter(|_| age == StoreAge::BeforeMove) {
                return Err(format!(
                    "{next} has a newer state of the platform, as after a rollback of this server's disk. `atoll setup \
                     --restore` on a fresh server returns to that. To go on here, first set that storage again with `atoll \
                     platform set`. Only if it is gone for good, delete the object {} in the present bucket",
                    self.repositories.lease_object()?
                ));
            }
            Err(format!(
                "{} has a newer state of the platform, as after a rollback of this server's disk. `atoll setup --restore` \
                 on a fresh server returns to that, and `atoll platform backup` goes on without it",
                self.location
            ))
        };
        timeout(Lease::RENEW_INTERVAL, renewal)
            .await
            .unwrap_or_else(|_| Err("the bucket does not answer".to_owned()))
    }

    /// A store that was current stays so: a clock that is set back would make it look older.
    fn update_store_age(&self, status: &ControlBackups, lease: Option<&Lease>, generation: u64) -> StoreAge {
        let before = *self.repositories.store_age.borrow();
        let settings: StoredSettings = self.store.get(StoredSettings::TAIL).unwrap_or_default();
        let lease = lease.filter(|lease| before != StoreAge::Current && lease.generation == generation);
        let age = lease.map_or(StoreAge::Current, |lease| store_age(status, settings.storage_changes, lease));
        // The lease's note keeps a recovery away from this bucket, until the operator deletes it.
        match (before, age) {
            (StoreAge::Unknown, StoreAge::BeforeMove) => {
                *self.repositories.storage_move() =
                    lease.and_then(|lease| lease.moved_to.clone().zip(lease.moved_after))
            }
            (StoreAge::BeforeMove, StoreAge::Current) => *self.repositories.storage_move() = None,
            _ => {}
        }
        self.repositories.store_age.send_replace(age);
        age
    }

    /// Makes a backup, and verifies it if that is due. Returns whether it was made.
    async fn attempt(&self, mut status: ControlBackups) -> Result<bool, StoreError> {
        let tried_ms = unix_ms().max(status.asked_ms);
        let verifies = status.verification.is_due(0, tried_ms);
        let volumes_ms = self.volumes_ms();
        let result = self.back_up(if verifies { ReadBack::All } else { ReadBack::Structure }).await;
        let failure = result.as_ref().err().cloned().unwrap_or_default();
        match result {
            Ok(StoredBackup { at_ms, .. }) => {
                self.metrics.control_backup_s.set(i64::try_from(at_ms / 1_000).unwrap_or(i64::MAX));
                (status.backup_ms, status.volumes_ms) = (at_ms, volumes_ms);
                if verifies {
                    status.verification.note(tried_ms, Ok(at_ms));
                }
            }
            Err(cause) => tracing::warn!(cause, "control is not backed up"),
        }
        let succeeded = failure.is_empty();
        let update = self.store.change(move |change| {
            // Somebody may have asked for the next one meanwhile.
            let asked_ms =
                change.get::<ControlBackups>(ControlBackups::TAIL).map_or(0, |stored| stored.asked_ms);
            change.put(&ControlBackups { tried_ms, failure, ..status }.asked_at(asked_ms))
        });
        update.await?;
        Ok(succeeded && self.renew_lease().await.is_ok())
    }

    async fn back_up(&self, read_back: ReadBack) -> Result<StoredBackup, String> {
        self.renew_lease().await?;
        // A recovery names the bucket itself, and must not write to the etcd of the platform that it replaces.
        let config = Config {
            backups: None,
            store: String::new(),
            etcd: Default::default(),
            ..Config::clone(&self.file)
        };
        let manifest = BackupManifest {
            format: FORMAT,
            atoll: env!("CARGO_PKG_VERSION").to_owned(),
            zone: config.zone.clone(),
            trust_domain: self.trust_domain.clone(),
            site: self.place.0.clone(),
            region: self.place.1.clone(),
            serves_dns: self.world.borrow().serves_dns(),
            settings: SharedSettings::of(&config).map_err(|error| error.to_string())?,
        };
        let (store, data_dir) = (self.store.clone(), self.data_dir.clone());
        let work = self.repositories.work(REPOSITORY, move |repository| {
            // The store comes first: files are uploaded before it names them, and removed long after.
            let folder = data_dir.join(EXPORT);
            export(&store, &manifest, &folder).map_err(|cause| {
                BackupError::Failed(format!("cannot write {}: {cause}", folder.display()))
            })?;
            repository.back_up_entries(
                &data_dir,
                &[&KEPT[..], &[UPLOADS, EXPORT]].concat(),
                RETENTION,
                read_back,
            )
        });
        work.await?.pop().ok_or_else(|| "the bucket does not list the new backup".to_owned())
    }
}

/// A store counts as current if it knows no backup of itself, or if somebody asks for its backup. Not so in a bucket that
/// the platform has left: a recovery from the next one would not learn of this bucket's later backups.
fn store_age(status: &ControlBackups, storage_changes: u64, lease: &Lease) -> StoreAge {
    match () {
        () if status.last_ms() == 0 => StoreAge::Current,
        () if lease.moved_after.is_some_and(|moment| moment.storage_changes >= storage_changes) => {
            StoreAge::BeforeMove
        }
        () if status.asked_ms > status.tried_ms => StoreAge::Current,
        () if lease.backup_ms > status.last_ms().max(status.former_ms(&lease.location)) => {
            StoreAge::BeforeBackup
        }
        () => StoreAge::Current,
    }
}

fn export(store: &Store, manifest: &BackupManifest, folder: &Path) -> std::io::Result<()> {
    let mut text = Vec::new();
    store.snapshot().write(&mut text)?;
    files::private_dir(folder)?;
    files::write_atomic(&folder.join(STORE_FILE), &text, 0o600)?;
    files::write_atomic(&folder.join(MANIFEST_FILE), &serde_json::to_vec(manifest)?, 0o600)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_elsewhere_does_not_make_an_older_store_current() {
        let back_up = |stored, (location, backup_ms)| {
            Some(ControlBackups { backup_ms, ..ControlBackups::in_location(stored, location) })
        };
        for location in ["first", "held"] {
            let stored = [("first", 10), ("held", 0), ("away", 30)].into_iter().fold(None, back_up);
            let status = ControlBackups::in_location(stored, location);
            let ages =
                [10, 20].map(|backup_ms| store_age(&status, 3, &Lease { backup_ms, ..Lease::default() }));
            assert_eq!(ages, [StoreAge::Current, StoreAge::BeforeBackup], "{location}");
            let copy = Lease { backup_ms: 20, location: "away".to_owned(), ..Lease::default() };
            assert_eq!(store_age(&status, 3, &copy), StoreAge::Current, "its own backups were copied here");
        }
    }

    #[test]
    fn an_older_store_does_not_replace_its_backup_unasked() {
        for (case, backup_ms, asked_ms, moved_after, expected) in [
            ("a restart", 20, 0, None, StoreAge::Current),
            ("a crash before the lease's renewal", 30, 0, None, StoreAge::Current),
            ("a rollback", 10, 0, None, StoreAge::BeforeBackup),
            ("the operator's choice", 10, 40, None, StoreAge::Current),
            ("a restore from a file", 0, 0, None, StoreAge::Current),
            ("a rollback to before a change of storage", 20, 0, Some(3), StoreAge::BeforeMove),
            ("a choice in the bucket that was left", 20, 40, Some(3), StoreAge::BeforeMove),
            ("a return to this bucket", 20, 0, Some(1), StoreAge::Current),
        ] {
            let moved_after =
                moved_after.map(|storage_changes| super::super::MoveMoment { storage_changes, at_ms: 25 });
            let elsewhere = ControlBackups { backup_ms, ..ControlBackups::default() };
            let status = ControlBackups::in_location(Some(elsewhere), "s3://next").asked_at(asked_ms);
            assert_eq!(
                store_age(&status, 3, &Lease { backup_ms: 20, moved_after, ..Lease::default() }),
                expected,
                "{case}"
            );
        }
    }
}
