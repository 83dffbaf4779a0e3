//! The leader's side of the copies that other control nodes keep.

use super::sweep::referenced;
use super::{BundleError, Bundles};
use crate::state::store::Store;
use atoll_bundle::Digest;
use atoll_model::{NodeName, OrgName};
use atoll_wire::node::{BundleConfirmation, OrgBundle};
use std::collections::HashSet;
use std::time::Duration;
use tokio::sync::broadcast;

/// How often a request for a confirmation is repeated, for followers that connect meanwhile.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// An event for the other control nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BundleEvent {
    /// There is a new bundle.
    Added(OrgName, Digest),
    /// A deploy waits for a copy of this bundle.
    Needed(OrgName, Digest),
    /// All bundles of an organization are gone.
    Cleared(OrgName),
}

impl Bundles {
    /// The events from now on.
    pub(crate) fn news(&self) -> broadcast::Receiver<BundleEvent> {
        self.0.news.subscribe()
    }

    pub(super) fn tell(&self, news: BundleEvent) {
        let _nobody_listens = self.0.news.send(news).is_err();
    }

    /// Names every bundle.
    pub(crate) fn all(&self) -> Result<Vec<(OrgName, Digest)>, BundleError> {
        let mut all = Vec::new();
        for org in self.orgs()? {
            let lists = self.of(&org)?.lists.contents()?;
            all.extend(lists.into_iter().map(|(digest, _)| (org.clone(), digest)));
        }
        Ok(all)
    }

    /// The bundles that an organization's apps use, and that are not here: this node was away when they came.
    pub(crate) fn missing(&self, store: &Store, org: &OrgName) -> Result<HashSet<Digest>, BundleError> {
        let mut digests = referenced(store, org);
        if !digests.is_empty() {
            for (digest, _) in self.of(org)?.lists.contents()? {
                digests.remove(&digest);
            }
        }
        Ok(digests)
    }

    pub(crate) fn confirm(&self, node: NodeName, confirmation: BundleConfirmation) {
        let _nobody_waits = self.0.confirmations.send((node, confirmation)).is_err();
    }

    /// Waits until a follower has the bundle on its disk. Returns false once all of `followers` have failed.
    pub(crate) async fn wait_for_copy(
        &self,
        org: &OrgName,
        digest: Digest,
        mut followers: Vec<NodeName>,
    ) -> bool {
        let bundle = Some(OrgBundle { org: org.to_string(), digest: digest.to_string() });
        let (mut confirmations, mut requests) =
            (self.0.confirmations.subscribe(), tokio::time::interval(REQUEST_INTERVAL));
        while !followers.is_empty() {
            tokio::select! {
                _ = requests.tick() => self.tell(BundleEvent::Needed(org.clone(), digest)),
                Ok((node, confirmation)) = confirmations.recv() => match confirmation.bundle == bundle {
                    true if confirmation.is_stored => return true,
                    true => followers.retain(|follower| *follower != node),
                    false => {}
                },
            }
        }
        false
    }
}
