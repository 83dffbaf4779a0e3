//! Sockets, workers and transports: what lies below HTTP, and protects a process from overload.

pub mod activity;
pub mod admission;
pub(crate) mod chunk_reader;
pub(crate) mod coalesce;
pub(crate) mod counted;
pub mod delay;
pub(crate) mod framed_io;
pub mod handshake_throttle;
pub(crate) mod keep_alive;
pub mod listen;
pub mod overload;
pub(crate) mod paced;
pub(crate) mod poll_if_woken;
mod queue_limiter;
pub mod read_ahead;
pub mod sever;
pub mod shedding;
pub mod silence;
mod socket_options;
pub(crate) mod stall_timer;
pub mod tcp_options;
pub mod udp_options;
pub mod wan;
pub mod workers;
