//! Finds where the app's address would go when only a part of a manifest applies: in a release, or in the deploy or
//! rollback of one service. The primary service then follows from a mix of settings, which nobody has chosen.

use super::{Specs, standing_specs};
use crate::apps::effect::{DeployRequest, is_released};
use crate::state::store::Change;
use crate::state::store::objects::Service;
use atoll_model::app::{CompiledApp, host_labels, primary_service};
use atoll_model::{OrgName, ServiceName, ServiceSpec};

/// Describes a state on a deploy's way in which a host name leads elsewhere than the manifest says.
pub(in crate::apps) fn of_deploy(
    change: &Change<'_>,
    org: &OrgName,
    request: DeployRequest<'_>,
) -> Option<String> {
    let (app, only, deployed) = (request.manifest, request.only, &request.deployed.services);
    let standing = standing_specs(change, org, &app.app);
    let present = primary_service(&standing);
    if let Some(name) = only.filter(|_| present.is_some() || !request.is_intermediate) {
        let wanted = super::keep_primary(change, org, app.clone()).unwrap_or_else(|_| app.clone());
        let primary = primary_service(deployed);
        let is_chosen = [present, primary_service(&wanted.services)].contains(&primary);
        if let Some(what) = two_primaries(deployed).or_else(|| (!is_chosen).then(|| describe(primary))) {
            return Some(format!("after a deploy of `{name}` alone, {what}. Deploy the whole app"));
        }
    }
    // The manifest's protections apply when a release starts, so each service must have its new name by then.
    let labels = host_labels(&app.app, deployed);
    let detour = |specs: &Specs| {
        let primary = primary_service(specs);
        let is_lost = present.is_some() && primary.is_none() && primary_service(deployed).is_some();
        let mut meanwhile = host_labels(&app.app, specs).into_iter();
        let is_renamed = meanwhile.any(|(name, label)| labels.get(&name).is_some_and(|next| *next != label));
        two_primaries(specs).or_else(|| (is_lost || is_renamed).then(|| describe(primary)))
    };
    // Releases are promoted or aborted in any order: try all held back, each one alone, and all but each one.
    let held = held_back(change, org, app, (&standing, deployed), only);
    let with_held = |is_held: &dyn Fn(&ServiceName) -> bool| {
        let mut specs = deployed.clone();
        specs.extend(held.clone().into_iter().filter(|(name, _)| is_held(name)));
        detour(&specs)
    };
    held.keys().find_map(|name| {
        let what = with_held(&|_| true)
            .or_else(|| with_held(&|other| other == name))
            .or_else(|| with_held(&|other| other != name))?;
        Some(format!(
            "{what} until the release of `{name}` is promoted, and after an abort. Change `public` and `primary` in a \
             deploy that starts no release; if `{name}` has the address and keeps it, first deploy `primary = true` for it"
        ))
    })
}

/// The present specifications of the services whose `public` or `primary` changes only when a release is promoted.
fn held_back(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    (standing, deployed): (&Specs, &Specs),
    only: Option<&ServiceName>,
) -> Specs {
    let flags = |spec: &ServiceSpec| (spec.public, spec.primary);
    let held = |service: Service| {
        let name = &service.cluster.service;
        let (present, next) = (standing.get(name)?, deployed.get(name)?);
        let is_held = only.is_none_or(|only| only == name) && is_released(&service, present, next);
        (is_held && flags(present) != flags(next)).then(|| (name.clone(), present.clone()))
    };
    change.list::<Service>(&format!("{org}/{}/", app.app)).into_iter().filter_map(held).collect()
}

/// Describes what the rollback of one service does to the address, if anything. `app` has the services afterwards.
pub(in crate::apps) fn of_rollback(
    change: &Change<'_>,
    org: &OrgName,
    app: &CompiledApp,
    name: &ServiceName,
) -> Option<String> {
    let (standing, next) = (standing_specs(change, org, &app.app), primary_service(&app.services));
    let what = two_primaries(&app.services)
        .or_else(|| (primary_service(&standing) != next).then(|| describe(next)))?;
    Some(format!("with that revision of `{name}`, {what}"))
}

fn two_primaries(specs: &Specs) -> Option<String> {
    let mut marked = specs.iter().filter(|(_, spec)| spec.primary).map(|(name, _)| name);
    Some(format!("both `{}` and `{}` would be primary", marked.next()?, marked.next()?))
}

fn describe(primary: Option<&ServiceName>) -> String {
    match primary {
        Some(name) => format!("the app's address would lead to `{name}`"),
        None => "the app's address would stop answering".to_owned(),
    }
}
