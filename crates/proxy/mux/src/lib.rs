//! The framing between Atoll's own hops: many HTTP messages at a time over one connection. `docs/internals/mux.md`
//! specifies the format.
//!
//! This crate is the whole protocol without its I/O: a [`Connection`] takes the bytes that have arrived, says which bytes to
//! send, and wakes the tasks that wait for something. It knows neither sockets nor clocks. All of it stays on one thread.
//!
//! [`Outbox`], [`ChunkQueue`], [`ReceiveWindow`], [`SendQueue`] and [`WakeTracker`] depend on no format. The HTTP/2 server is
//! built from them, too.

mod connection;
mod frame;
mod head;
mod names;
mod outbox;
mod pieces;
mod send_queue;
mod settings;
mod wakes;
mod window;

pub use connection::stream::{Fault, Stream};
pub use connection::{Connection, IncomingRequest, OpenError, ProtocolViolation, Role};
pub use frame::DATA_BYTES_MAX;
pub use head::{AddedFields, MalformedHead, PassedFields, ResponseHead, WireField, WireFields};
pub use outbox::Outbox;
pub use pieces::ChunkQueue;
pub use send_queue::{SendQueue, StarvationGuard};
pub use settings::Settings;
pub use wakes::{WakeTracker, wait, wake};
pub use window::{Demand, ReceiveWindow, SLACK_BYTES, WindowBudget, WindowPolicy};

/// What the two ends of a connection agree on in the TLS handshake (ALPN). It names the version of the format.
pub const ALPN: &[u8] = b"atoll-mux/1";

/// Codes of a stream's reset. They are those of HTTP/2 (RFC 9113, section 7), so that a hop can pass them on.
pub mod code {
    /// The rest is not needed: the response is complete.
    pub const NO_ERROR: u32 = 0;
    /// A message is malformed.
    pub const PROTOCOL_ERROR: u32 = 1;
    /// The sender itself has failed.
    pub const INTERNAL_ERROR: u32 = 2;
    /// A peer has sent more than it was allowed to.
    pub const FLOW_CONTROL_ERROR: u32 = 3;
    /// A frame follows the end of its message.
    pub const STREAM_CLOSED: u32 = 5;
    /// A frame's length does not fit its kind.
    pub const FRAME_SIZE_ERROR: u32 = 6;
    /// The request was certainly not processed.
    pub const REFUSED_STREAM: u32 = 7;
    /// The stream is no longer wanted.
    pub const CANCEL: u32 = 8;
    /// Compressed fields can't be decoded.
    pub const COMPRESSION_ERROR: u32 = 9;
    /// A peer causes too much work.
    pub const ENHANCE_YOUR_CALM: u32 = 11;
}
