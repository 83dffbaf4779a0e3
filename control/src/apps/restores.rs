//! The outcomes of a restore of volumes, as changes of the store. `tasks::backups` has the hosts do the work.

pub(crate) mod destination;
mod succession;

pub(crate) use succession::take_over;

use super::volume_order::VolumeOrder;
use super::{Context, records, seeding};
use crate::state::store::objects::{
    Backups, Event, EventKind, EventLevel, RestoreInProgress, VolumeLocation, VolumeSet,
};
use crate::state::store::{Change, StoreError};
use crate::state::timeline;
use atoll_model::ObjectId;

/// A restore that has not begun so long after its request fails: the service may have newer data by then, and nobody
/// may be waiting any more.
const START_DEADLINE_MS: u64 = 120_000;
/// How long the volumes of a failed restore stay listed, so that a waiting client learns the cause.
const FAILURE_KEPT_MS: u64 = 60_000;

/// The next step of a restore that no host is working on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestoreStep {
    Start,
    /// It has missed [`START_DEADLINE_MS`].
    Expire,
    /// It has failed, and its volumes are removed.
    Discard,
}

/// Creates the volumes into which a host writes one of these backups.
pub(crate) fn start(
    change: &mut Change<'_>,
    context: &Context,
    backups: Backups,
    backup: String,
    location: VolumeLocation,
) -> Result<VolumeSet, StoreError> {
    let id = ObjectId::from_parts(context.now_ms, rand::random());
    let place = (&backups.cluster, &location.region, &location.host);
    let original = change.get::<VolumeSet>(&VolumeSet::tail(&backups.cluster, &backups.set));
    let set = VolumeSet {
        mounts: original.map(|original| original.mounts).unwrap_or_default(),
        sizes: super::quotas::volumes::restored_sizes(change, &backups),
        restoring: Some(RestoreInProgress {
            of: backups.set,
            source: None,
            backup,
            until_ms: None,
            failure: String::new(),
        }),
        manifest_region: location.manifest_region,
        ..VolumeSet::existing(id, place, backups.names, context.now_ms)
    };
    change.put(&set)?;
    if set.manifest_region.is_some() {
        records::publish(change, context, &set.cluster.org, &set.cluster.app)?;
    }
    Ok(set)
}

/// Has a restore that was just started go on to a later time, with the archive of the volumes' log.
pub(crate) fn set_target(
    change: &mut Change<'_>,
    mut set: VolumeSet,
    until_ms: Option<u64>,
) -> Result<VolumeSet, StoreError> {
    set.restoring.iter_mut().for_each(|restoring| restoring.until_ms = until_ms);
    change.put(&set).map(|()| set)
}

pub(crate) fn next_step(set: &VolumeSet, restore: &RestoreInProgress, now_ms: u64) -> Option<RestoreStep> {
    if restore.has_failed() {
        return (now_ms.abs_diff(set.used_ms) >= FAILURE_KEPT_MS).then_some(RestoreStep::Discard);
    }
    // A preview's volumes replace nothing, and its deploy has a deadline of its own.
    let is_late = restore.source.is_none() && now_ms.abs_diff(set.created_ms) > START_DEADLINE_MS;
    Some(if is_late { RestoreStep::Expire } else { RestoreStep::Start })
}

/// Ends the restore into these volumes: the service gets them, or keeps its present ones for good. The `names` of `set`
/// are those that the backup had.
pub(crate) fn finish(
    change: &mut Change<'_>,
    set: &VolumeSet,
    result: Result<(), String>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let names = set.names.clone();
    // Somebody may have given it up meanwhile.
    let current = change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, &set.id));
    let Some(set) = current.filter(|set| !set.removing) else { return Ok(()) };
    let Some(restore) = set.restoring.clone().filter(|restore| !restore.has_failed()) else { return Ok(()) };
    if restore.source.is_some() {
        return seeding::note_restore(change, set, result);
    }
    let restored = VolumeSet { source_backup: Some(restore.backup.clone()), names, ..set.clone() };
    let result = match result {
        Ok(()) => {
            take_over(change, restored, Some(&restore.of), now_ms)?.map_err(|refusal| refusal.to_string())
        }
        Err(cause) => {
            verify_soon(change, &Backups::tail(&set.cluster, &restore.of), now_ms)?;
            Err(cause)
        }
    };
    let (backup, id, host) = (&restore.backup, &set.id, &set.host);
    let stored = change.get::<VolumeSet>(&VolumeSet::tail(&set.cluster, id));
    let log = restore.until_ms.map_or("", |_| ", with the archive of its log,");
    let success = format!("backup {backup:.8}{log} is restored into the volumes {id} on {host}");
    let (level, message) = match (&result, stored.and_then(|set| warning(change, &set))) {
        (Ok(()), None) => (EventLevel::Info, success),
        (Ok(()), Some(warning)) => (EventLevel::Warning, format!("{success}, but {warning}")),
        (Err(cause), _) => (EventLevel::Error, format!("backup {backup:.8} was not restored: {cause}")),
    };
    record(change, &set, level, &message, now_ms)?;
    let Err(failure) = result else { return Ok(()) };
    let restoring = Some(RestoreInProgress { failure, ..restore });
    change.put(&VolumeSet { restoring, used_ms: now_ms, ..set })
}

/// Adds the outcome of a restore into these volumes, or of a switch to them, to the app's events.
pub(crate) fn record(
    change: &mut Change<'_>,
    set: &VolumeSet,
    level: EventLevel,
    message: &str,
    now_ms: u64,
) -> Result<(), StoreError> {
    let event = Event::of_service(&set.cluster, now_ms, EventKind::Restore, level, message);
    timeline::append(change, &Event { region: Some(set.region.clone()), ..event })
}

/// Why the data with which restored volumes began may be inconsistent or incomplete.
pub(crate) fn warning(store: &Change<'_>, set: &VolumeSet) -> Option<String> {
    let (id, all) = (set.source_backup.as_ref()?, store.list::<Backups>(&format!("{}/", set.cluster)));
    let inconsistency = all.iter().find_map(|backups| backups.inconsistency(id));
    inconsistency
        .into_iter()
        .chain(set.switch_warning())
        .chain(unloaded_dump(store, set))
        .reduce(|first, second| format!("{first}; {second}"))
}

/// A service whose backups have a dump in place of its files starts empty, unless it loads that by itself.
fn unloaded_dump(store: &Change<'_>, set: &VolumeSet) -> Option<String> {
    let backup = VolumeOrder::read(store, &set.cluster).spec?.backup;
    let excluded = backup.exclude.first().filter(|_| backup.has_dump())?;
    Some(format!(
        "its backups leave out `{excluded}`, and the dump in `atoll-restored-dump` is not loaded for it"
    ))
}

/// Asks for a verification of backups that could not be read. The next ones would share damage until the weekly one.
pub(crate) fn verify_soon(change: &mut Change<'_>, tail: &str, now_ms: u64) -> Result<(), StoreError> {
    let Some(mut backups) = change.get::<Backups>(tail) else { return Ok(()) };
    backups.verification.ask(now_ms);
    change.put(&backups)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_restore_starts_neither_late_nor_after_a_failure() {
        let (cluster, region, host) =
            ("acme/shop/db".parse().unwrap(), "cdg".parse().unwrap(), "cdg1-a".parse().unwrap());
        let set = VolumeSet::existing(ObjectId::from_parts(1, 1), (&cluster, &region, &host), Vec::new(), 0);
        for (failure, is_preview, now_ms, expected) in [
            ("", false, START_DEADLINE_MS, Some(RestoreStep::Start)),
            ("", false, START_DEADLINE_MS + 1, Some(RestoreStep::Expire)),
            ("", true, START_DEADLINE_MS + 1, Some(RestoreStep::Start)),
            ("the disk is full", false, 1, None),
            ("the disk is full", false, FAILURE_KEPT_MS, Some(RestoreStep::Discard)),
        ] {
            let restore = RestoreInProgress {
                of: set.id.clone(),
                source: is_preview.then(|| cluster.clone()),
                backup: String::new(),
                until_ms: None,
                failure: failure.to_owned(),
            };
            assert_eq!(next_step(&set, &restore, now_ms), expected, "{restore:?} at {now_ms}");
        }
    }
}
