//! What requests say about an app: counts and latencies, path templates, unusual hours, and the hop that is to blame.
//!
//! All of it is pure and bounded. `atoll-telemetry` carries the counts to control and to collectors.

pub mod connections;
pub mod diagnosis;
pub mod history;
pub mod latency;
pub mod paths;
mod sampling;
mod table;
mod tally;
pub mod tracks;
pub mod unusual;
pub mod usage;

pub use latency::Latency;
pub use sampling::Sampling;
pub use table::{CountedRequest, Table};
pub use tally::Tally;

/// Whether an organization that has `own` of `total` entries may add one. The last quarter of `max` is kept for those
/// that have few, so that one organization can't lock the others out.
#[must_use]
pub const fn has_room(total: usize, own: usize, max: usize) -> bool {
    total < max - max / 4 || (total < max && own <= max / 50)
}

/// The organization in `org/app` or `org/app/service`.
#[must_use]
pub fn org_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(org, _)| org)
}
