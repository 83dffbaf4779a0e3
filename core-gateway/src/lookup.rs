//! Tells a sidecar whether a service exists and can serve. Hosts know only the services of their own region.

use crate::downstream::Peer;
use crate::summaries::healthy;
use crate::worker::Worker;
use atoll_model::{ClusterName, Reason};
use atoll_proxy::Body;
use atoll_proxy::http::headers;
use http::{HeaderValue, Response};

/// Answers [`headers::LOOKUP`]. A service learns only about its own organization.
pub(crate) fn answer(worker: &Worker, peer: &Peer, asked: &HeaderValue) -> Result<Response<Body>, Reason> {
    let asked = asked.to_str().unwrap_or_default();
    let org = asked.parse::<ClusterName>().map_err(|_| Reason::BadRequest)?.org;
    if !matches!(peer, Peer::Service { name, .. } if name.org == org) {
        return Err(Reason::NotAuthorized);
    }
    let snapshot = worker.shared.views.load();
    let said = snapshot.clusters.get(asked).map(|cluster| {
        let reports = snapshot.summaries.of(asked).map(AsRef::as_ref).unwrap_or_default();
        let is_healthy = healthy(&worker.shared, &snapshot, asked) > 0
            || worker.regions.any_healthy(reports, &cluster.regions, &cluster.to);
        format!(
            "{} {} {}",
            cluster.protocol.as_str(),
            cluster.port,
            if is_healthy { "healthy" } else { "unavailable" }
        )
    });
    let mut response = Response::new(Body::empty());
    headers::set(response.headers_mut(), headers::LOOKUP, said.as_deref().unwrap_or("none"));
    Ok(response)
}
