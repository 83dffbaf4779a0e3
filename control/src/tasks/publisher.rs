//! Publishes the store's desired records to gossip in order, and keeps gossip equal to the store.

use crate::apps::removal_guard::must_confirm;
use crate::metrics::ControlMetrics;
use crate::state::store::objects::SigningMarker;
use crate::state::store::{DesiredFeed, DesiredRecord, Feed, Store, StoreError};
use atoll_gossip::{DesiredChange, Entry, Gossip, Owner, PublishError, Scope};
use atoll_model::{Kind, Writer};
use atoll_process::Drain;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};

/// Wait after a comparison that failed.
const RETRY: Duration = Duration::from_secs(1);
/// Wait after the start before surplus records are removed: gossip's peers may still be sending what they keep.
const EXTRA_AFTER: Duration = Duration::from_secs(5);

/// The kinds of desired state.
pub(crate) fn desired_kinds() -> impl Iterator<Item = Kind> {
    Kind::KNOWN.into_iter().filter(|kind| kind.writer() == Some(Writer::Control))
}

/// Removals that wait for a confirmation. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeldRemovals(Arc<HeldState>);

#[derive(Debug, Default)]
struct HeldState {
    names: Mutex<Vec<String>>,
    confirmed: Notify,
}

impl HeldRemovals {
    /// The number of waiting removals.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// The waiting removals, each as kind, scope and key.
    #[must_use]
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Confirms the waiting removals.
    pub(crate) fn confirm(&self) {
        self.0.confirmed.notify_one();
    }

    fn set(&self, names: Vec<String>) {
        *self.0.names.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }
}

/// Asks for all desired state to be signed again, since this node's record certificate is under another root by now.
#[derive(Debug)]
pub(crate) struct SignAgain {
    /// That root's fingerprint.
    pub root: String,
    /// Dropped if it could not be done.
    pub done: oneshot::Sender<()>,
}

/// Publishes desired state until the drain starts or the store closes.
#[derive(Debug)]
pub(crate) struct Publisher {
    pub store: Store,
    /// Desired records that were committed.
    pub feed: DesiredFeed,
    pub gossip: Gossip,
    /// Removals that wait for a confirmation.
    pub held: HeldRemovals,
    pub metrics: ControlMetrics,
    pub sign_again: mpsc::Receiver<SignAgain>,
    /// The epoch of what is published. It follows the store's only when everything is published, since the first records
    /// of an epoch replace all others.
    pub epoch: u64,
}

impl Publisher {
    pub(crate) async fn run(mut self, drain: Drain) {
        self.catch_up().await;
        let mut blocked = self.would_replace_much();
        if !blocked {
            self.publish_all().await;
        }
        let extra = tokio::time::sleep(EXTRA_AFTER);
        tokio::pin!(extra);
        let mut looked = false;
        loop {
            tokio::select! {
                () = drain.draining() => break,
                () = &mut extra, if !looked && !blocked => {
                    looked = true;
                    self.remove_extra(false).await;
                }
                () = self.held.0.confirmed.notified() => {
                    if std::mem::take(&mut blocked) {
                        self.pass_confirmation_on().await;
                        self.publish_all().await;
                    }
                    self.remove_extra(true).await;
                }
                Some(wish) = self.sign_again.recv() => if !blocked {
                    self.begin_epoch(wish).await;
                },
                fed = self.feed.next() => match fed {
                    None => return,
                    // Everything is published after the confirmation.
                    Some(_) if blocked => {}
                    Some(Feed::CompareAll) => self.compare_all(looked).await,
                    Some(Feed::Batch(batch)) => {
                        if !self.publish(batch).await {
                            tokio::time::sleep(RETRY).await;
                            self.compare_all(looked).await;
                        }
                    }
                },
            }
        }
    }

    /// Tells nodes that the operator has confirmed what the next publication removes. They would hold it otherwise.
    async fn pass_confirmation_on(&self) {
        let (scopes, now_ms) = (self.gossip.scopes().to_vec(), atoll_process::clock::unix_ms());
        let stored = self.store.change(move |change| {
            crate::tasks::rollout::confirm(change, scopes, now_ms);
            Ok::<_, StoreError>(())
        });
        if let Err(error) = stored.await {
            tracing::error!(%error, "nodes keep the removed records until `atoll gossip confirm`");
        }
    }

    /// Publishes everything in a new epoch: nodes take no second signature for a record that they have.
    async fn begin_epoch(&mut self, SignAgain { root, done }: SignAgain) {
        // It would remove what waits for a confirmation.
        if self.held.count() == 0 {
            self.remove_extra(false).await;
        }
        if self.held.count() > 0 {
            return;
        }
        let (epoch, scopes) = (self.store.epoch() + 1, self.gossip.scopes().to_vec());
        let begun = self.store.change(move |change| {
            // Only a record brings a scope into the epoch, and a scope may have nothing but old deletions.
            for scope in &scopes {
                let kind = if *scope == Scope::Global { Kind::DRAIN } else { Kind::REGION_DRAIN };
                change.bury(kind, scope.as_str(), "epoch");
            }
            change.put(&SigningMarker { root, epoch })
        });
        match begun.await {
            Ok(_) => {
                self.publish_all().await;
                let _nobody_waits = done.send(());
            }
            Err(error) => tracing::warn!(%error, "desired state could not be signed again"),
        }
    }

    /// Skips revisions that gossip has seen already. A store that was restored from a backup must not reuse them.
    async fn catch_up(&self) {
        let epoch = self.store.epoch();
        let scopes = self.gossip.scopes();
        let seen = scopes.iter().map(|scope| self.gossip.desired_version(scope));
        let newest = seen.filter(|(of, _)| *of == epoch).map(|(_, revision)| revision).max().unwrap_or(0);
        if seen_later(self.gossip.scopes().iter().map(|scope| self.gossip.desired_version(scope).0), epoch) {
            tracing::error!(
                epoch,
                "nodes have desired state of a newer store than this one: what this one says is not heard"
            );
        }
        if newest > *self.store.revisions().borrow() {
            tracing::warn!(
                newest,
                "the store is older than what nodes have seen of it: it goes on after that"
            );
            let skipped = self.store.change(move |change| {
                change.skip_to(newest);
                Ok::<_, StoreError>(())
            });
            if let Err(error) = skipped.await {
                tracing::error!(%error, "it could not");
            }
        }
    }

    /// Whether this store's first record would remove many records of an earlier store. That needs a confirmation: the
    /// earlier store may have been lost instead of emptied.
    fn would_replace_much(&self) -> bool {
        let epoch = self.store.epoch();
        let old = |entry: &Arc<Entry>| entry.owner == Owner::Control && entry.epoch < epoch;
        let (mut entries, mut all, mut blocked) = (Vec::new(), 0, false);
        for kind in desired_kinds() {
            let mut of_kind: Vec<Arc<Entry>> = self.gossip.published(kind).into_iter().filter(old).collect();
            let total = of_kind.len();
            of_kind.retain(|entry| {
                self.store.desired_revision(kind, entry.scope.as_str(), &entry.key).is_none()
            });
            blocked |= must_confirm(of_kind.len(), total, false);
            all += total;
            entries.append(&mut of_kind);
        }
        blocked |= must_confirm(entries.len(), all, false);
        if blocked {
            tracing::error!(
                count = entries.len(),
                "nodes have desired state of a store before this one; nothing is published until `POST /v1/held/confirm`"
            );
            let name =
                |entry: &Arc<Entry>| format!("{:08x}/{}/{}", entry.kind.0, entry.scope.as_str(), entry.key);
            self.metrics.held.set(entries.len().try_into().unwrap_or(i64::MAX));
            self.held.set(entries.iter().map(name).collect());
        }
        blocked
    }

    /// Compares everything, after changes that the feed missed: publishes all records and removes surplus ones. The
    /// latter waits for the first regular search for surplus records (`looked`).
    async fn compare_all(&mut self, looked: bool) {
        self.publish_all().await;
        if looked {
            self.remove_extra(false).await;
        }
    }

    /// Publishes every record of the store. Gossip skips those that it has already.
    async fn publish_all(&mut self) {
        self.epoch = self.store.epoch();
        let mut all = self.store.desired();
        all.sort_by_key(|record| record.revision);
        tracing::info!(records = all.len(), epoch = self.epoch, "publishing desired state");
        self.publish(all).await;
    }

    /// Publishes records. Returns false if some could not be published.
    async fn publish(&self, records: Vec<DesiredRecord>) -> bool {
        let mut changes: Vec<DesiredChange> = records.into_iter().filter_map(to_change).collect();
        while !changes.is_empty() {
            let Err(error) = self.gossip.publish_desired(self.epoch, changes.clone()).await else {
                return true;
            };
            tracing::error!(%error, "desired state could not be published as it is");
            // A rejected record must not block the others. The others must stay in one call, because the first call of
            // an epoch replaces everything.
            let before = changes.len();
            match error {
                PublishError::Refused { key, .. } => changes.retain(|change| change.key != key),
                PublishError::TooLarge { revision, .. } => {
                    changes.retain(|change| change.revision != revision)
                }
                PublishError::NotControl(_) => return false,
            }
            if changes.len() == before {
                return false;
            }
        }
        true
    }

    /// Deletes records that gossip holds and the store does not, left over from an earlier run. Many of them need a
    /// confirmation, since the store may be at fault.
    async fn remove_extra(&self, confirmed: bool) {
        // Read gossip first: whatever is committed later is then included when the store is read.
        let of_control = |kind| {
            let entries = self.gossip.published(kind).into_iter();
            (kind, entries.filter(|entry| entry.owner == Owner::Control).collect::<Vec<Arc<Entry>>>())
        };
        let present: Vec<_> = desired_kinds().map(of_control).collect();
        let wanted: BTreeSet<(Kind, String, String)> =
            self.store.desired().into_iter().map(|record| (record.kind, record.scope, record.key)).collect();
        let mut remove = Vec::new();
        let mut held = Vec::new();
        for (kind, entries) in present {
            let id = |entry: &Arc<Entry>| (kind, entry.scope.as_str().to_owned(), entry.key.to_string());
            let extra: Vec<_> = entries.iter().map(id).filter(|id| !wanted.contains(id)).collect();
            if must_confirm(extra.len(), entries.len(), confirmed) {
                held.extend(
                    extra.into_iter().map(|(kind, scope, key)| format!("{:08x}/{scope}/{key}", kind.0)),
                );
            } else {
                remove.extend(extra);
            }
        }
        if !held.is_empty() {
            tracing::error!(
                count = held.len(),
                "much of the desired state that nodes have is not in the store: its removal waits for `POST /v1/held/confirm`"
            );
        }
        self.metrics.held.set(held.len().try_into().unwrap_or(i64::MAX));
        self.held.set(held);
        if remove.is_empty() {
            return;
        }
        tracing::warn!(count = remove.len(), "removing desired records that the store does not have");
        let buried = self.store.change(move |change| {
            remove.iter().for_each(|(kind, scope, key)| change.bury(*kind, scope, key));
            Ok::<_, StoreError>(())
        });
        if let Err(error) = buried.await {
            tracing::error!(%error, "they could not be removed");
        }
    }
}

fn seen_later(mut epochs: impl Iterator<Item = u64>, epoch: u64) -> bool {
    epochs.any(|seen| seen > epoch)
}

fn to_change(record: DesiredRecord) -> Option<DesiredChange> {
    let scope =
        Scope::parse(&record.scope).inspect_err(|error| tracing::error!(%error, "a stored scope")).ok()?;
    Some(DesiredChange {
        kind: record.kind,
        scope,
        key: record.key,
        revision: record.revision,
        body: record.body.map(Into::into),
    })
}
