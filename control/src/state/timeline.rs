//! Keeps each app's events and retired instances in the store, within their bounds.
//!
//! The keys of both are `org/app/TIME.GROUP.…`, so that what must go is found without reading any object.

use super::store::objects::{Event, EventKind, Placement, RetiredInstance};
use super::store::{Change, Store, StoreError, StoredObject};
use atoll_model::OrgName;
use std::collections::BTreeMap;

const DAY_MS: u64 = 24 * 3_600_000;
const EVENTS: Retention = Retention { age_ms: 30 * DAY_MS, of_app: 500, of_platform: 100_000 };
/// Hosts keep output for as long.
const RETIRED_INSTANCES: Retention = Retention { age_ms: 3 * DAY_MS, of_app: 100, of_platform: 50_000 };
/// An occurrence so soon after the previous one is added to its event, for a day at most.
const REPEAT_MS: u64 = 600_000;
/// Objects that one change removes. It holds up all others.
const REMOVED_AT_ONCE: usize = 1_000;

#[derive(Debug, Clone, Copy)]
struct Retention {
    age_ms: u64,
    of_app: usize,
    of_platform: usize,
}

/// Stores an event, unless that was done before, also by another control node.
pub(crate) fn append(change: &mut Change<'_>, event: &Event) -> Result<(), StoreError> {
    use EventKind::{Certificate, Crash, Health, OomKill};
    let (tails, identity) = (change.tails::<Event>(&format!("{}/", event.timeline)), event.identity());
    if let Some(known) =
        tails.iter().rfind(|tail| tail.ends_with(&identity)).and_then(|tail| change.get::<Event>(tail))
    {
        if event.at_ms <= known.last_ms {
            return Ok(());
        }
        let is_repetition = event.at_ms - known.last_ms <= REPEAT_MS && event.at_ms - known.at_ms <= DAY_MS;
        if is_repetition && matches!(event.kind, Crash | OomKill | Health | Certificate) {
            return change.put(&Event { last_ms: event.at_ms, count: known.count + 1, ..known });
        }
    }
    surplus(&tails, EVENTS.of_app - 1).into_iter().for_each(|tail| change.remove::<Event>(tail));
    change.put(event)
}

/// Remembers on which host a removed instance's output is.
pub(crate) fn retire(change: &mut Change<'_>, placement: &Placement, now_ms: u64) -> Result<(), StoreError> {
    let tails =
        change.tails::<RetiredInstance>(&format!("{}/{}/", placement.cluster.org, placement.cluster.app));
    surplus(&tails, RETIRED_INSTANCES.of_app - 1)
        .into_iter()
        .for_each(|tail| change.remove::<RetiredInstance>(tail));
    change.put(&RetiredInstance { placement: placement.clone(), ended_ms: now_ms })
}

/// Makes the output of an app's retired instances unreadable. `prefix` is `org/app/`, or `org/` for all apps.
pub(crate) fn forget_instances(change: &mut Change<'_>, prefix: &str) {
    change.tails::<RetiredInstance>(prefix).iter().for_each(|tail| change.remove::<RetiredInstance>(tail));
}

pub(crate) fn forget_org(change: &mut Change<'_>, org: &OrgName) {
    change.tails::<Event>(&format!("{org}/")).iter().for_each(|tail| change.remove::<Event>(tail));
    forget_instances(change, &format!("{org}/"));
}

/// Removes what is too old, or too much for the platform. Returns the number of events that stay.
pub(crate) async fn sweep(store: &Store, now_ms: u64) -> Result<usize, StoreError> {
    RETIRED_INSTANCES.sweep::<RetiredInstance>(store, now_ms).await?;
    EVENTS.sweep::<Event>(store, now_ms).await
}

impl Retention {
    async fn sweep<T: StoredObject>(self, store: &Store, now_ms: u64) -> Result<usize, StoreError> {
        let tails = store.tails::<T>("");
        let count = tails.len();
        let removed =
            tokio::task::spawn_blocking(move || self.select(tails, now_ms)).await.unwrap_or_default();
        for part in removed.chunks(REMOVED_AT_ONCE).map(<[String]>::to_vec) {
            let remove = move |change: &mut Change<'_>| {
                part.iter().for_each(|tail| change.remove_raw::<T>(tail));
                Ok::<_, StoreError>(())
            };
            store.change(remove).await?;
        }
        Ok(count - removed.len())
    }

    /// The keys that must go. On a full platform, the apps with the most lose theirs first.
    fn select(self, tails: Vec<String>, now_ms: u64) -> Vec<String> {
        let oldest = format!("{:013}", now_ms.saturating_sub(self.age_ms));
        let (mut removed, kept): (Vec<_>, Vec<_>) =
            tails.into_iter().partition(|tail| split(tail).1 < oldest.as_str());
        let mut apps: Vec<&[String]> = kept.chunk_by(|a, b| split(a).0 == split(b).0).collect();
        apps.sort_by_key(|tails| tails.len());
        let mut room = self.of_platform;
        for (done, tails) in apps.iter().enumerate() {
            let share = tails.len().min(room / (apps.len() - done));
            removed.extend(surplus(tails, share).into_iter().cloned());
            room -= share;
        }
        removed
    }
}

/// `org/app`, and the rest.
fn split(tail: &str) -> (&str, &str) {
    tail.rsplit_once('/').unwrap_or_default()
}

/// The keys of one app that exceed `max`: the oldest of its largest groups. An autoscaler then pushes no crash out.
fn surplus(tails: &[String], max: usize) -> Vec<&String> {
    if tails.len() <= max {
        return Vec::new();
    }
    let mut groups = BTreeMap::<Option<&str>, Vec<&String>>::new();
    for tail in tails.iter().rev() {
        groups.entry(split(tail).1.split('.').nth(1)).or_default().push(tail);
    }
    (max..tails.len()).filter_map(|_| groups.values_mut().max_by_key(|group| group.len())?.pop()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::state::store::objects::EventLevel;

    fn event(app: &str, at_ms: u64, kind: EventKind) -> Event {
        Event::new(format!("o/{app}"), at_ms, kind, EventLevel::Info, "text")
    }

    #[tokio::test]
    async fn repetitions_count_once_and_noise_pushes_no_crash_out() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _feed) = Store::open(folder.path(), 1).unwrap();
        let crashes = [10, 20, 20, 10, 30, 31 + REPEAT_MS].map(|at_ms| event("a", at_ms, EventKind::Crash));
        let noise = (0..520).map(|n| event("a", DAY_MS + n, EventKind::Scale));
        store
            .change(|change| crashes.into_iter().chain(noise).try_for_each(|event| append(change, &event)))
            .await
            .unwrap();
        let stored = store.list::<Event>("o/a/");
        let first: Vec<_> = stored[..3].iter().map(|event| (event.at_ms, event.count)).collect();
        assert_eq!((stored.len(), &first[..]), (500, &[(10, 3), (31 + REPEAT_MS, 1), (DAY_MS + 22, 1)][..]));
        assert_eq!(sweep(&store, 31 * DAY_MS).await.unwrap(), 498);
    }

    #[test]
    fn on_a_full_platform_the_largest_timelines_shrink() {
        let tails = |app: &'static str, count| {
            (0..count).map(move |at_ms| event(app, at_ms, EventKind::Scale).tail())
        };
        let all = tails("a", 9).chain(tails("b", 2)).chain(tails("c", 5)).collect();
        let removed = Retention { age_ms: 100, of_app: 10, of_platform: 10 }.select(all, 50);
        assert_eq!(removed, tails("c", 1).chain(tails("a", 5)).collect::<Vec<_>>());
    }
}
