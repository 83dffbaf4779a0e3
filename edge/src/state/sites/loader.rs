//! Fetches the files of sites, and switches to a revision once all of them are there. Runs on the control runtime.

use super::history::History;
use super::{ServedSite, SiteSlot, Sites};
use crate::protection::modules::Modules;
use atoll_bundle::{Digest, List};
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
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tracing::{info, warn};

/// Free disk space that sites must leave.
const KEEP_FREE_BYTES: u64 = 256 << 20;
/// How long files that no site has are kept, so that a rollback needs no download, and how often they are looked for.
const UNUSED_KEPT: Duration = Duration::from_secs(3_600);
const SWEEP_EVERY: Duration = Duration::from_secs(600);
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
    count: Gauge,
}

impl SiteLoader {
    pub(crate) fn open(data_dir: &Path, fetch: Fetch, metrics: &Metrics) -> io::Result<Self> {
        let (folder, histories) = (data_dir.join("sites"), data_dir.join("sites/served"));
        private_dir(&histories)?;
        Ok(Self {
            bundles: Arc::new(Bundles::open(&folder, "edge", KEEP_FREE_BYTES, fetch, metrics)?),
            histories: histories.into(),
            count: metrics.gauge("atoll_edge_sites", "Static sites that the edge keeps on its disk"),
        })
    }

    /// The store, which has the modules of filters too.
    pub(crate) fn bundles(&self) -> Arc<Bundles> {
        Arc::clone(&self.bundles)
    }

    pub(crate) async fn run(self, sites: Arc<Sites>, modules: Arc<Modules>) {
        let mut tasks = JoinSet::new();
        let mut sweeps = tokio::time::interval_at(tokio::time::Instant::now() + SWEEP_EVERY, SWEEP_EVERY);
        loop {
            tokio::select! {
                () = sites.added.notified() => {
                    let slots = &mut *sites.lock();
                    for cluster in std::mem::take(&mut slots.new).into_iter().collect::<HashSet<_>>() {
                        let (Some(slot), Ok(cluster)) = (slots.by_cluster.get(&cluster), cluster.parse()) else { continue };
                        tasks.spawn(self.clone().follow(cluster, Arc::clone(slot)));
                    }
                }
                Some(_ended) = tasks.join_next() => {}
                _ = sweeps.tick() => self.sweep(&sites, modules.in_use()).await,
            }
            self.count.set(tasks.len() as i64);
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
        Ok(self.bundles.ready(cluster, parsed, &Bundle { digest, size }, status).await?)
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
        let (bundles, is_spa) = (Arc::clone(&self.bundles), history.is_spa);
        let served = tokio::task::spawn_blocking(move || {
            let site = Site::new(&list, is_spa, |digest| bundles.read_or_remove(digest, RULES_BYTES_MAX))?;
            let earlier =
                lists.iter().map(|(until_ms, list)| (*until_ms, Assets::new(list, &site))).collect();
            Ok::<_, SiteError>(ServedSite { site, bundles, digest: list.digest(), is_spa, earlier })
        });
        slot.served.store(Some(Arc::new(served.await??)));
        slot.status.send_replace(String::new());
        Ok(())
    }

    fn history_file(&self, cluster: &str) -> PathBuf {
        self.histories.join(cluster.replace('/', "."))
    }

    /// Removes the files, and the histories, that no site has needed for a while.
    async fn sweep(&self, sites: &Sites, modules: Vec<Digest>) {
        let wanted = |(cluster, slot): (&Arc<str>, &Arc<SiteSlot>)| {
            Some((self.history_file(cluster), slot.wanted.borrow().clone()?))
        };
        let wanted: Vec<(PathBuf, record::Site)> =
            sites.lock().by_cluster.iter().filter_map(wanted).collect();
        let (bundles, histories) = (Arc::clone(&self.bundles), Arc::clone(&self.histories));
        let sweep = move || {
            let (mut in_use, mut files) = (HashSet::<Digest>::from_iter(modules), HashSet::new());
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
                }
            }
            bundles.sweep(&in_use, UNUSED_KEPT)
        };
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(sweep).await {
            warn!(%cause, "the files that no site has could not be removed");
        }
    }
}

fn read_history(file: &Path) -> History {
    std::fs::read(file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}
