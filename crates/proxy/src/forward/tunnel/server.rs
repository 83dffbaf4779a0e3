//! The end of a tunnel's control stream at the gateway that takes the requests.

use super::frames::{FrameReader, FrameWriter, frame_body};
use super::{CONTROL_AUTHORITY, CONTROL_PATH, WIRE_VERSION};
use crate::http::body::Body;
use crate::http::exchange::Exchange;
use crate::http::headers;
use crate::metrics::ProxyMetrics;
use crate::net::workers::spawn_task;
use atoll_process::Drain;
use atoll_wire::tunnel::{self, ClusterHeadroom, Headroom, Hello, frame::Frame};
use http::{Method, Response};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::debug;

const HEADROOM_EVERY: Duration = Duration::from_millis(100);
/// On a congested link, pings wait behind uploads. Without one for this long, the gateway sends a pong unasked.
const HEARTBEAT_AFTER: Duration = Duration::from_millis(750);
/// Unchanged headroom is sent again after this many intervals.
const REPEAT_AFTER: u32 = 20;
/// Most clusters in one frame. At 130 bytes each at most, they stay below its size limit.
const CLUSTERS_MAX: usize = 480;

/// What a gateway reports on its control streams.
#[derive(Clone)]
pub struct ControlStream {
    /// Name of this node.
    pub node: String,
    /// Region of this node.
    pub region: String,
    /// Returns the headroom of the clusters that this edge has used recently. Called every 100 ms while there are any.
    pub headroom: Rc<dyn Fn() -> Vec<ClusterHeadroom>>,
    /// Reported to the edge as soon as it starts.
    pub drain: Drain,
    /// Counts panics of the stream's task.
    pub metrics: ProxyMetrics,
}

impl std::fmt::Debug for ControlStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControlStream").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Whether the request opens a control stream. A forwarded request never does, whatever authority and path it has: it
/// names the cluster that it is for.
#[must_use]
pub fn is_control_stream(exchange: &Exchange) -> bool {
    !exchange.request.headers().contains_key(headers::CLUSTER)
        && exchange.request.method() == Method::POST
        && exchange.request.uri().path() == CONTROL_PATH
        && exchange.authority() == CONTROL_AUTHORITY
}

/// Answers the request that opens a control stream, and serves the stream until it ends.
#[must_use]
pub fn serve_control_stream(exchange: Exchange, control: ControlStream) -> Response<Body> {
    let (writer, body) = frame_body();
    let metrics = control.metrics.clone();
    let frames = FrameReader::new(exchange.request.into_body());
    spawn_task("control stream", &metrics, async move {
        run(frames, writer, control).await;
    });
    Response::new(body)
}

async fn run(mut frames: FrameReader, writer: FrameWriter, control: ControlStream) {
    writer.write(Frame::Hello(Hello {
        version_min: WIRE_VERSION,
        version_max: WIRE_VERSION,
        node: control.node.clone(),
        region: control.region.clone(),
    }));
    let mut ticks = tokio::time::interval(HEADROOM_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told = Vec::new();
    let mut unchanged = 0;
    let mut draining = false;
    // While the edge uses no cluster here, only its pings trigger a check whether that has changed.
    let mut is_used = true;
    let mut heartbeat = tokio::time::interval_at(Instant::now() + HEARTBEAT_AFTER, HEARTBEAT_AFTER);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ping_due = Instant::now();
    loop {
        tokio::select! {
            frame = frames.next() => match frame {
                Ok(Some(Frame::Ping(ping))) => {
                    writer.write(Frame::Pong(ping));
                    let now = Instant::now();
                    ping_due = now + HEARTBEAT_AFTER + Duration::from_millis(ping.pause_ms.into());
                    heartbeat.reset_at(if ping.pause_ms == 0 { ping_due } else { shared_tick(now) });
                    if !is_used && !(control.headroom)().is_empty() {
                        is_used = true;
                        ticks.reset_immediately();
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(error) => {
                    debug!(%error, "a control stream broke");
                    return;
                }
            },
            due = heartbeat.tick() => {
                // A request ends the pause: the ping that says so may wait behind its body.
                if due < ping_due && (control.headroom)().is_empty() {
                    heartbeat.reset_at(shared_tick(Instant::now()));
                } else {
                    // Nonces of pings begin at 1.
                    writer.write(Frame::Pong(tunnel::Ping::default()));
                }
            }
            _ = ticks.tick(), if is_used => {
                let mut now = (control.headroom)();
                now.truncate(CLUSTERS_MAX);
                unchanged += 1;
                if (now != told || unchanged >= REPEAT_AFTER)
                    && writer.write(Frame::Headroom(Headroom { clusters: now.clone() }))
                {
                    told = now;
                    unchanged = 0;
                    is_used = !told.is_empty();
                }
            }
            () = control.drain.draining(), if !draining => {
                // A full queue empties as soon as the edge reads. The next iteration tries again.
                draining = writer.write(Frame::Drain(tunnel::Drain {}));
                if !draining {
                    tokio::task::yield_now().await;
                }
            }
            () = writer.closed() => return,
        }
    }
}

/// The next of the moments at which all paused streams are checked, so that their worker wakes once for all of them.
fn shared_tick(now: Instant) -> Instant {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    let past_ns = now.saturating_duration_since(*EPOCH).as_nanos() % HEARTBEAT_AFTER.as_nanos();
    now + (HEARTBEAT_AFTER - Duration::from_nanos(past_ns as u64))
}
