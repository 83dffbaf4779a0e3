//! Handlers for operators: nodes, sites, drains, join tokens, gossip, settings, and the mesh's CA.

pub(super) mod ca;
pub(super) mod drains;
pub(super) mod gossip;
pub(super) mod join_tokens;
pub(super) mod nodes;
pub(super) mod rebalance;
pub(super) mod recovery;
pub(super) mod settings;
pub(super) mod sites;
