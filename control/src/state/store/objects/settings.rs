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
    /// The buckets that could not be marked as outdated when the platform left them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmarked_buckets: Vec<UnmarkedBucket>,
}

/// A former bucket, and the note that its lease lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnmarkedBucket {
    /// Sections with only its `backups`.
    pub sealed_sections: String,
    pub moved_to: String,
    pub storage_changes: u64,
    pub at_ms: u64,
}

impl StoredSettings {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";

    /// Notes a change of storage that has left a bucket unmarked. Only the latest ones are kept.
    pub(crate) fn add_unmarked(&mut self, sealed_sections: String, moved_to: String, at_ms: u64) {
        const UNMARKED_MAX: usize = 4;
        let storage_changes = self.storage_changes;
        self.unmarked_buckets.insert(0, UnmarkedBucket { sealed_sections, moved_to, storage_changes, at_ms });
        self.unmarked_buckets.truncate(UNMARKED_MAX);
    }
}
