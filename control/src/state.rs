//! What control knows: the store has the desired state, and the world what nodes report.

pub(crate) mod admin_token;
pub(crate) mod attach;
pub(crate) mod audit;
pub(crate) mod caller;
pub(crate) mod cluster_status;
pub(crate) mod observer;
pub(crate) mod revocation;
pub(crate) mod steady_clock;
pub(crate) mod store;
pub(crate) mod timeline;
pub(crate) mod tokens;
pub(crate) mod traffic;
pub(crate) mod world;
