//! Writes the audit log: every change, with its author and time. An entry is written in the same transaction as its
//! change, so that neither exists without the other. Each organization has its own log.

use super::store::objects::{AuditEntry, AuditHead};
use super::store::{Change, StoreError};
use atoll_model::OrgName;
use http::StatusCode;

/// Maximum entries for each organization, at about 500 bytes each.
const KEPT_MAX: u64 = 10_000;

/// How long an entry is kept.
const KEPT_MS: u64 = 90 * 24 * 3_600 * 1_000;

/// Old entries that are removed with each new one. The bound keeps every change cheap.
const DROPPED_AT_ONCE: u64 = 4;

/// Old entries of an organization that one sweep removes.
const SWEPT_AT_ONCE: u64 = 1_000;

/// A node's call to the node plane.
#[derive(Debug)]
pub(crate) struct NodeAuditEvent<'a> {
    pub(crate) node: &'a str,
    /// The call: `join` or `recover`; `admin-token` if a leader replaces that token.
    pub(crate) call: &'static str,
    /// The join token that the node used.
    pub(crate) token: &'a str,
    /// Details, as text for people.
    pub(crate) detail: String,
}

/// Records a node's call. It goes into the log of the first organization, to which nodes belong.
pub(crate) fn record_node_event(
    change: &mut Change<'_>,
    event: NodeAuditEvent<'_>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let org = OrgName::default_org();
    let entry = AuditEntry {
        at_ms: now_ms,
        by: event.node.to_owned(),
        token: event.token.to_owned(),
        by_org: org.to_string(),
        role: "node".to_owned(),
        method: event.call.to_owned(),
        object: event.node.to_owned(),
        status: StatusCode::OK.as_u16(),
        detail: event.detail,
        ..AuditEntry::default()
    };
    append(change, &org, entry)
}

pub(crate) fn append(
    change: &mut Change<'_>,
    org: &OrgName,
    mut entry: AuditEntry,
) -> Result<(), StoreError> {
    let head = change.get::<AuditHead>(org.as_str());
    let mut head = head.unwrap_or_else(|| AuditHead { org: org.clone(), first: 1, next: 1 });
    entry.org = org.to_string();
    entry.seq = head.next;
    head.next += 1;
    drop_old(change, &mut head, entry.at_ms, DROPPED_AT_ONCE);
    change.put(&entry)?;
    change.put(&head)
}

fn drop_old(change: &mut Change<'_>, head: &mut AuditHead, now_ms: u64, most: u64) -> bool {
    let before = head.first;
    while head.first < head.next && head.first - before < most {
        let tail = AuditEntry::tail(head.org.as_str(), head.first);
        let is_old = |entry: AuditEntry| now_ms.saturating_sub(entry.at_ms) > KEPT_MS;
        let goes = head.next - head.first > KEPT_MAX || change.get::<AuditEntry>(&tail).is_none_or(is_old);
        // The entry being written is not in the store yet.
        if !goes || head.first + 1 == head.next {
            break;
        }
        change.remove::<AuditEntry>(&tail);
        head.first += 1;
    }
    head.first > before
}

/// Removes expired entries.
pub(crate) fn sweep(change: &mut Change<'_>, now_ms: u64) -> Result<(), StoreError> {
    for mut head in change.list::<AuditHead>("") {
        if drop_old(change, &mut head, now_ms, SWEPT_AT_ONCE) {
            change.put(&head)?;
        }
    }
    Ok(())
}
