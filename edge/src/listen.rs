//! Accepts connections, and hands their requests or bytes on: one module for each protocol.

mod control_api;
mod https;
pub(crate) mod ports;
mod postgres;
mod proxy_protocol;
pub(crate) mod quic;
mod stream;
mod tcp;
mod udp;
pub(crate) mod worker;
