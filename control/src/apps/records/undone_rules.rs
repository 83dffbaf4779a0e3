//! Keeps the protections of a failed, cancelled or replaced deploy until its instances have ended. These serve until
//! the wanted ones do, and their code may rely on the rules that came with it.

use super::placements::drain;
use crate::apps::pending::unfinished;
use crate::apps::revision_shares::shares;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{
    App, Deploy, DeployState, Placement, PlacementState, Revision, Service, UndoneRules,
};
use crate::state::store::{Change, StoreError};
use atoll_model::{AppName, HostSpec, OrgName, RevisionId};

/// Maximum deploys whose rules are kept: all of them must fit into one record of a virtual host.
const DEPLOYS_MAX: usize = 2;

/// Keeps the protections of the `former` hosts for these instances, if the app now has others.
pub(crate) fn keep(
    change: &mut Change<'_>,
    app: &mut App,
    (former, instances): (&[HostSpec], Vec<Placement>),
    now_ms: u64,
) -> Result<(), StoreError> {
    let hosts = protections(former);
    if hosts.is_empty() || instances.is_empty() || hosts == protections(&app.hosts) {
        return Ok(());
    }
    let revisions = instances.iter().map(|one| one.revision.clone());
    if let Some(same) = app.undone_rules.iter_mut().find(|rules| rules.hosts == hosts) {
        same.revisions.extend(revisions);
        return Ok(());
    }
    if app.undone_rules.len() >= DEPLOYS_MAX {
        let mut serving = unwanted(change, app);
        serving.retain(|one| one.state == PlacementState::Run);
        app.undone_rules.retain(|rules| serving.iter().any(|one| rules.revisions.contains(&one.revision)));
    }
    if app.undone_rules.len() < DEPLOYS_MAX {
        app.undone_rules.insert(0, UndoneRules { hosts, revisions: revisions.collect() });
        return Ok(());
    }
    // Code whose rules can't be kept must not serve.
    let mut serving = instances.into_iter().filter(|one| one.state == PlacementState::Run);
    serving.try_for_each(|placement| drain(change, placement, now_ms))
}

/// Keeps the protections that a deploy removes for instances that it has not waited for, as after an undone promotion.
pub(crate) fn keep_for_remaining(
    change: &mut Change<'_>,
    deploy: &Deploy,
    now_ms: u64,
) -> Result<(), StoreError> {
    let app = change.get::<App>(AppKey(&deploy.org, &deploy.app));
    let Some((mut app, before)) = app.zip(deploy.hosts_before.as_ref()) else { return Ok(()) };
    let has_no_share = |one: &Placement| {
        let shares = change.get::<Service>(&one.cluster).map(|service| shares(change, &service));
        shares.iter().flatten().any(|share| share.revision == one.revision.as_str() && share.hundredths == 0)
    };
    let mut instances = unwanted(change, &app);
    instances.retain(|one| one.state == PlacementState::Run && !has_no_share(one));
    if instances.is_empty() {
        return Ok(());
    }
    keep(change, &mut app, (before, instances), now_ms)?;
    change.put(&app)
}

/// The instances whose code an app no longer wants. A service that it has lost has no routes, and is left out.
pub(crate) fn unwanted(change: &Change<'_>, app: &App) -> Vec<Placement> {
    let mut placements = change.list::<Placement>(&format!("{}/{}/", app.org, app.app));
    let has_routes =
        |one: &Placement| change.get::<Service>(&one.cluster).is_some_and(|it| it.target.is_some());
    placements.retain(|one| has_routes(one) && !is_wanted(change, one));
    placements
}

/// The instances below a key prefix that still serve, although the app no longer wants their code.
pub(super) fn outgoing(change: &Change<'_>, prefix: &str) -> Vec<Placement> {
    let mut placements = change.list::<Placement>(prefix);
    placements.retain(|one| one.state == PlacementState::Run && !is_wanted(change, one));
    placements
}

/// Whether an instance runs the code of one of these revisions of its service.
pub(crate) fn runs_any<'r>(
    change: &Change<'_>,
    placement: &Placement,
    revisions: impl IntoIterator<Item = &'r RevisionId>,
) -> bool {
    let spec = |id: &RevisionId| Some(change.get::<Revision>(RevisionKey(&placement.cluster, id))?.spec);
    spec(&placement.revision)
        .is_some_and(|own| revisions.into_iter().filter_map(spec).any(|other| other.runs_like(&own)))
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
pub(crate) fn prune(change: &mut Change<'_>, org: &OrgName, app: &AppName) -> Result<(), StoreError> {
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
pub(super) fn is_wanted(change: &Change<'_>, placement: &Placement) -> bool {
    change.get::<Service>(&placement.cluster).is_some_and(|service| {
        let released = service.release.as_ref().map(|release| &release.revision);
        runs_any(change, placement, service.target.iter().chain(&service.kept).chain(released))
    })
}
