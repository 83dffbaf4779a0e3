//! Keeps instances from filling the host's disk: [images](image) enforce limits, and [eviction](eviction) protects the
//! platform's reserve from what has none.

pub(crate) mod deleted_files;
pub(crate) mod ephemeral;
pub(crate) mod ephemeral_data;
pub(crate) mod eviction;
pub(crate) mod image;
pub(crate) mod monitor;
pub(crate) mod preallocation;
pub(crate) mod retention;
pub(crate) mod writable;

pub(crate) use crate::disk_space::{DiskPressure, DiskSpace};
