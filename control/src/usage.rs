//! Adds up what nodes report of apps' usage, by day (decision 81). A batch and its id are stored in one transaction, so
//! a batch that comes again, also to another control node, counts once.

use crate::config::UsageConfig;
use crate::state::store::objects::{DailyUsage, Node, Org, UsageCursor};
use crate::state::store::{Change, Store, StoreError};
use atoll_model::{OrgName, Role};
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use atoll_stats::usage::{BATCH_ROWS_MAX, add, day_of};
use atoll_wire::stats::{UsageAmounts, UsageBatch, UsageRow};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;

/// Ids that are kept of each ledger. One would do, unless a request that was given up arrives after its successors.
const BATCHES_KEPT: usize = 8;
/// The time of the store that each node gets: all together send at most 20 batches in a second.
const PAUSE_MS_PER_NODE: u64 = 50;
/// Rows that one change removes. It holds up all others.
const REMOVED_AT_ONCE: usize = 1_000;

/// Why a batch is not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BatchError {
    #[error("the node has no such ledger, or the batch has too many rows")]
    Invalid,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Keeps the usage in the store. Clones share the metrics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Accounts {
    config: UsageConfig,
    rows: Gauge,
    dropped: Counter,
}

impl Accounts {
    pub(crate) fn new(config: UsageConfig, metrics: &Metrics) -> Self {
        Self {
            config,
            rows: metrics.gauge("atoll_control_usage_rows", "Pairs of app and day whose usage is kept"),
            dropped: metrics.counter(
                "atoll_control_usage_dropped",
                "Rows of usage that were too old when reported, or met control.usage.rows_max",
            ),
        }
    }

    /// When a node is to report again, if there are so many.
    pub(crate) fn pause_ms(&self, nodes: usize) -> u64 {
        self.config.interval_ms.max(nodes as u64 * PAUSE_MS_PER_NODE)
    }

    /// Stores a node's batch, unless that was done before.
    pub(crate) async fn take(&self, store: &Store, node: &Node, batch: UsageBatch) -> Result<(), BatchError> {
        let role = match batch.ledger.as_bytes() {
            b"host-0" => Role::Host,
            [b'e', b'd', b'g', b'e', b'-', b'0'..=b'7'] => Role::Edge,
            _ => return Err(BatchError::Invalid),
        };
        if !node.roles.has(role) || batch.rows.len() > BATCH_ROWS_MAX {
            return Err(BatchError::Invalid);
        }
        let (config, node, today) = (self.config, node.name.clone(), day_of(unix_ms()));
        let stored = store.change(move |change| {
            let empty = UsageCursor { node, ledger: batch.ledger, batches: Vec::new(), day: today };
            let mut cursor = change.get::<UsageCursor>(&empty.tail()).unwrap_or(empty);
            if cursor.batches.contains(&batch.id) {
                return Ok(0);
            }
            cursor.batches.push(batch.id);
            cursor.batches.drain(..cursor.batches.len().saturating_sub(BATCHES_KEPT));
            change.put(&UsageCursor { day: today, ..cursor })?;
            add_rows(change, config, batch.rows.into_iter().filter_map(|row| read(row, role, today)), today)
        });
        self.dropped.inc_by(stored.await?.0);
        Ok(())
    }

    /// Removes the days that are too old, or too many.
    pub(crate) async fn sweep(&self, store: &Store, now_ms: u64) -> Result<(), StoreError> {
        let (tails, today) = (store.tails::<DailyUsage>(""), day_of(now_ms));
        let first_day = first_day(self.config, today);
        let expired = tails.partition_point(|tail| *tail < DailyUsage::of_day(first_day));
        // Whole days, since a part of one would look like less usage; and never yesterday.
        let last_surplus =
            tails.len().checked_sub(self.config.rows_max + 1).and_then(|at| day_in(&tails[at]));
        let kept_day = last_surplus.map_or(0, |day| day + 1).min(today.saturating_sub(1)).max(first_day);
        let removed = tails.partition_point(|tail| *tail < DailyUsage::of_day(kept_day));
        for part in tails[..removed].chunks(REMOVED_AT_ONCE).map(<[String]>::to_vec) {
            let remove = move |change: &mut Change<'_>| {
                part.iter().for_each(|tail| change.remove::<DailyUsage>(tail));
                Ok::<_, StoreError>(())
            };
            store.change(remove).await?;
        }
        if removed > expired {
            tracing::warn!(
                days = today - kept_day + 1,
                "`control.usage.rows_max` leaves room for fewer days of usage"
            );
        }
        self.dropped.inc_by((removed - expired) as u64);
        self.rows.set((tails.len() - removed) as i64);
        // The batch of a node that was away for so long has only rows that are too old.
        let old = store.select(move |cursor: &UsageCursor| cursor.day < first_day).await;
        let forget = move |change: &mut Change<'_>| {
            for cursor in old {
                if change.get::<UsageCursor>(&cursor.tail()).as_ref() == Some(&cursor) {
                    change.remove::<UsageCursor>(&cursor.tail());
                }
            }
            Ok(())
        };
        store.change(forget).await.map(|_| ())
    }
}

fn first_day(config: UsageConfig, today: u32) -> u32 {
    (today + 1).saturating_sub(config.days)
}

fn day_in(tail: &str) -> Option<u32> {
    tail.split_once('/')?.0.parse().ok()
}

/// Keeps what the role can know. A day that has not begun comes from a wrong clock.
fn read(UsageRow { day, app, amounts }: UsageRow, role: Role, today: u32) -> Option<DailyUsage> {
    let ((org, app), amounts) = (app.split_once('/')?, amounts?);
    let amounts = match role {
        Role::Host => UsageAmounts { requests: 0, received_bytes: 0, sent_bytes: 0, ..amounts },
        _ => UsageAmounts { cpu_ms: 0, memory_byte_seconds: 0, storage_byte_seconds: 0, ..amounts },
    };
    Some(DailyUsage { day: day.min(today), org: org.parse().ok()?, app: app.parse().ok()?, amounts })
}

/// Returns the number of rows that were dropped. An app need not exist any more.
fn add_rows(
    change: &mut Change<'_>,
    config: UsageConfig,
    rows: impl Iterator<Item = DailyUsage>,
    today: u32,
) -> Result<u64, StoreError> {
    let (mut dropped, mut room, mut orgs) = (0, None, BTreeMap::new());
    for mut row in rows {
        let exists = || row.org == OrgName::default_org() || change.get::<Org>(row.org.as_str()).is_some();
        if !*orgs.entry(row.org.clone()).or_insert_with(exists) {
            continue;
        }
        if let Some(known) = change.get::<DailyUsage>(&row.tail()) {
            add(&mut row.amounts, &known.amounts);
        } else {
            // The sweep makes room. Until it does, there may be twice as many.
            let room = room.get_or_insert_with(|| {
                config.rows_max.saturating_mul(2).saturating_sub(change.count::<DailyUsage>())
            });
            if *room == 0 || row.day < first_day(config, today) {
                dropped += 1;
                continue;
            }
            *room -= 1;
        }
        change.put(&row)?;
    }
    Ok(dropped)
}

/// Removes the usage of an organization.
pub(crate) fn forget(change: &mut Change<'_>, org: &OrgName) {
    for tail in
        change.tails::<DailyUsage>("").iter().filter(|tail| tail.split('/').nth(1) == Some(org.as_str()))
    {
        change.remove::<DailyUsage>(tail);
    }
}

#[cfg(test)]
mod tests;
