//! All logs of a node, and the exchange between two stores.

use super::buckets::{Buckets, bucket_of};
use super::log::Log;
use super::seal::Item;
use super::sealing::Seal;
use super::transfer::{Parts, Transfer};
use super::{ApplyResult, Delta, Limits, LogId, VerifiedRecord, Watermark};
use crate::authority::Rejection;
use crate::scope::{Owner, Scope};
use atoll_model::{Kind, NodeName, Writer};
use rpds::RedBlackTreeMapSync;
use std::collections::{BTreeMap, HashMap};

/// The highest valid version, and the maximum by which one may be ahead of the held ones: decades of writing.
const VERSION_MAX: u64 = 1 << 62;
const VERSION_JUMP_MAX: u64 = 1 << 40;

/// The logs that an exchange is about.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub(crate) scopes: &'a [Scope],
    /// Empty: all of them.
    pub(crate) buckets: &'a [u8],
}

impl Selection<'_> {
    fn has_bucket(&self, bucket: u8) -> bool {
        self.buckets.is_empty() || self.buckets.contains(&bucket)
    }
}

/// The logs of one scope.
#[derive(Debug, Clone, Default)]
struct Logs {
    /// Copies of a persistent map share what they have in common: a long step can be made in a copy of the store, and
    /// thousands of nodes fit into one simulation.
    by_bucket: BTreeMap<u8, RedBlackTreeMapSync<LogId, Log>>,
    buckets: Buckets,
    len: usize,
}

/// All records that a node holds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Store {
    scopes: BTreeMap<Scope, Logs>,
    transfers: BTreeMap<LogId, Transfer>,
    records: usize,
    limits: Limits,
}

impl Store {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    pub(crate) fn log(&self, id: &LogId) -> Option<&Log> {
        self.scopes.get(&id.scope)?.by_bucket.get(&bucket_of(&id.owner))?.get(id)
    }

    pub(crate) fn logs(&self) -> impl Iterator<Item = (&LogId, &Log)> {
        self.scopes.values().flat_map(|logs| logs.by_bucket.values()).flatten()
    }

    fn selected<'a>(&'a self, selection: Selection<'a>) -> impl Iterator<Item = (&'a LogId, &'a Log)> {
        let scopes = selection.scopes.iter().filter_map(|scope| self.scopes.get(scope));
        let buckets = scopes.flat_map(|logs| &logs.by_bucket);
        buckets.filter(move |(bucket, _)| selection.has_bucket(**bucket)).flat_map(|(_, logs)| logs)
    }

    /// The live records of a kind, log by log.
    pub(crate) fn live(&self, kind: Kind) -> impl Iterator<Item = &VerifiedRecord> {
        self.logs().flat_map(move |(_, log)| log.live(kind))
    }

    /// Finds a live record. For kinds that nodes write, this looks at each log of the scope.
    pub(crate) fn find(&self, kind: Kind, scope: &Scope, key: &str) -> Option<&VerifiedRecord> {
        let is_live = |record: &&VerifiedRecord| !record.deleted;
        if kind.writer() == Some(Writer::Control) {
            self.held(&LogId::desired(scope), kind, key).filter(is_live)
        } else {
            let logs = self.scopes.get(scope)?.by_bucket.values().flatten();
            logs.filter_map(|(_, log)| log.find(kind, key)).find(is_live)
        }
    }

    /// The log's watermark in this store.
    pub(crate) fn watermark(&self, log: &LogId) -> Option<Watermark> {
        self.log(log).map(Log::watermark)
    }

    pub(crate) fn held(&self, log: &LogId, kind: Kind, key: &str) -> Option<&VerifiedRecord> {
        self.log(log)?.find(kind, key)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &VerifiedRecord> {
        self.logs().flat_map(|(_, log)| log.records())
    }

    /// The records of transfers that are not complete yet.
    pub(crate) fn arriving(&self) -> impl Iterator<Item = &VerifiedRecord> {
        self.transfers.values().flat_map(Transfer::records)
    }

    /// Whether a peer is in the midst of sending the log.
    pub(crate) fn is_arriving(&self, log: &LogId, now_ms: u64) -> bool {
        self.transfers.get(log).is_some_and(|transfer| transfer.is_under_way(now_ms))
    }

    pub(crate) fn len(&self) -> usize {
        self.records
    }

    /// The hashes over a scope's watermarks, and how many logs it has.
    pub(crate) fn buckets(&self, scope: &Scope) -> Option<(&Buckets, usize)> {
        self.scopes.get(scope).map(|logs| (&logs.buckets, logs.len))
    }

    /// The watermarks from which a peer is to send, sorted by log.
    pub(crate) fn digest(
        &self,
        selection: Selection<'_>,
        peer: &NodeName,
        now_ms: u64,
    ) -> Vec<(LogId, Watermark)> {
        let mut digest: BTreeMap<&LogId, Watermark> =
            self.selected(selection).map(|(id, log)| (id, log.watermark())).collect();
        for (id, transfer) in &self.transfers {
            if selection.scopes.contains(&id.scope) && selection.has_bucket(bucket_of(&id.owner)) {
                digest.extend(transfer.watermark_for(peer, now_ms).map(|mark| (id, mark)));
            }
        }
        digest.into_iter().map(|(id, mark)| (id.clone(), mark)).collect()
    }

    /// Collects what a node with this digest lacks, up to about `budget` bytes. Returns true if there is more.
    pub(crate) fn deltas(
        &self,
        theirs: &[(LogId, Watermark)],
        selection: Selection<'_>,
        budget: usize,
    ) -> (Vec<Delta>, bool) {
        let theirs: HashMap<&LogId, Watermark> = theirs.iter().map(|(id, mark)| (id, *mark)).collect();
        // Desired state comes last: it may be long, and nodes' records say whether it may be applied.
        let (desired, of_nodes): (Vec<_>, Vec<_>) =
            self.selected(selection).partition(|(id, _)| id.owner == Owner::Control);
        let logs = of_nodes.into_iter().chain(desired);
        deltas_of(logs.map(|(id, log)| (id, log, theirs.get(id).copied().unwrap_or_default())), budget)
    }

    /// Collects what these logs have gained since these watermarks, as [`Self::deltas`] does.
    pub(crate) fn deltas_since<'a>(
        &'a self,
        marks: impl Iterator<Item = (&'a LogId, Watermark)>,
        budget: usize,
    ) -> (Vec<Delta>, bool) {
        deltas_of(marks.filter_map(|(id, mark)| Some((id, self.log(id)?, mark))), budget)
    }

    /// The version up to which the log is held, so that a peer's records need not be read.
    pub(crate) fn known_upto(&self, log: &LogId, epoch: u64, peer: &NodeName) -> u64 {
        if self.transfers.get(log).is_some_and(|transfer| transfer.is_from(peer)) {
            return 0;
        }
        self.watermark(log).filter(|mark| mark.epoch == epoch).map_or(0, |mark| mark.version)
    }

    /// Applies a delta from another store. Nothing changes before its last part has arrived and fits the seal.
    pub(crate) fn apply(&mut self, delta: Delta, from: &NodeName, now_ms: u64) -> ApplyResult {
        let transfer = self.transfers.get(&delta.log);
        let answered =
            transfer.filter(|transfer| transfer.is_answered_by(from, &delta)).map(|_| delta.log.clone());
        let applied = self.receive(delta, from, now_ms);
        // While the parts stay, the peer would be asked for the refused answer again and again.
        if let Some(id) = answered.filter(|_| !applied.refused.is_empty()) {
            self.transfers.get_mut(&id).into_iter().for_each(Transfer::abandon);
        }
        applied
    }

    fn receive(&mut self, delta: Delta, from: &NodeName, now_ms: u64) -> ApplyResult {
        let (id, more) = (delta.log.clone(), delta.more);
        let mut parts = match self.admit(&delta, from, now_ms) {
            Ok(parts) => parts,
            Err(applied) => return *applied,
        };
        let anew = Parts::new(&delta, true);
        // A late copy of an earlier answer does not end the transfer.
        let is_late = delta.records.last().map_or(delta.after, |last| last.version) < parts.upto();
        if !parts.add(delta, &self.limits) {
            self.transfer(&id, from, now_ms).into_iter().for_each(|transfer| transfer.fail(now_ms));
            return ApplyResult::refusing(Rejection::Quota);
        }
        if more || is_late {
            let kept = self.transfer(&id, from, now_ms).map(|transfer| transfer.suspend(parts, now_ms));
            return ApplyResult { lacks: kept.is_some(), ..ApplyResult::default() };
        }
        let replaces = parts.replaces;
        match self.commit(&id, parts, now_ms) {
            Ok(applied) => {
                self.transfers.remove(&id);
                applied
            }
            // The owner may have lost records that this node has, so the peer is asked once for all of the log.
            Err(Rejection::Seal) if !replaces => {
                let asked = self.transfer(&id, from, now_ms).map(|transfer| transfer.suspend(anew, now_ms));
                ApplyResult { lacks: asked.is_some(), ..ApplyResult::default() }
            }
            Err(Rejection::Outdated) => ApplyResult::refusing(Rejection::Outdated),
            Err(refusal) => {
                self.transfer(&id, from, now_ms).into_iter().for_each(|transfer| transfer.fail(now_ms));
                ApplyResult::refusing(refusal)
            }
        }
    }

    /// Finds the parts to which a delta belongs, or begins new ones.
    fn admit(&mut self, delta: &Delta, from: &NodeName, now_ms: u64) -> Result<Parts, Box<ApplyResult>> {
        let refuse = |refusal| Err(Box::new(ApplyResult::refusing(refusal)));
        if !delta.is_well_formed() {
            return refuse(Rejection::Malformed);
        }
        let held = self.watermark(&delta.log);
        let mark = held.unwrap_or_default();
        let newest = delta.records.last().map_or(0, |record| record.version);
        if delta.epoch < mark.epoch {
            return refuse(Rejection::Outdated);
        }
        if jumps(if delta.epoch == mark.epoch { mark.version } else { 0 }, newest) {
            return refuse(Rejection::Jump);
        }
        if let Some(transfer) = self.transfers.get_mut(&delta.log) {
            if transfer.shuns(from, now_ms) {
                return Err(Box::default());
            }
            if let Some(parts) = transfer.resume(from, delta) {
                return Ok(parts);
            }
        }
        // An epoch is trusted only with a record that its owner signed, like a watermark.
        if delta.records.is_empty() {
            return Err(Box::default());
        }
        if held.is_none() && self.is_full() {
            return refuse(Rejection::Quota);
        }
        let needs_all = delta.epoch > mark.epoch || mark.version == 0 || mark.is_behind(delta.floor);
        match delta.after {
            0 => Ok(Parts::new(delta, needs_all || !delta.more)),
            after if after <= mark.version && !needs_all => Ok(Parts::new(delta, false)),
            _ => Err(Box::new(ApplyResult { lacks: true, ..ApplyResult::refusing(Rejection::Outdated) })),
        }
    }

    /// The log's transfer from this peer; `None` while another peer has its turn.
    fn transfer(&mut self, id: &LogId, from: &NodeName, now_ms: u64) -> Option<&mut Transfer> {
        let transfer = self.transfers.entry(id.clone()).or_insert_with(|| Transfer::new(from, now_ms));
        if !transfer.is_from(from) && !transfer.is_under_way(now_ms) {
            *transfer = Transfer::new(from, now_ms);
        }
        transfer.is_from(from).then_some(transfer)
    }

    fn commit(&mut self, id: &LogId, parts: Parts, now_ms: u64) -> Result<ApplyResult, Rejection> {
        let is_newer = self.log(id).map_or(parts.replaces, |log| log.is_before((parts.epoch, parts.upto())));
        if !is_newer || parts.records.is_empty() {
            return Err(Rejection::Outdated);
        }
        let Parts { epoch, floor, replaces, records, .. } = parts;
        if replaces && !Log::default().is_continued_by(&records) {
            return Err(Rejection::Seal);
        }
        let (applied, moved_from) = self.change(id, |log, limits| match replaces {
            true => Ok(log.replace((epoch, floor), records, limits, now_ms)),
            false if log.is_continued_by(&records) => Ok(log.extend(records, limits, now_ms)),
            false => Err(Rejection::Seal),
        });
        applied.map(|applied| ApplyResult { moved_from, ..applied })
    }

    /// Changes a log, which is created if need be. Also returns the watermark from before, if it has moved.
    fn change<T>(
        &mut self,
        id: &LogId,
        change: impl FnOnce(&mut Log, &Limits) -> T,
    ) -> (T, Option<Watermark>) {
        let logs = self.scopes.entry(id.scope.clone()).or_default();
        let of_bucket = logs.by_bucket.entry(bucket_of(&id.owner)).or_default();
        let run = |log: &mut Log, before: Option<Watermark>| {
            self.records -= log.len();
            let result = change(log, &self.limits);
            self.records += log.len();
            let after = Some(log.watermark());
            logs.buckets.update(&id.owner, before, after);
            (result, (before != after).then(|| before.unwrap_or_default()))
        };
        if let Some(log) = of_bucket.get_mut(id) {
            return run(log, Some(log.watermark()));
        }
        let mut log = Log::default();
        let result = run(&mut log, None);
        of_bucket.insert_mut(id.clone(), log);
        logs.len += 1;
        result
    }

    fn is_full(&self) -> bool {
        self.scopes.values().map(|logs| logs.len).sum::<usize>() + self.transfers.len() >= self.limits.logs
    }

    /// The seal that a log will have after [`Self::write`] of these records.
    pub(crate) fn seal_after<'a>(
        &mut self,
        id: &LogId,
        epoch: u64,
        items: impl Iterator<Item = Item<'a>>,
    ) -> Seal {
        if self.watermark(id).is_some_and(|mark| mark.epoch == epoch) {
            self.change(id, |log, _| log.seal_with(items)).0
        } else {
            Log::default().seal_with(items)
        }
    }

    /// Applies records that this node signed itself. All must belong to one log and epoch, in ascending order of
    /// versions. A new epoch replaces everything in the log.
    pub(crate) fn write(
        &mut self,
        id: &LogId,
        epoch: u64,
        records: Vec<VerifiedRecord>,
        now_ms: u64,
    ) -> ApplyResult {
        let held = self.watermark(id);
        match held {
            None if self.is_full() => return ApplyResult::refusing(Rejection::Quota),
            Some(mark) if epoch < mark.epoch => return ApplyResult::refusing(Rejection::Outdated),
            _ => {}
        }
        // Control's deletions from before its first write were never held here.
        let floor = if held.is_none() && id.owner == Owner::Control { u64::MAX } else { 0 };
        let (applied, moved_from) = self.change(id, |log, limits| match held {
            Some(mark) if mark.epoch == epoch => log.extend(records, limits, now_ms),
            _ => log.replace((epoch, floor), records, limits, now_ms),
        });
        ApplyResult { moved_from, ..applied }
    }

    /// Whether parts of the log wait for their last one.
    pub(crate) fn has_parts_of(&self, log: &LogId) -> bool {
        self.transfers.get(log).is_some_and(|transfer| transfer.records().next().is_some())
    }

    /// Takes over what has become of a log in a copy of this store. The copy gets the old log, and the work of freeing it.
    pub(crate) fn adopt(&mut self, id: &LogId, copy: &mut Self) {
        if copy.log(id).is_some() {
            self.change(id, |own, _| copy.change(id, |changed, _| std::mem::swap(own, changed)));
        }
        self.transfers.remove(id);
        self.transfers.extend(copy.transfers.remove_entry(id));
    }

    /// Begins to restore a log from disk.
    pub(crate) fn begin_restore(&mut self, id: &LogId, mark: Watermark) {
        self.change(id, |log, _| *log = Log::restoring(mark));
    }

    /// Restores one of its records, which was verified again.
    pub(crate) fn restore_record(&mut self, record: &VerifiedRecord, now_ms: u64) {
        let id = record.log();
        if self.watermark(&id).is_some_and(|mark| mark.epoch == record.epoch()) {
            let _noticed_at_the_end = self.change(&id, |log, limits| log.insert(record, limits, now_ms));
        }
    }

    /// Ends the restoration. If some records are missing, the log is requested again.
    pub(crate) fn end_restore(&mut self, id: &LogId, mark: Watermark, whole: bool) {
        self.change(id, |log, _| log.restored(mark, whole));
    }

    /// Drops an owner's records from epochs below `before`.
    pub(crate) fn forget(&mut self, owner: &Owner, before: u64) -> Vec<(LogId, ApplyResult)> {
        let mut forgotten = Vec::new();
        for (scope, logs) in &mut self.scopes {
            let id = LogId { owner: owner.clone(), scope: scope.clone() };
            let Some(of_bucket) = logs.by_bucket.get_mut(&bucket_of(owner)) else { continue };
            let Some(log) = of_bucket.get(&id).filter(|log| log.watermark().epoch < before) else { continue };
            let mut applied = ApplyResult { moved_from: Some(log.watermark()), ..ApplyResult::default() };
            log.records().for_each(|record| applied.lose(record));
            logs.buckets.update(owner, applied.moved_from, None);
            logs.len -= 1;
            self.records -= log.len();
            of_bucket.remove_mut(&id);
            self.transfers.remove(&id);
            forgotten.push((id, applied));
        }
        forgotten
    }

    /// Removes old deletions and returns them. Gives up transfers that have stalled.
    pub(crate) fn collect(&mut self, now_ms: u64) -> Vec<VerifiedRecord> {
        self.transfers.retain(|_, transfer| !transfer.is_over(now_ms));
        let due = self.logs().filter(|(_, log)| log.collectable(&self.limits, now_ms).is_some());
        let due: Vec<LogId> = due.map(|(id, _)| id.clone()).collect();
        due.iter().flat_map(|id| self.change(id, |log, limits| log.collect(limits, now_ms)).0).collect()
    }
}

/// Whether a version is further ahead than its owner can have written. Otherwise a stolen record key could silence the
/// owner with a single record of the highest version.
fn jumps(held: u64, version: u64) -> bool {
    version > VERSION_MAX || held > 0 && version.saturating_sub(held) > VERSION_JUMP_MAX
}

fn deltas_of<'a>(
    logs: impl Iterator<Item = (&'a LogId, &'a Log, Watermark)>,
    mut budget: usize,
) -> (Vec<Delta>, bool) {
    let mut deltas = Vec::new();
    let mut more = false;
    for (id, log, theirs) in logs {
        if budget == 0 {
            return (deltas, true);
        }
        let Some((delta, bytes)) = delta_of(id, log, theirs, budget) else { continue };
        budget = budget.saturating_sub(bytes);
        more |= delta.more;
        deltas.push(delta);
    }
    (deltas, more)
}

fn delta_of(id: &LogId, log: &Log, theirs: Watermark, budget: usize) -> Option<(Delta, usize)> {
    let mine = log.watermark();
    let (own, other) = ((mine.epoch, mine.version), (theirs.epoch, theirs.version));
    // A peer in the midst of a transfer must learn that it has reached the end.
    if mine.resyncing || other > own || other == own && !theirs.resyncing {
        return None;
    }
    let reset = theirs.epoch < mine.epoch || theirs.is_behind(mine.floor);
    let after = if reset { 0 } else { theirs.version };
    let run = log.run(after, budget);
    if run.records.is_empty() && !theirs.resyncing {
        return None;
    }
    let delta = Delta {
        log: id.clone(),
        epoch: mine.epoch,
        after,
        reset,
        floor: mine.floor,
        more: run.more,
        records: run.records,
    };
    Some((delta, run.bytes))
}

#[cfg(test)]
pub(crate) mod tests;
