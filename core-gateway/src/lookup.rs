//! Tells a sidecar whether a service exists and can serve. Hosts know only the services of their own region.

use crate::calls::selector_of;
use crate::downstream::Downstream;
use crate::request::{Connection, unsent};
use crate::summaries::healthy;
use crate::views::{Cluster, Snapshot};
use atoll_model::{ClusterName, InstanceSelector, OrgName, Reason, RegionName};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, Exchange, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::instance_address::{instance_address, service_address};
use atoll_routing::placed::Endpoint;
use atoll_wire::Message as _;
use atoll_wire::sidecar::ServiceLookup;
use http::Response;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Most instances of a region that are listed.
const HOSTNAMES_MAX: usize = 64;

impl Connection {
    /// Answers [`headers::LOOKUP`]. A service learns only about its own organization.
    pub(crate) async fn look_up(
        &self,
        exchange: &mut Exchange,
        tries: &AttemptCounter,
    ) -> Result<Response<Body>, LocalReply> {
        let (shared, fields) = (&self.worker.shared, exchange.request.headers());
        let downstream =
            self.who.identify_caller(shared.identity.trust().trust_domain(), fields).map_err(unsent)?;
        let asked = fields.get(headers::LOOKUP).and_then(|asked| asked.to_str().ok()).unwrap_or_default();
        let org = asked.parse::<ClusterName>().map_err(|_| unsent(Reason::BadRequest))?.org;
        let (id, from_gateway) = match downstream {
            Downstream::Service { caller, id, from_gateway } if caller.org == org => (id, from_gateway),
            Downstream::Service { .. } | Downstream::Client => return Err(unsent(Reason::NotAuthorized)),
        };
        let (selector, snapshot) = (selector_of(fields)?, Arc::clone(&shared.views.load()));
        let search = fields.get(headers::LOOKUP_INSTANCE).and_then(|key| key.to_str().ok());
        let cluster = snapshot.clusters.get(asked).filter(|cluster| {
            let runs_there = |selector: &InstanceSelector| {
                cluster.outside.is_none() && cluster.regions.contains(&selector.region)
            };
            search.is_some() || selector.as_ref().is_none_or(runs_there)
        });
        let found = match (cluster, &selector, search) {
            (Some(cluster), Some(selector), _) if selector.region != shared.region => {
                if from_gateway {
                    return Err(unsent(Reason::NoInstance));
                }
                let (mut head, _) = std::mem::take(&mut exchange.request).into_parts();
                let kept = [headers::LOOKUP, headers::LOOKUP_INSTANCE, headers::SELECTOR];
                headers::strip_internal_except(&mut head.headers, &kept);
                head.headers.insert(headers::CALLER, id);
                let outgoing = UpstreamRequest::new(
                    head,
                    Body::empty(),
                    Arc::clone(&cluster.to),
                    exchange.interim.clone(),
                );
                return Ok(self
                    .worker
                    .regions
                    .forward_to(&selector.region, &outgoing, tries)
                    .await?
                    .response);
            }
            (_, _, Some(key)) => find_instance(&snapshot, &org, &shared.region, key),
            (Some(cluster), None, None) => self.of_service(&snapshot, cluster),
            (Some(cluster), Some(selector), None) => of_region(&snapshot, cluster, selector),
            (None, _, None) => ServiceLookup::default(),
        };
        Ok(Response::new(Body::full(found.encode_to_vec())))
    }

    fn of_service(&self, snapshot: &Snapshot, cluster: &Cluster) -> ServiceLookup {
        let name = &*cluster.to.text;
        let reports = snapshot.summaries.of(name).map(AsRef::as_ref).unwrap_or_default();
        let healthy = healthy(&self.worker.shared, snapshot, name) > 0
            || self.worker.regions.any_healthy(reports, &cluster.regions, &cluster.to);
        ServiceLookup { healthy, ..described(cluster) }
    }
}

/// Searches the organization's services, and its instances in this region, for an address or an id.
fn find_instance(snapshot: &Snapshot, org: &OrgName, region: &RegionName, key: &str) -> ServiceLookup {
    let (prefix, address, mut regions) =
        (format!("{org}/"), key.parse::<std::net::Ipv4Addr>(), BTreeSet::new());
    for (name, cluster) in snapshot.clusters.iter() {
        let Some((app, service)) = name.strip_prefix(&prefix).and_then(|rest| rest.split_once('/')) else {
            continue;
        };
        if address == Ok(service_address(name)) {
            let instance = format!("{service}.{app}.internal");
            return ServiceLookup { instance, ..ServiceLookup::default() };
        }
        let matches = |endpoint: &&Endpoint| match address {
            _ if endpoint.hostname.is_empty() => false,
            Ok(address) => instance_address(name, region.as_str(), &endpoint.hostname) == address,
            Err(_) => *endpoint.hostname == *key,
        };
        if let Some(endpoint) =
            snapshot.endpoints.get(name).and_then(|endpoints| endpoints.all.iter().find(matches))
        {
            let instance = match endpoint.has_service_address && address.is_err() {
                true => format!("{service}.{app}.internal"),
                false => format!("{}.{region}.{service}.{app}.internal", endpoint.hostname),
            };
            return ServiceLookup { instance, ..ServiceLookup::default() };
        }
        regions.extend(cluster.regions.iter().filter(|other| *other != region));
    }
    ServiceLookup { regions: regions.iter().map(ToString::to_string).collect(), ..ServiceLookup::default() }
}

/// An instance that is asked for by name counts as healthy while it exists.
fn of_region(snapshot: &Snapshot, cluster: &Cluster, selector: &InstanceSelector) -> ServiceLookup {
    let all = snapshot.endpoints.get(&cluster.to.text).map_or(&[][..], |endpoints| &endpoints.all);
    if let Some(hostname) = &selector.hostname {
        let named = all.iter().find(|endpoint| *endpoint.hostname == **hostname);
        return named.map_or_else(ServiceLookup::default, |endpoint| ServiceLookup {
            healthy: true,
            has_service_address: endpoint.has_service_address,
            hostname_region: endpoint.hostname_region.as_ref().map(ToString::to_string).unwrap_or_default(),
            ..described(cluster)
        });
    }
    let hostnames: BTreeSet<&str> = all.iter().map(|endpoint| &*endpoint.hostname).collect();
    ServiceLookup {
        healthy: all.iter().any(|endpoint| endpoint.state == EndpointState::Healthy),
        hostnames: hostnames.into_iter().take(HOSTNAMES_MAX).map(str::to_owned).collect(),
        ..described(cluster)
    }
}

fn described(cluster: &Cluster) -> ServiceLookup {
    ServiceLookup {
        protocol: cluster.protocol.as_str().to_owned(),
        port: cluster.port,
        ports: cluster.ports.clone(),
        external: cluster.outside.is_some(),
        regions: cluster.regions.iter().map(ToString::to_string).collect(),
        ..ServiceLookup::default()
    }
}
