//! The data path that edge, gateway and sidecar share: accepting, forwarding and answering requests.
//!
//! It knows HTTP, connections, bodies and workers, and how to send a request to an instance of its own region
//! ([`forward::instances`]) or to another region ([`forward::regions`]). It knows neither routes nor caches nor permissions: those
//! decisions belong to the roles. Everything that runs on a worker may be `!Send`: a connection and all of its requests
//! stay on the thread that accepted it.

#[cfg(test)]
mod flow_simulation;
pub mod forward;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzzing;
pub mod http;
pub mod in_place;
pub mod metrics;
pub mod net;
pub mod sample;

pub use atoll_head::{ReasonPhrase, WrittenTarget};
pub use forward::request::{AttemptCounter, ClusterRules, Destination, UpstreamRequest};
pub use http::body::replay::Replay;
pub use http::body::{Body, ByteCount};
pub use http::body_error::{BodyError, BodyFault, Side};
pub use http::downstream::Downstream;
pub use http::exchange::{ConnectionInfo, Exchange, Handler, TlsInfo};
pub use http::logged_request::LoggedRequest;
pub use metrics::ProxyMetrics;
pub use net::framed_io::widen_writes;
