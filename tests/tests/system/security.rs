//! Identities, tenants, sandboxes, protections, and hostile clients.

pub(crate) mod abuse;
pub(crate) mod bad_input;
pub(crate) mod identity;
pub(crate) mod protection;
pub(crate) mod sandbox;
pub(crate) mod sign_in;
pub(crate) mod tenants;
