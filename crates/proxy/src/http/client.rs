//! Connections to the next hop: Atoll's own framing or HTTP/2 over mutual TLS to a mesh peer, HTTP/1.1 or plain HTTP/2
//! to an instance.

mod attempt;
mod connect;
mod connection;
mod error;
mod h1;
mod h2c;
mod head;
mod mesh_peer;
mod occupancy;
mod tls;
mod upload;

pub use attempt::{Attempt, Failover};
pub use connect::{ConnectError, MeshConnector};
pub(crate) use connect::{Dialer, connect_tcp};
#[cfg(test)]
pub(crate) use connection::Connection;
#[cfg(test)]
pub(crate) use connection::http2::ConnectionConfig;
pub use error::{SendError, SendFault};
pub use h1::{H1Config, H1Pool};
pub use h2c::{H2cConfig, H2cPool};
pub use head::{SendTimeouts, timeout_margin};
pub use mesh_peer::{ConnectionHook, MeshPeer, MeshPeerConfig, PeerConnection};
pub use tls::{ExternalTls, TlsTo};
