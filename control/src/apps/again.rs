//! Deploys what is stored already: an earlier revision, or the same one at another scale.

use super::accept::{
    Accepted, DeployRejection, Work, begin, restart, restart_again, undone_restarts, unfinished,
};
use super::cancel::make_way;
use super::validate::faults_of;
use super::{Context, release, secrets};
use crate::caller::Caller;
use crate::store::Change;
use crate::store::objects::{App, Revision, Service, ServiceChange};
use atoll_model::{AppName, RegionName, ServiceName};
use std::collections::BTreeMap;

/// The revision to run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    /// The revision with this number.
    Number(u64),
    /// The newest revision before the current one that did not fail.
    Previous,
}

/// Accepts a deploy of earlier revisions, for one service or for every service of the app.
pub(crate) fn accept_revision(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    service: Option<&ServiceName>,
    which: Which,
) -> Result<Accepted, DeployRejection> {
    let services = services_of(change, caller, app)?;
    let chosen: Vec<(Service, Revision)> = match (service, which) {
        (Some(name), _) => vec![with_revision(change, one(services, app, name)?, which)?],
        (None, Which::Previous) => previous(change, services)?,
        (None, Which::Number(_)) if services.len() == 1 => {
            services.into_iter().map(|one| with_revision(change, one, which)).collect::<Result<_, _>>()?
        }
        // Each service counts its own revisions.
        (None, Which::Number(_)) => {
            return Err(DeployRejection::WhichService { app: app.clone(), services: names(&services) });
        }
    };
    for (stored, revision) in &chosen {
        let name = &stored.cluster.service;
        let mut faults = faults_of(name, &revision.spec, context);
        faults.extend(secrets::faults(change, &caller.org, name, &revision.spec));
        if !faults.is_empty() {
            return Err(DeployRejection::Invalid(faults));
        }
    }
    let specs =
        chosen.iter().map(|(stored, revision)| (stored.cluster.service.clone(), revision.spec.clone()));
    crate::quotas::check_deploy(change, (&caller.org, app), &specs.collect(), None)?;
    let restarts = undone_restarts(change, &caller.org, app);
    let replaces = make_way(change, context, &caller.org, app)?;
    let mut changes = BTreeMap::new();
    for (stored, revision) in chosen {
        // Read again: undoing the previous deploy may have changed the service.
        let mut stored = change.get::<Service>(&stored.cluster.to_string()).unwrap_or(stored);
        let from = stored.target.replace(revision.id.clone());
        release::give_up(
            &mut stored,
            context.now_ms,
            &format!("{} went back to revision {}", caller.name, revision.number),
        );
        change.put(&stored)?;
        // The chosen revision is the one being deployed. It has not failed, but undoing its deploy would mark it as
        // failed.
        let tail = Revision::tail(&stored.cluster, &revision.id);
        if let Some(running) = replaces.clone()
            && change.get::<Revision>(&tail).is_some_and(|revision| revision.failed)
        {
            return Err(DeployRejection::Running(running));
        }
        changes.insert(stored.cluster.service, ServiceChange { from, to: Some(revision.id) });
    }
    let mut work = Work { services: changes, ..Work::default() };
    restart_again(change, context, (&caller.org, app), restarts, &mut work)?;
    let accepted = begin(change, context, caller, app, work)?;
    Ok(Accepted { replaces, ..accepted })
}

/// Accepts a restart: new instances of the same revision replace the running ones, one by one.
pub(crate) fn accept_restart(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    service: Option<&ServiceName>,
) -> Result<Accepted, DeployRejection> {
    let services = at_rest(change, caller, app)?;
    let chosen = match service {
        Some(name) => vec![one(services, app, name)?],
        None => services,
    };
    let mut work = Work::default();
    for Service { cluster, target, .. } in chosen {
        work.restart_before.insert(cluster.service.clone(), restart(change, context, &cluster.to_string())?);
        work.services.insert(cluster.service, ServiceChange { from: target.clone(), to: target });
    }
    begin(change, context, caller, app, work)
}

/// Accepts another number of instances for regions of a service. `None` for a region restores the manifest's `min`.
pub(crate) fn accept_scale(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    service: &ServiceName,
    regions: &BTreeMap<RegionName, Option<u32>>,
) -> Result<Accepted, DeployRejection> {
    let mut stored = one(at_rest(change, caller, app)?, app, service)?;
    let target = stored.target.clone();
    let revision = target
        .as_ref()
        .and_then(|id| change.get::<Revision>(&Revision::tail(&stored.cluster, id)))
        .ok_or_else(|| DeployRejection::NoService {
            app: app.clone(),
            service: service.clone(),
            known: Vec::new(),
        })?;
    let before = stored.scale.clone();
    for (region, count) in regions {
        let Some(bounds) = revision.spec.regions.get(region).copied() else {
            let known = revision.spec.regions.keys().map(ToString::to_string).collect();
            return Err(DeployRejection::NotInRegion {
                service: service.clone(),
                region: region.clone(),
                known,
            });
        };
        stored.needed.remove(region);
        match count {
            None => drop(stored.scale.remove(region)),
            Some(count) if !(bounds.min..=bounds.max).contains(count) => {
                let (service, region) = (service.clone(), region.clone());
                return Err(DeployRejection::OutOfBounds { service, region, asked: *count, bounds });
            }
            Some(count) => drop(stored.scale.insert(region.clone(), *count)),
        }
    }
    change.put(&stored)?;
    let services = [(service.clone(), ServiceChange { from: target.clone(), to: target })].into();
    let scale_before = [(service.clone(), before)].into();
    begin(change, context, caller, app, Work { services, scale_before, ..Work::default() })
}

/// The app's services, or an error if a deploy of the app is unfinished.
fn at_rest(change: &Change<'_>, caller: &Caller, app: &AppName) -> Result<Vec<Service>, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(&format!("{org}/{app}"));
    match stored.and_then(|stored| unfinished(change, org, &stored.deploy)) {
        Some(running) => Err(DeployRejection::Running(running.id)),
        None => services_of(change, caller, app),
    }
}

fn services_of(change: &Change<'_>, caller: &Caller, app: &AppName) -> Result<Vec<Service>, DeployRejection> {
    let org = &caller.org;
    if change.get::<App>(&format!("{org}/{app}")).is_none() {
        return Err(DeployRejection::NoApp(app.clone()));
    }
    let mut services = change.list::<Service>(&format!("{org}/{app}/"));
    services.retain(|service| service.target.is_some());
    Ok(services)
}

fn one(services: Vec<Service>, app: &AppName, name: &ServiceName) -> Result<Service, DeployRejection> {
    let known = names(&services);
    let found = services.into_iter().find(|service| service.cluster.service == *name);
    found.ok_or_else(|| DeployRejection::NoService { app: app.clone(), service: name.clone(), known })
}

fn names(services: &[Service]) -> Vec<String> {
    services.iter().map(|service| service.cluster.service.to_string()).collect()
}

/// The services that the app's last change gave a new revision, each with its previous revision. All other services
/// stay as they are.
fn previous(
    change: &Change<'_>,
    services: Vec<Service>,
) -> Result<Vec<(Service, Revision)>, DeployRejection> {
    let made_ms = |service: &Service| {
        let released = service.release.as_ref().map(|release| &release.revision);
        let id = released.or(service.target.as_ref())?;
        Some(change.get::<Revision>(&Revision::tail(&service.cluster, id))?.created_ms)
    };
    // Revisions of one deploy share their creation time.
    let last = services.iter().filter_map(made_ms).max();
    let (mut found, mut refusal) = (Vec::new(), None);
    for service in services.into_iter().filter(|service| made_ms(service) == last) {
        match with_revision(change, service, Which::Previous) {
            Ok(one) => found.push(one),
            Err(why) => refusal = Some(why),
        }
    }
    // A service that is new has no previous revision, and stays as well.
    match refusal {
        Some(why) if found.is_empty() => Err(why),
        _ => Ok(found),
    }
}

fn with_revision(
    change: &Change<'_>,
    service: Service,
    which: Which,
) -> Result<(Service, Revision), DeployRejection> {
    let revision = find(change, &service, which)?;
    Ok((service, revision))
}

fn find(change: &Change<'_>, service: &Service, which: Which) -> Result<Revision, DeployRejection> {
    let kept = change.list::<Revision>(&format!("{}/", service.cluster));
    let name = service.cluster.service.clone();
    let numbers =
        || kept.iter().filter(|revision| !revision.failed).map(|revision| revision.number).collect();
    let found = match which {
        Which::Number(number) => kept.iter().find(|revision| revision.number == number),
        // With a release under way, that is the revision that serves.
        Which::Previous if service.release.is_some() => {
            kept.iter().find(|revision| Some(&revision.id) == service.target.as_ref())
        }
        Which::Previous => {
            let running = kept.iter().find(|revision| Some(&revision.id) == service.target.as_ref());
            let before = running.map_or(u64::MAX, |running| running.number);
            let usable = kept.iter().filter(|revision| !revision.failed && revision.number < before);
            usable.max_by_key(|revision| revision.number)
        }
    };
    match found {
        Some(revision) if revision.failed => {
            Err(DeployRejection::RevisionFailed { service: name, number: revision.number, known: numbers() })
        }
        Some(revision) => Ok(revision.clone()),
        None => Err(DeployRejection::NoRevision { service: name, known: numbers() }),
    }
}
