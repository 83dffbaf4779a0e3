//! Refuses an app that needs a feature which a live node lacks.

use crate::apps::DeployRejection;
use crate::apps::fault::Fault;
use crate::state::world::World;
use atoll_model::app::CompiledApp;
use atoll_model::{AppProtocol, Feature, Role};

pub(super) fn check_nodes(world: &World, app: &CompiledApp) -> Result<(), DeployRejection> {
    let fault = needed(app).into_iter().find_map(|(feature, role, field)| {
        let has_it = |names: &[String]| names.iter().any(|name| name == feature.as_str());
        let (node, _) = world.alive_with(role).find(|(_, seen)| !has_it(&seen.facts.features))?;
        let message = format!("{node} is too old for this setting: the operator has to upgrade it");
        Some(Fault { field, message })
    });
    fault.map_or(Ok(()), |fault| Err(DeployRejection::Invalid(vec![fault])))
}

/// Each feature with the role that must have it, and the field that asks for it.
fn needed(app: &CompiledApp) -> Vec<(Feature, Role, String)> {
    let mut needed = Vec::new();
    for (i, host) in app.hosts.iter().enumerate() {
        if let Some(j) = host.routes.iter().position(|route| route.region.is_some()) {
            needed.push((Feature::RouteRegion, Role::Edge, format!("hosts[{i}].routes[{j}].region")));
        }
        if !host.protection.filters.is_empty() {
            needed.push((Feature::Filters, Role::Edge, format!("hosts[{i}].protection.filters")));
        }
    }
    for (name, spec) in &app.services {
        if spec.app_protocol.is_some() {
            needed.push((Feature::AppProtocols, Role::Host, format!("services.{name}.protocol")));
        }
        let has_names = spec.listeners.iter().any(|listener| !listener.sni.is_empty());
        if has_names && spec.app_protocol == Some(AppProtocol::Postgres) {
            needed.push((Feature::AppProtocols, Role::Edge, format!("services.{name}.protocol")));
        }
        if spec.xds {
            needed.push((Feature::Xds, Role::Host, format!("services.{name}.xds")));
        }
    }
    needed
}
