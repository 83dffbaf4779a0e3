//! Makes what runs match what is wanted.
//!
//! [`plan`] and [`verdict`] are pure: desired state, gossip, earlier observations and the time go in; actions come out.
//! [`Reconciler`] is the loop around them.

pub(crate) mod autoscale;
mod baselines;
pub(crate) mod canary;
mod desired;
mod edge_errors;
mod edges;
mod fallback;
mod filter_watch;
mod lost_regions;
pub(crate) mod memory;
mod output;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod releases;
mod run;
mod scaling;
pub(crate) mod verdict;
mod view;

pub(crate) use output::{last_output, read_output};
pub(crate) use run::Reconciler;

#[cfg(test)]
mod lifecycle;
#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod volume_scenarios;
