//! What is placed on a node: this decides which certificates, files and secrets it gets.

use crate::state::store::Store;
use crate::state::store::objects::{Job, Node, Placement};
use atoll_model::ClusterName;

/// The instances and jobs of a service on a node.
pub(super) fn placed_on(store: &Store, node: &Node, cluster: &ClusterName) -> Vec<Placement> {
    let prefix = format!("{cluster}/");
    let jobs = store.list::<Job>(&prefix);
    let mut placed = store.list::<Placement>(&prefix);
    placed.extend(jobs.iter().filter_map(Job::as_placement));
    placed.retain(|placement| placement.host == node.name);
    placed
}

/// The builds of an app that run on a node.
pub(super) fn builds_on(store: &Store, node: &Node, cluster: &ClusterName) -> Vec<Job> {
    let mut jobs = store.list::<Job>(&format!("{cluster}/"));
    let is_here = |job: &Job| job.place.as_ref().is_some_and(|place| place.host == node.name);
    jobs.retain(|job| job.build.is_some() && job.end.is_none() && is_here(job));
    jobs
}
