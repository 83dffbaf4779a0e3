//! Tells a sidecar whether a service exists and can serve. Hosts know only the services of their own region.

use crate::calls::selector_of;
use crate::downstream::Downstream;
use crate::request::{Connection, unsent};
use crate::summaries::healthy;
use crate::views::{Cluster, Snapshot};
use atoll_model::{ClusterName, InstanceSelector, Reason};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::{AttemptCounter, Body, Exchange, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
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
        let found = match (snapshot.clusters.get(asked), &selector) {
            (Some(cluster), None) => self.of_service(&snapshot, cluster),
            (Some(cluster), Some(selector))
                if cluster.outside.is_none() && cluster.regions.contains(&selector.region) =>
            {
                if selector.region == shared.region {
                    of_region(&snapshot, cluster, selector)
                } else if from_gateway {
                    return Err(unsent(Reason::NoInstance));
                } else {
                    let (mut head, _) = std::mem::take(&mut exchange.request).into_parts();
                    headers::strip_internal_except(&mut head.headers, &[headers::LOOKUP, headers::SELECTOR]);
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
            }
            _ => ServiceLookup::default(),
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

/// An instance that is asked for by name counts as healthy while it exists.
fn of_region(snapshot: &Snapshot, cluster: &Cluster, selector: &InstanceSelector) -> ServiceLookup {
    let all = snapshot.endpoints.get(&cluster.to.text).map_or(&[][..], |endpoints| &endpoints.all);
    if let Some(hostname) = &selector.hostname {
        let exists = all.iter().any(|endpoint| *endpoint.hostname == **hostname);
        return if exists {
            ServiceLookup { healthy: true, ..described(cluster) }
        } else {
            ServiceLookup::default()
        };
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
        regions: cluster.regions.iter().map(ToString::to_string).collect(),
        ..ServiceLookup::default()
    }
}
