//! Deploys the running revisions again: with new instances, or at another scale.

use super::pending::{removal, unfinished};
use super::rejection::DeployRejection;
use super::start::{DeployWork, StartedDeploy, begin, restart};
use super::volume_order::VolumeOrder;
use super::{Context, effective_regions, volume_warnings};
use crate::state::caller::Caller;
use crate::state::store::Change;
use crate::state::store::keys::{AppKey, RevisionKey};
use crate::state::store::objects::{App, Revision, Service, ServiceChange};
use atoll_model::{AppName, RegionName, ServiceName};
use std::collections::BTreeMap;

/// Accepts a restart: new instances of the same revision replace the running ones, one by one.
pub(crate) fn accept_restart(
    change: &mut Change<'_>,
    context: &Context,
    caller: &Caller,
    app: &AppName,
    service: Option<&ServiceName>,
) -> Result<StartedDeploy, DeployRejection> {
    let services = at_rest(change, caller, app)?;
    let chosen = match service {
        Some(name) => vec![one(services, app, name)?],
        None => services,
    };
    let mut work = DeployWork::default();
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
) -> Result<StartedDeploy, DeployRejection> {
    let mut stored = one(at_rest(change, caller, app)?, app, service)?;
    let target = stored.target.clone();
    let revision =
        target.as_ref().and_then(|id| change.get::<Revision>(RevisionKey(&stored.cluster, id))).ok_or_else(
            || DeployRejection::NoService { app: app.clone(), service: service.clone(), known: Vec::new() },
        )?;
    let before = stored.scale.clone();
    for (region, count) in regions {
        // `status` shows moved or mapped instances in the region where they run.
        let home = effective_regions::home_of(change, &stored, &revision.spec, region);
        let region = home
            .as_ref()
            .filter(|home| !revision.spec.regions.contains_key(region) && !regions.contains_key(*home))
            .unwrap_or(region);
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
    let volumes = VolumeOrder::read(change, &stored.cluster);
    change.put(&stored)?;
    let warnings = volume_warnings::of_scale_up(
        &volumes,
        &VolumeOrder::read(change, &stored.cluster).counts(&revision.spec),
    );
    let services = [(service.clone(), ServiceChange { from: target.clone(), to: target })].into();
    let scale_before = [(service.clone(), before)].into();
    let mut started =
        begin(change, context, caller, app, DeployWork { services, scale_before, ..DeployWork::default() })?;
    started.warnings.extend(warnings);
    Ok(started)
}

/// The app's services, or an error if a deploy of the app is unfinished.
pub(super) fn at_rest(
    change: &Change<'_>,
    caller: &Caller,
    app: &AppName,
) -> Result<Vec<Service>, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(AppKey(org, app));
    match stored.and_then(|stored| unfinished(change, org, &stored.deploy)) {
        Some(running) => Err(DeployRejection::Running(running.id)),
        None => services_of(change, caller, app),
    }
}

pub(super) fn services_of(
    change: &Change<'_>,
    caller: &Caller,
    app: &AppName,
) -> Result<Vec<Service>, DeployRejection> {
    let org = &caller.org;
    let stored = change.get::<App>(AppKey(org, app)).ok_or_else(|| DeployRejection::NoApp(app.clone()))?;
    if removal(change, &stored).is_some() {
        return Err(DeployRejection::Removing(stored.deploy));
    }
    let mut services = change.list::<Service>(&format!("{org}/{app}/"));
    services.retain(|service| service.target.is_some());
    Ok(services)
}

pub(super) fn one(
    services: Vec<Service>,
    app: &AppName,
    name: &ServiceName,
) -> Result<Service, DeployRejection> {
    let known = names(&services);
    let found = services.into_iter().find(|service| service.cluster.service == *name);
    found.ok_or_else(|| DeployRejection::NoService { app: app.clone(), service: name.clone(), known })
}

pub(super) fn names(services: &[Service]) -> Vec<String> {
    services.iter().map(|service| service.cluster.service.to_string()).collect()
}
