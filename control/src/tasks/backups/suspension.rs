//! Decides which scheduled backups a suspended organization gets.

use crate::state::store::Store;
use crate::state::store::objects::{Backups, Suspension, VolumeSet};
use atoll_model::BackupSpec;

/// The time that instances get to start after a suspension, before an overdue backup runs `before` in them.
const START_GRACE_MS: u64 = 10 * 60_000;

/// Whether the schedule of some volumes is paused. They get one backup at rest: further ones would be equal, and
/// push out the earlier ones.
pub(super) fn is_paused(store: &Store, set: &VolumeSet, spec: &BackupSpec, now_ms: u64) -> bool {
    store.get::<Suspension>(set.cluster.org.as_str()).is_some_and(|suspension| {
        let backups = store.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
        let is_requested = backups.as_ref().is_some_and(|backups| backups.asked_ms > backups.tried_ms);
        let is_current = backups.is_some_and(|last| last.failure.is_empty() && last.tried_ms > set.used_ms);
        !is_requested && pauses(&suspension, spec, is_current, now_ms)
    })
}

fn pauses(suspension: &Suspension, spec: &BackupSpec, is_current: bool, now_ms: u64) -> bool {
    let has_command = !spec.before.is_empty();
    match suspension.resumed_ms {
        Some(resumed_ms) => has_command && now_ms.abs_diff(resumed_ms) < START_GRACE_MS,
        // Without an instance, a host refuses a backup that has a dump in place of the files.
        None => is_current || (has_command && !spec.exclude.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atoll_model::OrgName;

    #[test]
    fn files_get_one_backup_at_rest_and_dumps_wait_for_their_instance() {
        let files = BackupSpec::default();
        let dump = BackupSpec { before: vec!["dump".into()], exclude: vec!["db".into()], ..files.clone() };
        for (resumed_ms, spec, is_current, expected) in [
            (None, &files, false, false),
            (None, &files, true, true),
            (None, &dump, false, true),
            (Some(1), &files, true, false),
            (Some(1), &dump, false, true),
            (Some(0), &dump, false, false),
        ] {
            let suspension = Suspension { org: OrgName::default_org(), version: 0, resumed_ms };
            assert_eq!(
                pauses(&suspension, spec, is_current, START_GRACE_MS),
                expected,
                "{resumed_ms:?} {spec:?}"
            );
        }
    }
}
