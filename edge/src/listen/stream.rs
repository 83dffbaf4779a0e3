//! Opens the stream to a service that carries a TCP connection or a UDP flow.

use crate::protection::Client;
use crate::request::denial::until_denied;
use crate::state::Worker;
use crate::state::views::Cluster;
use crate::state::views::ports::Rule;
use atoll_model::route::RouteLimits;
use atoll_model::{Hop, Reason};
use atoll_proxy::forward::database::DatabaseConnection;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{self, set};
use atoll_proxy::{AttemptCounter, Body, ByteCount, Downstream, UpstreamRequest};
use atoll_wire::stats::UsageAmounts;
use http::{Method, Request, header};
use std::any::Any;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use tracing::warn;

/// Finds the cluster of a rule, and what a client's connection or flow holds until both directions have ended. `None`
/// if a list denies the client, or there is no room for it.
pub(crate) fn admit(worker: &Worker, rule: &Rule, client: IpAddr) -> Option<(Arc<Cluster>, Rc<dyn Any>)> {
    let shared = &worker.shared;
    let snapshot = shared.views.load();
    let cluster = Arc::clone(snapshot.clusters.get(&rule.cluster)?);
    if Client::new(&snapshot.protection, &shared.protections, cluster.to.name.org.as_str(), client)
        .denial()
        .is_some()
    {
        shared.metrics.failed(Hop::Edge, Reason::AddressDenied);
        return None;
    }
    let client = shared.connect(client).ok()?;
    let admissions = &shared.capacity.admissions;
    let admission = admissions.charge(admissions.take(), cluster.to.org_slot)?;
    Some((cluster, Rc::new((client, admission))))
}

/// Opens a stream to the service, and returns what comes back. Logs why if it can't.
pub(crate) async fn open(
    worker: &Rc<Worker>,
    rule: &Rule,
    cluster: &Arc<Cluster>,
    client: IpAddr,
    up: Body,
    idle_ms: u64,
) -> Result<Body, Reason> {
    let shared = &worker.shared;
    let screened = |body| until_denied(body, worker, cluster, client, Some(rule));
    let up = metered(screened(up), worker, cluster, Direction::Received);
    let mut request = Request::new(up);
    *request.method_mut() = Method::POST;
    let fields = request.headers_mut();
    set(fields, header::HOST, &format!("{}:{}", rule.listener.name, rule.listener.port));
    set(fields, headers::CLIENT_IP, &client.to_string());
    set(fields, headers::PROTOCOL, if rule.listener.udp { "udp" } else { "tcp" });
    if let Some(port) = &rule.listener.target_port {
        set(fields, headers::PORT, port.as_str());
    }
    fields.insert(headers::CLUSTER, cluster.to.value.clone());
    fields.insert(headers::EDGE, shared.site.header_value.clone());
    headers::keep_request_id(fields, rand::random());
    headers::set_limits(fields, &RouteLimits { idle_ms: Some(idle_ms), ..RouteLimits::default() });
    let database = DatabaseConnection::follow(&mut request, &cluster.to.rules);
    let (head, body) = request.into_parts();
    // Dropped here: the upload keeps what it needs. Held for longer, it would keep a socket open after both directions
    // have ended.
    let outgoing = UpstreamRequest::new(head, body, Arc::clone(&cluster.to), Downstream::default());
    outgoing.turn_to_last_resort();
    let (tries, summaries) =
        (AttemptCounter::default(), || shared.views.load().summaries.of(&cluster.to.text).cloned());
    let attempts = pin!(worker.regions.forward(summaries, &cluster.regions, &outgoing, &tries));
    let answered = tokio::select! {
        answered = outgoing.within_limits(Hop::Edge, attempts) => answered,
        () = shared.drain.forced() => return Err(Reason::Draining),
    };
    match answered {
        Ok(answered) => {
            let mut down = screened(answered.response.into_body());
            if let Some(database) = database {
                down = database.download(down, shared.drain.clone());
            }
            Ok(metered(down, worker, cluster, Direction::Sent))
        }
        Err(made) => {
            failed(worker, rule, &made);
            Err(made.reason)
        }
    }
}

enum Direction {
    Received,
    Sent,
}

/// Adds the bytes of a body to its app's usage when the body is dropped.
struct UsageGuard {
    worker: Rc<Worker>,
    cluster: Arc<Cluster>,
    direction: Direction,
    count: ByteCount,
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        let amounts = match self.direction {
            Direction::Received => {
                UsageAmounts { received_bytes: self.count.bytes(), ..UsageAmounts::default() }
            }
            Direction::Sent => UsageAmounts { sent_bytes: self.count.bytes(), ..UsageAmounts::default() },
        };
        self.worker.recorder.count_usage(&self.cluster.to.text, &amounts);
    }
}

fn metered(mut body: Body, worker: &Rc<Worker>, cluster: &Arc<Cluster>, direction: Direction) -> Body {
    let count = body.counted();
    body.holding(UsageGuard { worker: Rc::clone(worker), cluster: Arc::clone(cluster), direction, count })
}

pub(super) fn failed(worker: &Worker, rule: &Rule, made: &LocalReply) {
    let LocalReply { hop, reason, .. } = *made;
    worker.shared.metrics.failed(hop, reason);
    if reason != Reason::ClientGone
        && let Some(left_out) = worker.refused.take(Instant::now())
    {
        let port = rule.listener.port;
        warn!(cluster = %rule.cluster, port, %hop, %reason, left_out, "a connection could not be passed on");
    }
}
