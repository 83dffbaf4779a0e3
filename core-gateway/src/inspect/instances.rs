//! Explains which instances a request of a cluster may go to, with the functions that requests use.

use super::Inspector;
use crate::calls::{best_of, order};
use crate::external::{EndpointAddress, NotFound, PointState};
use crate::shared::Shared;
use crate::summaries::healthy;
use crate::views::{Cluster, Snapshot};
use atoll_model::balance::Algorithm;
use atoll_proxy::forward::instances::seen;
use atoll_proxy::forward::regions;
use atoll_routing::endpoint::{self, EndpointState};
use atoll_routing::placed::{Endpoint, Endpoints};
use atoll_routing::summary::Summary;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

impl Inspector {
    /// Describes what would happen in this region to an edge's request for `cluster` (`org/app/service`): each
    /// instance, its state, and whether it may get the request. `calls` describes the same for a call of one of this
    /// region's services: the order of the regions, and each other region. An instance counts as ejected when any of
    /// the workers can't reach it.
    #[must_use]
    pub fn explain(&self, cluster: &str) -> Value {
        let shared = &self.shared;
        let snapshot = shared.views.load();
        let about = json!({ "cluster": clipped(cluster), "region": shared.region, "gateway": shared.name });
        let more = match snapshot.clusters.get(cluster) {
            None => json!({ "answer": "not-public", "why": "no cluster has this name" }),
            Some(known) => {
                let mut more = instances(shared, &snapshot, cluster, known);
                if !known.public {
                    more["answer"] = json!("not-public");
                    more["why"] =
                        json!("the cluster is not public: edges don't get it, services may call it");
                }
                more["calls"] = calls(shared, &snapshot, cluster, known);
                more
            }
        };
        match (about, more) {
            (Value::Object(mut about), Value::Object(more)) => {
                about.extend(more);
                Value::Object(about)
            }
            (about, _) => about,
        }
    }
}

/// The same for a cluster that the platform does not run.
fn points(shared: &Shared, name: &str, cluster: &Cluster) -> Value {
    let points = shared.outside.of(name).unwrap_or_default();
    let any_healthy = points.iter().any(|point| point.state == PointState::Healthy);
    let point = |point: &EndpointAddress| {
        let (state, why) = match &point.state {
            PointState::Healthy => {
                ("healthy", "the less loaded of two such, taken by chance, gets the request")
            }
            PointState::Unhealthy(why) => ("unhealthy", &**why),
            PointState::Refused(why) => ("absent", &**why),
        };
        json!({
            "instance": &*point.endpoint,
            "sidecar": point.address,
            "state": state,
            "ejected": false,
            "eligible": state == "healthy" || (state == "unhealthy" && !any_healthy),
            "stale": point.stale_since.is_some(),
            "why": why,
        })
    };
    let not_found = |fault: &NotFound| {
        let seconds = fault.since.elapsed().unwrap_or_default().as_secs();
        json!({ "endpoint": &*fault.endpoint, "why": fault.fault.message, "for_s": seconds })
    };
    let among = points.iter().filter(|point| !matches!(point.state, PointState::Refused(_))).count();
    let summary = Summary::of(
        healthy(shared, &shared.views.load(), name),
        u32::try_from(points.len()).unwrap_or(u32::MAX),
    );
    json!({
        "answer": if among > 0 { "forwarded" } else { "no-instance" },
        "among": among,
        "expected": points.len(),
        "summary": { "health": format!("{:?}", summary.health).to_lowercase(), "capacity_bucket": summary.capacity_bucket },
        "in_flight": cluster.in_flight.load(Ordering::Relaxed),
        "instances": points.iter().map(point).collect::<Vec<_>>(),
        "not_found": shared.outside.not_found(name).iter().map(not_found).collect::<Vec<_>>(),
    })
}

fn instances(shared: &Shared, snapshot: &Snapshot, name: &str, cluster: &Cluster) -> Value {
    if cluster.outside.is_some() {
        return points(shared, name, cluster);
    }
    let nothing = Endpoints::default();
    let endpoints = snapshot.endpoints.get(name).map_or(&nothing, |endpoints| &**endpoints);
    let state = |endpoint: &Endpoint| seen(endpoint.state, shared.reach.is_ejected(&endpoint.key));
    let candidate = |endpoint: &Endpoint| endpoint::Candidate::new(state(endpoint), 0, false);
    // The random choice does not matter here: only the best state and the number of instances in it are shown.
    let pick = endpoint::less_loaded(endpoints.all.iter().map(candidate), 0);
    let instance = |endpoint: &Endpoint| {
        let (state, chosen) = (state(endpoint), pick.map(|pick| pick.state));
        json!({
            "instance": &*endpoint.key,
            "sidecar": endpoint.address,
            "state": text(state),
            "ejected": shared.reach.is_ejected(&endpoint.key),
            "eligible": Some(state) == chosen,
            "why": why(state, chosen, cluster.to.rules.balance.algorithm),
        })
    };
    let summary = Summary::of(healthy(shared, snapshot, name), endpoints.expected);
    json!({
        "answer": if pick.is_some() { "forwarded" } else { "no-instance" },
        "among": pick.map_or(0, |pick| pick.among),
        "expected": endpoints.expected,
        "summary": { "health": format!("{:?}", summary.health).to_lowercase(), "capacity_bucket": summary.capacity_bucket },
        "in_flight": cluster.in_flight.load(Ordering::Relaxed),
        "instances": endpoints.all.iter().map(instance).collect::<Vec<_>>(),
    })
}

fn calls(shared: &Shared, snapshot: &Snapshot, name: &str, cluster: &Cluster) -> Value {
    let endpoints = snapshot.endpoints.get(name).map(|endpoints| &**endpoints);
    let best = best_of(endpoints, |key| shared.reach.is_ejected(key));
    let reports = snapshot.summaries.of(name).map_or(&[][..], |all| &all[..]);
    let far = regions::explain(
        &shared.tunnels,
        &shared.tunnel_facts.shares,
        &shared.region,
        reports,
        &cluster.regions,
        &cluster.to,
    );
    let far_healthy = far.chosen.is_some() && !far.panic;
    let order = order(false, best, || far_healthy);
    let served = best.is_some() || far.chosen.is_some();
    json!({
        "answer": if served { "forwarded" } else { "no-region" },
        "order": format!("{order}"),
        "other_regions": far,
    })
}

const fn text(state: EndpointState) -> &'static str {
    match state {
        EndpointState::Healthy => "healthy",
        EndpointState::Ejected => "ejected",
        EndpointState::Unhealthy => "unhealthy",
        EndpointState::Draining => "draining",
        EndpointState::Absent => "absent",
    }
}

fn why(state: EndpointState, chosen: Option<EndpointState>, algorithm: Algorithm) -> &'static str {
    match state {
        EndpointState::Absent => "it starts or has ended",
        _ if Some(state) != chosen => "another is in a better state",
        EndpointState::Healthy => match algorithm {
            Algorithm::Auto => {
                "the less loaded of two such, taken by chance, gets the request; slow and failing ones count as loaded"
            }
            Algorithm::LeastRequest => "the less loaded of two such, taken by chance, gets the request",
            Algorithm::PeakEwma => {
                "the one of two such with less load and shorter responses gets the request"
            }
            Algorithm::RoundRobin => "each such instance gets requests in its turn",
            Algorithm::Random => "any such instance gets the request",
            Algorithm::RingHash | Algorithm::Maglev => "the request's path decides among such instances",
            Algorithm::Source => "the client's address decides among such instances",
        },
        EndpointState::Ejected => "connections or requests to it have failed, but no other is better",
        EndpointState::Unhealthy => "its checks fail, but no other is better",
        EndpointState::Draining => "it drains, but no other is left",
    }
}

fn clipped(text: &str) -> String {
    text.chars().take(256).collect()
}
