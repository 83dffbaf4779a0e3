//! The suspension of an organization.

use atoll_model::OrgName;
use serde::{Deserialize, Serialize};

/// An organization's present or last suspension.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Suspension {
    pub org: OrgName,
    /// The version of the desired state with which edges serve none of its apps.
    pub version: u64,
    /// When it ended, ms since 1970.
    pub resumed_ms: Option<u64>,
}

impl Suspension {
    pub(crate) const fn is_active(&self) -> bool {
        self.resumed_ms.is_none()
    }
}
