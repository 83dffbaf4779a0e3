//! Lists what a deploy would change.

mod diff;
mod hosts;
mod values;

pub(crate) use atoll_api_types::deploys::PlannedChange;

use super::effect::{Effect, effect, standing, starts_release};
use super::pending::free;
use super::pending::gives_way;
use super::rejection::DeployRejection;
use super::validate::all_faults;
use super::{Context, generated_secrets, guards, host_names};
use crate::state::store::Change;
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, Service};
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, RegionName, Scale, ServiceSpec};
use std::collections::BTreeMap;

/// Lists what a deploy would change, after the same checks as [`accept`].
pub(crate) fn plan_changes(
    change: &Change<'_>,
    context: &Context,
    org: &OrgName,
    request: &CompiledApp,
) -> Result<Vec<PlannedChange>, DeployRejection> {
    let faults = all_faults(change, context, org, request);
    if !faults.is_empty() {
        return Err(DeployRejection::Invalid(faults));
    }
    let app = &request.app;
    crate::apps::quotas::check_deploy(change, (org, app), &request.services, Some(&request.hosts))?;
    let planned = |action: &str, object: &str, name: String, detail: String| PlannedChange {
        action: action.to_owned(),
        object: object.to_owned(),
        name,
        detail,
    };
    let mut plan = Vec::new();
    let stored = change.get::<App>(AppKey(org, app));
    let gives_way = stored.as_ref().and_then(|stored| gives_way(change, org, stored));
    if stored.is_none() {
        free(change, org, app)?;
        plan.push(planned("create", "app", app.to_string(), String::new()));
    }
    for (name, _) in generated_secrets::pending(change, org, request) {
        plan.push(planned("create", "secret", name.to_string(), "a random value, for this app".to_owned()));
    }
    let mut before = BTreeMap::new();
    for service in change.list::<Service>(&format!("{org}/{app}/")) {
        let revision = standing(change, &service, gives_way.as_ref());
        before.insert(service.cluster.service.clone(), (service, revision.map(|revision| revision.spec)));
    }
    for (name, spec) in &request.services {
        let old = before.remove(name);
        let standing = old.as_ref().and_then(|(_, spec)| spec.as_ref());
        let (action, detail) =
            service_change(effect(change, org, request, (name, spec), standing), standing, spec);
        plan.push(planned(action, "service", name.to_string(), detail));
        for (region, count) in old.iter().flat_map(|(service, _)| &service.scale) {
            let (action, detail) = scale_change(region, *count, spec.regions.get(region).copied());
            plan.push(planned(action, "scale", format!("{name} {region}"), detail));
        }
    }
    // Skips services that only the replaced deploy had begun: they never ran.
    for name in before.into_iter().filter_map(|(name, (_, spec))| spec.map(|_| name)) {
        plan.push(planned("remove", "service", name.to_string(), String::new()));
    }
    plan.extend(host_names::changes::plan(change, &context.zone, org, request));
    let before = gives_way.and_then(|deploy| deploy.hosts_before);
    let hosts = before.or_else(|| stored.map(|stored| stored.hosts)).unwrap_or_default();
    for hosts::HostChange { action, name, detail } in hosts::changes(&hosts, &request.hosts) {
        plan.push(planned(action, "host", name, detail));
    }
    Ok(plan)
}

/// Predicts that a deploy is refused because its release still needs a forward-auth service. A rollback has no release.
pub(crate) fn check_authorizers(
    change: &Change<'_>,
    org: &OrgName,
    request: &CompiledApp,
) -> Result<(), DeployRejection> {
    let Some(stored) = change.get::<App>(AppKey(org, &request.app)) else { return Ok(()) };
    let gives_way = gives_way(change, org, &stored);
    let hosts = gives_way.as_ref().and_then(|deploy| deploy.hosts_before.as_ref()).unwrap_or(&stored.hosts);
    let Some(authorizer) = guards::missing_authorizer(request, hosts) else { return Ok(()) };
    let has_release = change.list::<Service>(&format!("{org}/{}/", request.app)).iter().any(|service| {
        let before = standing(change, service, gives_way.as_ref()).map(|revision| revision.spec);
        request.services.get_key_value(&service.cluster.service).is_some_and(|(name, spec)| {
            starts_release(service, spec)
                && effect(change, org, request, (name, spec), before.as_ref()) == Effect::Replace
        })
    });
    if has_release { Err(DeployRejection::RemovesAuthorizer(authorizer.clone())) } else { Ok(()) }
}

fn service_change(effect: Effect, old: Option<&ServiceSpec>, new: &ServiceSpec) -> (&'static str, String) {
    let regions = |spec: &ServiceSpec| {
        let each =
            spec.regions.iter().map(|(region, scale)| format!("{region}={}..{}", scale.min, scale.max));
        each.collect::<Vec<_>>().join(" ")
    };
    let changed = || {
        let Some(old) = old else { return String::new() };
        let fields = new.changed_keys(old);
        let others: Vec<&str> = fields.iter().copied().filter(|field| *field != "regions").collect();
        let moves =
            (others.len() < fields.len()).then(|| format!("regions {} -> {}", regions(old), regions(new)));
        let others =
            (!others.is_empty()).then(|| format!("changed: {}", values::described(old, new, &others)));
        moves.into_iter().chain(others).collect::<Vec<_>>().join("; ")
    };
    match effect {
        Effect::Create if new.site.is_some() => ("create", "static files, served by the edges".to_owned()),
        Effect::Keep if new.site.is_some() => ("keep", "unchanged".to_owned()),
        Effect::Create => {
            let image = new.image.as_ref().filter(|image| !image.reference.is_empty());
            let image = image.map(|image| format!("; image {}", image.reference)).unwrap_or_default();
            ("create", format!("regions {}{image}", regions(new)))
        }
        Effect::Keep => ("keep", "unchanged; its instances keep running".to_owned()),
        Effect::Adjust
            if old.is_some_and(|old| old.regions.keys().any(|region| !new.regions.contains_key(region))) =>
        {
            ("update", format!("{}; its instances stop in the regions that it leaves", changed()))
        }
        Effect::Adjust => ("update", format!("{}; its instances keep running", changed())),
        Effect::Restart(why) => ("restart", format!("new instances: {why}")),
        Effect::Replace => ("replace", changed()),
    }
}

/// Returns what happens to a region's scale: it is kept if the manifest's bounds allow it.
fn scale_change(region: &RegionName, count: u32, bounds: Option<Scale>) -> (&'static str, String) {
    match bounds {
        Some(bounds) if (bounds.min..=bounds.max).contains(&count) => {
            ("keep", format!("{count} in {region} by `atoll scale`; the manifest's min is {}", bounds.min))
        }
        Some(bounds) => {
            let Scale { min, max } = bounds;
            ("remove", format!("{count} in {region} by `atoll scale` is outside {min}..{max}: {min} run"))
        }
        None => ("remove", format!("{count} in {region} by `atoll scale`: it does not run there any more")),
    }
}
