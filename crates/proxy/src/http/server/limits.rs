//! Limits of a server's connections.

use crate::http::body::{IdleTimeout, OppositeBody};
use crate::http::heads::{ADDED_BYTES_MAX, HEAD_BYTES_MAX};
use crate::http::limits::{MESH_STREAMS_MAX, STREAM_SILENCE_MAX, SendTimeoutOverride, WAN_WINDOW_BYTES};
use crate::net::shedding::IdleShedder;
use crate::net::silence::SilenceTimers;
use atoll_model::Hop;
use atoll_mux::WindowBudget;
use http::Response;
use std::time::Duration;

/// What the responses to one client connection share on their way to the edge (decision 55).
const RESPONSE_BUDGET_BYTES: u32 = 1536 * 1024;

/// Limits of one connection, and the form of the server's own errors.
#[derive(Debug, Clone)]
pub struct ServerLimits {
    /// Hop that is named in the server's own answers.
    pub hop: Hop,
    /// Whether errors go to another hop (`atoll-reason`), not to a client (a page).
    pub internal: bool,
    /// Whether this hop passes on requests without reading the fields that hops don't decide by.
    pub passes_fields: bool,
    /// How long an HTTP/2 connection may be without streams; `None` for no limit.
    pub h2_idle_timeout: Option<Duration>,
    /// How long an HTTP/1.1 connection may wait for its next request.
    pub h1_idle_timeout: Duration,
    /// Most HTTP/2 streams at once.
    pub streams_max: u32,
    /// The window that a request begins with.
    pub stream_window: u32,
    /// How much the windows of a connection's requests may grow while their readers keep up, all in all.
    pub spare_window: u32,
    /// Largest HTTP/2 frame that is accepted, in bytes.
    pub frame_max: u32,
    /// Most bytes of a request's fields, see [`crate::http::heads::size`].
    pub head_bytes_max: usize,
    /// Limit for a whole HTTP/1.1 head, from its first byte, and for the HTTP/2 handshake.
    pub head_timeout: Duration,
    /// Limit for each piece of a request's body until its response begins. After that, a stream may be silent for
    /// [`STREAM_SILENCE_MAX`], counted from the last data of either side.
    pub body_idle_timeout: Duration,
    /// How long a client may be waited for while it sends a body of declared length, besides a second for each 500
    /// bytes.
    pub slow_body_grace: Option<Duration>,
    /// How long the peer may accept nothing of all that is written, and a client nothing of one response.
    pub send_timeout: Duration,
    /// Whether an HTTP/2 peer may reset streams, and send control frames, as often as it likes. A hop or an instance does
    /// that for all of its clients, on a few connections.
    pub h2_is_trusted: bool,
    /// Interval of HTTP/2 pings on a silent connection. A client has half of it to answer.
    pub h2_ping_interval: Duration,
    /// How long another hop has to answer a ping.
    pub dead_after: Duration,
    /// Closes idle connections while others need their places.
    pub shedding: IdleShedder,
}

impl ServerLimits {
    /// For untrusted clients.
    #[must_use]
    pub fn public() -> Self {
        Self {
            hop: Hop::Edge,
            internal: false,
            passes_fields: false,
            streams_max: 128,
            stream_window: 64 * 1024,
            spare_window: 4 << 20,
            frame_max: 16 * 1024,
            head_bytes_max: HEAD_BYTES_MAX,
            head_timeout: Duration::from_secs(10),
            body_idle_timeout: Duration::from_secs(300),
            slow_body_grace: Some(Duration::from_secs(300)),
            send_timeout: Duration::from_secs(60),
            h2_idle_timeout: Some(Duration::from_secs(180)),
            h1_idle_timeout: Duration::from_secs(75),
            h2_is_trusted: false,
            h2_ping_interval: Duration::from_secs(20),
            dead_after: SilenceTimers::default().dead,
            shedding: IdleShedder::default(),
        }
    }

    /// Limits the silence of a request's body. `response` is the body that goes the other way.
    pub(crate) fn silence(&self, response: &OppositeBody) -> IdleTimeout {
        IdleTimeout {
            one_direction: self.body_idle_timeout,
            both_directions: self.body_idle_timeout.max(STREAM_SILENCE_MAX),
            other_way: response.clone(),
            slow_body_grace: self.slow_body_grace,
        }
    }

    /// How long the peer may accept nothing of this response. Only the hop that has the client can tell a slow one from
    /// one that has stalled, and it ends the stream at the others, too.
    pub(crate) fn patience<B>(&self, response: &Response<B>) -> Duration {
        match self.internal {
            true => STREAM_SILENCE_MAX,
            false => response
                .extensions()
                .get::<SendTimeoutOverride>()
                .map_or(self.send_timeout, |within| within.0),
        }
    }

    /// Has room for the windows of all streams. Otherwise, uploads that wait for an instance would hold up the one that
    /// it reads (RFC 9113, section 5.2).
    pub(crate) const fn connection_window(&self) -> u32 {
        self.streams_max.saturating_mul(self.stream_window).saturating_add(self.spare_window)
    }

    /// Creates the budget of a new connection. A trusted peer speaks for many clients, and has none.
    pub(crate) fn response_budget(&self) -> Option<WindowBudget> {
        (!self.h2_is_trusted).then(|| WindowBudget::new(RESPONSE_BUDGET_BYTES))
    }

    /// For tunnels: windows for a long fat link, and resets that don't close a connection that others use.
    #[must_use]
    pub fn tunnel() -> Self {
        Self {
            hop: Hop::Gateway,
            internal: true,
            streams_max: MESH_STREAMS_MAX,
            stream_window: 128 * 1024,
            spare_window: WAN_WINDOW_BYTES,
            frame_max: 64 * 1024,
            // Longer than the limits of the hop before: it knows its clients, and ends the stream here, too.
            h2_idle_timeout: None,
            send_timeout: Duration::from_secs(90),
            body_idle_timeout: STREAM_SILENCE_MAX + Duration::from_secs(60),
            slow_body_grace: None,
            head_bytes_max: HEAD_BYTES_MAX + ADDED_BYTES_MAX,
            h2_is_trusted: true,
            h2_ping_interval: Duration::from_secs(5),
            ..Self::public()
        }
    }

    /// Keeps the connections of a silent hop for this long.
    #[must_use]
    pub fn dead_after(self, dead_after: Duration) -> Self {
        Self { dead_after, send_timeout: self.send_timeout.max(dead_after), ..self }
    }

    /// For a sidecar, which has little memory.
    #[must_use]
    pub fn sidecar() -> Self {
        Self { hop: Hop::Sidecar, spare_window: 0, ..Self::tunnel() }
    }
}
