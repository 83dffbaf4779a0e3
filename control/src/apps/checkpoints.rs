//! Reads the earlier states of an app.

use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Checkpoint};
use atoll_model::{AppName, ObjectId, OrgName};

/// The app's checkpoints, oldest first.
pub(super) fn checkpoints(change: &Change<'_>, org: &OrgName, app: &AppName) -> Vec<Checkpoint> {
    ids(change, org, app).iter().filter_map(|id| change.get_raw(&Checkpoint::tail(org, app, id))).collect()
}

pub(super) fn ids(change: &Change<'_>, org: &OrgName, app: &AppName) -> Vec<ObjectId> {
    change.get::<App>(AppKey(org, app)).and_then(|stored| stored.history).unwrap_or_default()
}
