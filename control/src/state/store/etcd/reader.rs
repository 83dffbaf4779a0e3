//! Reads the whole store from etcd.

use super::client::{Etcd, get};
use crate::state::store::snapshot::read_writes;
use crate::state::store::{StoreError, Value};
use atoll_wire::etcd::RangeRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Values that are read at a time.
const PAGE: i64 = 8;

/// Says what counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) revision: u64,
    /// The snapshot from which to begin; 0: an empty store.
    pub(super) snapshot: u64,
    /// Random: tells two commits apart that were to have the same revision.
    #[serde(default)]
    pub(super) mark: u64,
}

pub(super) struct Contents {
    pub(super) head: Head,
    /// When etcd wrote `head`; 0: never.
    pub(super) head_written: i64,
    pub(super) objects: BTreeMap<String, Value>,
    pub(super) snapshot_bytes: usize,
    pub(super) log_bytes: usize,
}

/// Reads what `head` names. The result is whole unless the leader writes a new snapshot meanwhile.
pub(super) async fn read(etcd: &mut Etcd, prefix: &str) -> Result<Contents, StoreError> {
    let (head, head_written) = read_head(etcd, prefix).await?;
    let Head { revision, snapshot, .. } = head;
    let all = parts(
        etcd,
        format!("{prefix}/snapshot/{snapshot:016x}/"),
        format!("{prefix}/snapshot/{snapshot:016x}0"),
    )
    .await?;
    let log =
        parts(etcd, format!("{prefix}/log/{:016x}/", snapshot + 1), format!("{prefix}/log/{revision:016x}0"))
            .await?;
    let [snapshot_bytes, log_bytes] = [&all, &log].map(|entries| entries.values().map(Vec::len).sum());
    let mut objects = BTreeMap::new();
    for bytes in all.into_values().chain(log.into_values()) {
        let text = zstd::decode_all(&bytes[..]).map_err(damaged)?;
        for (key, value) in read_writes(&text[..])? {
            match value {
                Some(value) => drop(objects.insert(key, value)),
                None => drop(objects.remove(&key)),
            }
        }
    }
    Ok(Contents { head, head_written, objects, snapshot_bytes, log_bytes })
}

pub(super) async fn read_head(etcd: &mut Etcd, prefix: &str) -> Result<(Head, i64), StoreError> {
    match get(etcd, format!("{prefix}/head").into_bytes()).await? {
        Some(head) => Ok((serde_json::from_slice(&head.value).map_err(damaged)?, head.mod_revision)),
        None => Ok((Head::default(), 0)),
    }
}

/// Reads the entries between two keys, each put together from its parts.
async fn parts(etcd: &mut Etcd, from: String, to: String) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, StoreError> {
    let (mut key, range_end) = (from.into_bytes(), to.into_bytes());
    let mut entries = BTreeMap::<Vec<u8>, Vec<u8>>::new();
    loop {
        let page = etcd.range(RangeRequest { key, range_end: range_end.clone(), limit: PAGE }).await?;
        let Some(last) = page.kvs.last().map(|part| part.key.clone()) else { return Ok(entries) };
        for part in page.kvs {
            // Before the number of the part.
            let entry = part.key[..part.key.len() - 5].to_vec();
            entries.entry(entry).or_default().extend(part.value);
        }
        if !page.more {
            return Ok(entries);
        }
        key = [&last[..], &[0]].concat();
    }
}

pub(super) fn damaged(error: impl std::fmt::Display) -> StoreError {
    StoreError::Damaged(error.to_string())
}
