//! Checks the states that an app passes through on the way to a manifest, or stays in if only a part of it is deployed.

use super::effect::{self, DeployRequest};
use super::host_names::{detours, is_manifest_2, keep_primary, protections};
use super::rejection::DeployRejection;
use super::{exposures, interruptions};
use crate::state::store::Change;
use atoll_model::app::CompiledApp;
use atoll_model::{OrgName, ServiceName};

/// The app that a deploy stores: with its other services if it is `only` of one, and with control's choice of primary.
pub(crate) fn deployed_app(
    change: &Change<'_>,
    org: &OrgName,
    manifest: CompiledApp,
    only: Option<&ServiceName>,
) -> Result<CompiledApp, DeployRejection> {
    let merged = match only {
        Some(name) => effect::only(change, org, &manifest, name)?,
        None => manifest,
    };
    keep_primary(change, org, merged)
}

/// Describes each way in which a deploy would cut off what still serves, or expose it, and how to avoid that.
///
/// COMPAT(3a0bc0ae): before `manifest = 2`, those that [`rule_warnings`](super::rule_warnings) has are left out.
pub(crate) fn hazards(
    change: &Change<'_>,
    zone: &str,
    org: &OrgName,
    (manifest, only): (&CompiledApp, Option<&ServiceName>),
    is_intermediate: bool,
) -> Vec<String> {
    // The deploy itself reports a rejection.
    let deployed = deployed_app(change, org, manifest.clone(), only).unwrap_or_else(|_| manifest.clone());
    let request = DeployRequest { manifest, only, deployed: &deployed, is_intermediate };
    let (mut found, is_strict) = (Vec::new(), is_manifest_2(&manifest.services));
    if is_strict || only.is_some() {
        found.extend(interruptions::of_deploy(change, org, &deployed));
    }
    found.extend(interruptions::kept_predecessor(change, org, &deployed, only));
    found.extend(exposures::of_deploy(change, org, request));
    found.extend(detours::of_deploy(change, org, request));
    found.extend(match only {
        Some(name) => protections::omitted(change, org, request, name).filter(|_| is_strict),
        None => protections::outrun(change, zone, org, &deployed),
    });
    found
}
