//! Cancels an unfinished deploy.

use super::pending::unfinished;
use super::rejection::DeployRejection;
use super::undo::undo;
use super::{Context, collect, previous_secrets, records, release_commands, volume_warnings};
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Cause, DeployState};
use atoll_api_types::deploys::FailureCode;
use atoll_model::{AppName, ObjectId};

/// Cancels the unfinished deploy: every service goes back to what it ran before.
pub(crate) fn accept_cancel(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
) -> Result<ObjectId, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(AppKey(org, app)).ok_or_else(|| DeployRejection::NoApp(app.clone()))?;
    let mut running =
        unfinished(change, org, &stored.deploy).ok_or_else(|| DeployRejection::NotDeploying(app.clone()))?;
    if running.delete {
        return Err(DeployRejection::Removing(running.id));
    }
    if running.is_irreversible() {
        return Err(DeployRejection::Irreversible(running.id));
    }
    undo(change, &running, context.now_ms)?;
    running.warnings = volume_warnings::of_undo(change, &running);
    tracing::info!(%app, deploy = %running.id, by = caller.name, "deploy cancelled");
    running.state = DeployState::RolledBack;
    running.state_ms = context.now_ms;
    running.cause = Some(Cause {
        code: FailureCode::Cancelled,
        message: format!("{} cancelled it", caller.name),
        ..Cause::default()
    });
    change.put(&running)?;
    records::publish(change, context, org, app)?;
    previous_secrets::unstage(change, &running)?;
    release_commands::after_undo(change, context, Some(caller), &running)?;
    collect(change, org, app)?;
    Ok(running.id)
}
