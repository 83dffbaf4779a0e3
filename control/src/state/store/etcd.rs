//! The store in etcd: control's machine may be lost, and another one goes on.
//!
//! A commit is a log entry, `log/REVISION/PART`. From time to time the whole store is written as
//! `snapshot/REVISION/PART`, and the log before it goes. `head` names the newest revision and the snapshot to begin
//! with: what it does not name yet, a writer that ended has left, and nobody reads it. So a commit can be of any size,
//! although a transaction of etcd can't.
//!
//! Who writes holds `leader`, which belongs to a lease, and every transaction asks for that. A control node that was
//! paused, and has lost its lease, can't write any more.

mod ca;
mod client;
mod engine;
pub(crate) mod members;
mod migration;
pub(crate) mod offline;
mod reader;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use ca::CaReader;
pub use client::EtcdConfig;
pub(super) use engine::EtcdEngine;
pub(crate) use engine::Leader;
