//! Forwards a service's call to another service: to an instance of this region, or to another region.

use crate::views::Cluster;
use crate::worker::Worker;
use atoll_model::{Hop, InstanceSelector, Reason};
use atoll_proxy::forward::instances::{InstanceFilter, forward, seen};
use atoll_proxy::forward::{instances, regions};
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::in_place::boxed;
use atoll_proxy::{AttemptCounter, UpstreamRequest};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::placed::Endpoints;
use atoll_routing::retry::{MethodClass, RetryDecision, TRIES_MAX};
use http::{HeaderMap, HeaderValue};
use std::fmt;

/// Response to a call, by its origin.
#[derive(Debug)]
pub(crate) enum UpstreamResponse {
    /// From an instance of this region.
    OwnRegion(instances::InstanceResponse),
    /// From another region.
    OtherRegion(regions::RegionResponse),
}

impl From<instances::InstanceResponse> for UpstreamResponse {
    fn from(response: instances::InstanceResponse) -> Self {
        Self::OwnRegion(response)
    }
}

/// A group of destinations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leg {
    /// Instances of this region.
    Near(InstanceFilter),
    /// Other regions.
    Far,
}

/// Order in which destinations are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// This region only.
    NearOnly,
    /// This region, then others.
    NearFirst,
    /// Other regions, then this one.
    FarFirst,
}

impl Order {
    /// `repeats`: the caller's sidecar may have sent the request to a healthy instance, which must not get it twice.
    const fn legs(self, best: Option<EndpointState>, repeats: bool) -> &'static [Leg] {
        use InstanceFilter::{All, Healthy, Poor};
        match (self, best, repeats) {
            (Self::NearOnly, ..) => &[Leg::Near(All)],
            (Self::NearFirst, Some(EndpointState::Healthy), false) => {
                &[Leg::Near(Healthy), Leg::Far, Leg::Near(Poor)]
            }
            (Self::NearFirst, _, false) => &[Leg::Near(All), Leg::Far],
            (Self::FarFirst, _, false) => &[Leg::Far, Leg::Near(All)],
            (Self::NearFirst, _, true) => &[Leg::Near(Poor), Leg::Far],
            (Self::FarFirst, _, true) => &[Leg::Far, Leg::Near(Poor)],
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NearOnly => "this region alone: another region's gateway has asked",
            Self::NearFirst => "this region first, then others",
            Self::FarFirst => "other regions first: none of this region's instances is healthy",
        })
    }
}

/// Puts other regions first only when one is known to be better. A call from another gateway goes to no third region.
pub(crate) fn order(
    from_gateway: bool,
    best: Option<EndpointState>,
    far_healthy: impl FnOnce() -> bool,
) -> Order {
    match best {
        _ if from_gateway => Order::NearOnly,
        Some(EndpointState::Healthy) => Order::NearFirst,
        _ if far_healthy() => Order::FarFirst,
        _ => Order::NearFirst,
    }
}

/// Best state among this region's instances; `None` when none is running.
pub(crate) fn best_of(
    endpoints: Option<&Endpoints>,
    is_ejected: impl Fn(&str) -> bool,
) -> Option<EndpointState> {
    let states = endpoints?.all.iter().map(|endpoint| seen(endpoint.state, is_ejected(&endpoint.key)));
    states.filter(|state| *state != EndpointState::Absent).min()
}

/// Forwards a call until an instance has responded, or no further try is allowed.
pub(crate) async fn forward_call(
    worker: &Worker,
    cluster: &Cluster,
    outgoing: &UpstreamRequest,
    from_gateway: bool,
    tries: &AttemptCounter,
) -> Result<UpstreamResponse, LocalReply> {
    if let Some(selector) = selector_of(&outgoing.head.headers)? {
        // Boxed, because few calls need its room.
        return boxed(|| forward_selected(worker, &selector, outgoing, from_gateway, tries)).await;
    }
    let shared = &worker.shared;
    let name = &*cluster.to.text;
    let endpoints = || shared.views.load().endpoints.get(name).cloned();
    let reports = || shared.views.load().summaries.of(name).cloned();
    let best = best_of(endpoints().as_deref(), |key| shared.reach.is_ejected(key));
    // A sidecar that has used tries has called the healthy instances that it knows. New ones may have started since, so
    // this region's healthy instances are tried again, but after those of other regions.
    let asked = !from_gateway && tries.left() < TRIES_MAX;
    let best = best.filter(|best| !(asked && *best == EndpointState::Healthy));
    let repeats = asked && outgoing.method == MethodClass::Idempotent;
    let far_healthy = || {
        worker.regions.any_healthy(reports().as_deref().unwrap_or_default(), &cluster.regions, &cluster.to)
    };
    let mut failed: Option<LocalReply> = None;
    let mut sent = false;
    for leg in order(from_gateway, best, far_healthy).legs(best, repeats) {
        // An instance that was called as healthy may count as unhealthy by now.
        let might_repeat = matches!(leg, Leg::Near(InstanceFilter::All | InstanceFilter::Poor))
            && sent
            && outgoing.method != MethodClass::Safe;
        if tries.left() == 0 || might_repeat {
            break;
        }
        let made = match *leg {
            Leg::Far => match worker.regions.forward(reports, &cluster.regions, outgoing, tries).await {
                Ok(answered) => return Ok(UpstreamResponse::OtherRegion(answered)),
                Err(made) => made,
            },
            Leg::Near(instances) => {
                match forward(&worker.sidecars, endpoints, instances, outgoing, tries).await {
                    Ok(answered) => return Ok(UpstreamResponse::OwnRegion(answered)),
                    Err(made) => made,
                }
            }
        };
        sent |= made.sent;
        // A missing instance is reported only when there is no other failure to report.
        failed = Some(failed.filter(|_| is_empty(made.reason)).unwrap_or(made));
        if !is_empty(made.reason)
            && matches!(outgoing.after(made.reason, sent, tries), RetryDecision::Stop(_))
        {
            break;
        }
    }
    let nobody = LocalReply { hop: Hop::Gateway, reason: Reason::NoInstance, sent };
    let failed = failed.unwrap_or(nobody);
    // Every region was tried.
    let reason = if is_empty(failed.reason) && !from_gateway { Reason::NoRegion } else { failed.reason };
    Err(LocalReply { reason, sent, ..failed })
}

/// The region or instance to which a call is limited.
pub(crate) fn selector_of(fields: &HeaderMap) -> Result<Option<InstanceSelector>, LocalReply> {
    let invalid = LocalReply { hop: Hop::Gateway, reason: Reason::BadRequest, sent: false };
    let parse = |value: &HeaderValue| value.to_str().ok().and_then(|text| text.parse().ok()).ok_or(invalid);
    fields.get(headers::SELECTOR).map(parse).transpose()
}

/// Forwards a call that must not fail over.
async fn forward_selected(
    worker: &Worker,
    selector: &InstanceSelector,
    outgoing: &UpstreamRequest,
    from_gateway: bool,
    tries: &AttemptCounter,
) -> Result<UpstreamResponse, LocalReply> {
    let (shared, name) = (&worker.shared, &*outgoing.to.text);
    if selector.region == shared.region {
        let endpoints = || shared.views.load().endpoints.get(name).cloned();
        let mut answered =
            forward(&worker.sidecars, endpoints, InstanceFilter::of(selector), outgoing, tries).await?;
        answered.response.headers_mut().insert(headers::SELECTOR, HeaderValue::from_static("1"));
        return Ok(answered.into());
    }
    if from_gateway {
        return Err(LocalReply { hop: Hop::Gateway, reason: Reason::NoInstance, sent: false });
    }
    outgoing.has_one_region.set(true);
    // The region's health says nothing about an instance that is still starting.
    worker.regions.forward_to(&selector.region, outgoing, tries).await.map(UpstreamResponse::OtherRegion)
}

/// Whether there was no instance to call.
fn is_empty(reason: Reason) -> bool {
    matches!(reason, Reason::NoInstance | Reason::NoRegion)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_regions_come_first_only_where_they_are_better() {
        let none = || -> bool { unreachable!("nothing is to be looked at") };
        assert_eq!(order(true, None, none), Order::NearOnly);
        assert_eq!(order(false, Some(EndpointState::Healthy), none), Order::NearFirst);
        for best in [
            None,
            Some(EndpointState::Ejected),
            Some(EndpointState::Unhealthy),
            Some(EndpointState::Draining),
        ] {
            assert_eq!(order(false, best, || true), Order::FarFirst, "{best:?}");
            assert_eq!(order(false, best, || false), Order::NearFirst, "{best:?}");
        }
    }

    #[test]
    fn no_instance_is_asked_in_two_legs() {
        for best in [None, Some(EndpointState::Healthy), Some(EndpointState::Unhealthy)] {
            for order in [Order::NearOnly, Order::NearFirst, Order::FarFirst] {
                for repeats in [false, true] {
                    let legs = order.legs(best, repeats);
                    let asks_all = legs.contains(&Leg::Near(InstanceFilter::All));
                    let near = legs.iter().filter(|leg| **leg != Leg::Far).count();
                    assert!(!asks_all || near == 1, "{legs:?}");
                    assert!(!repeats || order == Order::NearOnly || !asks_all, "{legs:?}");
                    assert!(legs.iter().all(|leg| legs.iter().filter(|other| *other == leg).count() == 1));
                }
            }
        }
    }
}
