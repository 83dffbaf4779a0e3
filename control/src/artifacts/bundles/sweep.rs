//! Removes the bundles that nothing uses: by age, and earlier when the disk or a quota is full.

use super::{BundleError, Bundles, OfferResult};
use crate::state::store::Store as ControlStore;
use crate::state::store::objects::{App, Checkpoint, Deploy, Job, Org, Revision};
use atoll_bundle::{Digest, List, StoreError};
use atoll_model::{HostSpec, OrgName};
use std::collections::HashSet;
use std::sync::PoisonError;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long unused files are kept when room is needed: they may belong to an upload whose deploy is still to come.
const UPLOAD_GRACE: Duration = Duration::from_secs(3_600);

impl Bundles {
    /// As [`Self::offer`], but evicts unused files if the bundle does not fit.
    pub(crate) fn offer_evicting(
        &self,
        store: &ControlStore,
        org: &OrgName,
        list: &List,
    ) -> Result<OfferResult, BundleError> {
        let owners = match self.offer(org, list) {
            Err(BundleError::Store(StoreError::Full)) => self.orgs()?,
            Err(BundleError::OrgFull(_)) => vec![org.clone()],
            result => return result,
        };
        for owner in &owners {
            // Deleting an app frees its room at once. Only an earlier upload of the same organization can suffer.
            let unused_since = self.unused_since(SystemTime::now(), true).max(last_removal(store, owner));
            self.sweep_org(owner, &referenced(store, owner), unused_since)?;
        }
        self.offer(org, list)
    }

    /// Removes files that no revision refers to and that nobody has requested recently. `now` is the wall clock.
    pub(crate) fn sweep(&self, store: &ControlStore, now: SystemTime) -> Result<(), BundleError> {
        self.sweep_others(now, |org| {
            let exists = *org == OrgName::default_org() || store.get::<Org>(org.as_str()).is_some();
            exists.then(|| referenced(store, org))
        })
    }

    /// Removes files that are in no bundle of `in_use`, and that nobody has requested recently. `None` means that the
    /// organization is gone, and everything with it.
    pub(crate) fn sweep_others(
        &self,
        now: SystemTime,
        in_use: impl Fn(&OrgName) -> Option<HashSet<Digest>>,
    ) -> Result<(), BundleError> {
        self.clear()?;
        for org in self.orgs()? {
            let Some(in_use) = in_use(&org) else {
                self.set_aside(&org)?;
                self.clear()?;
                continue;
            };
            // Less than twice the reserve is free.
            let needs_room = self.of(&org)?.contents.check_room(self.0.config.keep_free_bytes).is_err();
            self.sweep_org(&org, &in_use, self.unused_since(now, needs_room))?;
        }
        Ok(())
    }

    fn unused_since(&self, now: SystemTime, needs_room: bool) -> SystemTime {
        let retention = Duration::from_millis(self.0.config.unused_kept_ms);
        now.checked_sub(if needs_room { retention.min(UPLOAD_GRACE) } else { retention })
            .unwrap_or(UNIX_EPOCH)
    }

    fn sweep_org(
        &self,
        org: &OrgName,
        in_use: &HashSet<Digest>,
        unused_since: SystemTime,
    ) -> Result<(), BundleError> {
        let _guard = self.0.sweeping.lock().unwrap_or_else(PoisonError::into_inner);
        let of_org = self.of(org)?;
        let lists = of_org.lists.sweep(|digest| in_use.contains(digest), unused_since)?;
        let mut referred = HashSet::new();
        for (digest, _) in of_org.lists.contents()? {
            let Some(list) = of_org.list(&digest) else { continue };
            referred.extend(list.contents().into_iter().map(|(digest, _)| digest));
        }
        let contents = of_org.contents.sweep(|digest| referred.contains(digest), unused_since)?;
        of_org.shrink(contents.bytes + lists.bytes);
        if lists.contents + contents.contents > 0 {
            self.0.metrics.removed_bytes.inc_by(contents.bytes);
            tracing::info!(%org, bundles = lists.contents, contents = contents.contents, bytes = contents.bytes,
                "bundles that nothing uses were removed");
        }
        Ok(())
    }
}

/// When an organization last deleted an app.
fn last_removal(store: &ControlStore, org: &OrgName) -> SystemTime {
    let removals = store.list::<Deploy>(&format!("{org}/")).into_iter().filter(|deploy| deploy.delete);
    UNIX_EPOCH + Duration::from_millis(removals.map(|deploy| deploy.state_ms).max().unwrap_or(0))
}

/// The bundles of an organization's revisions, filters and open builds, with those that a rollback would need.
pub(super) fn referenced(store: &ControlStore, org: &OrgName) -> HashSet<Digest> {
    let prefix = format!("{org}/");
    let of_app = |app: App| app.undone_rules.into_iter().flat_map(|rules| rules.hosts).chain(app.hosts);
    let hosts: Vec<HostSpec> = (store.list::<App>(&prefix).into_iter().flat_map(of_app))
        .chain(store.list::<Checkpoint>(&prefix).into_iter().flat_map(|checkpoint| checkpoint.hosts))
        .chain(store.list::<Deploy>(&prefix).into_iter().filter_map(|deploy| deploy.hosts_before).flatten())
        .collect();
    let revisions = store.list::<Revision>(&prefix);
    let bundles = revisions.iter().filter_map(|revision| revision.spec.bundle.as_ref());
    let jobs = store.list::<Job>(&prefix);
    let builds = jobs.iter().filter(|job| job.end.is_none()).filter_map(|job| job.build.as_ref());
    bundles
        .chain(builds.map(|build| &build.source))
        .chain(hosts.iter().flat_map(HostSpec::modules))
        .filter_map(|bundle| bundle.digest.parse().ok())
        .collect()
}
