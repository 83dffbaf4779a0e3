//! Changes the stored source of an app (decision 122).

use super::pending::latest_deploy;
use crate::state::revocation::revoke_token;
use crate::state::store::objects::{ApiToken, AppSource, SyncTrigger};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, OrgName};

/// Queues a sync. Several requests become one, which deploys the newest commit.
pub(crate) fn queue(
    change: &mut Change<'_>,
    source: AppSource,
    trigger: SyncTrigger,
) -> Result<AppSource, StoreError> {
    let source = AppSource { queued: Some(trigger.after(source.queued)), ..source };
    change.put(&source).map(|()| source)
}

/// Warns that the app does not run what its source has, unless a deploy has begun since.
pub(crate) fn warning(store: &Change<'_>, org: &OrgName, app: &AppName) -> Option<String> {
    let last = store.get::<AppSource>(&AppSource::tail(org, app))?.last?;
    let is_latest =
        latest_deploy(store, org, app).is_none_or(|deploy| Some(deploy.started_ms) <= last.ended_ms);
    let error = last.error().filter(|_| is_latest)?;
    Some(format!("the last deploy from the app's source has failed: {error}; `atoll source` has its output"))
}

/// Removes an app's source, if it has one. A sync that is under way can deploy nothing after that.
pub(crate) fn forget(change: &mut Change<'_>, org: &OrgName, app: &AppName) {
    let tail = AppSource::tail(org, app);
    if let Some(source) = change.get::<AppSource>(&tail) {
        revoke_tokens(change, &source);
        change.remove::<AppSource>(&tail);
    }
}

pub(crate) fn revoke_tokens(change: &mut Change<'_>, source: &AppSource) {
    let (tokens, name) = (change.list::<ApiToken>(&format!("{}/", source.org)), source.token_name());
    for token in tokens.iter().filter(|token| token.is_of_job && token.name == name) {
        revoke_token(change, token);
    }
}
