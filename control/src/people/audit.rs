//! Writes what happens to sessions into the audit log.

use crate::state::audit::append;
use crate::state::store::objects::{AuditEntry, Member};
use crate::state::store::{Change, StoreError};
use atoll_process::clock::unix_ms;
use http::StatusCode;

/// `event` takes the place of a request's method, as for the calls of nodes.
pub(super) fn record(
    change: &mut Change<'_>,
    member: &Member,
    event: &str,
    detail: String,
) -> Result<(), StoreError> {
    let entry = AuditEntry {
        at_ms: unix_ms(),
        by: member.name.clone(),
        member: Some(member.id.clone()),
        by_org: member.org.to_string(),
        role: member.role.as_str().to_owned(),
        method: event.to_owned(),
        object: member.name.clone(),
        status: StatusCode::OK.as_u16(),
        detail,
        ..AuditEntry::default()
    };
    append(change, &member.org, entry)
}
