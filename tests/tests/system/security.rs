//! Identities, tenants, sandboxes, protections, and hostile clients.

pub(crate) mod abuse;
pub(crate) mod bad_input;
mod ca;
mod floods;
pub(crate) mod identity;
pub(crate) mod protection;
mod rate_limits;
mod roles;
pub(crate) mod sandbox;
pub(crate) mod sign_in;
pub(crate) mod tenants;
pub(crate) mod virtual_machine;
