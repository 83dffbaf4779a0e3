//! Fetches the files of sites, and switches to a revision once all of them are there. Runs on the control runtime.

use super::history::History;
use super::interner::Interner;
use super::{ServedSite, SiteSlot, Sites};
use crate::protection::modules::Modules;
use atoll_bundle::{BYTES_MAX, Digest, List};
use atoll_bundle_replica::{Bundles, Fetch, FetchBackoff, FetchError};
use atoll_model::{Bundle, ClusterName};
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use atoll_process::files::{private_dir, write_atomic};
use atoll_site::{Assets, RULES_BYTES_MAX, Site, SiteError};
use atoll_wire::record;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tracing::{info, warn};

/// Free disk space that sites must leave.
const KEEP_FREE_BYTES: u64 = 256 << 20;
/// How long files that no site has are kept, so that a rollback needs no download, and how often they are looked for.
const UNUSED_KEPT: Duration = Duration::from_secs(3_600);
const SWEEP_EVERY: Duration = Duration::from_secs(600);
/// The wait before a sweep that makes room: records come in bursts.
const EVICTION_DELAY: Duration = Duration::from_secs(1);
/// The least time between two repairs of a site.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// Why a revision can't be served.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("its record names no valid bundle")]
    Record,
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Site(#[from] SiteError),
    #[error("the edge failed while it read the site")]
    Panicked(#[from] JoinError),
}

/// Keeps every site up to date. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SiteLoader {
    bundles: Arc<Bundles>,
    /// Has a file with the [`History`] of each site.
    histories: Arc<Path>,
    /// Asks for an early sweep.
    needs_room: Arc<Notify>,
    /// By bundle, and whether it is a single-page app.
    indexes: Arc<Interner<(Digest, bool), Site>>,
    /// By the earlier bundle and the served one.
    assets: Arc<Interner<(Digest, Digest), Assets>>,
    count: Gauge,
}

impl SiteLoader {
    pub(crate) fn open(data_dir: &Path, fetch: Fetch, metrics: &Metrics) -> io::Result<Self> {
        let (folder, histories) = (data_dir.join("sites"), data_dir.join("sites/served"));
        private_dir(&histories)?;
        Ok(Self {
            bundles: Arc::new(Bundles::open(&folder, "edge", KEEP_FREE_BYTES, fetch, metrics)?),
            histories: histories.into(),
            needs_room: Arc::default(),
            indexes: Arc::default(),
            assets: Arc::default(),
            count: metrics.gauge("atoll_edge_sites", "Static sites that the edge keeps on its disk"),
        })
    }

    /// The store, which has the modules of filters too.
    pub(crate) fn bundles(&self) -> Arc<Bundles> {
        Arc::clone(&self.bundles)
    }

    pub(crate) async fn run(self, sites: Arc<Sites>, modules: Arc<Modules>) {
        let mut tasks = JoinSet::new();
        let mut next_sweep = Instant::now() + SWEEP_EVERY;
        loop {
            tokio::select! {
                () = sites.added.notified() => {
                    let slots = &mut *sites.lock();
                    for cluster in std::mem::take(&mut slots.new).into_iter().collect::<HashSet<_>>() {
                        let (Some(slot), Ok(cluster)) = (slots.by_cluster.get(&cluster), cluster.parse()) else { continue };
                        tasks.spawn(self.clone().follow(cluster, Arc::clone(slot)));
                    }
                }
                Some(_ended) = tasks.join_next() => self.make_room(BYTES_MAX),
                () = self.needs_room.notified() => next_sweep = next_sweep.min(Instant::now() + EVICTION_DELAY),
                () = tokio::time::sleep_until(next_sweep) => {
                    self.sweep(&sites, modules.in_use()).await;
                    next_sweep = Instant::now() + SWEEP_EVERY;
                }
            }
            self.count.set(tasks.len() as i64);
        }
    }

    /// Has unused files evicted if the disk has no room for `bytes`.
    fn make_room(&self, bytes: u64) {
        if self.bundles.contents().check_room(bytes).is_err() {
            self.needs_room.notify_one();
        }
    }

    /// Follows the record of one site until it is none any more.
    async fn follow(self, cluster: ClusterName, slot: Arc<SiteSlot>) {
        let mut changes = slot.wanted.subscribe();
        loop {
            let Some(wanted) = changes.borrow_and_update().clone() else { break };
            tokio::select! {
                () = self.keep(&cluster, &slot, &wanted) => {}
                _changed = changes.changed() => {}
            }
        }
        // Another site of that name must not serve this one's files.
        let _was_none = std::fs::remove_file(self.history_file(&cluster.to_string())).is_err();
    }

    /// Serves what a record names, and repairs it when a file is damaged.
    async fn keep(&self, cluster: &ClusterName, slot: &SiteSlot, wanted: &record::Site) {
        let mut backoff = FetchBackoff::default();
        while let Err(error) = self.load(cluster, slot, wanted).await {
            if slot.status.send_replace(error.to_string()) != error.to_string() {
                warn!(%cluster, %error, "a site's files can't be served; trying again");
            }
            backoff.wait().await;
        }
        // A failure shows when the deploy is promoted.
        let _ahead = self.fetch(cluster, wanted.next.as_ref(), &watch::Sender::default()).await;
        slot.damaged.notified().await;
        tokio::time::sleep(REPAIR_PAUSE).await;
    }

    async fn load(
        &self,
        cluster: &ClusterName,
        slot: &SiteSlot,
        wanted: &record::Site,
    ) -> Result<(), LoadError> {
        let file = self.history_file(&cluster.to_string());
        let before = read_history(&file);
        if slot.served.load().is_none()
            && let Ok(digest) = before.current.parse()
            && let Some(list) = self.bundles.stored_list(digest).await
        {
            // After a restart, what was served before serves until the rest is there.
            let _may_be_damaged = self.serve(slot, list, &before, wanted.keep_assets_ms).await;
        }
        let list = self.fetch(cluster, wanted.bundle.as_ref(), &slot.status).await?;
        let history = before.after(&list.digest().to_string(), wanted.spa, wanted.keep_assets_ms, unix_ms());
        if history != before {
            info!(%cluster, bundle = history.current, "a site's files are complete");
            let text = serde_json::to_vec(&history).unwrap_or_default();
            if let Err(cause) = tokio::task::spawn_blocking(move || write_atomic(&file, &text, 0o600)).await?
            {
                warn!(%cluster, %cause, "a site's history was not kept: a restart drops its earlier assets");
            }
        }
        self.serve(slot, list, &history, wanted.keep_assets_ms).await
    }

    async fn fetch(
        &self,
        cluster: &ClusterName,
        bundle: Option<&record::Bundle>,
        status: &watch::Sender<String>,
    ) -> Result<List, LoadError> {
        let record::Bundle { digest, size } = bundle.cloned().ok_or(LoadError::Record)?;
        let parsed = digest.parse().map_err(|_| LoadError::Record)?;
        let result = self.bundles.ready(cluster, parsed, &Bundle { digest, size }, status).await;
        Ok(result.inspect_err(|_| self.make_room(size))?)
    }

    async fn serve(
        &self,
        slot: &SiteSlot,
        list: List,
        history: &History,
        keep_ms: u64,
    ) -> Result<(), LoadError> {
        let mut lists = Vec::new();
        for old in &history.earlier {
            let Ok(digest) = old.digest.parse() else { continue };
            lists.extend(
                self.bundles
                    .stored_list(digest)
                    .await
                    .map(|list| (old.replaced_ms.saturating_add(keep_ms), list)),
            );
        }
        let (Self { bundles, indexes, assets, .. }, is_spa) = (self.clone(), history.is_spa);
        let served = tokio::task::spawn_blocking(move || {
            let site = Site::new(&list, is_spa, |digest| bundles.read_or_remove(digest, RULES_BYTES_MAX))?;
            let site = indexes.intern((list.digest(), is_spa), site);
            let assets_of =
                |old: &List| assets.intern((old.digest(), list.digest()), Assets::new(old, &site));
            let earlier = lists.iter().map(|(until_ms, old)| (*until_ms, assets_of(old))).collect();
            Ok::<_, SiteError>(ServedSite { site, bundles, digest: list.digest(), is_spa, earlier })
        });
        slot.served.store(Some(Arc::new(served.await??)));
        slot.status.send_replace(String::new());
        Ok(())
    }

    fn history_file(&self, cluster: &str) -> PathBuf {
        self.histories.join(cluster.replace('/', "."))
    }

    /// Removes the files, and the histories, that no site has needed for a while. If the disk has no room for a bundle
    /// of the maximum size, unused files go at once.
    async fn sweep(&self, sites: &Sites, mut pinned: Vec<Digest>) {
        let start = Instant::now();
        // On a full disk, a history may lack the revision that is served.
        pinned.extend(
            sites.lock().by_cluster.values().filter_map(|slot| Some(slot.served.load_full()?.digest)),
        );
        let wanted = |(cluster, slot): (&Arc<str>, &Arc<SiteSlot>)| {
            Some((self.history_file(cluster), slot.wanted.borrow().clone()?))
        };
        let wanted: Vec<(PathBuf, record::Site)> =
            sites.lock().by_cluster.iter().filter_map(wanted).collect();
        let (bundles, histories) = (Arc::clone(&self.bundles), Arc::clone(&self.histories));
        let sweep = move || {
            let (mut in_use, mut files) = (HashSet::<Digest>::from_iter(pinned), HashSet::new());
            for (file, site) in wanted {
                let history = read_history(&file);
                let earlier = history.after(&history.current, false, site.keep_assets_ms, unix_ms()).earlier;
                let named = site.bundle.into_iter().chain(site.next).map(|bundle| bundle.digest);
                let all = named.chain([history.current]).chain(earlier.into_iter().map(|old| old.digest));
                in_use.extend(all.filter_map(|digest| digest.parse::<Digest>().ok()));
                files.insert(file);
            }
            for entry in
                std::fs::read_dir(histories)?.flatten().filter(|entry| !files.contains(&entry.path()))
            {
                if entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > UNUSED_KEPT) {
                    std::fs::remove_file(entry.path())?;
                } else {
                    // After a restart, its record may still be on the way.
                    in_use.extend(read_history(&entry.path()).current.parse::<Digest>());
                }
            }
            let has_room = bundles.contents().check_room(BYTES_MAX).is_ok();
            // Files that were used since the start may be those of a new site.
            bundles.sweep(&in_use, if has_room { UNUSED_KEPT } else { start.elapsed() + EVICTION_DELAY })
        };
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(sweep).await {
            warn!(%cause, "the files that no site has could not be removed");
        }
    }
}

fn read_history(file: &Path) -> History {
    std::fs::read(file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_bundle::{Entry, Store};

    /// Stores a bundle of one file that was last used a minute ago.
    fn store_bundle(folder: &Path, content: &[u8]) -> record::Bundle {
        let put = |name: &str, bytes: &[u8]| {
            let store = Store::open(&folder.join("bundles").join(name), 0).unwrap();
            let digest = store.put(bytes).unwrap();
            store
                .read(&digest)
                .unwrap()
                .set_modified(std::time::SystemTime::now() - Duration::from_secs(60))
                .unwrap();
            digest
        };
        let (sha256, size) = (put("contents", content), content.len() as u64);
        let list =
            List::new(vec![Entry::File { path: "index.html".into(), executable: false, size, sha256 }]);
        record::Bundle { digest: put("lists", list.unwrap().text().as_bytes()).to_string(), size }
    }

    #[tokio::test]
    async fn a_site_without_room_evicts_the_files_that_no_site_has() {
        let folder = tempfile::tempdir().unwrap();
        let [live, _unused, new] =
            [b"one", b"two", b"new"].map(|content| store_bundle(folder.path(), content));
        let fetch: Fetch = Arc::new(|_| Box::pin(std::future::pending()));
        let full = Bundles::open(folder.path(), "edge", u64::MAX / 2, Arc::clone(&fetch), &Metrics::new());
        let (bundles, sites) = (Arc::new(full.unwrap()), Arc::<Sites>::default());
        bundles.contents().remove(&Digest::of(b"new")).unwrap();
        for (cluster, bundle) in [("acme/docs/web", live), ("globex/blog/web", new)] {
            sites.want(&cluster.into(), Some(record::Site { bundle: Some(bundle), ..Default::default() }));
        }
        let loader = SiteLoader::open(folder.path(), fetch, &Metrics::new()).unwrap();
        let loader = SiteLoader { bundles: Arc::clone(&bundles), ..loader };
        let has = |content| bundles.contents().read(&Digest::of(content)).is_ok();
        let eviction = tokio::time::timeout(Duration::from_secs(30), async {
            while has(b"two") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        tokio::select! {
            () = loader.run(sites, Arc::default()) => {}
            result = eviction => result.unwrap(),
        }
        assert!(has(b"one"));
    }
}
