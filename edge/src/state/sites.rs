//! The static sites that the edge serves. It has all their files on its disk, so it needs control only for a deploy.

mod history;
mod interner;
mod loader;

pub(crate) use loader::SiteLoader;

use arc_swap::ArcSwapOption;
use atoll_bundle::Digest;
use atoll_bundle_replica::Bundles;
use atoll_site::{Assets, Resolution, Site, SiteRequest};
use atoll_wire::record;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

/// A revision whose files are on the disk, with what is left of earlier ones.
#[derive(Debug)]
pub(crate) struct ServedSite {
    pub(crate) site: Arc<Site>,
    pub(crate) bundles: Arc<Bundles>,
    digest: Digest,
    is_spa: bool,
    /// Newest first, each with the time until which it is served.
    earlier: Vec<(u64, Arc<Assets>)>,
}

impl ServedSite {
    pub(crate) fn resolve(&self, request: SiteRequest<'_>, now_ms: u64) -> Resolution<'_> {
        let kept = self.earlier.iter().filter(|(until_ms, _)| now_ms < *until_ms);
        self.site.resolve(request, kept.map(|(_, assets)| &**assets))
    }
}

/// The site of one service. It outlives changes of the service's record, and serves a revision until all files of the
/// next one are there.
#[derive(Debug, Default)]
pub(crate) struct SiteSlot {
    /// `None` once the service is no site any more.
    wanted: watch::Sender<Option<record::Site>>,
    pub(crate) served: ArcSwapOption<ServedSite>,
    /// What the loader does, or why it has failed. Changes with [`Self::served`] too.
    status: watch::Sender<String>,
    /// Asks the loader to look for missing files.
    damaged: Notify,
}

impl SiteSlot {
    /// Whether the revision that control wants is served.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_wanted = |served: &ServedSite, wanted: &record::Site| {
            wanted.spa == served.is_spa
                && wanted.bundle.as_ref().is_some_and(|bundle| bundle.digest == served.digest.to_string())
        };
        match (&*self.served.load(), &*self.wanted.borrow(), self.status.borrow().as_str()) {
            (Some(served), Some(wanted), _) if is_wanted(served, wanted) => Ok(()),
            (.., "") => Err("it is fetching its files".to_owned()),
            (.., status) => Err(status.to_owned()),
        }
    }

    /// Waits for the first revision.
    pub(crate) async fn loaded(&self) -> Option<Arc<ServedSite>> {
        self.status.subscribe().wait_for(|_| self.served.load().is_some()).await.ok()?;
        self.served.load_full()
    }

    /// Has a file that can't be read fetched again.
    pub(crate) fn report_damage(&self) {
        self.damaged.notify_one();
    }
}

/// The sites of all services.
#[derive(Debug, Default)]
pub(crate) struct Sites {
    slots: Mutex<Slots>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Slots {
    by_cluster: BTreeMap<Arc<str>, Arc<SiteSlot>>,
    /// The clusters that the loader has not seen yet.
    new: Vec<Arc<str>>,
}

impl Sites {
    /// Notes what a cluster's record says. Returns its slot if it is a site.
    pub(crate) fn want(&self, cluster: &Arc<str>, wanted: Option<record::Site>) -> Option<Arc<SiteSlot>> {
        let Slots { by_cluster, new } = &mut *self.lock();
        if wanted.is_none() {
            by_cluster.remove(cluster)?.wanted.send_replace(None);
            return None;
        }
        let slot = by_cluster.entry(Arc::clone(cluster)).or_insert_with(|| {
            new.push(Arc::clone(cluster));
            self.added.notify_one();
            Arc::default()
        });
        slot.wanted.send_if_modified(|before| std::mem::replace(before, wanted.clone()) != wanted);
        Some(Arc::clone(slot))
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
