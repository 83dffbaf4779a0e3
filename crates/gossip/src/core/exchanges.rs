//! The messages by which records travel, step by step. The transport and the simulator only carry them.
//!
//! A *push* is one message with what is new. An *exchange* finds what pushes have missed: a comparison of hashes, and,
//! if they differ, a request, an answer and a last message.

use super::{Core, DELTA_BYTES, LONG_STEP_RECORDS, State, UnpushedLog, denied_before};
use crate::authority::Rejection;
use crate::exchange;
use crate::records::buckets::{BUCKETS, bucket_of};
use crate::records::store::Selection;
use crate::records::{DENIALS, Delta, LogId};
use crate::scope::{Owner, Scope};
use crate::signers;
use atoll_model::NodeName;
use atoll_wire::gossip::Exchange;
use atoll_wire::record::{Record, RecordCertificate};
use std::collections::{BTreeMap, BTreeSet};

/// Approximate size of the records in a push. More news than this mean that somebody is catching up.
const PUSH_BYTES: usize = 256 << 10;
/// The watermarks of so many logs are no longer than the hashes of all buckets.
const FEW_LOGS: usize = 32;

/// Maximum consecutive rounds with one peer, while either side has more to send.
pub(crate) const ROUNDS_MAX: usize = 256;

/// How an exchange begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExchangeStart {
    /// With a hash of the watermarks of one scope, if probably nothing is new.
    Sum,
    /// The same for a peer that speaks version 1, whose hash is computed anew each time.
    Summary,
    /// With the watermarks in these buckets; empty: in all.
    Watermarks(Vec<u8>),
}

/// The other side of an exchange.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExchangePeer<'a> {
    pub(crate) peer: &'a NodeName,
    /// The scopes that both may see.
    pub(crate) scopes: &'a [Scope],
    pub(crate) now_ms: u64,
}

impl ExchangePeer<'_> {
    fn select<'a>(&'a self, buckets: &'a [u8]) -> Selection<'a> {
        Selection { scopes: self.scopes, buckets: &buckets[..buckets.len().min(BUCKETS)] }
    }
}

/// What is new in a scope since the last push.
#[derive(Debug, Default)]
pub(crate) struct Push {
    /// Each with the peer from which it came.
    deltas: Vec<(Delta, Option<NodeName>)>,
    certificates: Vec<RecordCertificate>,
    /// Whether this node wrote some of it.
    pub(crate) is_own: bool,
    /// Whether some of it did not fit, so that peers must ask for it.
    pub(crate) more: bool,
}

impl Push {
    /// The message for a peer, without what it is known to have.
    pub(crate) fn message_for(&self, peer: &NodeName) -> Option<Exchange> {
        let is_new = |(delta, from): &&(Delta, Option<NodeName>)| {
            from.as_ref() != Some(peer) && delta.log.owner.as_str() != peer.as_str()
        };
        let deltas: Vec<_> =
            self.deltas.iter().filter(is_new).map(|(delta, _)| exchange::write_delta(delta)).collect();
        let certificates = self.certificates.clone();
        (!deltas.is_empty()).then(|| Exchange { deltas, certificates, ..Exchange::default() })
    }
}

/// Whether a request only compares hashes, so that no last message follows the answer.
pub(crate) fn is_comparison(request: &Exchange) -> bool {
    request.sum.is_some() || !request.summary.is_empty()
}

/// Whether the sender of a message has more records than fit into it.
pub(crate) fn has_more(message: &Exchange) -> bool {
    message.more || message.deltas.iter().any(|delta| delta.more)
}

impl Core {
    /// The first message of an exchange.
    pub(crate) fn request(&self, with: ExchangePeer<'_>, opening: &ExchangeStart) -> Exchange {
        let scopes = with.scopes.iter().map(|scope| scope.as_str().to_owned()).collect();
        let mut request = Exchange { scopes, ..Exchange::default() };
        let store = &self.state().store;
        let digest = |buckets| store.digest(with.select(buckets), with.peer, with.now_ms);
        match opening {
            ExchangeStart::Sum => {
                let buckets = with.scopes.first().and_then(|scope| store.buckets(scope));
                request.sum = Some(buckets.map_or(0, |(buckets, _)| buckets.sum()));
            }
            ExchangeStart::Summary => request.summary = exchange::summary(&digest(&[])),
            ExchangeStart::Watermarks(buckets) => {
                request.watermarks = exchange::write_digest(&digest(buckets));
                request.buckets.clone_from(buckets);
            }
        }
        request
    }

    /// Answers a request with the like, and with the records that the peer lacks.
    pub(crate) fn answer(&self, with: ExchangePeer<'_>, request: &Exchange) -> Exchange {
        if request.sum.is_some() {
            let mut answer = self.request(with, &ExchangeStart::Sum);
            let store = &self.state().store;
            let buckets = with.scopes.first().and_then(|scope| store.buckets(scope));
            if let Some((buckets, _)) =
                buckets.filter(|(_, logs)| answer.sum != request.sum && *logs > FEW_LOGS)
            {
                answer.bucket_sums = buckets.short();
            }
            return answer;
        }
        if is_comparison(request) {
            return self.request(with, &ExchangeStart::Summary);
        }
        let buckets = with.select(&request.buckets).buckets.to_vec();
        let Exchange { watermarks, scopes, buckets, .. } =
            self.request(with, &ExchangeStart::Watermarks(buckets));
        Exchange { watermarks, scopes, buckets, ..self.lacking(with, request) }
    }

    /// How to go on after a comparison; `None` if both sides have the same records.
    pub(crate) fn compare(
        &self,
        with: ExchangePeer<'_>,
        request: &Exchange,
        answer: &Exchange,
    ) -> Option<ExchangeStart> {
        if (answer.sum, &answer.summary) == (request.sum, &request.summary) {
            return None;
        }
        let store = &self.state().store;
        match with.scopes.first().and_then(|scope| store.buckets(scope)) {
            // A push has arrived meanwhile.
            Some((own, _)) if answer.sum == Some(own.sum()) => None,
            Some((own, _)) => Some(ExchangeStart::Watermarks(own.differing(&answer.bucket_sums))),
            None => Some(ExchangeStart::Watermarks(Vec::new())),
        }
    }

    /// A message with the records that the sender of these watermarks lacks.
    pub(crate) fn lacking(&self, with: ExchangePeer<'_>, theirs: &Exchange) -> Exchange {
        let digest = exchange::read_digest(&theirs.watermarks);
        let state = self.state();
        let (deltas, more) = state.store.deltas(&digest, with.select(&theirs.buckets), DELTA_BYTES);
        let certificates = certificates_of(&state, deltas.iter());
        drop(state);
        let deltas = deltas.iter().map(exchange::write_delta).collect();
        Exchange { deltas, certificates, more, ..Exchange::default() }
    }

    /// Takes what is new since the last call, by scope.
    pub(crate) fn take_news(&self) -> BTreeMap<Scope, Push> {
        let mut state = self.state();
        let news: BTreeMap<LogId, UnpushedLog> = std::mem::take(&mut state.news);
        let scopes: BTreeSet<&Scope> = news.keys().map(|log| &log.scope).collect();
        let push = |scope: &Scope| {
            let mut of_scope = news.iter().filter(|(log, _)| log.scope == *scope);
            let marks = of_scope.clone().map(|(log, news)| (log, news.since));
            let (mut deltas, more) = state.store.deltas_since(marks, PUSH_BYTES);
            deltas.retain(|delta| !delta.more);
            // A peer that has the start of a log has its certificate. Otherwise it asks.
            let certificates = certificates_of(&state, deltas.iter().filter(|delta| delta.after == 0));
            let with_source = |delta: Delta| {
                let from = news.get(&delta.log).and_then(|news| news.from.clone());
                (delta, from)
            };
            let is_own = of_scope.any(|(_, news)| news.from.is_none());
            Push { deltas: deltas.into_iter().map(with_source).collect(), certificates, is_own, more }
        };
        scopes.into_iter().map(|scope| (scope.clone(), push(scope))).collect()
    }

    /// Drops the deltas that bring nothing new. Most do not, since each push arrives on several ways.
    pub(crate) fn leave_out_known(&self, peer: &NodeName, message: &mut Exchange) {
        let store = &self.state().store;
        message.deltas.retain(|delta| {
            let log = exchange::log_id(&delta.owner, &delta.scope);
            let known_upto = log.map_or(0, |log| store.known_upto(&log, delta.epoch, peer));
            delta.more || !(1..=known_upto).contains(&delta.upto)
        });
    }

    /// Applies a peer's records, if they can be verified. Returns the scopes and buckets of the logs for which more
    /// must be asked from it.
    pub(crate) fn take(&self, with: ExchangePeer<'_>, message: Exchange) -> BTreeMap<Scope, Vec<u8>> {
        let mut lacking: BTreeMap<Scope, Vec<u8>> = BTreeMap::new();
        let has_certificates = !message.certificates.is_empty();
        for certificate in message.certificates {
            self.learn(certificate, with.peer);
        }
        for delta in message.deltas {
            let Some(log) = exchange::log_id(&delta.owner, &delta.scope) else {
                self.refuse(Rejection::Malformed, with.peer, None);
                continue;
            };
            if !with.scopes.contains(&log.scope) {
                self.refuse(Rejection::Scope, with.peer, None);
                continue;
            }
            let known_upto = self.state().store.known_upto(&log, delta.epoch, with.peer);
            if self.is_denied(&log.owner, delta.epoch) {
                self.refuse(Rejection::Denied, with.peer, None);
                continue;
            }
            let signer_of = |fingerprint: &[u8]| self.state().signers.find(fingerprint).cloned();
            let refuse = |refusal, record: &Record| self.refuse(refusal, with.peer, Some(record));
            let lacks =
                match exchange::read_delta(delta, log.clone(), known_upto, &self.verifier, signer_of, refuse)
                {
                    Ok(delta) => self.apply(delta, with.peer, with.now_ms),
                    Err(Rejection::UnknownSigner) if !has_certificates => true,
                    Err(refusal) => {
                        self.refuse(refusal, with.peer, None);
                        false
                    }
                };
            if lacks {
                lacking.entry(log.scope).or_default().push(bucket_of(&log.owner));
            }
        }
        lacking
    }

    /// Whether a node was removed and has not joined again with at least this epoch.
    fn is_denied(&self, owner: &Owner, epoch: u64) -> bool {
        let (scopes, state) = (self.scopes(), self.state());
        let denials = scopes.iter().flat_map(|scope| DENIALS.map(|kind| (kind, scope)));
        denials
            .filter_map(|(kind, scope)| state.store.find(kind, scope, owner.as_str()))
            .any(|denial| epoch < denied_before(&denial.entry()))
    }

    fn learn(&self, certificate: RecordCertificate, from: &NodeName) {
        if self.state().signers.holds(&certificate) {
            return;
        }
        let admitted = signers::admit(&*self.check, certificate).and_then(|known| self.keep_signer(known));
        if let Err(refusal) = admitted {
            self.refuse(refusal, from, None);
        }
    }

    /// Returns true if more of the log must be asked from the peer.
    fn apply(&self, delta: Delta, from: &NodeName, now_ms: u64) -> bool {
        let log = delta.log.clone();
        let is_long =
            !delta.more && (delta.records.len() > LONG_STEP_RECORDS || self.state().store.has_parts_of(&log));
        let applied = self.step(&log, Some(from), is_long, |store| store.apply(delta, from, now_ms));
        for refusal in &applied.refused {
            self.refuse(*refusal, from, None);
        }
        if log.owner.as_str() == self.name.as_str() {
            self.hear_of_myself(&applied.kept);
        }
        applied.lacks
    }
}

fn certificates_of<'a>(state: &State, deltas: impl Iterator<Item = &'a Delta>) -> Vec<RecordCertificate> {
    let signers: BTreeSet<_> =
        deltas.flat_map(|delta| &delta.records).map(|record| record.signed_by()).collect();
    let known = signers.into_iter().filter_map(|signer| state.signers.find(signer));
    known.map(|known| RecordCertificate::clone(&known.certificate)).collect()
}
