//! Limits that the servers and the clients of all hops agree on.

use atoll_model::RequestLimits;
use std::time::Duration;

/// How long a stream may be silent in both directions, or its reader may accept nothing. This is longer than any
/// service allows: the instance's sidecar ends the stream before, by the service's own limit.
pub const STREAM_SILENCE_MAX: Duration =
    Duration::from_millis(RequestLimits::IDLE_MAX.as_millis() as u64 + 60_000);

/// How much the stream windows of a tunnel's connection may grow. A line of 1 Gbit/s and 120 ms carries as much at a
/// time.
pub(crate) const WAN_WINDOW_BYTES: u32 = 16 << 20;

/// Response extension: how long the peer may accept nothing of this response, in place of
/// [`ServerLimits::send_timeout`].
#[derive(Debug, Clone, Copy)]
pub struct SendTimeoutOverride(pub Duration);

/// Most streams on a connection between nodes. Each WebSocket has one for hours, and an instance's 10,000 may all come from
/// one worker of a gateway. The windows of as many requests still fit into that of an HTTP/2 connection (2 GiB); nodes that
/// serve only HTTP/2 announce a lower limit.
pub(crate) const MESH_STREAMS_MAX: u32 = 12_000;
