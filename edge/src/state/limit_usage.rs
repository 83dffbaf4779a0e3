//! Shares the usage of rate limits with other edges.
//!
//! Gossip delivers only the newest version of a record. So reports take turns in a ring of records, and none is lost
//! unless a reader is a whole turn behind.

use super::EdgeState;
use atoll_gossip::{Entry, Scope};
use atoll_model::Kind;
use atoll_model::protection::LimitScope;
use atoll_routing::limit::{REPORT_EVERY, REPORTED_MAX, Usage};
use atoll_wire::record::{CounterCharges, LimitUsage};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::MissedTickBehavior;

/// A turn takes 3.2 s. A node of version 0.1 keeps 256 KiB of records that it does not know.
const SLOTS: usize = 16;

/// Reports, and takes the reports of others; never returns.
pub(crate) async fn share(shared: Arc<EdgeState>) {
    tokio::join!(report(&shared), listen(&shared));
}

async fn report(shared: &EdgeState) {
    let own = &shared.protections;
    let key = |slot| format!("{}/{slot}", shared.tunnel_facts.node);
    // An earlier process may have left some.
    let mut is_filled: [bool; SLOTS] = std::array::from_fn(|slot| {
        shared.gossip.get(Kind::LIMIT_USAGE, &Scope::Global, &key(slot)).is_some()
    });
    let mut ticks = tokio::time::interval(REPORT_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for slot in (0..SLOTS).cycle() {
        ticks.tick().await;
        if shared.views.load().protection.is_empty() && !is_filled[slot] {
            continue;
        }
        let (usage, overflow) = own.counters.report();
        own.metrics.counters_evicted.inc_by(overflow.evicted);
        own.metrics.counters_unreported.inc_by(overflow.unreported);
        let was_filled = std::mem::replace(&mut is_filled[slot], !usage.is_empty());
        if is_filled[slot] {
            let [global, regional] =
                [LimitScope::Global, LimitScope::Region].map(|scope| Some(charges(&usage, scope)));
            let body = LimitUsage { report: rand::random(), global, regional };
            shared.gossip.publish(Kind::LIMIT_USAGE, &Scope::Global, &key(slot), &body);
        } else if was_filled {
            shared.gossip.withdraw(Kind::LIMIT_USAGE, &Scope::Global, &key(slot));
        }
    }
}

fn charges(usage: &[Usage], scope: LimitScope) -> CounterCharges {
    let (counters, used_ns) =
        usage.iter().filter(|one| one.scope == scope).map(|one| (one.counter, one.used)).unzip();
    CounterCharges { counters, used_ns }
}

async fn listen(shared: &EdgeState) {
    let own = &shared.protections;
    let (mut records, mut seen) = (shared.gossip.subscribe(&[Kind::LIMIT_USAGE]), HashMap::new());
    let mut unseen = |entry: &Entry| {
        let before = seen.remove(&entry.key);
        let usage = entry.decode::<LimitUsage>().ok().filter(|_| !entry.deleted)?;
        seen.insert(Arc::clone(&entry.key), usage.report);
        (before != Some(usage.report) && entry.signer.node != shared.tunnel_facts.node).then_some(usage)
    };
    // What was on disk is of any age.
    while let Some(entries) = records.next_known() {
        entries.iter().for_each(|entry| drop(unseen(entry)));
    }
    while let Some(entries) = records.next().await {
        for entry in entries {
            let Some(LimitUsage { global, regional, .. }) = unseen(&entry) else { continue };
            let all = global.into_iter().chain(regional.filter(|_| entry.signer.region == own.region));
            let now = own.now_ns();
            for (counter, used) in
                all.flat_map(|some| some.counters.into_iter().zip(some.used_ns)).take(REPORTED_MAX)
            {
                own.counters.charge(counter, used, now);
            }
            own.metrics.reports.inc();
        }
    }
}
