//! Spreads information between nodes: who is alive, and signed records.
//!
//! * [`authority`]: who may write which records; [`batch`]: signatures over batches.
//! * `records`: the replicated store; [`membership`]: who is alive; `protocol`: what is said to whom, and when; `gate`:
//!   when readers see a change. All work without I/O and without a clock, and `simulation` runs the first three.
//! * `core`: the state that a node's tasks share; `persist`: the disk; `transport` and `driver`: QUIC.
//! * `quarantine`: records that make the node fail.
//! * [`Gossip`]: the handle for all other crates.
//!
//! Gossip interprets only its own records, denials, and peers' addresses. It guarantees no order between owners. The
//! records of one owner arrive in the order in which they were written, but of several versions of a key, maybe only
//! the newest.

pub mod authority;
pub mod batch;
mod conflicts;
mod core;
mod driver;
mod exchange;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzzing;
mod gate;
mod gossip;
mod hash;
mod hub;
mod lag;
mod members;
pub mod membership;
mod persist;
#[cfg(test)]
mod planted;
mod protocol;
mod quarantine;
mod records;
mod scope;
mod signers;
#[doc(hidden)]
pub mod simulation;
mod staging;
mod stats;
mod sync_status;
mod transport;

pub use crate::core::{DesiredChange, PublishError};
pub use authority::Rejection;
pub use conflicts::IdentityConflict;
pub use gate::{CONFIRMED_KEY, HoldReason, STAGING_KEY, is_mass_removal, rollout_kind};
pub use gossip::{Config, Gossip, StartError};
pub use hub::Subscription;
pub use members::Members;
pub use membership::{DetectorTiming, Dispute, Member};
pub use quarantine::Applier;
pub use scope::{CONTROL_OWNER, Entry, Owner, Scope};
pub use signers::RecordSigner;
pub use transport::node_at;
