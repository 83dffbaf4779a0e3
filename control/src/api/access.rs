//! Handlers for who may do what: organizations, quotas, people, API tokens, CI trust, and the audit log.

pub(super) mod api_tokens;
pub(super) mod audit;
pub(super) mod ci;
pub(super) mod members;
pub(super) mod orgs;
pub(super) mod quotas;
pub(super) mod sessions;
