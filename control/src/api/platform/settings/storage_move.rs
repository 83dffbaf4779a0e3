//! Keeps a recovery from taking a former bucket for the platform's: its lease gets a note that names the next storage.

use crate::api::Api;
use crate::apps::recovery::generation;
use crate::config::BackupsConfig;
use crate::state::store::objects::StoredSettings;
use crate::tasks::backups::{MoveMoment, Repositories, StoreAge};
use std::time::Duration;
use tokio::time::timeout;

const BUCKET_TIMEOUT: Duration = Duration::from_secs(5);

/// Refuses a change of storage that would hide a newer state. Returns whether the present bucket needs a note.
pub(super) async fn check(api: &Api, next: &str, config: Option<&BackupsConfig>) -> Result<bool, String> {
    if let Some(config) = config.filter(|config| config.s3.is_some() && api.backups.is_some()) {
        Repositories::open(config, &api.settings.data_dir)?
            .check_not_replaced(generation(&api.store))
            .await?;
    }
    let Some((repositories, present)) = api.backups.as_ref().zip(api.config.bucket_location()) else {
        return Ok(false);
    };
    let mut ages = repositories.store_age.subscribe();
    if *ages.borrow() == StoreAge::Unknown {
        // A bucket that is gone, or that another platform uses, must not stop the change.
        let lease = timeout(BUCKET_TIMEOUT, repositories.check_lease(generation(&api.store))).await;
        if !matches!(lease, Ok(Ok(Some(_)))) {
            return Ok(true);
        }
        drop(timeout(BUCKET_TIMEOUT, ages.wait_for(|age| *age != StoreAge::Unknown)).await);
    }
    let age = *ages.borrow();
    let moved_to = repositories.storage_move().clone().map(|(location, _)| location);
    needs_note(age, &moved_to.unwrap_or(present), next)
}

/// A store that was rolled back may only follow the note to `newest`. Elsewhere, its backups would pass for the newest.
fn needs_note(age: StoreAge, newest: &str, next: &str) -> Result<bool, String> {
    match age {
        StoreAge::Current => Ok(true),
        StoreAge::Unknown => {
            Err(format!("control has not compared its state with {newest} yet: try again in 30 s"))
        }
        StoreAge::BeforeMove if next == newest => Ok(false),
        StoreAge::BeforeMove => Err(format!(
            "this platform was rolled back, and {newest} has its newer state: set that storage first. `atoll doctor` says \
             what to do if it is gone"
        )),
        StoreAge::BeforeBackup => Err(format!(
            "this platform was rolled back, and {newest} has its newer state. Choose first: `atoll setup --restore` on \
             a fresh server returns to that, and `atoll platform backup` goes on without it. If the present bucket is \
             gone, restart control and try again"
        )),
    }
}

/// Writes the note; `None` takes it back. Returns a warning if that fails.
pub(super) async fn announce(api: &Api, next: Option<String>) -> Option<String> {
    let StoredSettings { storage_changes, .. } = api.store.get(StoredSettings::TAIL).unwrap_or_default();
    let next = next.map(|location| (location, MoveMoment { storage_changes, at_ms: api.context().now_ms }));
    let announcement = api.backups.as_ref()?.announce_move(next, generation(&api.store));
    let result = timeout(BUCKET_TIMEOUT, announcement).await;
    let cause = result.unwrap_or_else(|_| Err("the bucket does not answer".to_owned())).err()?;
    tracing::warn!(cause, "the former bucket does not say that its backups are outdated");
    Some(format!(
        "the former bucket could not be marked as outdated ({cause}). Control keeps trying; until it succeeds, `atoll setup \
         --restore` and a server that is rolled back would accept that bucket, so name the new storage in your runbook"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_store_only_follows_the_note() {
        for (age, next, expected) in [
            (StoreAge::Current, "s3://other", Some(true)),
            (StoreAge::Unknown, "s3://other", None),
            (StoreAge::BeforeBackup, "s3://other", None),
            (StoreAge::BeforeMove, "s3://other", None),
            (StoreAge::BeforeMove, "s3://newest", Some(false)),
        ] {
            assert_eq!(needs_note(age, "s3://newest", next).ok(), expected, "{age:?} to {next}");
        }
    }
}
