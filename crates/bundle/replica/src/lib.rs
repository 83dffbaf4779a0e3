//! A node's copies of bundles: fetched from control once, and stored by content. A host unpacks them for each start of a
//! program.
//!
//! They are below the data folder, in `bundles/contents` and `bundles/lists`, where no instance runs. A stored bundle
//! can be used without control. What no instance uses is removed after a while.
//!
//! [`BundleDownload`] and [`BundleUpload`] carry every bundle between the leader and another node, of any role.

mod download;
mod fetch;
mod node_plane;
mod upload;

pub use download::{BundleDownload, Fetch, FetchError, FetchPosition};
pub use fetch::FetchBackoff;
pub use node_plane::{ANSWER_WAIT, fetch_from, no_answer, not_sent};
pub use upload::BundleUpload;

use atoll_bundle::{Digest, LIST_BYTES_MAX, List, Store, StoreError, UnpackError, unpack};
use atoll_model::{Bundle, ClusterName};
use atoll_process::Metrics;
use atoll_process::fair_share::FairSemaphore;
use prometheus_client::metrics::counter::Counter;
use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tracing::info;

/// Maximum concurrent fetches of bundles.
const FETCHES_MAX: usize = 4;
/// Maximum attempts to fetch and unpack a bundle with a damaged file. After that, the start of the instance fails.
const TRIES: u32 = 3;
const UNPACKING_SAID_EVERY: Duration = Duration::from_secs(5);

/// Metrics `atoll_ROLE_bundle_*`.
#[derive(Debug)]
struct BundleMetrics {
    fetches: Counter,
    fetch_failures: Counter,
    contents: Counter,
    bytes: Counter,
    unpacked: Counter,
}

impl BundleMetrics {
    fn new(metrics: &Metrics, role: &str) -> Self {
        let counter = |name, help| metrics.counter(&format!("atoll_{role}_bundle_{name}"), help);
        Self {
            fetches: counter("fetches", "Bundles of which something was fetched"),
            fetch_failures: counter("fetch_failures", "Tries to fetch from control that failed"),
            contents: counter("contents", "Contents of bundles fetched"),
            bytes: counter("bytes", "Bytes of contents fetched"),
            unpacked: counter("unpacked", "Bundles unpacked for a program"),
        }
    }
}

/// Reports an instance's progress while its files are missing, as text for people; empty if there is nothing to report.
pub type ProgressReporter = watch::Sender<String>;

/// Says what an instance waits for, with the first cause: control takes a new status for progress.
pub fn say_it_waits(say: &ProgressReporter, what: &str, why: &dyn std::fmt::Display) {
    say.send_if_modified(|said| {
        let is_new = !said.starts_with(what);
        if is_new {
            *said = format!("{what}: {why}");
        }
        is_new
    });
}

/// The bundles of a node.
pub struct Bundles {
    /// What the node is called in messages and metrics.
    role: &'static str,
    contents: Arc<Store>,
    lists: Arc<Store>,
    fetch: Fetch,
    metrics: BundleMetrics,
    places: FairSemaphore,
    /// One lock per bundle, so that it is fetched only once, however many instances wait for it.
    turns: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl std::fmt::Debug for Bundles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bundles").field("contents", &self.contents).finish_non_exhaustive()
    }
}

impl Bundles {
    /// Opens the bundles below `data_dir` and removes unfinished downloads. Leaves `keep_free` bytes of the disk free.
    pub fn open(
        data_dir: &Path,
        role: &'static str,
        keep_free: u64,
        fetch: Fetch,
        metrics: &Metrics,
    ) -> io::Result<Self> {
        let root = data_dir.join("bundles");
        Ok(Self {
            role,
            // Files are not synced. Damage by a power failure is noticed at their next use, and they are fetched again.
            contents: Arc::new(Store::open(&root.join("contents"), keep_free)?.unsynced()),
            lists: Arc::new(Store::open(&root.join("lists"), keep_free)?.unsynced()),
            fetch,
            metrics: BundleMetrics::new(metrics, role),
            places: FairSemaphore::new("bundle-fetches", FETCHES_MAX),
            turns: Mutex::default(),
        })
    }

    /// Unpacks a service's bundle into the folder `name` in `above`, and fetches what is missing. Retries while control
    /// is unreachable; any other error is returned, worded for the developer. `before` runs on a blocking thread, right
    /// before the folder is created. If the future is dropped while it unpacks, a partial folder remains; otherwise
    /// nothing does.
    pub async fn prepare(
        self: &Arc<Self>,
        cluster: &ClusterName,
        bundle: &Bundle,
        say: &ProgressReporter,
        above: &Path,
        name: &'static str,
        before: impl Fn() + Clone + Send + 'static,
    ) -> Result<(), String> {
        let digest =
            bundle.digest.parse().map_err(|_| format!("the bundle `{}` has no valid name", bundle.digest))?;
        let mut tries = 0;
        loop {
            tries += 1;
            let list = self.ready(cluster, digest, bundle, say).await.map_err(|error| error.to_string())?;
            say.send_replace(String::new());
            let (contents, above, before) = (Arc::clone(&self.contents), above.to_owned(), before.clone());
            let unpacking = move || {
                before();
                unpack(&list, &contents, &above, name)
            };
            let unpacked = saying(say, tokio::task::spawn_blocking(unpacking)).await;
            match unpacked.map_err(|_panicked| "the host failed while it unpacked the files".to_owned())? {
                Ok(()) => {
                    self.metrics.unpacked.inc();
                    return Ok(());
                }
                Err(UnpackError::Content(path)) if tries < TRIES => {
                    tracing::warn!(%cluster, bundle = %digest, path, "a kept content is damaged or gone: fetched again");
                }
                Err(UnpackError::Full(bytes)) => {
                    return Err(no_room(self.role, bytes, self.contents.keep_free()));
                }
                Err(error) => return Err(format!("the files could not be unpacked: {error}")),
            }
        }
    }

    /// The contents of the stored bundles.
    #[must_use]
    pub fn contents(&self) -> &Store {
        &self.contents
    }

    /// Reads a content, and removes it if it is damaged, so that it is fetched again. Blocks.
    pub fn read_or_remove(&self, digest: &Digest, bytes_max: u64) -> io::Result<Vec<u8>> {
        self.contents.read_all(digest, bytes_max).inspect_err(|cause| {
            if cause.kind() == io::ErrorKind::InvalidData {
                let _gone_already = self.contents.remove(digest).is_err();
            }
        })
    }

    /// The list of a bundle, whose contents may be missing. Asks nobody.
    pub async fn stored_list(&self, digest: Digest) -> Option<List> {
        self.kept(digest).await.map(|(list, _missing)| list)
    }

    /// Ensures that the whole bundle is in the store. Retries while control is unreachable.
    ///
    /// # Errors
    /// Control refuses, or the disk has no room.
    pub async fn ready(
        &self,
        cluster: &ClusterName,
        digest: Digest,
        bundle: &Bundle,
        say: &ProgressReporter,
    ) -> Result<List, FetchError> {
        let turn = self.turn(digest);
        let _turn = turn.lock().await;
        let (list, missing) = match self.kept(digest).await {
            Some(kept) => kept,
            None => {
                let _place = self.places.acquire(cluster.org.as_str()).await;
                let ask = fetch::BundleRequest { cluster, digest, bundle };
                self.fetch_list(ask, say).await?;
                self.kept(digest)
                    .await
                    .ok_or_else(|| FetchError::Refused("its list could not be kept".to_owned()))?
            }
        };
        if missing.is_empty() {
            return Ok(list);
        }
        let _place = self.places.acquire(cluster.org.as_str()).await;
        let bytes = missing.iter().map(|(_, bytes)| bytes).sum();
        if let Err(StoreError::Full) = self.contents.check_room(bytes) {
            return Err(FetchError::Refused(no_room(self.role, bytes, self.contents.keep_free())));
        }
        let count = missing.len() as u64;
        self.fetch_contents(fetch::BundleRequest { cluster, digest, bundle }, missing, say).await?;
        info!(%cluster, bundle = %digest, contents = count, bytes, "bundle fetched");
        self.metrics.fetches.inc();
        self.metrics.contents.inc_by(count);
        self.metrics.bytes.inc_by(bytes);
        Ok(list)
    }

    /// Returns the stored list and the files that are missing; `None` without a list.
    async fn kept(&self, digest: Digest) -> Option<(List, Vec<(Digest, u64)>)> {
        let (lists, contents) = (Arc::clone(&self.lists), Arc::clone(&self.contents));
        let look = move || {
            lists.touch(&digest)?;
            let text = lists.read_all(&digest, LIST_BYTES_MAX as u64).ok();
            let list = text.and_then(|text| List::parse(std::str::from_utf8(&text).ok()?).ok());
            if list.is_none() {
                // A damaged list is removed and fetched again.
                let _gone_already = lists.remove(&digest).is_err();
            }
            let list = list?;
            let missing =
                list.contents().into_iter().filter(|(digest, size)| contents.touch(digest) != Some(*size));
            Some((missing.collect(), list))
        };
        let (missing, list) = tokio::task::spawn_blocking(look).await.ok()??;
        Some((list, missing))
    }

    fn turn(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| turn.strong_count() > 0);
        if let Some(turn) = turns.get(&digest).and_then(Weak::upgrade) {
            return turn;
        }
        let turn = Arc::default();
        turns.insert(digest, Arc::downgrade(&turn));
        turn
    }

    /// Removes what no bundle in `in_use` needs and what has not been used for `unused_kept`. Blocks.
    pub fn sweep(&self, in_use: &HashSet<Digest>, unused_kept: Duration) -> io::Result<()> {
        let unused_since = SystemTime::now().checked_sub(unused_kept).unwrap_or(SystemTime::UNIX_EPOCH);
        let lists = self.lists.sweep(|digest| in_use.contains(digest), unused_since)?;
        let mut needed = HashSet::new();
        for (digest, _) in self.lists.contents()? {
            // A damaged list is fetched again, together with its files.
            let text = self.lists.read_all(&digest, LIST_BYTES_MAX as u64).ok();
            let list = text.and_then(|text| List::parse(std::str::from_utf8(&text).ok()?).ok());
            let Some(list) = list else { continue };
            needed.extend(list.contents().into_iter().map(|(digest, _)| digest));
        }
        let contents = self.contents.sweep(|digest| needed.contains(digest), unused_since)?;
        if lists.contents + contents.contents > 0 {
            info!(
                bundles = lists.contents,
                contents = contents.contents,
                bytes = contents.bytes,
                "bundles that no instance uses were removed"
            );
        }
        Ok(())
    }
}

/// Reports that a large bundle is still being unpacked: control takes a new status for progress.
async fn saying<T>(say: &ProgressReporter, unpacking: impl Future<Output = T>) -> T {
    let (mut unpacking, began) = (std::pin::pin!(unpacking), tokio::time::Instant::now());
    loop {
        match tokio::time::timeout(UNPACKING_SAID_EVERY, &mut unpacking).await {
            Ok(done) => return done,
            Err(_) => say.send_replace(format!("unpacking its files ({} s)", began.elapsed().as_secs())),
        };
    }
}

fn no_room(role: &str, bytes: u64, keep_free: u64) -> String {
    let [needed, kept] = [bytes, keep_free].map(|bytes| bytes.div_ceil(1 << 20));
    format!(
        "this {role}'s disk has no room for the service's files ({needed} MiB) beside the {kept} MiB that it keeps free"
    )
}
