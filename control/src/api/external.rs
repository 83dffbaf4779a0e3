//! The endpoints of external services, and whether gateways reach them.

use crate::world::World;
use atoll_model::{ClusterName, RegionName, ServiceSpec};
use serde::Serialize;

/// An address of an external service, as the gateways of a region see it.
#[derive(Debug, Serialize, utoipa::ToSchema)]
pub(super) struct ExternalEndpoint {
    region: String,
    /// The endpoint or catalog, as the manifest names it.
    endpoint: String,
    /// Null while the endpoint has no address.
    address: Option<String>,
    /// `healthy`, `unhealthy`, or `unknown` (no live gateway has reported it).
    state: &'static str,
    /// Why it is not healthy.
    detail: String,
}

/// Every endpoint of a service in each of its regions; none if Atoll runs the service.
pub(super) fn endpoints_of(
    world: &World,
    cluster: &ClusterName,
    spec: &ServiceSpec,
) -> Vec<ExternalEndpoint> {
    let catalogs = spec.catalogs.iter().map(ToString::to_string);
    let names: Vec<String> = spec.endpoints.iter().map(ToString::to_string).chain(catalogs).collect();
    let in_region = |region| names.iter().flat_map(move |name| addresses(world, cluster, region, name));
    spec.regions.keys().flat_map(in_region).collect()
}

/// A report may still be about the revision before, so only what it says about this endpoint counts.
fn addresses(
    world: &World,
    cluster: &ClusterName,
    region: &RegionName,
    endpoint: &str,
) -> Vec<ExternalEndpoint> {
    let view = |address: Option<&String>, state, detail: &str| ExternalEndpoint {
        region: region.to_string(),
        endpoint: endpoint.to_owned(),
        address: address.cloned(),
        state,
        detail: detail.to_owned(),
    };
    let report =
        world.endpoints.get(&format!("{region}/{cluster}")).filter(|report| world.is_alive(&report.gateway));
    let mut found = Vec::new();
    for one in report.iter().flat_map(|report| &report.state.addresses).filter(|one| one.endpoint == endpoint)
    {
        found.push(view(
            Some(&one.address),
            if one.fault.is_empty() { "healthy" } else { "unhealthy" },
            &one.fault,
        ));
    }
    let not_found = report.iter().flat_map(|report| &report.state.not_found);
    found.extend(
        not_found.filter(|one| one.endpoint == endpoint).map(|one| view(None, "unhealthy", &one.why)),
    );
    if found.is_empty() {
        found.push(view(None, "unknown", "no gateway has reported it"));
    }
    found
}
