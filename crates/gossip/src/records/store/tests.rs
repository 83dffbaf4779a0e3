#![allow(clippy::unwrap_used, reason = "tests")]
use super::*;
use crate::records::proof::{Batch, Branches};
use crate::records::sealing::SealField;
use crate::signers::test_signer;
use atoll_model::Roles;
use atoll_wire::Message;
use atoll_wire::record::{Record, SignedRecord};
use bytes::Bytes;
use proptest::prelude::*;
use std::sync::Arc;

pub(crate) fn log_id(owner: &str) -> LogId {
    LogId { owner: Owner::parse(owner).unwrap(), scope: Scope::Global }
}

pub(crate) fn verified(id: &LogId, epoch: u64, version: u64, key: &str, body: Option<u64>) -> VerifiedRecord {
    let record = Record {
        owner: id.owner.to_string(),
        kind: if id.owner == Owner::Control { Kind::CLUSTER.0 } else { Kind::SUMMARY.0 },
        key: key.into(),
        epoch,
        version,
        deleted: body.is_none(),
        body: body.map_or_else(Bytes::new, |body| Bytes::copy_from_slice(&body.to_be_bytes())),
        ..Record::default()
    };
    proven(&record, SealField::Unsealed)
}

fn proven(record: &Record, sealing: SealField) -> VerifiedRecord {
    let batch = Arc::new(Batch { signer: [0; 32], leaf_count: 1, signature: [0; 64] });
    let mut bytes = record.encode_to_vec();
    sealing.write(&mut bytes);
    let signed = SignedRecord { record: bytes.into(), ..SignedRecord::default() };
    Branches::default().store(
        record,
        &signed,
        batch,
        &Arc::new(test_signer(&record.owner, "fra", &Roles::NONE)),
    )
}

fn unsigned(record: &VerifiedRecord) -> Record {
    Record::decode(record.signed().record).unwrap()
}

fn of_kind(kind: Kind, record: &VerifiedRecord) -> VerifiedRecord {
    proven(&Record { kind: kind.0, ..unsigned(record) }, SealField::Unsealed)
}

/// Writes a record as an owner does that seals its log.
fn write_sealed(store: &mut Store, record: &VerifiedRecord, now_ms: u64) -> VerifiedRecord {
    let (id, epoch) = (record.log(), record.epoch());
    let seal = store.seal_after(&id, epoch, std::iter::once(Item::of(record)));
    let sealed = proven(&unsigned(record), SealField::Sealed(seal));
    store.write(&id, epoch, vec![Arc::clone(&sealed)], now_ms);
    sealed
}

const ALL: Selection<'_> = Selection { scopes: &[Scope::Global], buckets: &[] };

fn peer(number: usize) -> NodeName {
    format!("peer{number}").parse().unwrap()
}

fn view(store: &Store) -> Vec<(String, String, Bytes)> {
    let mut view: Vec<_> = store
        .records()
        .filter(|record| !record.deleted)
        .map(|record| record.entry())
        .map(|entry| (entry.owner.to_string(), entry.key.to_string(), entry.body.clone()))
        .collect();
    view.sort();
    view
}

/// `to` asks `from`, with at most `budget` bytes an answer.
fn pull(from: &Store, to: &mut Store, budget: usize, now_ms: u64) -> bool {
    pull_from((from, &peer(0)), to, budget, now_ms)
}

fn pull_from((from, name): (&Store, &NodeName), to: &mut Store, budget: usize, now_ms: u64) -> bool {
    let (deltas, more) = from.deltas(&to.digest(ALL, name, now_ms), ALL, budget);
    for delta in deltas {
        let applied = to.apply(delta, name, now_ms);
        assert!(
            applied.refused.iter().all(|refusal| *refusal == Rejection::Outdated),
            "{:?}",
            applied.refused
        );
    }
    more
}

fn store() -> Store {
    Store::new(Limits { tombstones: 3, tombstone_ms: 1000, ..Limits::default() })
}

#[test]
fn a_deletion_outlives_its_record_and_a_replay_brings_nothing_back() {
    let id = log_id("control");
    let (mut a, mut b) = (store(), store());
    a.write(&id, 1, vec![verified(&id, 1, 1, "x", Some(1))], 0);
    pull(&a, &mut b, 1 << 20, 0);
    let old = Delta {
        log: id.clone(),
        epoch: 1,
        after: 0,
        reset: false,
        floor: 0,
        more: false,
        records: vec![verified(&id, 1, 1, "x", Some(1))],
    };
    a.write(&id, 1, vec![verified(&id, 1, 2, "x", None)], 0);
    pull(&a, &mut b, 1 << 20, 0);
    assert!(view(&b).is_empty());
    let applied = b.apply(old.clone(), &peer(0), 0);
    assert_eq!(applied.refused, vec![Rejection::Outdated]);
    assert!(applied.changes.is_empty() && view(&b).is_empty());
    // Nor after the deletion was collected: something newer stands for the watermark then.
    a.write(&id, 1, vec![verified(&id, 1, 3, "y", Some(3))], 0);
    pull(&a, &mut b, 1 << 20, 0);
    assert_eq!(b.collect(2000).len(), 1);
    assert_eq!(b.apply(old, &peer(0), 2000).refused, vec![Rejection::Outdated]);
    assert_eq!(view(&b).len(), 1);
}

#[test]
fn one_record_of_a_thief_leaves_the_owner_versions() {
    let id = log_id("edge");
    let (mut owner, mut peer) = (store(), store());
    owner.write(&id, 1, vec![verified(&id, 1, 1, "x", Some(1))], 0);
    pull(&owner, &mut peer, 1 << 20, 0);
    for version in [u64::MAX, VERSION_MAX, 2 * VERSION_JUMP_MAX] {
        let records = vec![verified(&id, 1, version, "x", None)];
        let stolen =
            Delta { log: id.clone(), epoch: 1, after: 1, reset: false, floor: 0, more: false, records };
        assert_eq!(peer.apply(stolen, &self::peer(0), 0).refused, [Rejection::Jump]);
    }
    owner.write(&id, 1, vec![verified(&id, 1, 2, "x", Some(2))], 0);
    pull(&owner, &mut peer, 1 << 20, 0);
    assert_eq!(view(&owner), view(&peer));
}

#[test]
fn who_is_behind_the_floor_is_reset_without_an_empty_moment() {
    let id = log_id("control");
    let (mut a, mut b) = (store(), store());
    let first: Vec<_> = (1..=40).map(|n| verified(&id, 1, n, &format!("k{n:02}"), Some(n))).collect();
    a.write(&id, 1, first, 0);
    pull(&a, &mut b, 1 << 20, 0);
    a.write(&id, 1, (41..=60).map(|n| verified(&id, 1, n, &format!("k{:02}", n - 40), None)).collect(), 0);
    a.write(&id, 1, vec![verified(&id, 1, 61, "new", Some(61))], 0);
    assert!(!a.collect(5000).is_empty());
    // In small pieces: what stays is never missing in between.
    let mut rounds = 0;
    while pull(&a, &mut b, 600, 5000) {
        rounds += 1;
        assert!(b.find(Kind::CLUSTER, &Scope::Global, "k30").is_some());
        assert!(rounds < 100);
    }
    assert!(rounds > 2);
    assert_eq!(view(&a), view(&b));
    assert_eq!(view(&b).len(), 21);
    assert!(!pull(&a, &mut b, 600, 5000));
    assert_eq!(b.watermark(&id).unwrap().version, 61);
    assert!(!b.watermark(&id).unwrap().resyncing);
}

#[test]
fn a_higher_epoch_replaces_what_was() {
    let id = log_id("control");
    let (mut a, mut b) = (store(), store());
    a.write(&id, 1, (1..=5).map(|n| verified(&id, 1, n, &format!("k{n}"), Some(n))).collect(), 0);
    pull(&a, &mut b, 1 << 20, 0);
    a.write(&id, 2, vec![verified(&id, 2, 1, "k1", Some(9)), verified(&id, 2, 2, "z", Some(9))], 0);
    assert_eq!(view(&a).len(), 2);
    pull(&a, &mut b, 1 << 20, 0);
    assert_eq!(view(&a), view(&b));
    // The lower epoch comes back from somebody who slept.
    let mut sleeper = store();
    sleeper.write(&id, 1, (1..=9).map(|n| verified(&id, 1, n, &format!("k{n}"), Some(n))).collect(), 0);
    pull(&sleeper, &mut b, 1 << 20, 0);
    assert_eq!(view(&a), view(&b));
}

#[test]
fn a_version_is_never_parted() {
    let id = log_id("control");
    let (mut a, mut b) = (store(), store());
    let same: Vec<_> = (0..50).map(|n| verified(&id, 1, 7, &format!("k{n}"), Some(n))).collect();
    a.write(&id, 1, same, 0);
    a.write(&id, 1, vec![verified(&id, 1, 8, "last", Some(1))], 0);
    assert!(pull(&a, &mut b, 1, 0));
    assert_eq!((b.arriving().count(), view(&b).len()), (50, 0));
    assert!(!pull(&a, &mut b, 1, 0));
    assert_eq!(view(&a), view(&b));
}

#[test]
fn a_watermark_is_not_believed_without_a_record() {
    let id = log_id("fra1-gw");
    let mut b = store();
    let empty = Delta {
        log: id.clone(),
        epoch: 9,
        after: 0,
        reset: true,
        floor: u64::MAX,
        more: false,
        records: Vec::new(),
    };
    assert!(b.apply(empty, &peer(0), 0).moved_from.is_none());
    assert_eq!(b.watermark(&id), None);
    let gap = Delta {
        log: id.clone(),
        epoch: 1,
        after: 4,
        reset: false,
        floor: 0,
        more: false,
        records: vec![verified(&id, 1, 5, "k", Some(1))],
    };
    assert_eq!(b.apply(gap, &peer(0), 0).refused, vec![Rejection::Outdated]);
    assert_eq!(b.watermark(&id), None);
}

#[test]
fn unknown_kinds_have_a_quota_and_do_not_stop_the_rest() {
    let id = log_id("host-a");
    let mut b = Store::new(Limits { opaque_records: 2, ..Limits::default() });
    let opaque = |version: u64| {
        of_kind(Kind(1 << 16 | 3 << 8 | 200), &verified(&id, 1, version, &format!("k{version}"), Some(1)))
    };
    let records = vec![opaque(1), opaque(2), opaque(3), verified(&id, 1, 4, "known", Some(1)), opaque(5)];
    let delta = Delta { log: id.clone(), epoch: 1, after: 0, reset: true, floor: 0, more: false, records };
    let applied = b.apply(delta, &peer(0), 0);
    assert_eq!(applied.refused, vec![Rejection::Quota, Rejection::Quota]);
    assert_eq!(b.len(), 3);
    assert_eq!(b.watermark(&id).unwrap().version, 5);
}

/// What a reset leaves out is taken for deleted; who lies about that must not let a removed node in.
#[test]
fn a_reset_that_withholds_a_denial_does_not_take_it_back() {
    let id = log_id("control");
    let denial = |epoch| of_kind(Kind::DENIAL, &verified(&id, epoch, 1, "edge-a", Some(1)));
    let delta = |epoch, reset, floor, records| Delta {
        log: id.clone(),
        epoch,
        after: 0,
        reset,
        floor,
        more: false,
        records,
    };
    let mut b = store();
    b.apply(delta(1, false, 0, vec![denial(1), verified(&id, 1, 2, "k", Some(1))]), &peer(0), 0);
    let newest = vec![verified(&id, 1, 3, "l", Some(1))];
    assert_eq!(b.apply(delta(1, true, u64::MAX, newest), &peer(0), 0).dropped.len(), 1, "it is `k`");
    assert!(b.find(Kind::DENIAL, &Scope::Global, "edge-a").is_some());
    // It is handed on, too.
    let mut c = store();
    pull(&b, &mut c, usize::MAX, 0);
    assert!(c.find(Kind::DENIAL, &Scope::Global, "edge-a").is_some());
    // Another store of control's knows nothing of it.
    b.apply(delta(2, true, 0, vec![verified(&id, 2, 1, "k", Some(1))]), &peer(0), 0);
    assert!(b.find(Kind::DENIAL, &Scope::Global, "edge-a").is_none());
}

#[test]
fn a_nodes_records_have_a_quota_in_bytes_and_controls_have_not() {
    let size = verified(&log_id("host-a"), 1, 1, "k1", Some(1)).bytes();
    for (owner, kept) in [("host-a", 2), ("control", 4)] {
        let id = log_id(owner);
        let mut b = Store::new(Limits { node_bytes: 2 * size, ..Limits::default() });
        let mut take = |after: u64, records: Vec<VerifiedRecord>| {
            let delta =
                Delta { log: id.clone(), epoch: 1, after, reset: false, floor: 0, more: false, records };
            let refused = b.apply(delta, &peer(0), 0).refused.len();
            (refused, b.len())
        };
        let told = (1..=4).map(|version| verified(&id, 1, version, &format!("k{version}"), Some(1)));
        assert_eq!(take(0, told.collect()), (4 - kept, kept));
        // What it has it may change and take back.
        let changed = vec![verified(&id, 1, 5, "k1", Some(2)), verified(&id, 1, 6, "k2", None)];
        assert_eq!(take(4, changed), (0, kept));
    }
}

/// It was on its way when what it tells was deleted, and comes between two parts of a reset by one who no longer has the deletion.
#[test]
fn what_is_told_late_into_a_reset_does_not_outlive_its_deletion() {
    let id = log_id("control");
    let (mut a, mut b) = (store(), store());
    let write = |a: &mut Store, version, key, body| {
        a.write(&id, 1, vec![verified(&id, 1, version, key, body)], 0);
    };
    write(&mut a, 1, "kept", Some(1));
    write(&mut a, 2, "deleted", Some(2));
    let late = Delta { more: true, ..a.deltas(&[], ALL, usize::MAX).0.remove(0) };
    write(&mut a, 3, "deleted", None);
    write(&mut a, 4, "other", None);
    assert_eq!(a.collect(2000).len(), 1);
    assert!(pull(&a, &mut b, 1, 2000), "it has a first part");
    b.apply(late, &peer(0), 2000);
    while pull(&a, &mut b, usize::MAX, 2000) {}
    assert_eq!(view(&b), view(&a));
}

#[derive(Debug, Clone)]
enum Step {
    Write {
        owner: usize,
        key: u8,
        body: Option<u64>,
    },
    NewEpoch {
        owner: usize,
    },
    Exchange {
        from: usize,
        to: usize,
        budget: usize,
    },
    /// Remembered, to be delivered late.
    Answer {
        from: usize,
        to: usize,
    },
    Deliver {
        index: usize,
        to: usize,
    },
    Collect {
        node: usize,
    },
    Restart {
        node: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (0..2usize, 0..6u8, proptest::option::weighted(0.6, any::<u64>()))
            .prop_map(|(owner, key, body)| Step::Write { owner, key, body }),
        1 => (0..2usize).prop_map(|owner| Step::NewEpoch { owner }),
        5 => (0..4usize, 0..4usize, 1..900usize).prop_map(|(from, to, budget)| Step::Exchange { from, to, budget }),
        3 => (0..4usize, 0..4usize).prop_map(|(from, to)| Step::Answer { from, to }),
        3 => (0..20usize, 0..4usize).prop_map(|(index, to)| Step::Deliver { index, to }),
        2 => (0..4usize).prop_map(|node| Step::Collect { node }),
        1 => (2..4usize).prop_map(|node| Step::Restart { node }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]
    /// Nodes 0 and 1 own a log each. Whatever is lost, repeated, cut or late: at the end all hold what
    /// the owners wrote last, and nothing else.
    #[test]
    fn any_order_loss_and_repetition_ends_in_the_model(
        steps in proptest::collection::vec(step(), 0..120),
        last_budget in prop_oneof![Just(1usize), Just(700)],
    ) {
        let ids = [log_id("fra1-a"), log_id("control")];
        let mut stores: Vec<Store> = (0..4).map(|_| store()).collect();
        let mut model: Vec<BTreeMap<String, u64>> = vec![BTreeMap::new(); 2];
        let mut place = [(1u64, 0u64); 2];
        let mut late: Vec<(usize, Delta)> = Vec::new();
        for (now, step) in steps.into_iter().enumerate() {
            let now = now as u64 * 400;
            match step {
                Step::Write { owner, key, body } => {
                    let key = format!("k{key}");
                    place[owner].1 += 1;
                    let (epoch, version) = place[owner];
                    let record = verified(&ids[owner], epoch, version, &key, body);
                    stores[owner].write(&ids[owner], epoch, vec![record], now);
                    match body {
                        Some(body) => model[owner].insert(key, body),
                        None => model[owner].remove(&key),
                    };
                }
                Step::NewEpoch { owner } => {
                    place[owner] = (place[owner].0 + 1, 1);
                    let (epoch, version) = place[owner];
                    let record = verified(&ids[owner], epoch, version, "start", Some(epoch));
                    stores[owner].write(&ids[owner], epoch, vec![record], now);
                    model[owner] = BTreeMap::from([("start".to_owned(), epoch)]);
                }
                Step::Exchange { from, to, budget } => {
                    let mut target = std::mem::take(&mut stores[to]);
                    if from != to {
                        pull_from((&stores[from], &peer(from)), &mut target, budget, now);
                    }
                    stores[to] = target;
                }
                Step::Answer { from, to } => {
                    let digest = stores[to].digest(ALL, &peer(from), now);
                    late.extend(stores[from].deltas(&digest, ALL, 400).0.into_iter().map(|delta| (from, delta)));
                }
                Step::Deliver { index, to } => {
                    if let Some((from, delta)) = late.get(index) {
                        stores[to].apply(delta.clone(), &peer(*from), now);
                    }
                }
                Step::Collect { node } => { stores[node].collect(now); }
                Step::Restart { node } => {
                    let before = view(&stores[node]);
                    let mut fresh = store();
                    for (id, log) in stores[node].logs() {
                        fresh.begin_restore(id, log.watermark());
                        log.records().for_each(|record| fresh.restore_record(record, now));
                        fresh.end_restore(id, log.watermark(), true);
                    }
                    let resyncing = stores[node].logs().any(|(_, log)| log.watermark().resyncing);
                    if !resyncing {
                        prop_assert_eq!(before, view(&fresh));
                    }
                    stores[node] = fresh;
                }
            }
        }
        // Quiet: everybody asks everybody until nothing moves, and as the driver does goes on with one that has more: else one who is
        // behind could end, each time, what another has begun.
        for round in 1..=40 {
            for to in 0..4 {
                for from in (0..4).filter(|from| *from != to) {
                    let mut target = std::mem::take(&mut stores[to]);
                    let is_last = |_| !pull_from((&stores[from], &peer(from)), &mut target, last_budget, round * 1_000_000);
                    prop_assert!((0..100).any(is_last), "the exchange from {from} to {to} makes no progress");
                    stores[to] = target;
                }
            }
        }
        let mut wanted: Vec<(String, String, Bytes)> = Vec::new();
        for (owner, entries) in model.iter().enumerate() {
            for (key, body) in entries {
                let body = Bytes::copy_from_slice(&body.to_be_bytes());
                wanted.push((ids[owner].owner.to_string(), key.clone(), body));
            }
        }
        wanted.sort();
        for store in &stores {
            prop_assert_eq!(&view(store), &wanted);
        }
    }
}

/// Control's log with ten records, and a node that has the first five.
fn half_known() -> (Store, Store, Vec<VerifiedRecord>) {
    let (id, mut owner, mut node) = (log_id("control"), store(), store());
    let write = |n: u64| {
        let record = write_sealed(&mut owner, &verified(&id, 1, n, &format!("k{n}"), Some(n)), 0);
        assert!(n != 5 || !pull(&owner, &mut node, usize::MAX, 0));
        record
    };
    let records = (1..=10).map(write).collect();
    (owner, node, records)
}

#[test]
fn a_transfer_ends_when_a_new_epoch_overtakes_it() {
    let (id, (owner, mut node, _)) = (log_id("control"), half_known());
    assert!(pull(&owner, &mut node, 1, 0));
    node.write(&id, 2, vec![verified(&id, 2, 1, "start", Some(0))], 0);
    assert_eq!([(); 2].map(|()| pull(&owner, &mut node, 1, 0)), [true, false]);
    assert!(!node.has_parts_of(&id));
}

#[test]
fn a_transfer_ends_when_its_peer_starts_over_with_nothing_new() {
    let (id, (mut owner, mut node, _)) = (log_id("control"), half_known());
    assert!(pull(&owner, &mut node, 1, 0));
    for (version, key, body) in [(11, "k1", None), (12, "k2", Some(0))] {
        node.write(&id, 1, vec![write_sealed(&mut owner, &verified(&id, 1, version, key, body), 0)], 0);
    }
    owner.collect(2_000);
    pull(&owner, &mut node, usize::MAX, 0);
    assert!(!node.has_parts_of(&id));
}

#[test]
fn a_peer_that_never_ends_its_transfer_loses_its_turn() {
    let (owner, mut node, records) = half_known();
    let records = records[..2].to_vec();
    let part =
        Delta { log: log_id("control"), epoch: 1, after: 0, reset: true, floor: 9, more: true, records };
    for now_ms in [0, 900, 1800] {
        assert_eq!(view(&node).len(), 5);
        node.apply(part.clone(), &peer(9), now_ms);
        while pull(&owner, &mut node, 1, now_ms) {}
    }
    assert_eq!(view(&node), view(&owner));
}

#[test]
fn what_an_owner_has_lost_in_a_crash_goes_everywhere() {
    let (mut node, mut owner, _) = half_known();
    write_sealed(&mut owner, &verified(&log_id("control"), 1, 4000, "new", Some(1)), 0);
    // The first answer does not fit, the second one has the whole log.
    pull(&owner, &mut node, usize::MAX, 0);
    assert_eq!(view(&node).len(), 10);
    pull(&owner, &mut node, usize::MAX, 0);
    assert_eq!((view(&node).len(), view(&node)), (6, view(&owner)));
}

#[test]
fn a_record_that_the_disk_has_lost_is_noticed_and_asked_for() {
    let (owner, _, records) = half_known();
    let (id, mut node) = (log_id("control"), store());
    let mark = owner.watermark(&id).unwrap();
    node.begin_restore(&id, mark);
    records[1..].iter().for_each(|record| node.restore_record(record, 0));
    node.end_restore(&id, mark, true);
    assert!(view(&node).len() == 9 && node.deltas(&[], ALL, usize::MAX).0.is_empty());
    pull(&owner, &mut node, usize::MAX, 0);
    assert_eq!(view(&node), view(&owner));
}

proptest! {
    /// A liar has all that the owner ever signed, and sends any of it with any claims.
    #[test]
    fn no_choice_of_genuine_records_makes_a_state_that_the_owner_never_had(
        writes in proptest::collection::vec((0..5u8, any::<bool>(), 1..50u64), 1..16),
        lies in proptest::collection::vec((any::<u16>(), 0..4usize, any::<(bool, bool)>(), 0..400u64), 0..40),
    ) {
        let (id, mut owner, mut node) = (log_id("control"), store(), store());
        let (mut signed, mut states, mut version) = (Vec::new(), BTreeMap::from([(0, Vec::new())]), 0);
        for (key, lives, step) in writes {
            version += step;
            let record = verified(&id, 1, version, &format!("k{key}"), lives.then_some(version));
            signed.push(write_sealed(&mut owner, &record, 0));
            states.insert(version, view(&owner));
        }
        let held = |node: &Store| node.watermark(&id).unwrap_or_default().version;
        for (turn, (choice, from, (reset, more), floor)) in (0..).zip(lies) {
            let before = held(&node);
            let after = [0, before, before, floor][from];
            let chosen = (0..).zip(&signed).filter(|(bit, one)| choice >> bit & 1 == 1 && one.version > after);
            let records = chosen.map(|(_, record)| Arc::clone(record)).collect();
            let lie = Delta { log: id.clone(), epoch: 1, after, reset, floor, more, records };
            node.apply(lie, &peer(9), turn * 6000);
            prop_assert!(held(&node) >= before);
            prop_assert_eq!(&view(&node), &states[&held(&node)]);
        }
        owner.collect(5000);
        for _ in 0..2 {
            while pull(&owner, &mut node, 500, 1_000_000) {}
        }
        prop_assert_eq!(view(&node), view(&owner));
    }
}
