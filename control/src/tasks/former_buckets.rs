//! Marks a former bucket as outdated, if it could not be reached when the platform left it.

use super::backups::{Lease, MoveMoment, Repositories};
use crate::apps::recovery::generation;
use crate::settings::Settings;
use crate::state::store::Store;
use crate::state::store::objects::StoredSettings;
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use std::sync::Arc;
use tokio::time::timeout;

/// After this time, the bucket's credentials are forgotten.
const RETRY_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// Control renews the lease until it restarts with the next storage. A later renewal means that the bucket is in use.
const RESTART_MS_MAX: u64 = 60_000;

/// Runs until the drain starts. `present` is the platform's bucket.
pub(crate) async fn run(store: Store, settings: Arc<Settings>, present: Option<String>, drain: Drain) {
    loop {
        for bucket in store.get::<StoredSettings>(StoredSettings::TAIL).unwrap_or_default().unmarked_buckets {
            let mark = async {
                let former = settings.with_storage(&bucket.sealed_sections)?;
                let config =
                    former.config.backups.as_ref().filter(|_| former.config.bucket_location() != present);
                let repositories = Repositories::open(config.ok_or("it is in use")?, &settings.data_dir)?;
                let is_settled = |lease: Lease| {
                    lease.renewed_ms > bucket.at_ms + RESTART_MS_MAX
                        || lease
                            .moved_after
                            .is_some_and(|moment| moment.storage_changes >= bucket.storage_changes)
                };
                if repositories.lease().await?.is_none_or(is_settled) {
                    return Ok(());
                }
                let moment = MoveMoment { storage_changes: bucket.storage_changes, at_ms: bucket.at_ms };
                repositories.announce_move(Some((bucket.moved_to.clone(), moment)), generation(&store)).await
            };
            let result = tokio::select! {
                result = timeout(Lease::RENEW_INTERVAL, mark) => result,
                () = drain.draining() => return,
            };
            if result == Ok(Ok(())) || unix_ms() > bucket.at_ms + RETRY_MS_MAX {
                let forget = store.change(move |change| {
                    let mut stored: StoredSettings = change.get(StoredSettings::TAIL).unwrap_or_default();
                    stored.unmarked_buckets.retain(|other| *other != bucket);
                    change.put(&stored)
                });
                let _is_repeated = forget.await;
            }
        }
        if timeout(Lease::RENEW_INTERVAL, drain.draining()).await.is_ok() {
            return;
        }
    }
}
