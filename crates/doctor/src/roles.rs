//! Roles that a node could not start.
//!
//! A node lists them among the records that it could not apply, as `role/NAME`, so that earlier versions of control
//! show them too.

use atoll_wire::record::{ApplyError, NodeFacts};

const PREFIX: &str = "role/";

/// The entry for a role, or for `dns`, that could not start.
#[must_use]
pub fn failure(role: &str, error: &str) -> ApplyError {
    ApplyError { record: format!("{PREFIX}{role}"), error: error.to_owned() }
}

/// The role that an entry is about; `None` if it is about a record.
#[must_use]
pub fn role_of(entry: &ApplyError) -> Option<&str> {
    entry.record.strip_prefix(PREFIX)
}

/// The roles that the node could not start, each with the error.
pub fn failures(facts: &NodeFacts) -> impl Iterator<Item = (&str, &str)> {
    facts.apply_errors.iter().filter_map(|entry| Some((role_of(entry)?, entry.error.as_str())))
}

/// Whether the node could not start this role.
#[must_use]
pub fn has_failed(facts: &NodeFacts, role: &str) -> bool {
    failures(facts).any(|(failed, _)| failed == role)
}
