//! Copies of requests for instances whose responses nobody sees.

use super::query::whole;
use super::route::{RouteMatch, RouteTarget};
use crate::state::Worker;
use atoll_model::Share;
use atoll_model::route::Mirror;
use atoll_process::fair_share::FairSemaphore;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers;
use atoll_proxy::net::workers::spawn_task;
use atoll_proxy::{AttemptCounter, Body, Downstream, Exchange, UpstreamRequest};
use atoll_routing::routes::Target;
use bytes::Bytes;
use http::{HeaderValue, request};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// Larger bodies, and those of unknown length, are not copied.
const BODY_BYTES_MAX: u64 = 64 * 1024;
/// Most copies of a worker under way. When the other instances are slow, further requests are not copied.
const COPIES_MAX: usize = 256;
/// How long a copy may take, with its whole response.
const TIME_MAX: Duration = Duration::from_secs(60);

/// A copy that is to be sent: where to, and its body.
pub(super) type MirrorRequest = (Target, Bytes);

/// The permits for a worker's copies.
pub(crate) fn pool() -> FairSemaphore {
    FairSemaphore::new("mirrored-requests", COPIES_MAX)
}

/// Decides whether a request is copied, and reads its body if so. The request keeps its own.
pub(super) async fn copy_of(
    routed: &RouteTarget,
    exchange: &mut Exchange,
) -> Result<Option<MirrorRequest>, LocalReply> {
    let Some(target) = target(routed) else { return Ok(None) };
    let body = exchange.request.body_mut();
    if body.is_end_stream() {
        return Ok(Some((target, Bytes::new())));
    }
    if body.size_hint().exact().is_none_or(|length| length > BODY_BYTES_MAX) {
        return Ok(None);
    }
    let content = whole(std::mem::take(body)).await?;
    *exchange.request.body_mut() = Body::full(content.clone());
    Ok(Some((target, content)))
}

fn target(routed: &RouteTarget) -> Option<Target> {
    let route = &routed.route_match.as_ref()?.route;
    let mirror = route.spec.as_ref()?.mirror.as_ref()?;
    route.mirror.as_deref().filter(|_| is_taken(mirror)).cloned()
}

fn is_taken(mirror: &Mirror) -> bool {
    mirror.share.is_none_or(|share| rand::random_range(0..Share::ALL.hundredths()) < share.hundredths())
}

/// Sends a copy, and forgets its response.
pub(super) fn send(worker: &Rc<Worker>, (target, body): MirrorRequest, head: &request::Parts) {
    let shared = &worker.shared;
    let Some(cluster) = shared.views.load().clusters.get(&target.cluster).cloned() else { return };
    let Some(permit) = worker.copies.try_acquire(cluster.to.name.org.as_str()) else {
        shared.observe.routes.copies_left_out.inc();
        return;
    };
    let mut head = head.clone();
    headers::set(&mut head.headers, headers::CLUSTER, &cluster.to.text);
    head.headers.remove(headers::REVISIONS);
    head.headers.insert(headers::MIRROR, HeaderValue::from_static("1"));
    RouteMatch::announce_subset(target.subset.as_deref(), &mut head.headers);
    let body = if body.is_empty() { Body::empty() } else { Body::full(body) };
    let outgoing = UpstreamRequest::new(head, body, Arc::clone(&cluster.to), Downstream::default());
    shared.observe.routes.copies.inc();
    let of = Rc::clone(worker);
    spawn_task("copied request", &shared.metrics, async move {
        let regions = target.subset.as_ref().map_or(&*cluster.regions, |subset| &subset.regions);
        let summaries = || of.shared.views.load().summaries.of(&cluster.to.text).cloned();
        let copied = async {
            let answered = of.regions.forward(summaries, regions, &outgoing, &AttemptCounter::new(1)).await;
            match answered {
                Ok(answered) => {
                    let mut body = answered.response.into_body();
                    while let Some(Ok(_frame)) = body.frame().await {}
                }
                Err(why) => {
                    debug!(cluster = %cluster.to.text, reason = %why.reason, "a copied request got no response")
                }
            }
        };
        let _late = tokio::time::timeout(TIME_MAX, copied).await;
        drop(permit);
    });
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_organization_saturates_the_pool_and_another_is_served() {
        let pool = super::pool();
        let permits = Vec::from_iter(std::iter::from_fn(|| pool.try_acquire("heavy")));
        assert!(permits.len() == 230 && pool.try_acquire("light").is_some());
    }
}
