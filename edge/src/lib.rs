//! The role edge: public listeners, TLS, the choice of a region, and tunnels to the regions' gateways.
//!
//! [`Edge::bind`] takes the sockets and loads what is on disk; [`BoundEdge::run`] serves until the drain is over.
//! Nothing on the path of a request waits for control or for gossip: workers read snapshots.

mod config;
mod edge;
mod inspect;
mod listen;
mod observe;
mod protection;
mod request;
mod state;
mod tls;

pub use config::Config;
pub use config::trusted::TrustedProxies;
pub use edge::{BindError, BoundEdge, Edge, Handles};
pub use inspect::Inspector;
pub use observe::access_log::Field as AccessLogField;
pub use state::control_api::NodePlaneDialer;
pub use tls::certificates::SealedError;
