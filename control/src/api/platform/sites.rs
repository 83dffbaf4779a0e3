//! Lists sites and their nodes.

use super::nodes::views;
use crate::api::Api;
use atoll_api_types::nodes::{NodeView, SiteNode, SiteView};
use atoll_api_types::states::{NodeState, SiteHealth};
use axum::Json;
use axum::extract::State;
use std::collections::{BTreeMap, BTreeSet};

/// Lists the sites with their health and nodes
#[utoipa::path(get, path = "/v1/sites", responses((status = 200, body = Vec<SiteView>)))]
pub(in crate::api) async fn list(State(api): State<Api>) -> Json<Vec<SiteView>> {
    Json(all(&api))
}

pub(in crate::api) fn all(api: &Api) -> Vec<SiteView> {
    let mut sites = BTreeMap::<String, SiteView>::new();
    for (site, region) in &api.config.sites {
        sites.insert(site.to_string(), empty(site.to_string(), region.to_string()));
    }
    for node in views(api).into_iter().filter(|node| node.state != NodeState::Removed) {
        let site =
            sites.entry(node.site.clone()).or_insert_with(|| empty(node.site.clone(), node.region.clone()));
        take(site, node);
    }
    let rate = |mut site: SiteView| {
        site.health = health(site.nodes.iter().map(|node| &node.state));
        site
    };
    sites.into_values().map(rate).collect()
}

fn empty(site: String, region: String) -> SiteView {
    SiteView {
        site,
        region,
        latitude: None,
        longitude: None,
        roles: BTreeSet::new(),
        nodes: Vec::new(),
        health: SiteHealth::Empty,
    }
}

fn take(site: &mut SiteView, node: NodeView) {
    site.latitude = site.latitude.or(node.latitude);
    site.longitude = site.longitude.or(node.longitude);
    site.roles.extend(node.roles.iter().cloned());
    site.nodes.push(SiteNode { name: node.name, state: node.state, anycast: node.anycast });
}

fn health<'a>(states: impl Iterator<Item = &'a NodeState> + Clone) -> SiteHealth {
    let all = |wanted: NodeState| states.clone().all(|state| *state == wanted);
    match () {
        () if states.clone().next().is_none() => SiteHealth::Empty,
        () if all(NodeState::Alive) => SiteHealth::Healthy,
        () if all(NodeState::Gone) => SiteHealth::Gone,
        () if all(NodeState::Drained) => SiteHealth::Drained,
        () => SiteHealth::Degraded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NodeState::{Alive, Drained, Gone, Stale};

    #[test]
    fn a_site_is_as_well_as_its_nodes() {
        for (states, expected) in [
            (&[][..], "empty"),
            (&[Alive, Alive], "healthy"),
            (&[Alive, Stale], "degraded"),
            (&[Gone], "gone"),
            (&[Drained, Drained], "drained"),
            (&[Drained, Alive], "degraded"),
        ] {
            assert_eq!(health(states.iter()).as_str(), expected, "{states:?}");
        }
    }
}
