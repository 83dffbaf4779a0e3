//! Removes the files that the host keeps only to save time: by their age, and sooner when the disk runs low.

use crate::instance::HostContext;
use atoll_bundle::Digest;
use std::collections::HashSet;
use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// The limits for the time between two searches for unused bundles.
const SWEEP_LEAST: Duration = Duration::from_millis(100);
const SWEEP_MOST: Duration = Duration::from_secs(600);
/// Under disk pressure: the age from which unused files go, and the time between two sweeps.
const PRESSURE_INTERVAL: Duration = Duration::from_secs(10);

/// Removes bundles and images that no instance here uses. Starts only after instances of an earlier run have been
/// matched with their placements or given up, since they need their files, and control may be away.
pub(super) async fn run(context: Arc<HostContext>) {
    let unused_kept = Duration::from_millis(context.config.bundles_unused_kept_ms);
    let period = (unused_kept / 4).clamp(SWEEP_LEAST, SWEEP_MOST);
    let orphans_gone = Duration::from_millis(context.config.orphan_grace_ms);
    allocate_ballast(&context).await;
    sleep(orphans_gone).await;
    loop {
        let is_tight = timeout(period, context.storage.disk.pressure.notified()).await.is_ok();
        let unused_kept = if is_tight { unused_kept.min(PRESSURE_INTERVAL) } else { unused_kept };
        let (in_use, images): (HashSet<Digest>, Vec<String>) = {
            let board = context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
            let images = board.values().filter_map(|shown| shown.saved.spec.image.as_ref());
            let images = images.map(|image| image.reference.clone()).collect();
            let bundles = board.values().filter_map(|shown| shown.saved.spec.bundle.as_ref());
            (bundles.filter_map(|bundle| bundle.digest.parse().ok()).collect(), images)
        };
        context.runtime.containers.in_use(&images);
        let bundles = Arc::clone(&context.storage.bundles);
        let swept = tokio::task::spawn_blocking(move || bundles.sweep(&in_use, unused_kept)).await;
        if let Ok(Err(cause)) = swept {
            warn!(%cause, "bundles could not be swept");
        }
        context.runtime.containers.sweep_images(unused_kept).await;
        let logs = context.reporting.retired_logs.clone();
        if let Ok(Err(cause)) =
            tokio::task::spawn_blocking(move || logs.sweep(std::time::SystemTime::now())).await
        {
            warn!(%cause, "the output of removed instances could not be swept");
        }
        let retention = context.storage.retention.clone();
        let _swept = tokio::task::spawn_blocking(move || retention.sweep()).await;
        allocate_ballast(&context).await;
        let context = Arc::clone(&context);
        if let Ok(Err(cause)) =
            tokio::task::spawn_blocking(move || sweep_build_caches(&context, is_tight)).await
        {
            warn!(%cause, "the caches of builds could not be swept");
        }
        if is_tight {
            sleep(period.min(PRESSURE_INTERVAL)).await;
        }
    }
}

async fn allocate_ballast(context: &HostContext) {
    if context.config.hard_disk_limits {
        let retention = context.storage.retention.clone();
        let _is_tried_again = tokio::task::spawn_blocking(move || retention.allocate_ballast()).await;
    }
}

/// Removes the caches that are old or too many, unless a build here uses them. Blocks.
fn sweep_build_caches(context: &HostContext, is_tight: bool) -> io::Result<()> {
    let caches = &context.storage.builds.caches;
    for name in caches.surplus(std::time::SystemTime::now(), is_tight)? {
        // No build can start meanwhile.
        let board = context.reporting.board.lock().unwrap_or_else(PoisonError::into_inner);
        if !board.values().filter_map(|shown| shown.saved.build.as_ref()).any(|order| order.cache == name) {
            caches.discard(&name)?;
        }
    }
    caches.remove_discarded()
}
