//! A log, or its end, that arrives in parts. It stays aside until it is complete, since only then can its seal be
//! checked. All parts come from one peer, so that no other one can spoil them.

use super::{Delta, Limits, VerifiedRecord, Watermark};
use crate::scope::Owner;
use atoll_model::NodeName;

/// How long a peer has for the first part, ms. Each new byte gives it more time, up to `TURN_MS_MAX` from now. After
/// that another peer may take its place.
const FIRST_TURN_MS: u64 = 1000;
const BYTES_PER_MS: usize = 200;
const TURN_MS_MAX: u64 = 6000;
/// How long a peer is not asked for a log after its copy has not fit the seal, ms.
const SHUNNED_MS: u64 = 5000;

/// A watermark to which a peer answers with nothing.
const NOTHING_WANTED: Watermark = Watermark { epoch: u64::MAX, version: 0, floor: 0, resyncing: false };

/// The parts that have arrived.
#[derive(Debug, Clone, Default)]
pub(super) struct Parts {
    pub(super) epoch: u64,
    pub(super) floor: u64,
    /// Whether they begin at the start of the log, and not at its watermark.
    pub(super) replaces: bool,
    pub(super) records: Vec<VerifiedRecord>,
    bytes: usize,
}

impl Parts {
    pub(super) fn new(delta: &Delta, replaces: bool) -> Self {
        Self { epoch: delta.epoch, floor: delta.floor, replaces, ..Self::default() }
    }

    pub(super) fn upto(&self) -> u64 {
        self.records.last().map_or(0, |record| record.version)
    }

    fn watermark(&self) -> Watermark {
        Watermark { epoch: self.epoch, version: self.upto(), floor: self.floor, resyncing: true }
    }

    fn is_continued_by(&self, delta: &Delta) -> bool {
        let starts_over = delta.after == 0 && !self.replaces;
        // With another floor, the sender may have collected the deletion of a record in these parts, or the
        // delta is a late one, with a record whose deletion the next parts lack.
        let lacks_deletions = delta.floor != self.floor && delta.floor.max(self.floor) > self.upto();
        delta.epoch == self.epoch && delta.after <= self.upto() && !starts_over && !lacks_deletions
    }

    /// Adds the records that are new. Returns false if there are far more than a log may have.
    pub(super) fn add(&mut self, delta: Delta, limits: &Limits) -> bool {
        let upto = self.upto();
        for record in delta.records.into_iter().filter(|record| record.version > upto) {
            self.bytes += record.bytes();
            self.records.push(record);
        }
        let (records_max, bytes_max) = limits.of(delta.log.owner == Owner::Control);
        !delta.more || self.records.len() / 2 <= records_max && self.bytes / 2 <= bytes_max
    }
}

/// The peer from which a log is being received.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    from: NodeName,
    /// `None` after the peer's whole log has not fit its seal.
    parts: Option<Parts>,
    /// The most that the peer has sent in one go. Starting over gives it no time.
    bytes_most: usize,
    until_ms: u64,
}

impl Transfer {
    pub(super) fn new(from: &NodeName, now_ms: u64) -> Self {
        Self { from: from.clone(), parts: None, bytes_most: 0, until_ms: now_ms + FIRST_TURN_MS }
    }

    pub(super) fn is_from(&self, peer: &NodeName) -> bool {
        self.from == *peer
    }

    /// Whether its time is up. That is also so after the clock was set back.
    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        !(now_ms + 1..=now_ms + 2 * TURN_MS_MAX).contains(&self.until_ms)
    }

    /// Whether other peers must wait for this one.
    pub(super) fn is_under_way(&self, now_ms: u64) -> bool {
        self.parts.is_some() && !self.is_over(now_ms)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &VerifiedRecord> {
        self.parts.iter().flat_map(|parts| &parts.records)
    }

    /// Takes the parts out, if the peer's delta continues them.
    pub(super) fn resume(&mut self, peer: &NodeName, delta: &Delta) -> Option<Parts> {
        self.parts.take_if(|parts| self.from == *peer && parts.is_continued_by(delta))
    }

    /// Whether the delta is the peer's answer to the watermark of the parts, and no late copy of an earlier one.
    pub(super) fn is_answered_by(&self, peer: &NodeName, delta: &Delta) -> bool {
        self.parts.as_ref().filter(|_| self.is_from(peer)).map(Parts::watermark).is_some_and(|mark| {
            let is_reset = mark.epoch < delta.epoch || mark.is_behind(delta.floor);
            delta.epoch >= mark.epoch && delta.after == if is_reset { 0 } else { mark.version }
        })
    }

    pub(super) fn abandon(&mut self) {
        self.parts = None;
    }

    /// Keeps the parts until the next one arrives.
    pub(super) fn suspend(&mut self, parts: Parts, now_ms: u64) {
        let earned_ms = (parts.bytes.saturating_sub(self.bytes_most) / BYTES_PER_MS) as u64;
        self.until_ms = (self.until_ms.max(now_ms) + earned_ms).min(now_ms + TURN_MS_MAX);
        self.bytes_most = self.bytes_most.max(parts.bytes);
        self.parts = Some(parts);
    }

    /// Whether the peer is not listened to for now.
    pub(super) fn shuns(&self, peer: &NodeName, now_ms: u64) -> bool {
        self.is_from(peer) && self.parts.is_none() && !self.is_over(now_ms)
    }

    pub(super) fn fail(&mut self, now_ms: u64) {
        self.parts = None;
        self.until_ms = now_ms + SHUNNED_MS;
    }

    /// The watermark that a peer is told in place of the log's own.
    pub(super) fn watermark_for(&self, peer: &NodeName, now_ms: u64) -> Option<Watermark> {
        match &self.parts {
            Some(parts) if self.is_from(peer) => Some(parts.watermark()),
            _ => (self.is_under_way(now_ms) || self.shuns(peer, now_ms)).then_some(NOTHING_WANTED),
        }
    }
}
