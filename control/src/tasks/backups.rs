//! Has hosts back up volumes when it is time, verify the backups, and restore them when somebody asks.
//!
//! [`due`] decides about the volumes of one instance. [`BackupLoop`] asks the hosts, and keeps what they answer.

mod archives;
mod catalog;
mod concurrency;
pub(crate) mod control;
mod latest;
pub(crate) mod removal;
mod repositories;
mod restore;
mod suspension;
mod verification;

pub(crate) use archives::has_archive;
pub(crate) use catalog::BackupCatalog;
pub(crate) use latest::{latest_backup, latest_stored};
pub(crate) use repositories::{
    InBucket, Lease, LeaseStatus, ListingError, MoveMoment, Repositories, RepositoryLocation, StoreAge,
    repository, serve_replica,
};

use crate::apps::recovery::{generation, is_rehearsal};
use crate::apps::restores::{self, RestoreStep};
use crate::apps::volumes::{give_up, is_lost, users};
use crate::apps::{Context, quotas};
use crate::metrics::BackupMetrics;
use crate::state::attach::AttachedNodes;
use crate::state::steady_clock::is_of_wrong_clock;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Backup, Backups, Event, EventKind, EventLevel, PlacementState, RestoreInProgress, Revision, Service,
    VolumeSet,
};
use crate::state::store::{Change, Store, StoreError};
use crate::state::timeline;
use crate::state::world::World;
use atoll_model::{BackupSpec, ClusterName, Feature, NodeName, ObjectId};
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use atoll_wire::node::{BackUpVolumes, KeptBackup};
use concurrency::{Footprint, WaitReason, WaitingOrder};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

/// How often to look for what is due, if nothing changes.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long to gather changes: they come in bursts.
const GATHER: Duration = Duration::from_millis(500);
/// When the first backup of new volumes is made, if they have no schedule.
const FIRST_AFTER_MS: u64 = 10 * 60_000;
/// How late a backup may be before it is reported.
const OVERDUE_MS: u64 = 3_600_000;
/// How long after their first backup volumes are verified.
const VERIFY_AFTER_MS: u64 = 3_600_000;
/// How long a backup of restored or chosen volumes waits for their instance, while the previous one drains.
const PLACEMENT_TIMEOUT_MS: u64 = 120_000;
/// Wait after an attempt that failed.
const AGAIN_AFTER_MS: u64 = 15 * 60_000;
/// The least time between a failed task and the next one for the same volumes.
const FAILURE_PAUSE_MS: u64 = 30_000;
/// Maximum time for one backup.
const WITHIN: Duration = Duration::from_secs(24 * 3_600);

/// When the next backup of an instance's volumes is due, ms since 1970; `None`: never.
fn due(spec: &BackupSpec, set: &VolumeSet, backups: Option<&Backups>) -> Option<u64> {
    let asked = backups.filter(|backups| backups.asked_ms > backups.tried_ms).map(|backups| backups.asked_ms);
    let by_plan = match backups.filter(|backups| backups.tried_ms > 0) {
        None if spec.schedule.is_none() => spec.next_after(0).map(|_| set.created_ms + FIRST_AFTER_MS),
        None => spec.next_after(set.created_ms),
        Some(backups) => {
            let next = spec.next_after(backups.tried_ms);
            let again = (!backups.failure.is_empty()).then_some(backups.tried_ms + AGAIN_AFTER_MS);
            next.map(|next| again.map_or(next, |again| again.min(next)))
        }
    };
    asked.into_iter().chain(by_plan).min()
}

/// Whether volumes should have had a backup long ago. Their host may be down, or busy with others.
pub(crate) fn is_overdue(store: &Store, set: &VolumeSet, backups: Option<&Backups>, now_ms: u64) -> bool {
    let spec = store.read(|store| backup_spec(store, &set.cluster)).filter(|_| !is_rehearsal(store));
    spec.filter(|spec| !suspension::is_paused(store, set, spec, now_ms))
        .and_then(|spec| due(&spec, set, backups))
        .is_some_and(|due_ms| now_ms.saturating_sub(due_ms) > OVERDUE_MS)
}

/// How a service's volumes are backed up; `None` if it is not deployed.
pub(crate) fn backup_spec(store: &Change<'_>, cluster: &ClusterName) -> Option<BackupSpec> {
    let current = store.get::<Service>(cluster)?.current?;
    let spec = store.get::<Revision>(RevisionKey(cluster, &current))?.spec.backup;
    // The data of a preview is gone with it.
    let is_preview = store.get::<App>(AppKey(&cluster.org, &cluster.app))?.expires_ms.is_some();
    Some(BackupSpec { off: spec.off || is_preview, ..spec })
}

/// COMPAT(3a0bc0ae): whether a host is new enough to verify backups.
pub(crate) fn can_verify(world: &World, host: &NodeName) -> bool {
    world.nodes.get(host).is_some_and(|seen| seen.facts.has(Feature::BACKUP_VERIFICATION))
}

/// Something that a host does, or control.
#[derive(Debug)]
enum Task {
    BackUp(VolumeSet, BackupSpec),
    Restore(VolumeSet, RestoreInProgress),
    Verify(VolumeSet, Backup),
    ExpireRestore(VolumeSet),
    DiscardRestore(VolumeSet),
    ResumeRemoval(Backups),
    Remove(Backups),
}

impl Task {
    fn footprint(&self, start_ms: u64) -> Footprint {
        let (set, cluster, host) = match self {
            Self::BackUp(set, _) | Self::Verify(set, _) | Self::Restore(set, _) => {
                (&set.id, &set.cluster, Some(&set.host))
            }
            Self::ExpireRestore(set) | Self::DiscardRestore(set) => (&set.id, &set.cluster, None),
            Self::ResumeRemoval(backups) | Self::Remove(backups) => (&backups.set, &backups.cluster, None),
        };
        Footprint {
            set: set.clone(),
            cluster: cluster.clone(),
            host: host.cloned(),
            is_restore: matches!(self, Self::Restore(..)),
            start_ms,
        }
    }
}

/// The loop that has backups made.
#[derive(Debug, Clone)]
pub(crate) struct BackupLoop {
    pub store: Store,
    pub world: watch::Receiver<Arc<World>>,
    pub attached: AttachedNodes,
    pub repositories: Repositories,
    pub context: Context,
    pub metrics: BackupMetrics,
}

impl BackupLoop {
    /// Runs until the drain starts. What is under way then is done again later.
    pub(crate) async fn run(self, drain: Drain) {
        let mut revisions = self.store.revisions();
        let mut tasks = JoinSet::new();
        let mut running: Vec<(Footprint, AbortHandle)> = Vec::new();
        // The volumes whose task has failed, with the time of the next one.
        let mut pauses: BTreeMap<ObjectId, u64> = BTreeMap::new();
        let mut order = WaitingOrder::default();
        loop {
            revisions.mark_unchanged();
            let now_ms = unix_ms();
            pauses.retain(|_, until_ms| *until_ms > now_ms);
            for (restore, handle) in running.iter().filter(|(task, _)| task.is_restore) {
                let set = self.store.get::<VolumeSet>(&VolumeSet::tail(&restore.cluster, &restore.set));
                if set.is_none_or(|set| set.removing) {
                    handle.abort();
                }
            }
            let (mut queue, mut due) = (BTreeMap::new(), self.due(now_ms));
            order.sort(&mut due, |task| task.footprint(now_ms).set);
            for task in due {
                let (footprint, others) = (task.footprint(now_ms), running.iter().map(|(other, _)| other));
                let reason = if others.clone().any(|other| other.set == footprint.set) {
                    footprint.wait_on_host(others)
                } else if footprint.host.as_ref().is_some_and(|host| !self.attached.is_attached(host)) {
                    Some(WaitReason::HostAway)
                } else if pauses.contains_key(&footprint.set) {
                    Some(WaitReason::Backoff)
                } else if let Err(reason) = footprint.admit(others) {
                    Some(reason)
                } else {
                    running.push((footprint, tasks.spawn(self.clone().carry_out(task))));
                    continue;
                };
                if let (Task::BackUp(..), Some(reason)) = (task, reason) {
                    queue.insert(footprint.set, reason);
                }
            }
            self.repositories.queue.send_replace(queue);
            let changed = async {
                let _ended = revisions.changed().await.is_err();
                tokio::time::sleep(GATHER).await;
            };
            tokio::select! {
                () = drain.draining() => return,
                () = tokio::time::sleep(LOOK_EVERY) => {}
                () = changed => {}
                Some(ended) = tasks.join_next_with_id() => {
                    let (id, succeeded) = ended.unwrap_or_else(|cause| (cause.id(), false));
                    let entry = running.extract_if(.., |(_, handle)| handle.id() == id).next();
                    entry.iter().for_each(|(task, _)| order.finish(&task.set));
                    if let Some((task, _)) = entry.filter(|_| !succeeded) {
                        pauses.insert(task.set, unix_ms() + FAILURE_PAUSE_MS);
                    }
                }
            }
        }
    }

    fn due(&self, now_ms: u64) -> Vec<Task> {
        let sets: Vec<VolumeSet> = self.store.list::<VolumeSet>("");
        // What is being restored must not be removed meanwhile, as too old.
        let restored = sets.iter().filter(|set| !set.removing);
        let sources: BTreeSet<ObjectId> =
            restored.filter_map(|set| Some(set.restoring.as_ref()?.of.clone())).collect();
        let sets =
            sets.into_iter().filter(|set| !set.removing && !set.replaced && set.active_move().is_none());
        let may_write = !is_rehearsal(&self.store);
        let task = |set: VolumeSet| {
            if let Some(restoring) = set.restoring.clone() {
                return restores::next_step(&set, &restoring, now_ms).map(|step| match step {
                    RestoreStep::Start => Task::Restore(set, restoring),
                    RestoreStep::Expire => Task::ExpireRestore(set),
                    RestoreStep::Discard => Task::DiscardRestore(set),
                });
            }
            let backups = self.store.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
            // A new backup would be removed with the others.
            if backups.as_ref().is_some_and(|backups| backups.removing) {
                return None;
            }
            let is_misdated =
                backups.as_ref().is_some_and(|backups| is_of_wrong_clock(backups.tried_ms, now_ms));
            let is_due = |spec: &BackupSpec| {
                (backups.is_none() && self.store.read(|store| removal::needs_own_backup(store, &set, spec)))
                    || due(spec, &set, backups.as_ref()).is_some_and(|due_ms| due_ms <= now_ms || is_misdated)
            };
            if let Some(spec) = self
                .store
                .read(|store| backup_spec(store, &set.cluster))
                .filter(|spec| may_write && is_due(spec) && !self.awaits_instance(&set, spec, now_ms))
                .filter(|spec| !suspension::is_paused(&self.store, &set, spec, now_ms))
            {
                let keep = if sources.contains(&set.id) { Some(u32::MAX) } else { spec.keep };
                return Some(Task::BackUp(set, BackupSpec { keep, ..spec }));
            }
            let is_possible = can_verify(&self.world.borrow(), &set.host);
            let Backups { mut kept, verification, .. } = backups.filter(|_| is_possible)?;
            let is_due = verification.is_due(kept.first()?.at_ms.saturating_add(VERIFY_AFTER_MS), now_ms);
            kept.pop().filter(|_| is_due).map(|newest| Task::Verify(set, newest))
        };
        let removals =
            self.store.list::<Backups>("").into_iter().filter(|_| may_write).filter_map(|backups| {
                if backups.removing {
                    return (!sources.contains(&backups.set)).then_some(Task::Remove(backups));
                }
                self.store
                    .read(|store| removal::can_resume(store, &backups))
                    .then_some(Task::ResumeRemoval(backups))
            });
        sets.filter_map(task).chain(removals).collect()
    }

    /// Whether volumes have just replaced others, and the instance that would run `before` is not placed yet.
    fn awaits_instance(&self, set: &VolumeSet, spec: &BackupSpec, now_ms: u64) -> bool {
        let users = || users(self.store.list(&format!("{}/", set.cluster)), &set.id);
        !spec.before.is_empty()
            && set.chosen_ms.is_some_and(|chosen_ms| now_ms.abs_diff(chosen_ms) < PLACEMENT_TIMEOUT_MS)
            && users().first().is_none_or(|user| user.state != PlacementState::Run)
    }

    /// Returns whether it succeeded.
    async fn carry_out(self, task: Task) -> bool {
        let done = match task {
            Task::BackUp(set, spec) => self.back_up(set, spec).await,
            Task::Verify(set, newest) => self.verify(set, newest).await,
            Task::Restore(set, restoring) => self.restore(set, restoring).await,
            Task::ExpireRestore(set) => {
                let cause = format!("control or host {} was away or busy for too long", set.host);
                self.finish_restore(set, Err(cause)).await
            }
            Task::DiscardRestore(set) => {
                self.store.change(move |change| give_up(change, set)).await.map(|_| true)
            }
            Task::ResumeRemoval(backups) => {
                let tail = Backups::tail(&backups.cluster, &backups.set);
                self.store.change(move |change| removal::resume(change, &tail)).await.map(|_| true)
            }
            Task::Remove(backups) => self.remove(backups).await,
        };
        done.inspect_err(|error| tracing::error!(%error, "what became of a backup can't be stored"))
            .unwrap_or(false)
    }

    async fn back_up(&self, set: VolumeSet, spec: BackupSpec) -> Result<bool, StoreError> {
        let (tried_ms, name) = (unix_ms(), repository(&set.cluster, &set.id));
        if !self.repositories.scanned().contains(&set.cluster) {
            let catalog =
                BackupCatalog { store: self.store.clone(), repositories: self.repositories.clone() };
            catalog.scan_service(&set.cluster).await;
        }
        let permit = self.repositories.permit(&set.host, &name);
        let user = users(self.store.list(&format!("{}/", set.cluster)), &set.id).into_iter().next();
        let earlier = self.store.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
        let has_archive =
            spec.archive.is_some() || earlier.as_ref().is_some_and(|backups| backups.archive_bytes.is_some());
        let question = BackUpVolumes {
            has_archive,
            archive: spec.archive.unwrap_or_default(),
            set: set.id.to_string(),
            ticket: permit.ticket,
            password: permit.password.clone(),
            keep: spec.keep.unwrap_or(BackupSpec::KEEP_DEFAULT),
            instance: user.map(|placement| placement.instance.to_string()).unwrap_or_default(),
            before: spec.before,
            exclude: spec.exclude,
            max_pause_ms: spec.max_pause_ms,
            org: set.cluster.org.to_string(),
            latest: Some(latest_backup(&self.store, Some(&self.repositories), &set)),
            has_backups: earlier.as_ref().is_some_and(Backups::expects_backups),
            read_back_all: earlier.filter(Backups::expects_backups).is_some_and(|backups| {
                // Whoever asks for a backup is about to rely on it.
                backups.asked_ms > backups.tried_ms || backups.verification.is_in_doubt()
            }),
        };
        let backup = async {
            // Their data may be outdated, and would look like the service's newest.
            if self.store.read(|store| is_lost(store, &set)) {
                return Err("they wait for the platform's recovery".to_owned());
            }
            self.store
                .read(|store| quotas::backups::check(store, &set, question.keep))
                .map_err(|over| over.to_string())?;
            self.repositories.check_not_replaced(generation(&self.store)).await?;
            self.attached
                .back_up_volumes(&set.host, question, WITHIN)
                .await
                .map_err(|error| error.to_string())
        };
        let made = self.repositories.write(&self.store, &name, backup).await;
        drop(permit);
        match &made {
            Ok(kept) => {
                self.metrics.made.inc();
                tracing::info!(volumes = %set.id, cluster = %set.cluster, kept = kept.len(), "volumes are backed up");
            }
            Err(why) => {
                self.metrics.failed.inc();
                tracing::warn!(volumes = %set.id, cluster = %set.cluster, host = %set.host, %why, "volumes are not backed up");
            }
        }
        let succeeded = made.is_ok();
        let archive = if has_archive { self.repositories.archive(&name).await.ok() } else { None };
        let stored = self.store.change(move |change| {
            // They may have moved meanwhile.
            let set = change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id)).unwrap_or(set);
            let entry = Backups { tried_ms, ..Backups::of(set) };
            let before = change.get::<Backups>(&Backups::tail(&entry.cluster, &entry.set));
            // Retries leave no further events.
            if let Err(cause) = &made
                && before.as_ref().is_none_or(|before| before.failure.is_empty())
            {
                let message = format!("a backup of volumes {} failed: {cause}", entry.set);
                let event = Event::of_service(
                    &entry.cluster,
                    unix_ms(),
                    EventKind::Health,
                    EventLevel::Error,
                    &message,
                );
                timeline::append(change, &event)?;
            }
            let Backups {
                kept,
                storage_failure,
                archive_bytes,
                archive_failure,
                asked_ms,
                removing,
                is_removal_deferred,
                mut verification,
                ..
            } = before.unwrap_or_else(|| entry.clone());
            // A verification tells the owner whether earlier backups are lost.
            if made.iter().flatten().last().is_some_and(|newest| newest.follows_repair) {
                verification.ask(unix_ms());
            }
            let archive_bytes =
                archive.map_or(archive_bytes, |index| Some(index.bytes).filter(|bytes| *bytes > 0));
            let entry =
                Backups { archive_bytes, asked_ms, removing, is_removal_deferred, verification, ..entry };
            change.put(&match made {
                Ok(_) if removing => {
                    Backups { failure: "somebody has removed the backups meanwhile".to_owned(), ..entry }
                }
                Ok(kept) => Backups { kept: kept.into_iter().map(Backup::from).collect(), ..entry },
                Err(why) => Backups { kept, storage_failure, archive_failure, failure: why, ..entry },
            })
        });
        stored.await.map(|_| succeeded)
    }
}

impl From<KeptBackup> for Backup {
    fn from(kept: KeptBackup) -> Self {
        let KeptBackup { id, at_ms, files, bytes, added_bytes, warning, generation, .. } = kept;
        Self { id, at_ms, files, bytes, added_bytes, generation, warning: Self::bounded_warning(&warning) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::config::BackupsConfig;
    use crate::state::store::objects::Node;
    use crate::testing::Platform;
    use atoll_doctor::Severity;
    use atoll_model::{OrgName, Role, Roles, Schedule};

    #[tokio::test]
    async fn a_folder_that_no_follower_copies_is_a_warning() {
        // No machine shares this one, wherever the test runs.
        let folder = Some("/proc/backups".into());
        let backups = Some(BackupsConfig { folder, ..BackupsConfig::default() });
        let platform = Platform::with(|config| config.backups = backups).await;
        for (name, expected) in [("one", Severity::Ok), ("two", Severity::Warning)] {
            let node = Node {
                org: OrgName::default_org(),
                name: name.parse().unwrap(),
                site: "fra1".parse().unwrap(),
                region: "fra".parse().unwrap(),
                roles: Roles::NONE.with(Role::Control),
                epoch: 1,
                joined_ms: 1,
                removed: false,
            };
            platform.store.change(move |change| change.put(&node)).await.unwrap();
            let findings =
                crate::health::doctor::apps::examine(&platform.parts.sources(), String::new()).await.findings;
            assert!(matches!(&findings[..], [finding] if finding.severity == expected), "{findings:?}");
        }
    }

    #[test]
    fn backups_follow_their_plan_and_failed_ones_are_repeated() {
        const HOUR: u64 = 3_600_000;
        let (cluster, region, host) =
            ("default/shop/db".parse().unwrap(), "fra".parse().unwrap(), "fra1-host".parse().unwrap());
        let set =
            VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region, &host), Vec::new(), HOUR);
        let backups = |tried_ms, asked_ms, failure: &str| Backups {
            tried_ms,
            asked_ms,
            failure: failure.to_owned(),
            ..Backups::of(set.clone())
        };
        let daily = BackupSpec::default();
        let at_three = Schedule { cron: "0 3 * * *".to_owned(), time_zone: "UTC".to_owned() };
        let at_three = BackupSpec { schedule: Some(at_three), ..BackupSpec::default() };
        let off = BackupSpec { off: true, ..BackupSpec::default() };
        for (spec, before, expected) in [
            (&daily, None, Some(HOUR + FIRST_AFTER_MS)),
            (&daily, Some(backups(2 * HOUR, 0, "")), Some(26 * HOUR)),
            (&daily, Some(backups(2 * HOUR, 0, "the disk is full")), Some(2 * HOUR + AGAIN_AFTER_MS)),
            (&daily, Some(backups(2 * HOUR, 3 * HOUR, "")), Some(3 * HOUR)),
            (&daily, Some(backups(2 * HOUR, HOUR, "")), Some(26 * HOUR)),
            (&at_three, None, Some(3 * HOUR)),
            (&at_three, Some(backups(3 * HOUR + 5, 0, "")), Some(27 * HOUR)),
            (&off, Some(backups(HOUR, 0, "")), None),
            (&off, Some(backups(0, 5 * HOUR, "")), Some(5 * HOUR)),
        ] {
            assert_eq!(due(spec, &set, before.as_ref()), expected, "{spec:?} {before:?}");
        }
    }
}
