//! Programs that several tests drive.

pub(crate) mod bind;
pub(crate) mod browser;
pub(crate) mod extra_host;
pub(crate) mod scripted;
pub(crate) mod tutorial;
