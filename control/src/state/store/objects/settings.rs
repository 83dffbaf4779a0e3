//! The settings that operators have changed through the API.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredSettings {
    /// The number of changes so far.
    pub version: u64,
    /// The number of those changes that have replaced the backups' storage.
    pub storage_changes: u64,
    /// Sections of `[control]` as JSON, sealed because they have credentials.
    pub sealed_sections: Option<String>,
}

impl StoredSettings {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";
}
