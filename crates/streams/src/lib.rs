//! What a stream between a client of control and an instance consists of: [`Frame`]s, which client and host understand,
//! and the two connections that carry them. A WebSocket leads from the client to control, a [`link`] from control to the
//! host. Control passes frames on without looking into them.
//!
//! The crate neither opens connections nor decides who may open a stream.

mod frame;
mod link;
mod open;
pub mod websocket;

pub use frame::{Channel, CommandExit, Frame, FrameError, WindowSize};
pub use link::{BULK_FRAME, BULK_WINDOW, LinkClosed, LinkReceiver, LinkSender, WINDOW, link};
pub use open::{Request, StreamInfo, Target, Terminal};

/// Maximum size of a frame, with its first byte.
pub const FRAME_BYTES_MAX: usize = DATA_BYTES_MAX + 1;
/// Maximum data in a frame.
pub const DATA_BYTES_MAX: usize = 32 * 1024;
