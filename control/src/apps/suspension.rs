//! Whether an organization is suspended. `org_lifecycle` changes that.

use crate::state::store::Change;
use crate::state::store::objects::Suspension;
use atoll_model::OrgName;

/// The cause of the deploys and jobs that a suspension ends.
pub(crate) const CAUSE: &str = "the organization was suspended";

/// A change would start something of a suspended organization.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the organization `{0}` is suspended, so nothing of it can start: ask the operator for `atoll orgs resume {0}`"
)]
pub(crate) struct OrgSuspended(OrgName);

pub(crate) fn is_suspended(store: &Change<'_>, org: &OrgName) -> bool {
    store.get::<Suspension>(org.as_str()).is_some_and(|suspension| suspension.is_active())
}

pub(crate) fn check(store: &Change<'_>, org: &OrgName) -> Result<(), OrgSuspended> {
    if is_suspended(store, org) { Err(OrgSuspended(org.clone())) } else { Ok(()) }
}
