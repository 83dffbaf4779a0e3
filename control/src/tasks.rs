//! The loops that run while this control node leads. Each makes one part of the world match the store.

pub(crate) mod acme;
pub(crate) mod backups;
pub(crate) mod ca;
pub(crate) mod catalog_export;
pub(crate) mod certificates;
pub(crate) mod dns_updates;
pub(crate) mod former_buckets;
pub(crate) mod jobs;
pub(crate) mod publisher;
pub(crate) mod reconciler;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod rollout;
pub(crate) mod sources;
pub(crate) mod ticket_keys;
pub(crate) mod volumes;
