//! Stores bundles: for each organization the files that it uploaded, and the lists that combine them into bundles. They
//! are below the data folder, in `uploads/<organization>/contents` and `…/lists`.
//!
//! Organizations share nothing. A file that another organization uploaded is neither reported nor reused, even if it is
//! identical. Files and lists that no revision uses are removed after a while, or when room is needed.

mod batch;
mod receive;
mod replication;
mod sweep;
#[cfg(test)]
mod tests;

pub(crate) use replication::BundleEvent;

use crate::config::BundlesConfig;
use atoll_bundle::{Digest, LIST_BYTES_MAX, List, Store, StoreError};
use atoll_model::{Bundle, NodeName, OrgName};
use atoll_process::Metrics;
use atoll_process::fair_share::{FairPermit, FairSemaphore};
use atoll_wire::node::BundleConfirmation;
use prometheus_client::metrics::counter::Counter;
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast};

/// Maximum concurrent uploads of all organizations: each takes a thread and 512 KiB.
const UPLOADS_MAX: usize = 64;
/// Maximum concurrent uploads and offers of one organization, so that a slow one leaves room for others.
const OF_ORG_MAX: usize = 8;
/// Maximum lists that are checked at a time: each can have 64 MiB and take seconds.
const CHECKS_MAX: usize = 4;
/// Maximum time that a request waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(10);

/// Maximum lists whose contents are kept in memory, with up to 16 MiB each.
const SUMMARIES_MAX: usize = 8;

/// News that may wait for a control node that copies bundles. One that is later begins anew.
const NEWS_MAX: usize = 1_024;

/// Prefix for the folders of removed organizations. No organization's name starts like this.
const ASIDE: &str = ".gone-";

/// Metrics `atoll_control_bundle_*`.
#[derive(Debug)]
struct BundleMetrics {
    uploads: Counter,
    uploaded_bytes: Counter,
    fetched_bytes: Counter,
    removed_bytes: Counter,
}

impl BundleMetrics {
    fn new(metrics: &Metrics) -> Self {
        let counter = |name, help| metrics.counter(name, help);
        Self {
            uploads: counter("atoll_control_bundle_uploads", "Contents of bundles taken"),
            uploaded_bytes: counter("atoll_control_bundle_uploaded_bytes", "Bytes of contents taken"),
            fetched_bytes: counter("atoll_control_bundle_fetched_bytes", "Bytes sent to hosts"),
            removed_bytes: counter("atoll_control_bundle_removed_bytes", "Bytes removed that nothing used"),
        }
    }
}

/// Why an upload was rejected, or a bundle is unavailable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    /// The file or the disk caused an error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The organization has reached its limit, in bytes.
    #[error("the organization's bundles would have more than {} MiB, its quota: delete an app, or ask the operator for more", .0 >> 20)]
    OrgFull(u64),
    /// A list and the stored file disagree about the size.
    #[error("the content {digest} has {has} bytes, and the list says {says}")]
    Size {
        digest: Digest,
        /// The stored size.
        has: u64,
        /// The size in the list.
        says: u64,
    },
    /// The body of an upload was incomplete.
    #[error("the content did not arrive whole")]
    Broken,
    /// Too many requests of the same kind are running.
    #[error("too many uploads at a time: try again")]
    Busy,
}

impl From<io::Error> for BundleError {
    fn from(error: io::Error) -> Self {
        Self::Store(error.into())
    }
}

/// The result of offering a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OfferResult {
    pub digest: Digest,
    /// Files to upload first. If there are none, the bundle can be deployed.
    pub missing: Vec<Digest>,
}

/// The bundles of all organizations. Clones share them. Functions that are not `async` block.
#[derive(Debug, Clone)]
pub(crate) struct Bundles(Arc<Inner>, Quota);

/// The bytes that uploads may take an organization to, if that is less than the configuration says.
type Quota = Option<u64>;

#[derive(Debug)]
struct Inner {
    root: PathBuf,
    config: BundlesConfig,
    metrics: BundleMetrics,
    orgs: Mutex<HashMap<OrgName, Arc<OrgStore>>>,
    /// Held during a sweep, which fails if another one removes the files that it lists.
    sweeping: Mutex<()>,
    uploads: FairSemaphore,
    checks: FairSemaphore,
    news: broadcast::Sender<BundleEvent>,
    confirmations: broadcast::Sender<(NodeName, BundleConfirmation)>,
    /// The latest first. A node fetches a large bundle in hundreds of requests.
    summaries: Mutex<VecDeque<(Digest, Arc<BundleSummary>)>>,
}

/// What a list says, without its paths.
#[derive(Debug)]
pub(crate) struct BundleSummary {
    pub size: u64,
    pub contents: HashSet<Digest>,
}

/// The bundles of one organization.
#[derive(Debug)]
struct OrgStore {
    contents: Store,
    lists: Store,
    /// The size of all files and lists, running uploads included. Two uploads of the same file count twice
    /// until the next sweep.
    used: Mutex<u64>,
    places: Arc<Semaphore>,
}

impl OrgStore {
    fn open(root: &Path, keep_free: u64) -> io::Result<Self> {
        let contents = Store::open(&root.join("contents"), keep_free)?;
        let lists = Store::open(&root.join("lists"), keep_free)?;
        let used = contents.contents()?.iter().chain(&lists.contents()?).map(|(_, bytes)| bytes).sum();
        let places = Arc::new(Semaphore::new(OF_ORG_MAX));
        Ok(Self { contents, lists, used: Mutex::new(used), places })
    }

    fn used(&self) -> u64 {
        *self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reserves `bytes`, unless the total would exceed `most`.
    fn grow(&self, bytes: u64, most: u64) -> Result<(), BundleError> {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let grown = used.saturating_add(bytes);
        if grown > most {
            return Err(BundleError::OrgFull(most));
        }
        *used = grown;
        Ok(())
    }

    fn shrink(&self, bytes: u64) {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        *used = used.saturating_sub(bytes);
    }

    fn list(&self, digest: &Digest) -> Option<List> {
        let bytes = self.lists.read_all(digest, LIST_BYTES_MAX as u64).ok()?;
        List::parse(std::str::from_utf8(&bytes).ok()?).ok()
    }
}

impl Bundles {
    /// Uses a folder below `data_dir`. Reads an organization's files only when they are needed.
    #[must_use]
    pub(crate) fn new(data_dir: &Path, config: BundlesConfig, metrics: &Metrics) -> Self {
        Self(
            Arc::new(Inner {
                root: data_dir.join("uploads"),
                config,
                metrics: BundleMetrics::new(metrics),
                orgs: Mutex::default(),
                sweeping: Mutex::default(),
                uploads: FairSemaphore::new("bundle-uploads", UPLOADS_MAX),
                checks: FairSemaphore::new("bundle-checks", CHECKS_MAX),
                news: broadcast::Sender::new(NEWS_MAX),
                confirmations: broadcast::Sender::new(NEWS_MAX),
                summaries: Mutex::default(),
            }),
            None,
        )
    }

    /// The same bundles, for the uploads of an organization with this quota.
    #[must_use]
    pub(crate) fn within(&self, quota: Quota) -> Self {
        Self(Arc::clone(&self.0), quota)
    }

    /// The bytes that an organization may store.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.1.unwrap_or(u64::MAX).min(self.0.config.org_bytes_max)
    }

    /// The bytes that an organization stores.
    pub(crate) fn used(&self, org: &OrgName) -> Result<u64, BundleError> {
        Ok(self.of(org)?.used())
    }

    /// How often to call [`Self::sweep`].
    #[must_use]
    pub(crate) fn sweep_every(&self) -> Duration {
        Duration::from_millis(self.0.config.sweep_every_ms.max(100))
    }

    fn of(&self, org: &OrgName) -> Result<Arc<OrgStore>, BundleError> {
        let mut orgs = self.0.orgs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = orgs.get(org) {
            return Ok(store.clone());
        }
        // An organization's name is a valid folder name: letters, digits and dashes.
        let opened = OrgStore::open(&self.0.root.join(org.as_str()), self.0.config.keep_free_bytes)?;
        let store = Arc::new(opened);
        orgs.insert(org.clone(), store.clone());
        Ok(store)
    }

    /// Registers a list and returns the files that the organization must still upload. If none are missing, the bundle
    /// exists from now on.
    pub(crate) fn offer(&self, org: &OrgName, list: &List) -> Result<OfferResult, BundleError> {
        let store = self.of(org)?;
        let (mut missing, mut bytes) = (Vec::new(), 0_u64);
        for (digest, says) in list.contents() {
            match store.contents.touch(&digest) {
                Some(has) if has == says => {}
                Some(has) => return Err(BundleError::Size { digest, has, says }),
                None => {
                    missing.push(digest);
                    bytes = bytes.saturating_add(says);
                }
            }
        }
        if missing.is_empty() {
            let text = list.text();
            let is_new = store.lists.touch(&list.digest()).is_none();
            // A list of many equal files is far larger than their one content.
            let list_bytes = if is_new { text.len() as u64 } else { 0 };
            if is_new {
                store.grow(list_bytes, self.bytes_max())?;
            }
            store.lists.put(text.as_bytes()).inspect_err(|_| store.shrink(list_bytes))?;
            self.summarize(list);
            if is_new {
                self.tell(BundleEvent::Added(org.clone(), list.digest()));
            }
        } else {
            // Check the limits before the client uploads half of the bundle in vain.
            let most = self.bytes_max();
            if store.used().saturating_add(bytes) > most {
                return Err(BundleError::OrgFull(most));
            }
            store.contents.check_room(bytes)?;
        }
        Ok(OfferResult { digest: list.digest(), missing })
    }

    /// Returns a bundle's list and marks it as used now. `None` if the organization did not upload it.
    #[must_use]
    pub(crate) fn list(&self, org: &OrgName, digest: &Digest) -> Option<List> {
        let store = self.of(org).ok()?;
        store.lists.touch(digest)?;
        store.list(digest)
    }

    /// The canonical text of a bundle's list.
    pub(crate) fn list_text(&self, org: &OrgName, digest: &Digest) -> io::Result<Vec<u8>> {
        self.of(org).map_err(io::Error::other)?.lists.read_all(digest, LIST_BYTES_MAX as u64)
    }

    /// As [`Self::list`], mostly without reading it.
    #[must_use]
    pub(crate) fn summary(&self, org: &OrgName, digest: &Digest) -> Option<Arc<BundleSummary>> {
        let store = self.of(org).ok()?;
        store.lists.touch(digest)?;
        let kept = self.0.summaries.lock().unwrap_or_else(PoisonError::into_inner);
        let known = kept.iter().find(|(of, _)| of == digest).map(|(_, summary)| Arc::clone(summary));
        drop(kept);
        known.or_else(|| Some(self.summarize(&store.list(digest)?)))
    }

    fn summarize(&self, list: &List) -> Arc<BundleSummary> {
        let contents = list.contents().into_iter().map(|(digest, _)| digest).collect();
        let summary = Arc::new(BundleSummary { size: list.size(), contents });
        let mut kept = self.0.summaries.lock().unwrap_or_else(PoisonError::into_inner);
        kept.retain(|(of, _)| *of != list.digest());
        kept.push_front((list.digest(), Arc::clone(&summary)));
        kept.truncate(SUMMARIES_MAX);
        summary
    }

    /// Why an app can't be deployed with this bundle; `None` if it can.
    #[must_use]
    pub(crate) fn fault(&self, org: &OrgName, bundle: &Bundle) -> Option<String> {
        let Ok(digest) = bundle.digest.parse() else {
            return Some("the bundle's digest is no SHA-256 in hexadecimal digits".to_owned());
        };
        match self.summary(org, &digest) {
            None => Some(format!("there is no bundle {digest}: upload it first, by POST /v1/bundles")),
            Some(list) if list.size != bundle.size => {
                Some(format!("the bundle has {} bytes, not {}", list.size, bundle.size))
            }
            Some(_) => None,
        }
    }

    /// Why edges can't serve this bundle as a static site; `None` if they can.
    #[must_use]
    pub(crate) fn site_fault(&self, org: &OrgName, bundle: &Bundle, is_spa: bool) -> Option<String> {
        let (store, list) = (self.of(org).ok()?, self.list(org, &bundle.digest.parse().ok()?)?);
        let site = atoll_site::Site::new(&list, is_spa, |digest| {
            store.contents.read_all(digest, atoll_site::RULES_BYTES_MAX)
        });
        site.err().map(|error| error.to_string())
    }

    /// Opens a file of the organization.
    pub(crate) fn content(&self, org: &OrgName, digest: &Digest) -> io::Result<std::fs::File> {
        let store = self.of(org).map_err(io::Error::other)?;
        store.contents.read(digest)
    }

    /// Counts bytes that were sent to hosts.
    pub(crate) fn count_fetched(&self, bytes: u64) {
        self.0.metrics.fetched_bytes.inc_by(bytes);
    }

    /// Waits for a place among the organization's requests.
    pub(crate) async fn place(&self, org: &OrgName) -> Result<OwnedSemaphorePermit, BundleError> {
        let (bundles, org) = (self.clone(), org.clone());
        let store = tokio::task::spawn_blocking(move || bundles.of(&org)).await;
        let store = store.map_err(|_panicked| BundleError::Busy)??;
        in_turn(Arc::clone(&store.places).acquire_owned()).await?.map_err(|_closed| BundleError::Busy)
    }

    /// Waits for a place to check a list.
    pub(crate) async fn check_place(&self, org: &OrgName) -> Result<FairPermit, BundleError> {
        in_turn(self.0.checks.acquire(org.as_str())).await
    }

    /// Detaches an organization's uploads from its name at once, so that a later organization of the same name finds
    /// none of them. [`Self::clear`] deletes them.
    pub(crate) fn set_aside(&self, org: &OrgName) -> io::Result<()> {
        let mut orgs = self.0.orgs.lock().unwrap_or_else(PoisonError::into_inner);
        orgs.remove(org);
        let aside = format!("{ASIDE}{:032x}", rand::random::<u128>());
        match std::fs::rename(self.0.root.join(org.as_str()), self.0.root.join(aside)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.tell(BundleEvent::Cleared(org.clone())),
        }
        Ok(())
    }

    /// Deletes the uploads that were set aside.
    pub(crate) fn clear(&self) -> io::Result<()> {
        for name in self.names()?.into_iter().filter(|name| name.starts_with(ASIDE)) {
            match std::fs::remove_dir_all(self.0.root.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Organizations that have uploaded something.
    fn orgs(&self) -> io::Result<Vec<OrgName>> {
        Ok(self.names()?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The entries of the folder that holds all organizations.
    fn names(&self) -> io::Result<Vec<String>> {
        let entries = match std::fs::read_dir(&self.0.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let names = entries.map(|entry| Ok(entry?.file_name().to_str().map(str::to_owned)));
        names.filter_map(io::Result::transpose).collect()
    }
}

async fn in_turn<T>(permit: impl Future<Output = T>) -> Result<T, BundleError> {
    tokio::time::timeout(TURN_WAIT, permit).await.map_err(|_elapsed| BundleError::Busy)
}
