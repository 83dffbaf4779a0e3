//! The history of an app: a stack of checkpoints. A deploy pushes the state that it replaces, and a rollback pops it, so
//! that what was rolled back is never returned to.

mod migration;

pub(super) use migration::migrate;

pub(super) use super::checkpoints::checkpoints;

use super::checkpoints::ids;
use super::filters::edge_rules;
use super::object_id;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{
    App, Checkpoint, Deploy, DeployState, Release, Revision, Rollback, Service,
};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, ObjectId, OrgName, RevisionId, ServiceName};
use std::collections::BTreeSet;

/// With the current state, these are as many as the revisions that are kept of a service.
const CHECKPOINTS_KEPT: usize = super::REVISIONS_KEPT - 1;

/// The app as it is wanted now; `None` if it has no service.
pub(super) fn current(change: &Change<'_>, org: &OrgName, app: &AppName, now_ms: u64) -> Option<Checkpoint> {
    let stored = change.get::<App>(AppKey(org, app))?;
    let mut checkpoint = Checkpoint {
        id: object_id(now_ms),
        org: org.clone(),
        app: app.clone(),
        replaced_ms: now_ms,
        services: Default::default(),
        kept: Vec::new(),
        hosts: stored.hosts,
        releases: Vec::new(),
    };
    for service in change.list::<Service>(&format!("{org}/{app}/")) {
        let release =
            service.release.filter(|release| before_last_deploy(change, (org, app), release).is_some());
        checkpoint
            .releases
            .extend(release.map(|release| (service.cluster.service.clone(), release.revision)));
        checkpoint.services.extend(service.target.map(|target| (service.cluster.service, target)));
        checkpoint.kept.extend(service.kept);
    }
    Some(checkpoint).filter(|checkpoint| !checkpoint.services.is_empty())
}

/// Whether the app is as an intermediate deploy has left it. Nobody has asked for that state, which may lack most services.
pub(super) fn is_intermediate(change: &Change<'_>, org: &OrgName, app: &AppName) -> bool {
    let Some(stored) = change.get::<App>(AppKey(org, app)) else { return false };
    let ids = stored.past.iter().chain([&stored.deploy]).rev();
    let mut deploys = ids.filter_map(|id| change.get::<Deploy>(DeployKey(org, id)));
    deploys.find(|deploy| deploy.state == DeployState::Done).is_some_and(|deploy| deploy.is_intermediate)
}

/// The app before the deploy that began a release, if that deploy changed the domains' settings and these still apply:
/// all of them, or its filters and authentication.
pub(crate) fn with_other_hosts(
    change: &Change<'_>,
    org: &OrgName,
    app: &AppName,
    release: &Release,
) -> Option<Checkpoint> {
    // A deploy dates its checkpoint and its releases alike.
    let mut later =
        checkpoints(change, org, app).into_iter().skip_while(|one| one.replaced_ms != release.started_ms);
    let before = later.next()?;
    let now = change.get::<App>(AppKey(org, app))?.hosts;
    let of_deploy = later.next().map_or_else(|| now.clone(), |next| next.hosts);
    let rules = edge_rules(&of_deploy);
    let keeps_rules = rules != edge_rules(&before.hosts) && rules == edge_rules(&now);
    (keeps_rules || (before.hosts != of_deploy && of_deploy == now)).then_some(before)
}

/// The state to which a deploy returns that replaces these releases, if their own deploy has changed the domains'
/// settings and was the last one. Those settings never proved themselves, so they are no state to return to.
pub(super) fn before_releases<'r>(
    change: &Change<'_>,
    (org, app): (&OrgName, &AppName),
    mut releases: impl Iterator<Item = &'r Release>,
    now_ms: u64,
) -> Option<Checkpoint> {
    let latest = releases.find_map(|release| before_last_deploy(change, (org, app), release))?;
    Some(Checkpoint { id: object_id(now_ms), replaced_ms: now_ms, ..latest })
}

/// Like [`with_other_hosts`], but only if no deploy has followed that of the release.
pub(super) fn before_last_deploy(
    change: &Change<'_>,
    (org, app): (&OrgName, &AppName),
    release: &Release,
) -> Option<Checkpoint> {
    with_other_hosts(change, org, app, release)
        .filter(|before| checkpoints(change, org, app).last() == Some(before))
}

/// Stores a checkpoint. Returns the history that ends with it, for the deploy that replaces this state.
pub(super) fn push(change: &mut Change<'_>, checkpoint: &Checkpoint) -> Result<Vec<ObjectId>, StoreError> {
    change.put(checkpoint)?;
    let mut history = ids(change, &checkpoint.org, &checkpoint.app);
    history.push(checkpoint.id.clone());
    history.drain(..history.len().saturating_sub(CHECKPOINTS_KEPT));
    Ok(history)
}

/// Removes the checkpoints that have left the history. Returns the revisions that the others need.
pub(super) fn collect(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> BTreeSet<RevisionId> {
    let history = ids(change, org, app);
    let mut needed = BTreeSet::new();
    for checkpoint in change.list::<Checkpoint>(&format!("{org}/{app}/")) {
        match history.contains(&checkpoint.id) {
            true => needed
                .extend(checkpoint.revisions().chain(checkpoint.releases.iter().map(|(_, id)| id)).cloned()),
            false => change.remove::<Checkpoint>(&Checkpoint::tail(org, app, &checkpoint.id)),
        }
    }
    needed
}

/// Removes every checkpoint of an app.
pub(super) fn forget(change: &mut Change<'_>, org: &OrgName, app: &AppName) {
    for checkpoint in change.list::<Checkpoint>(&format!("{org}/{app}/")) {
        change.remove::<Checkpoint>(&Checkpoint::tail(org, app, &checkpoint.id));
    }
}

/// Marks the revisions of a service that are newer than all of `restored` as reverted; with none, all of them.
pub(super) fn revert_newer(
    change: &mut Change<'_>,
    revisions: Vec<Revision>,
    restored: &[&RevisionId],
    rollback: &mut Rollback,
) -> Result<(), StoreError> {
    let is_restored = |revision: &Revision| restored.contains(&&revision.id);
    let newest = revisions.iter().filter(|one| is_restored(one)).map(|one| one.number).max().unwrap_or(0);
    for revision in revisions {
        let reverted = !is_restored(&revision) && (revision.reverted || revision.number > newest);
        if reverted != revision.reverted && !revision.failed {
            let changed = if reverted { &mut rollback.reverted } else { &mut rollback.restored };
            changed.push((revision.cluster.service.clone(), revision.id.clone()));
            change.put(&Revision { reverted, ..revision })?;
        }
    }
    Ok(())
}

/// Sets [`Revision::reverted`] of some revisions that are still kept.
pub(super) fn set_reverted(
    change: &mut Change<'_>,
    (org, app): (&OrgName, &AppName),
    revisions: &[(ServiceName, RevisionId)],
    reverted: bool,
) -> Result<(), StoreError> {
    for (service, id) in revisions {
        if let Some(revision) = change.get_raw::<Revision>(&format!("{org}/{app}/{service}/{id}")) {
            change.put(&Revision { reverted, ..revision })?;
        }
    }
    Ok(())
}
