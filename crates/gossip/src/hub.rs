//! Distributes changes to subscribers. For each key, only the newest undelivered change is kept. So a slow subscriber
//! delays nobody and costs at most one copy of the entries.

use crate::gate::STAGED;
use crate::quarantine::Applier;
use crate::records::VerifiedRecord;
use crate::scope::{Entry, Owner, Scope};
use atoll_model::{Kind, RegionName};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tokio::sync::Notify;

const KNOWN_AT_A_TIME: usize = 4096;

type EntryId = (Kind, Scope, Arc<str>, Owner);

#[derive(Debug)]
struct Mailbox {
    kinds: Vec<Kind>,
    waiting: Mutex<PendingChanges>,
    wake: Notify,
    /// Signals that a subscriber on trial has applied all that it was given.
    done: Arc<Notify>,
}

#[derive(Debug, Default)]
struct PendingChanges {
    /// The entries at the time of the subscription, delivered first. A list is enough: each key appears only once, and
    /// there may be many.
    first: Vec<VerifiedRecord>,
    entries: BTreeMap<EntryId, Arc<Entry>>,
    /// The only regional scope whose entries are delivered; `None`: all that the node is in.
    region: Option<Scope>,
    closed: bool,
    on_trial: bool,
    /// Whether staged records wait for the subscriber, and whether it is applying some.
    untried: bool,
    trying: bool,
}

impl Mailbox {
    fn waiting(&self) -> MutexGuard<'_, PendingChanges> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put<'a>(&self, entries: impl Iterator<Item = &'a Arc<Entry>>) {
        let mut waiting = self.waiting();
        let before = waiting.entries.len();
        for entry in entries.filter(|entry| self.kinds.contains(&entry.kind)) {
            if waiting.region.as_ref().is_some_and(|region| !is_visible_in(region, &entry.scope)) {
                continue;
            }
            let id = (entry.kind, entry.scope.clone(), Arc::clone(&entry.key), entry.owner.clone());
            waiting.entries.insert(id, Arc::clone(entry));
            waiting.untried |= STAGED.contains(&entry.kind);
        }
        if waiting.entries.len() > before {
            self.wake.notify_one();
        }
    }
}

fn is_visible_in(region: &Scope, scope: &Scope) -> bool {
    *scope == Scope::Global || scope == region
}

/// A stream of changes to some kinds.
#[derive(Debug)]
pub struct Subscription {
    mailbox: Arc<Mailbox>,
    pub(crate) applier: Applier,
}

impl Subscription {
    /// Returns what [`Self::next`] would, without waiting.
    pub fn take(&mut self) -> Vec<Arc<Entry>> {
        let mut waiting = self.mailbox.waiting();
        if !waiting.first.is_empty() {
            drop(waiting);
            return self.take_known(usize::MAX);
        }
        let trying = std::mem::take(&mut waiting.untried);
        if std::mem::replace(&mut waiting.trying, trying) && waiting.on_trial {
            self.mailbox.done.notify_one();
        }
        std::mem::take(&mut waiting.entries).into_values().collect()
    }

    /// Returns the next part of what the first call of [`Self::next`] would return, in the order of the kinds. All of it
    /// at once takes as much memory again as the records do.
    pub fn next_known(&mut self) -> Option<Vec<Arc<Entry>>> {
        Some(self.take_known(KNOWN_AT_A_TIME)).filter(|entries| !entries.is_empty())
    }

    fn take_known(&mut self, most: usize) -> Vec<Arc<Entry>> {
        let records: Vec<VerifiedRecord> = {
            let first = &mut self.mailbox.waiting().first;
            if first.len() <= most { std::mem::take(first) } else { first.drain(..most).collect() }
        };
        records.iter().map(|record| record.entry()).collect()
    }

    /// What to apply the entries through, so that a bad one does not keep the node down.
    #[must_use]
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// Leaves out the entries of other regions. A node with the role control is in the scopes of all regions, so its
    /// other roles must say which one is theirs.
    #[must_use]
    pub fn in_region(self, region: &RegionName) -> Self {
        let region = Scope::Region(region.clone());
        let mut waiting = self.mailbox.waiting();
        waiting.first.retain(|record| is_visible_in(&region, &record.log().scope));
        waiting.entries.retain(|(_, scope, ..), _| is_visible_in(&region, scope));
        waiting.region = Some(region);
        drop(waiting);
        self
    }

    /// Makes this one of the subscribers that try staged records for other sites. Records count as tried when it asks
    /// for the next ones; its [`Self::applier`] knows which have failed.
    #[must_use]
    pub fn on_trial(self) -> Self {
        self.mailbox.waiting().on_trial = true;
        self
    }

    /// Returns the changes since the last call, with the latest state of each key; the first call returns all entries.
    /// Waits while there are none. Deletions are entries with `deleted` set. Returns `None` after gossip was closed.
    /// Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Arc<Entry>>> {
        loop {
            let closed = self.mailbox.waiting().closed;
            let entries = self.take();
            if !entries.is_empty() || closed {
                return Some(entries).filter(|entries| !entries.is_empty());
            }
            // A notification between the check and this line is not lost: it is stored for the only reader.
            self.mailbox.wake.notified().await;
        }
    }
}

/// Passes changes on to subscribers.
#[derive(Debug, Default)]
pub(crate) struct Hub {
    mailboxes: Vec<Weak<Mailbox>>,
    pub(crate) done: Arc<Notify>,
    closed: bool,
}

impl Hub {
    /// Adds a subscriber, which first receives `present`.
    pub(crate) fn subscribe<'a>(
        &mut self,
        kinds: &[Kind],
        present: impl Iterator<Item = &'a VerifiedRecord>,
    ) -> Subscription {
        let mailbox = Arc::new(Mailbox {
            kinds: kinds.to_vec(),
            waiting: Mutex::default(),
            wake: Notify::new(),
            done: Arc::clone(&self.done),
        });
        {
            let mut waiting = mailbox.waiting();
            waiting.closed = self.closed;
            waiting.trying = true;
            waiting.first = present.cloned().collect();
        }
        self.mailboxes.retain(|weak| weak.strong_count() > 0);
        self.mailboxes.push(Arc::downgrade(&mailbox));
        Subscription { mailbox, applier: Applier::default() }
    }

    pub(crate) fn send(&self, changes: &[Arc<Entry>]) {
        if changes.is_empty() {
            return;
        }
        for mailbox in self.mailboxes.iter().filter_map(Weak::upgrade) {
            mailbox.put(changes.iter());
        }
    }

    /// Whether there are subscribers on trial, and they have applied all staged records.
    pub(crate) fn has_tried_all(&self) -> bool {
        let is_done = |mailbox: Arc<Mailbox>| {
            let waiting = mailbox.waiting();
            waiting.on_trial.then_some(!waiting.untried && !waiting.trying)
        };
        self.mailboxes.iter().filter_map(Weak::upgrade).filter_map(is_done).min().unwrap_or(false)
    }

    pub(crate) fn close(&mut self) {
        self.closed = true;
        for mailbox in self.mailboxes.iter().filter_map(Weak::upgrade) {
            mailbox.waiting().closed = true;
            mailbox.wake.notify_one();
        }
    }
}
