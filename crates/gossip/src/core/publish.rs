//! Publishes own records: queues them, signs them in batches, and writes them into the store.

use super::{Core, LONG_STEP_RECORDS};
use crate::authority::{BODY_BYTES_MAX, KEY_BYTES_MAX, Rejection};
use crate::batch::BATCH_MAX;
use crate::records::proof::Branches;
use crate::records::seal::Item;
use crate::records::{LogId, VerifiedRecord};
use crate::scope::{Owner, Scope};
use atoll_model::{Kind, Role};
use atoll_wire::record::Record;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

/// Maximum keys that a node may publish.
const PUBLISHED_MAX: usize = 200_000;
/// Maximum records in one revision of desired state.
const REVISION_RECORDS_MAX: usize = 4096;
/// Maximum bytes of these records.
const REVISION_BYTES_MAX: usize = 4 << 20;

type OwnId = (Kind, Scope, Arc<str>);

/// Own records that wait for a signature; only the newest for each key.
#[derive(Debug)]
pub(crate) struct Outbox {
    waiting: HashMap<OwnId, UnsignedRecord>,
    order: VecDeque<OwnId>,
    /// What this process has published, in case it must be published again.
    published: BTreeMap<OwnId, Bytes>,
    last_version: u64,
}

#[derive(Debug)]
struct UnsignedRecord {
    body: Option<Bytes>,
    /// Write the record even if the store holds the same.
    again: bool,
}

impl Outbox {
    pub(super) fn new(next_version: u64) -> Self {
        Self {
            waiting: HashMap::new(),
            order: VecDeque::new(),
            published: BTreeMap::new(),
            last_version: next_version.saturating_sub(1),
        }
    }

    pub(super) fn rise_to(&mut self, version: u64) {
        self.last_version = self.last_version.max(version);
    }

    fn put(&mut self, id: OwnId, mut waiting: UnsignedRecord) {
        waiting.again |= self.waiting.get(&id).is_some_and(|before| before.again);
        if self.waiting.insert(id.clone(), waiting).is_none() {
            self.order.push_back(id);
        }
    }

    fn say_all_again(&mut self) {
        let published: Vec<(OwnId, Bytes)> =
            self.published.iter().map(|(id, body)| (id.clone(), body.clone())).collect();
        for (id, body) in published {
            self.put(id, UnsignedRecord { body: Some(body), again: true });
        }
    }

    fn pop(&mut self) -> Option<(OwnId, UnsignedRecord)> {
        let id = self.order.pop_front()?;
        let waiting = self.waiting.remove(&id)?;
        Some((id, waiting))
    }
}

/// A change of desired state, for [`crate::Gossip::publish_desired`].
#[derive(Debug, Clone)]
pub struct DesiredChange {
    /// The kind of the object; must be one that control writes.
    pub kind: Kind,
    /// The scope in which the record spreads.
    pub scope: Scope,
    /// The object's key within its kind.
    pub key: String,
    /// The store's revision. Changes with the same revision are never separated.
    pub revision: u64,
    /// The encoded message; `None` for a deletion.
    pub body: Option<Bytes>,
}

/// Why desired state could not be published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The node does not have the role control.
    #[error("only a node with the role control publishes desired state; {0} has not got it")]
    NotControl(atoll_model::NodeName),
    /// The changes of one revision exceed the limits for records that travel together.
    #[error(
        "revision {revision} changes {records} objects ({bytes} bytes) in one scope; at most {REVISION_RECORDS_MAX} \
         objects and {REVISION_BYTES_MAX} bytes fit one revision: split it"
    )]
    TooLarge {
        /// The revision of the store.
        revision: u64,
        /// The number of its changes in one scope.
        records: usize,
        /// The size of these changes.
        bytes: usize,
    },
    /// Control may not write this record, or it is too long.
    #[error("{key}: {refusal}")]
    Refused {
        /// The record's key.
        key: String,
        /// Why the record was rejected.
        refusal: Rejection,
    },
}

impl Core {
    pub(super) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest version in use. Versions are reserved on disk ahead of it.
    pub(crate) fn last_version(&self) -> u64 {
        self.outbox().last_version
    }

    /// Continues after `version`, since lower versions may have been used.
    pub(crate) fn skip_versions_to(&self, version: u64) {
        self.outbox().rise_to(version);
    }

    /// Publishes a record of this node. Only the last of several updates before the signature is signed.
    pub(crate) fn publish(&self, kind: Kind, scope: &Scope, key: &str, body: Bytes) {
        if key.len() > KEY_BYTES_MAX || body.len() > BODY_BYTES_MAX {
            self.drop_publication(kind, key, "it is too long");
            return;
        }
        let id: OwnId = (kind, scope.clone(), key.into());
        let mut outbox = self.outbox();
        if outbox.published.len() >= PUBLISHED_MAX && !outbox.published.contains_key(&id) {
            drop(outbox);
            self.drop_publication(kind, key, "this node publishes too many records");
            return;
        }
        if outbox.published.get(&id) == Some(&body) {
            return;
        }
        outbox.published.insert(id.clone(), body.clone());
        outbox.put(id, UnsignedRecord { body: Some(body), again: false });
        drop(outbox);
        self.unsigned.notify_one();
    }

    /// Withdraws a record of this node.
    pub(crate) fn withdraw(&self, kind: Kind, scope: &Scope, key: &str) {
        let id: OwnId = (kind, scope.clone(), key.into());
        let mut outbox = self.outbox();
        outbox.published.remove(&id);
        outbox.put(id, UnsignedRecord { body: None, again: false });
        drop(outbox);
        self.unsigned.notify_one();
    }

    fn drop_publication(&self, kind: Kind, key: &str, why: &str) {
        self.stats.publish_dropped.inc();
        if self.stats.may_log("publish") {
            tracing::error!(kind = kind.0, key, "a record of this node's own was not published: {why}");
        }
    }

    /// Signs one batch of waiting records. Returns true if more are waiting.
    pub(crate) fn flush(&self, now_ms: u64) -> bool {
        if self.silent.load(Ordering::Acquire) {
            return false;
        }
        // Held until the records are written: a later batch that overtook this one would outdate it.
        let mut outbox = self.outbox();
        let (records, more) = self.next_batch(&mut outbox, now_ms);
        if records.is_empty() {
            return more;
        }
        let own = Owner::Node(self.name.clone());
        let mut scopes: BTreeMap<Scope, Vec<Record>> = BTreeMap::new();
        for record in records {
            let Ok(scope) = Scope::parse(&record.scope) else { continue };
            scopes.entry(scope).or_default().push(record);
        }
        for (scope, records) in scopes {
            self.write(LogId { owner: own.clone(), scope }, self.signer.epoch, records, now_ms);
        }
        more
    }

    fn next_batch(&self, outbox: &mut Outbox, now_ms: u64) -> (Vec<Record>, bool) {
        let state = self.state();
        let mut records = Vec::new();
        while records.len() < BATCH_MAX {
            let Some(((kind, scope, key), waiting)) = outbox.pop() else { break };
            let id = LogId { owner: Owner::Node(self.name.clone()), scope: scope.clone() };
            let held = state.store.held(&id, kind, &key).map(|record| record.entry());
            let held = held.filter(|entry| !entry.deleted && entry.epoch == self.signer.epoch);
            let same = held.as_ref().map(|entry| &entry.body) == waiting.body.as_ref();
            if same && !waiting.again {
                continue;
            }
            let record = Record {
                owner: self.name.as_str().to_owned(),
                kind: kind.0,
                scope: scope.as_str().to_owned(),
                key: key.to_string(),
                epoch: self.signer.epoch,
                version: outbox.last_version.saturating_add(1),
                deleted: waiting.body.is_none(),
                body: waiting.body.unwrap_or_default(),
                written_ms: now_ms,
            };
            if let Err(refusal) = crate::authority::check(&self.signer, &record) {
                self.drop_publication(kind, &key, &refusal.to_string());
                continue;
            }
            outbox.last_version = record.version;
            records.push(record);
        }
        let more = !outbox.waiting.is_empty();
        (records, more)
    }

    /// Seals and signs records, and adds them to their log.
    fn write(&self, log: LogId, epoch: u64, records: Vec<Record>, now_ms: u64) {
        self.stats.published.inc_by(records.len() as u64);
        let applied = self.step(&log, None, records.len() > LONG_STEP_RECORDS, |store| {
            let by = self.own();
            let seal = store.seal_after(&log, epoch, records.iter().map(Item::unsigned));
            let pairs = by.key.prove(&records, Some(seal)).zip(&records);
            let mut branches = Branches::default();
            let signed = pairs
                .map(|((signed, batch), record)| branches.store(record, &signed, batch, &by.known.signer));
            store.write(&log, epoch, signed.collect(), now_ms)
        });
        for refusal in applied.refused {
            self.refuse(refusal, &self.name, None);
        }
    }

    /// Publishes changes from the store. Skips records that are held already, or newer.
    pub(crate) fn publish_desired(
        &self,
        epoch: u64,
        changes: Vec<DesiredChange>,
        now_ms: u64,
    ) -> Result<(), PublishError> {
        if !self.signer.roles.has(Role::Control) {
            return Err(PublishError::NotControl(self.name.clone()));
        }
        let mut scopes: BTreeMap<Scope, Vec<Record>> = BTreeMap::new();
        for change in changes {
            let record = self.desired_record(epoch, &change, now_ms)?;
            scopes.entry(change.scope).or_default().push(record);
        }
        for (scope, mut records) in scopes {
            let log = LogId { owner: Owner::Control, scope };
            self.leave_out_held(&log, &mut records);
            records.sort_by_key(|record| record.version);
            check_revisions(&records)?;
            if records.is_empty() {
                continue;
            }
            self.write(log, epoch, records, now_ms);
        }
        Ok(())
    }

    fn desired_record(
        &self,
        epoch: u64,
        change: &DesiredChange,
        now_ms: u64,
    ) -> Result<Record, PublishError> {
        let record = Record {
            owner: crate::scope::CONTROL_OWNER.to_owned(),
            kind: change.kind.0,
            scope: change.scope.as_str().to_owned(),
            key: change.key.clone(),
            epoch,
            version: change.revision,
            deleted: change.body.is_none(),
            body: change.body.clone().unwrap_or_default(),
            written_ms: now_ms,
        };
        crate::authority::check(&self.signer, &record)
            .map_err(|refusal| PublishError::Refused { key: change.key.clone(), refusal })?;
        Ok(record)
    }

    fn leave_out_held(&self, log: &LogId, records: &mut Vec<Record>) {
        let state = self.state();
        let mark = state.store.watermark(log);
        if mark.zip(records.first()).is_none_or(|(mark, first)| mark.epoch < first.epoch) {
            return;
        }
        let upto = mark.filter(|mark| mark.version > 0);
        records.retain(|record| {
            let held = state.store.held(log, Kind(record.kind), &record.key);
            let place = (record.epoch, record.version);
            if held.is_some_and(|held| (held.epoch(), held.version) >= place) {
                return false;
            }
            let gone = record.deleted && held.is_none();
            // Skips deletions that were collected, or whose record was never published here.
            !(gone && upto.is_some_and(|mark| (mark.epoch, mark.version) >= place))
        });
    }

    /// Handles records of this node that a peer knows and the node does not, because its disk was lost. The version
    /// counter continues after them, and all current records are published again.
    pub(super) fn hear_of_myself(&self, kept: &[VerifiedRecord]) {
        #[cfg(test)]
        if crate::planted::Planted::OwnPastIgnored.is_on() {
            return;
        }
        let epoch = self.signer.epoch;
        let ours = kept.iter().filter(|record| record.epoch() == epoch);
        let Some(newest) = ours.clone().map(|record| record.version).max() else { return };
        let mut outbox = self.outbox();
        let lost_its_counter = newest > outbox.last_version;
        outbox.rise_to(newest);
        for record in ours.filter(|_| lost_its_counter) {
            let entry = record.entry();
            let id: OwnId = (entry.kind, entry.scope.clone(), Arc::clone(&entry.key));
            if !entry.deleted && !outbox.published.contains_key(&id) {
                outbox.put(id, UnsignedRecord { body: None, again: false });
            }
        }
        // If two processes kept answering each other's records, that would never end.
        if self.silent.load(Ordering::Acquire) {
            return;
        }
        outbox.say_all_again();
        drop(outbox);
        tracing::warn!(
            version = newest,
            "peers knew newer records of this node than its disk did; saying all again"
        );
        self.unsigned.notify_one();
    }

    /// Signs those own records again, deletions included, that an earlier certificate has signed.
    pub(super) fn sign_again(&self) {
        let current = crate::signers::fingerprint(self.own().key.certificate());
        let mut outbox = self.outbox();
        let state = self.state();
        let logs = state.store.logs().filter(|(id, _)| id.owner.as_str() == self.name.as_str());
        for record in logs.flat_map(|(_, log)| log.records()) {
            let entry = record.entry();
            if *record.signed_by() == current || entry.epoch != self.signer.epoch {
                continue;
            }
            let id: OwnId = (entry.kind, entry.scope.clone(), Arc::clone(&entry.key));
            let held = || (!entry.deleted).then(|| entry.body.clone());
            let body = outbox.waiting.get(&id).map_or_else(held, |waiting| waiting.body.clone());
            outbox.put(id, UnsignedRecord { body, again: true });
        }
        self.unsigned.notify_one();
    }

    /// Withholds own records while another process has this node's name. Publishes all of them again afterwards.
    pub(crate) fn silence(&self, silent: bool) {
        if self.silent.swap(silent, Ordering::AcqRel) && !silent {
            self.outbox().say_all_again();
            self.unsigned.notify_one();
        }
    }
}

fn check_revisions(records: &[Record]) -> Result<(), PublishError> {
    for revision in records.chunk_by(|a, b| a.version == b.version) {
        let bytes = revision.iter().map(|record| record.body.len() + record.key.len() + 64).sum();
        if revision.len() > REVISION_RECORDS_MAX || bytes > REVISION_BYTES_MAX {
            let revision_number = revision.first().map_or(0, |record| record.version);
            return Err(PublishError::TooLarge { revision: revision_number, records: revision.len(), bytes });
        }
    }
    Ok(())
}
