//! The state that all parts of a node's gossip share: the store with its subscribers, own records that wait for a
//! signature, and changes that are not on disk yet. No I/O here.

mod certificates;
pub(crate) mod exchanges;
mod publish;

use crate::authority::Rejection;
use crate::batch::{BatchSigner, Verifier};
use crate::exchange;
use crate::gate::{Gate, GateId, STAGED};
use crate::hash::Hash;
use crate::hub::{Hub, Subscription};
use crate::members::Members;
use crate::records::proof::Branches;
use crate::records::sealing::SealField;
use crate::records::{ApplyResult, DENIALS, Limits, LogId, Store, VerifiedRecord, Watermark};
use crate::scope::{Entry, Owner, Scope};
use crate::signers::{self, CertificateCheck, KnownSigner, RecordSigner, Signers};
use crate::stats::Stats;
use atoll_model::{Kind, NodeName};
use atoll_wire::record::{Denial, Record, RecordCertificate, SignedRecord};
use certificates::LocalSigner;
use publish::Outbox;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

pub use publish::{DesiredChange, PublishError};

/// A step with more records than this takes too long to keep the store locked.
const LONG_STEP_RECORDS: usize = 1024;
/// Maximum threads that verify the records on disk.
const VERIFIERS_MAX: usize = 8;
/// Approximate size of the records in one message.
pub(crate) const DELTA_BYTES: usize = 1 << 20;

/// The key of a record on disk.
pub(crate) type DiskId = (LogId, Kind, Arc<str>);

/// The first epoch that a denial permits. A denial that can't be read permits none.
fn denied_before(denial: &Entry) -> u64 {
    let before = denial.decode::<Denial>().map_or(0, |denial| denial.before_epoch);
    if before == 0 { u64::MAX } else { before }
}

/// Changes since the last write to disk. Bounded by the number of keys.
#[derive(Debug, Default)]
pub(crate) struct UnsavedChanges {
    /// Changed records; `None` for those that were removed.
    pub(crate) records: HashMap<DiskId, Option<VerifiedRecord>>,
    pub(crate) logs: HashSet<LogId>,
    /// What readers see in place of withheld changes; `None` for changes that have passed.
    pub(crate) withheld: HashMap<GateId, Option<Option<VerifiedRecord>>>,
    pub(crate) certificates: HashMap<Hash, Option<Arc<RecordCertificate>>>,
}

impl UnsavedChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
            && self.logs.is_empty()
            && self.certificates.is_empty()
            && self.withheld.is_empty()
    }

    fn note(&mut self, applied: &ApplyResult) {
        for record in &applied.kept {
            self.records.insert(disk_id(record), Some(record.clone()));
        }
        self.forget(&applied.dropped);
    }

    fn forget(&mut self, records: &[VerifiedRecord]) {
        self.records.extend(records.iter().map(|record| (disk_id(record), None)));
    }
}

pub(crate) fn disk_id(record: &VerifiedRecord) -> DiskId {
    (record.log(), record.kind, String::from_utf8_lossy(record.key()).into())
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) store: Store,
    pub(crate) signers: Signers,
    pub(crate) gate: Gate,
    hub: Hub,
    pub(crate) dirty: UnsavedChanges,
    news: BTreeMap<LogId, UnpushedLog>,
}

impl State {
    /// The live records of a kind, as readers see them.
    pub(crate) fn shown(&self, kind: Kind) -> impl Iterator<Item = &VerifiedRecord> {
        self.gate.shown(&self.store, kind)
    }
}

/// A log has gained records that were not pushed yet.
#[derive(Debug)]
struct UnpushedLog {
    since: Watermark,
    /// The peer that has sent the newest ones; `None` if this node wrote them.
    from: Option<NodeName>,
}

/// The state that all parts of a node's gossip share.
pub(crate) struct Core {
    pub(crate) name: NodeName,
    /// They only ever grow.
    scopes: Mutex<Arc<[Scope]>>,
    /// This node, as its record certificate at the start describes it.
    signer: Arc<RecordSigner>,
    own: Mutex<Arc<LocalSigner>>,
    // Locked for lookups and merges, never across an await. Signatures are verified outside of the lock.
    state: Mutex<State>,
    /// Held while a log of desired state changes, and taken before `state`.
    desired_turn: Mutex<()>,
    outbox: Mutex<Outbox>,
    /// Whether another process has this node's name, so that own records wait.
    silent: AtomicBool,
    /// Whether this node reports how far it has tried changes.
    pub(crate) tries_changes: AtomicBool,
    pub(crate) verifier: Arc<Verifier>,
    check: Box<dyn CertificateCheck>,
    pub(crate) stats: Arc<Stats>,
    /// Signals that records wait for a signature.
    pub(crate) unsigned: Notify,
    /// Signals that there are news to push.
    pub(crate) spread: Notify,
    /// Signals that the gate may let something pass, or that there is something to report to other gates.
    pub(crate) review: Arc<Notify>,
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core")
            .field("name", &self.name)
            .field("scopes", &self.scopes())
            .finish_non_exhaustive()
    }
}

impl Core {
    /// Fails if the node's own record certificate would not pass the check that peers make.
    pub(crate) fn new(
        name: NodeName,
        scopes: Vec<Scope>,
        signer: BatchSigner,
        check: Box<dyn CertificateCheck>,
        stats: Arc<Stats>,
        limits: Limits,
        next_version: u64,
    ) -> Result<Self, Rejection> {
        let own = signers::admit(&*check, signer.certificate().clone())?;
        if own.signer.node != name || crate::authority::is_reserved(name.as_str()) {
            return Err(Rejection::Owner);
        }
        let mut signers = Signers::default();
        signers.insert(own.clone())?;
        let mut dirty = UnsavedChanges::default();
        dirty.certificates.insert(signers::fingerprint(&own.certificate), Some(Arc::clone(&own.certificate)));
        let state = State {
            store: Store::new(limits),
            signers,
            gate: Gate::new(Arc::clone(&own.signer)),
            hub: Hub::default(),
            dirty,
            news: BTreeMap::new(),
        };
        Ok(Self {
            name,
            scopes: Mutex::new(scopes.into()),
            signer: Arc::clone(&own.signer),
            own: Mutex::new(Arc::new(LocalSigner { key: signer, known: own })),
            review: Arc::clone(&state.hub.done),
            state: Mutex::new(state),
            desired_turn: Mutex::default(),
            outbox: Mutex::new(Outbox::new(next_version)),
            silent: AtomicBool::new(false),
            tries_changes: AtomicBool::new(true),
            verifier: Arc::default(),
            check,
            stats,
            unsigned: Notify::new(),
            spread: Notify::new(),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn entries(&self, kind: Kind) -> Vec<Arc<Entry>> {
        let records: Vec<VerifiedRecord> = self.state().shown(kind).cloned().collect();
        let mut entries: Vec<_> = records.iter().map(|record| record.entry()).collect();
        entries.sort_by(|a, b| (&a.scope, &a.key, &a.owner).cmp(&(&b.scope, &b.key, &b.owner)));
        entries
    }

    pub(crate) fn find(&self, kind: Kind, scope: &Scope, key: &str) -> Option<Arc<Entry>> {
        let state = self.state();
        let withheld = state.gate.withheld.get(&(kind, scope.clone(), key.into()));
        let shown = withheld.map_or_else(|| state.store.find(kind, scope, key), |held| held.shown.as_ref());
        shown.map(|record| record.entry())
    }

    /// Lets pass what has waited for its trial. If this node's roles have applied all staged records, returns up to
    /// where, and whether other sites wait for that.
    pub(crate) fn review(&self, now: Duration, members: &Members) -> Option<((u64, u64), bool)> {
        let State { gate, hub, .. } = &mut *self.state();
        let passed = gate.review(now, members);
        hub.send(&passed);
        self.stats.changes.inc_by(passed.len() as u64);
        self.stats.withheld.set(gate.withheld.len() as i64);
        hub.has_tried_all().then(|| (gate.passed_upto(), gate.trials.is_first()))
    }

    pub(crate) fn desired_version(&self, scope: &Scope) -> (u64, u64) {
        let log = LogId::desired(scope);
        self.state().store.watermark(&log).map_or((0, 0), |mark| (mark.epoch, mark.version))
    }

    pub(crate) fn has_news(&self) -> bool {
        !self.state().news.is_empty()
    }

    /// Whether the newest record of a node in the scope was written by version 1 of the protocol.
    pub(crate) fn writes_version_1(&self, node: &NodeName, scope: &Scope) -> bool {
        let log = LogId { owner: Owner::Node(node.clone()), scope: scope.clone() };
        self.state().store.log(&log).is_some_and(|log| log.sealing() == SealField::Unsealed)
    }

    pub(crate) fn subscribe(&self, kinds: &[Kind]) -> Subscription {
        let mut state = self.state();
        let State { store, hub, gate, .. } = &mut *state;
        hub.subscribe(kinds, kinds.iter().flat_map(|kind| gate.shown(store, *kind)))
    }

    pub(crate) fn close(&self) {
        self.state().hub.close();
    }

    fn keep_signer(&self, known: KnownSigner) -> Result<(), Rejection> {
        let mut state = self.state();
        let certificate = Arc::clone(&known.certificate);
        let fingerprint = state.signers.insert(known)?;
        state.dirty.certificates.insert(fingerprint, Some(certificate));
        Ok(())
    }

    /// Changes one log. All of desired state at once takes seconds, in which the node must go on answering probes and
    /// passing health on. So a long step is made in a copy of the store.
    fn step(
        &self,
        log: &LogId,
        from: Option<&NodeName>,
        is_long: bool,
        step: impl FnOnce(&mut Store) -> ApplyResult,
    ) -> ApplyResult {
        let is_desired = log.owner == Owner::Control;
        let _turn = is_desired.then(|| self.desired_turn.lock().unwrap_or_else(PoisonError::into_inner));
        let mut copy = (is_desired && is_long).then(|| self.state().store.clone());
        let (mut state, applied);
        if let Some(copy) = &mut copy {
            applied = step(copy);
            state = self.state();
            state.store.adopt(log, copy);
        } else {
            state = self.state();
            applied = step(&mut state.store);
        }
        self.settle(&mut state, log, &applied, from);
        applied
    }

    /// Runs after every change of the store, while it is still locked, so that subscribers see changes in order. `from`
    /// is the peer that has sent it.
    fn settle(&self, state: &mut State, log: &LogId, applied: &ApplyResult, from: Option<&NodeName>) {
        if let Some(since) = applied.moved_from {
            state.news.entry(log.clone()).or_insert(UnpushedLog { since, from: None }).from = from.cloned();
            self.spread.notify_one();
            if let Some(newest) = applied.kept.last().filter(|_| log.owner == Owner::Control) {
                tracing::debug!(scope = %log.scope, version = newest.version, "desired state has changed");
            }
        }
        self.note(state, log, applied);
        let is_denial = |entry: &&Arc<Entry>| DENIALS.contains(&entry.kind) && !entry.deleted;
        for denial in applied.changes.iter().map(|change| &change.entry).filter(is_denial) {
            // This node keeps its own records when it is denied. Other nodes drop them.
            let owner = Owner::parse(&denial.key).ok().filter(|owner| owner.as_str() != self.name.as_str());
            let Some(owner) = owner else { continue };
            for (log, forgotten) in state.store.forget(&owner, denied_before(denial)) {
                tracing::info!(%owner, scope = %log.scope, "dropped the records of a removed node");
                self.note(state, &log, &forgotten);
            }
        }
    }

    fn note(&self, state: &mut State, log: &LogId, applied: &ApplyResult) {
        state.dirty.note(applied);
        if applied.moved_from.is_some() || !applied.kept.is_empty() {
            state.dirty.logs.insert(log.clone());
        }
        let shown = state.gate.admit(&state.store, log, applied);
        let is_staging = |kind| STAGED.contains(kind) || [Kind::TRIAL, Kind::ROLLOUT].contains(kind);
        if applied.changes.iter().any(|change| is_staging(&change.entry.kind)) {
            self.review.notify_one();
        }
        state.hub.send(&shown);
        self.stats.changes.inc_by(shown.len() as u64);
        self.stats.records.set(state.store.len() as i64);
    }

    fn refuse(&self, refusal: Rejection, from: &NodeName, record: Option<&Record>) {
        if self.stats.refuse(refusal) {
            let what = record.map(|record| format!("{}/{} of {}", record.kind, record.key, record.owner));
            tracing::warn!(
                peer = %from,
                record = what.as_deref().unwrap_or("unread"),
                reason = refusal.label(),
                "refused a record: {refusal} (further ones are only counted for a while)"
            );
        }
    }

    pub(crate) fn scopes(&self) -> Arc<[Scope]> {
        Arc::clone(&self.scopes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The simulator runs one scope at a time.
    pub(crate) fn keep_only(&mut self, scope: Scope) {
        self.scopes = Mutex::new([scope].into());
    }

    /// Adds a scope, in which the protocol takes part from its next turn.
    pub(crate) fn join(&self, scope: Scope) {
        let mut scopes = self.scopes.lock().unwrap_or_else(PoisonError::into_inner);
        if !scopes.contains(&scope) {
            *scopes = scopes.iter().cloned().chain([scope]).collect();
            self.spread.notify_one();
        }
    }

    /// Restores records from disk after it has verified them again. `read` delivers them in parts, and returns false if
    /// some could not be read. Returns the number of records that are held.
    pub(crate) fn restore(
        &self,
        kept: PersistedState,
        read: impl FnOnce(&mut dyn FnMut(Vec<SignedRecord>)) -> bool,
        now_ms: u64,
    ) -> usize {
        for certificate in kept.certificates {
            if let Ok(known) = signers::admit(&*self.check, certificate) {
                let _over_quota = self.state().signers.insert(known);
            }
        }
        for (id, mark) in &kept.logs {
            self.state().store.begin_restore(id, *mark);
        }
        let (verifier, branches) = (Verifier::unforgetting(), Mutex::default());
        let whole = read(&mut |some| {
            let verified = self.verify_all(some, &verifier, &branches);
            let mut state = self.state();
            verified.iter().for_each(|record| state.store.restore_record(record, now_ms));
        });
        let own = Owner::Node(self.name.clone());
        let ours = |(id, mark): &&(LogId, Watermark)| id.owner == own && mark.epoch == self.signer.epoch;
        if let Some(newest) = kept.logs.iter().filter(ours).map(|(_, mark)| mark.version).max() {
            self.outbox().rise_to(newest);
        }
        self.sign_again();
        let mut state = self.state();
        for (id, mark) in &kept.logs {
            state.store.end_restore(id, *mark, whole);
        }
        let State { store, gate, signers, .. } = &mut *state;
        let verify = |signed| {
            exchange::read_record(signed, &verifier, &branches, |hash| signers.find(hash).cloned()).ok()
        };
        gate.restore(store, kept.withheld.into_iter().map(|(id, shown)| (id, shown.and_then(verify))));
        store.len()
    }

    /// Verifies records and returns the valid ones, in arbitrary order. Uses all processors, since a node does not
    /// serve before this is done.
    fn verify_all(
        &self,
        records: Vec<SignedRecord>,
        verifier: &Verifier,
        branches: &Mutex<Branches>,
    ) -> Vec<VerifiedRecord> {
        let signers = self.state().signers.clone();
        let signer_of = |fingerprint: &[u8]| signers.find(fingerprint).cloned();
        let verify = |signed| match exchange::read_record(signed, verifier, branches, signer_of) {
            Ok(record) => Some(record),
            Err((refusal, record)) => {
                self.refuse(refusal, &self.name, Some(&record));
                None
            }
        };
        let threads = std::thread::available_parallelism().map_or(1, |count| count.get().min(VERIFIERS_MAX));
        let share = records.len().div_ceil(threads).max(1);
        let mut records = records.into_iter();
        std::thread::scope(|scope| {
            let shares: Vec<_> = std::iter::from_fn(|| {
                let share: Vec<SignedRecord> = records.by_ref().take(share).collect();
                (!share.is_empty()).then_some(share)
            })
            .map(|share| scope.spawn(move || share.into_iter().filter_map(verify).collect::<Vec<_>>()))
            .collect();
            shares.into_iter().flat_map(|share| share.join().unwrap_or_default()).collect()
        })
    }

    /// Removes old deletions and unused certificates. Runs periodically.
    pub(crate) fn collect(&self, now_ms: u64) {
        let _turn = self.desired_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state();
        let used = certificates::in_use(&state);
        let State { store, signers, dirty, .. } = &mut *state;
        let collected = store.collect(now_ms);
        dirty.forget(&collected);
        dirty.logs.extend(collected.iter().map(|record| record.log()));
        let own = signers::fingerprint(&self.own().known.certificate);
        let gone = signers.retain(|hash| *hash == own || used.contains(hash));
        for hash in gone {
            dirty.certificates.insert(hash, None);
        }
    }
}

/// The unverified content of the disk, without the records.
#[derive(Debug, Default)]
pub(crate) struct PersistedState {
    pub(crate) logs: Vec<(LogId, Watermark)>,
    pub(crate) certificates: Vec<RecordCertificate>,
    /// The changes that readers did not see yet, each with the record that they saw.
    pub(crate) withheld: Vec<(GateId, Option<SignedRecord>)>,
}

#[cfg(test)]
pub(crate) mod tests;
