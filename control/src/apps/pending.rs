//! The deploy that is under way, and whether another one may replace it.

use super::rejection::DeployRejection;
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::DeployState;
use crate::state::store::objects::{App, Deploy, Org, PublicName};
use atoll_model::{AppName, ObjectId, OrgName};

/// Rejects a new app's name if another organization or the API uses it. The error does not reveal which one.
pub(crate) fn free(change: &Change<'_>, org: &OrgName, app: &AppName) -> Result<(), DeployRejection> {
    let names = [Some(app.clone()), previewed_app(app)];
    let has = |other: OrgName| {
        other != *org && names.iter().flatten().any(|name| change.get::<App>(AppKey(&other, name)).is_some())
    };
    let is_of_api =
        change.get::<PublicName>(PublicName::TAIL).is_some_and(|public| public.app.as_ref() == Some(app));
    if is_of_api || Org::names(change.list("")).into_iter().any(has) {
        Err(DeployRejection::NameTaken(app.clone()))
    } else {
        Ok(())
    }
}

/// The app for whose previews a name such as `shop-pr-12` is reserved. Anybody could guess the next one.
fn previewed_app(name: &AppName) -> Option<AppName> {
    let (app, number) = name.as_str().rsplit_once("-pr-")?;
    number.parse::<u64>().ok().and_then(|_| app.parse().ok())
}

/// The app's running or last deploy.
pub(super) fn latest_deploy(change: &Change<'_>, org: &OrgName, app: &AppName) -> Option<Deploy> {
    change.get::<Deploy>(DeployKey(org, &change.get::<App>(AppKey(org, app))?.deploy))
}

/// Finds the deploy if it has not ended.
pub(super) fn unfinished(change: &Change<'_>, org: &OrgName, deploy: &ObjectId) -> Option<Deploy> {
    change.get::<Deploy>(DeployKey(org, deploy)).filter(|deploy| !deploy.state.is_final())
}

/// The deploy that a newer one would undo: its instances are still being replaced.
#[must_use]
pub(crate) fn gives_way(change: &Change<'_>, org: &OrgName, app: &App) -> Option<Deploy> {
    replacing_instances(change, org, app)
        .filter(|deploy| !deploy.is_irreversible() && deploy.promotes.is_none())
}

/// The deploy whose place a newer one would take, whether it can be undone or not.
pub(super) fn replacing_instances(change: &Change<'_>, org: &OrgName, app: &App) -> Option<Deploy> {
    unfinished(change, org, &app.deploy)
        .filter(|deploy| deploy.state == DeployState::Running && !deploy.delete)
}

/// The app's last deploy, if that removes it. A removal that has failed for an unreachable host still goes on.
pub(crate) fn removal(change: &Change<'_>, app: &App) -> Option<Deploy> {
    change.get::<Deploy>(DeployKey(&app.org, &app.deploy)).filter(|last| last.delete)
}
