//! Keeps the protections of a failed or cancelled deploy until its instances have ended. These serve until the previous
//! ones are back, and their code may rely on the rules that came with it.

use super::pending::unfinished;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, DeployState, Placement, PlacementState, Revision, Service, UndoneRules,
};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, HostSpec, OrgName, RevisionId};
use std::collections::BTreeSet;

/// Maximum deploys whose rules are kept: all of them must fit into one record of a virtual host.
const DEPLOYS_MAX: usize = 2;

/// Notes the hosts that some revisions came with, if the `restored` hosts have other protections.
pub(super) fn keep(
    undone: &mut Vec<UndoneRules>,
    (hosts, mut revisions): (&[HostSpec], BTreeSet<RevisionId>),
    restored: &[HostSpec],
) {
    let hosts = protections(hosts);
    if hosts.is_empty() || revisions.is_empty() || hosts == protections(restored) {
        return;
    }
    // Beyond the limit, the newest rules guard the oldest code too.
    let kept = undone.len().min(DEPLOYS_MAX - 1);
    revisions.extend(undone.drain(kept..).flat_map(|oldest| oldest.revisions));
    undone.insert(0, UndoneRules { hosts, revisions });
}

fn protections(hosts: &[HostSpec]) -> Vec<HostSpec> {
    let reduce = |host: &HostSpec| HostSpec {
        domains: host.domains.clone(),
        tls: host.tls.clone(),
        protection: host.protection.clone(),
        ..HostSpec::default()
    };
    hosts.iter().map(reduce).filter(|host| host.tls.is_some() || !host.protection.is_empty()).collect()
}

/// Drops the rules that guard no instance any more.
pub(super) fn prune(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
    let stored = change.get::<App>(AppKey(org, app));
    let Some(mut stored) = stored.filter(|stored| !stored.undone_rules.is_empty()) else { return Ok(()) };
    // Once a later deploy serves, drained instances have been out of use for as long as its own predecessors.
    let is_superseded =
        unfinished(change, org, &stored.deploy).is_some_and(|deploy| deploy.state == DeployState::Serving);
    let mut placements = change.list::<Placement>(&format!("{org}/{app}/"));
    placements.retain(|placement| !is_superseded || placement.state == PlacementState::Run);
    let before = stored.undone_rules.len();
    stored.undone_rules.retain(|rules| {
        placements.iter().any(|one| rules.revisions.contains(&one.revision) && !is_wanted(change, one))
    });
    if stored.undone_rules.len() == before { Ok(()) } else { change.put(&stored) }
}

/// Whether the app is meant to run an instance's code, under its present rules.
fn is_wanted(change: &Change<'_>, placement: &Placement) -> bool {
    let spec = |id: &RevisionId| Some(change.get::<Revision>(RevisionKey(&placement.cluster, id))?.spec);
    let (Some(service), Some(own)) = (change.get::<Service>(&placement.cluster), spec(&placement.revision))
    else {
        return false;
    };
    let released = service.release.as_ref().map(|release| &release.revision);
    let wanted = service.target.iter().chain(&service.kept).chain(released);
    wanted.filter_map(spec).any(|wanted| wanted.runs_like(&own))
}
