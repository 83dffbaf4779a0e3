//! The decisions that edges, gateways, sidecars, `explain` and the simulators share.
//!
//! Everything here is pure: no I/O, no clock, no randomness of its own. The caller passes time as a
//! [`std::time::Duration`] since a start of its choosing, and randomness as a `u64`. Each decision can explain itself,
//! and why the alternatives lost.

pub mod addresses;
pub mod authorize;
pub mod backoff;
pub mod budget;
pub mod concurrency;
pub mod condition;
pub mod endpoint;
pub mod endpoint_stats;
pub mod fields;
pub mod guard;
pub mod hashing;
pub mod hosts;
pub mod instance_address;
pub mod limit;
pub mod link;
pub mod matcher;
mod mix;
pub mod outlier;
pub mod path;
pub mod placed;
mod recent;
pub mod region;
pub mod relay;
pub mod replay;
pub mod retry;
pub mod revisions;
pub mod routes;
pub mod sample;
pub mod shards;
pub mod summary;
pub mod tier;
pub mod traffic;

pub use backoff::Backoff;
pub use hosts::HostTable;
pub use mix::{fnv, spread};
pub use recent::RecentValues;
pub use shards::ShardedMap;
