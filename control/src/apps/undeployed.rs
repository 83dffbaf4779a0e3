//! Apps whose first build or deploy has not succeeded yet (decision 121). They have no object of their own: they are
//! derived from the builds, deploys and sources that name no app.

use super::{jobs, restore_test, secrets, sources};
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{App, AppSource, Deploy, DeployState, Job};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, OrgName};
use std::collections::{BTreeMap, BTreeSet};

/// How long ended objects are kept, such as deploys that belong to no app. A build stands for an app as long.
pub(crate) const REMAINS_KEPT_MS: u64 = 24 * 3_600 * 1_000;

/// An app's latest attempt to run.
#[derive(Debug)]
pub(crate) enum Attempt {
    Build(Box<Job>),
    Deploy(Box<Deploy>),
    /// It has a source, and no recent build or deploy.
    Source(AppName),
}

impl Attempt {
    fn app(&self) -> &AppName {
        match self {
            Self::Build(job) => &job.cluster.app,
            Self::Deploy(deploy) => &deploy.app,
            Self::Source(app) => app,
        }
    }

    fn started_ms(&self) -> u64 {
        match self {
            Self::Build(job) => job.created_ms,
            Self::Deploy(deploy) => deploy.started_ms,
            Self::Source(_) => 0,
        }
    }

    /// A deletion ends all earlier attempts, and the copy of a restore test is no app of a user.
    fn is_current(&self, now_ms: u64) -> bool {
        let is_recent = |ended_ms: u64| now_ms.saturating_sub(ended_ms) <= REMAINS_KEPT_MS;
        match self {
            Self::Build(job) => job.end.as_ref().is_none_or(|end| is_recent(end.at_ms)),
            Self::Deploy(deploy) => {
                let has_failed = matches!(deploy.state, DeployState::RolledBack | DeployState::Failed);
                has_failed
                    && !deploy.delete
                    && deploy.by != restore_test::CALLER
                    && is_recent(deploy.state_ms)
            }
            Self::Source(_) => true,
        }
    }
}

/// The organization's deploys that no app has in its history. Only these are decoded.
fn orphaned_deploys(change: &Change<'_>, org: &OrgName) -> Vec<Deploy> {
    let (prefix, mut owned) = (format!("{org}/"), BTreeSet::new());
    for app in change.list::<App>(&prefix) {
        owned.extend(app.past.iter().chain([&app.deploy]).map(|id| format!("{org}/{id}")));
    }
    let tails = change.tails::<Deploy>(&prefix).into_iter().filter(|tail| !owned.contains(tail));
    tails.filter_map(|tail| change.get_raw(&tail)).collect()
}

pub(crate) fn list(change: &Change<'_>, org: &OrgName, now_ms: u64) -> BTreeMap<AppName, Attempt> {
    let apps = BTreeSet::from_iter(change.tails::<App>(&format!("{org}/")));
    let has_no_app = |app: &str| !apps.contains(&format!("{org}/{app}"));
    let mut tails = change.tails::<Job>(&format!("{org}/"));
    tails.retain(|tail| tail.split('/').nth(1).is_some_and(has_no_app));
    let builds =
        tails.iter().filter_map(|tail| change.get_raw::<Job>(tail)).filter(|job| job.build.is_some());
    let deploys = orphaned_deploys(change, org).into_iter().filter(|deploy| has_no_app(deploy.app.as_str()));
    let mut attempts = Vec::from_iter(builds.map(Box::new).map(Attempt::Build));
    attempts.extend(deploys.map(Box::new).map(Attempt::Deploy));
    attempts.sort_by_key(Attempt::started_ms);
    let mut latest = BTreeMap::new();
    latest.extend(attempts.into_iter().map(|attempt| (attempt.app().clone(), attempt)));
    latest.retain(|_, attempt| attempt.is_current(now_ms));
    for tail in change.tails::<AppSource>(&format!("{org}/")).iter().filter(|tail| !apps.contains(*tail)) {
        if let Some(app) = tail.rsplit('/').next().and_then(|app| app.parse::<AppName>().ok()) {
            latest.entry(app.clone()).or_insert(Attempt::Source(app));
        }
    }
    latest
}

pub(crate) fn find(change: &Change<'_>, org: &OrgName, app: &AppName, now_ms: u64) -> Option<Attempt> {
    if change.get::<App>(AppKey(org, app)).is_some() { None } else { list(change, org, now_ms).remove(app) }
}

/// Stops the app's builds, and removes them with its failed deploys. Its secrets go as those of any deleted app do.
pub(crate) fn remove(
    change: &mut Change<'_>,
    org: &OrgName,
    app: &AppName,
    now_ms: u64,
) -> Result<(), StoreError> {
    sources::forget(change, org, app);
    jobs::forget(change, &format!("{org}/{app}/"));
    for deploy in orphaned_deploys(change, org).iter().filter(|deploy| deploy.app == *app) {
        change.remove::<Deploy>(DeployKey(org, &deploy.id));
    }
    secrets::forget_app(change, (org, app), false, now_ms)
}
