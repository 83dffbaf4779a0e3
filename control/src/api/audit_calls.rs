//! Writes API calls to the audit log.

use super::Api;
use crate::state::audit::append;
use crate::state::caller::Caller;
use crate::state::store::objects::AuditEntry;
use crate::state::store::{Change, StoreError};
use atoll_process::clock::unix_ms;
use http::StatusCode;
use serde_json::Value;

/// Records an API call that changed something.
pub(super) fn of_call(
    change: &mut Change<'_>,
    caller: &Caller,
    status: StatusCode,
    answer: &Value,
) -> Result<(), StoreError> {
    let asked = &caller.asked;
    // For created objects, the name comes from the answer.
    let made = || ["name", "id"].iter().find_map(|key| answer[*key].as_str().map(str::to_owned));
    let object = if asked.object.is_empty() { made().unwrap_or_default() } else { asked.object.clone() };
    let entry = AuditEntry {
        at_ms: unix_ms(),
        by: caller.name.clone(),
        member: caller.session.as_ref().map(|session| session.member.clone()),
        token: caller.token.clone(),
        by_org: caller.org.to_string(),
        role: caller.role.as_str().to_owned(),
        method: asked.method.clone(),
        path: asked.template.clone(),
        object,
        app: asked.app.clone(),
        status: status.as_u16(),
        request_id: asked.request_id.clone(),
        detail: asked.notes(),
        ..AuditEntry::default()
    };
    if let Some(other) = asked.concerned().filter(|other| *other != caller.org) {
        append(change, &other, entry.clone())?;
    }
    append(change, &caller.org, entry)
}

/// Records a call that changed something outside of a store transaction.
pub(super) async fn unless_settled(api: &Api, caller: &Caller, status: StatusCode) {
    if caller.asked.is_settled() {
        return;
    }
    let caller = caller.clone();
    let written = api.store.change(move |change| of_call(change, &caller, status, &Value::Null));
    if let Err(error) = written.await {
        tracing::error!(%error, "a change that was made is missing in the audit log");
    }
}
