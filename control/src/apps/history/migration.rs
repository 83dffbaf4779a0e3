//! COMPAT(bc98f79): rebuilds the history of an app that version 0.1 deployed, from the deploys that are kept.

use super::{CHECKPOINTS_KEPT, current, revert_newer};
use crate::apps::object_id;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{App, Checkpoint, Deploy, DeployState, Revision, Rollback};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, OrgName, RevisionId, ServiceName};

/// Gives the app a history unless it has one.
pub(in crate::apps) fn migrate(
    change: &mut Change<'_>,
    org: &OrgName,
    app: &AppName,
) -> Result<(), StoreError> {
    let stored = change.get::<App>(AppKey(org, app));
    let Some(stored) = stored.filter(|stored| stored.history.is_none()) else { return Ok(()) };
    let mut history = Vec::new();
    for (deploy, before) in replaced_states(change, &stored) {
        let mut is_rollback = false;
        for (name, service) in &deploy.services {
            let Some((from, to)) = service.from.as_ref().zip(service.to.as_ref()) else { continue };
            is_rollback |= note_rollback(change, &deploy, name, (from, to))?;
        }
        if !is_rollback && !before.services.is_empty() {
            history.push(before);
        }
    }
    history.drain(..history.len().saturating_sub(CHECKPOINTS_KEPT));
    history.iter().try_for_each(|checkpoint| change.put(checkpoint))?;
    change
        .put(&App { history: Some(history.into_iter().map(|checkpoint| checkpoint.id).collect()), ..stored })
}

/// The deploys that changed the app, oldest first, each with the state that it replaced.
fn replaced_states(change: &Change<'_>, app: &App) -> Vec<(Deploy, Checkpoint)> {
    let Some(mut state) = current(change, &app.org, &app.app, 0) else { return Vec::new() };
    let deploys = app.past.iter().chain([&app.deploy]).rev();
    let deploys = deploys.filter_map(|id| change.get::<Deploy>(DeployKey(&app.org, id)));
    let mut states = Vec::new();
    for deploy in deploys.take_while(|deploy| !deploy.delete).filter(has_effect) {
        let mut before =
            Checkpoint { id: object_id(deploy.started_ms), replaced_ms: deploy.started_ms, ..state.clone() };
        for (name, service) in &deploy.services {
            before.services.remove(name);
            before.services.extend(service.from.clone().map(|from| (name.clone(), from)));
        }
        if let Some(hosts) = &deploy.hosts_before {
            before.hosts.clone_from(hosts);
        }
        if deploy.hosts_before.is_some() || deploy.services.values().any(|one| one.from != one.to) {
            states.push((deploy, before.clone()));
        }
        state = before;
    }
    states.reverse();
    states
}

fn has_effect(deploy: &Deploy) -> bool {
    match deploy.state {
        DeployState::Running | DeployState::Serving | DeployState::Done => true,
        DeployState::RolledBack => false,
        // It gets a version when its instances serve. One that was replaced before that was undone.
        DeployState::Failed => deploy.version != 0,
    }
}

/// Marks what a deploy took back, if it went to an older revision. Returns whether it did.
fn note_rollback(
    change: &mut Change<'_>,
    deploy: &Deploy,
    service: &ServiceName,
    (from, to): (&RevisionId, &RevisionId),
) -> Result<bool, StoreError> {
    let mut revisions = change.list::<Revision>(&format!("{}/{}/{service}/", deploy.org, deploy.app));
    let number = |id: &RevisionId| revisions.iter().find(|one| one.id == *id).map(|one| one.number);
    let (Some(from_number), Some(to_number)) = (number(from), number(to)) else { return Ok(false) };
    // Later revisions did not exist yet.
    revisions.retain(|revision| revision.number <= from_number.max(to_number));
    revert_newer(change, revisions, &[to], &mut Rollback::default())?;
    Ok(to_number < from_number)
}
