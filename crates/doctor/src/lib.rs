//! Turns facts about machines, nodes and apps into findings, and decides when a person is told of one.
//!
//! `atoll doctor` and alerts share these rules, so they never disagree. The crate measures nothing and sends nothing:
//! facts and time are arguments.

pub mod alerts;
pub mod apps;
pub mod external;
mod finding;
pub mod machine;
pub mod message;
pub mod platform;
mod report;
pub mod roles;
pub mod words;

pub use finding::{Check, Finding, Severity};
pub use report::Report;

/// The remedy for a node whose program was compiled without optimization.
pub const UNOPTIMIZED_ADVICE: &str = "that is fine for a trial; before you serve real traffic, run `cargo build --release`, \
    and install target/release/atoll with `atoll upgrade`";
