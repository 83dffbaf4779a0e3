//! The settings that all control nodes share.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// The largest file that a setting may name.
pub const FILE_BYTES_MAX: u64 = 256 * 1024;

/// The platform's settings that differ from their defaults.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SettingsView {
    /// The number of changes so far.
    pub version: u64,
    /// The version with which the leading control node has started.
    pub applied_version: u64,
    /// Whether that node restarts by itself to apply a change.
    pub restarts: bool,
    /// Why stored settings are not in effect.
    pub errors: Vec<String>,
    pub settings: Vec<SettingView>,
}

/// A key of the platform's settings, its value, and where that comes from.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SettingView {
    /// A key of `[control]`, such as `backups.s3.bucket`.
    pub key: String,
    /// Secrets and the contents of files are `(hidden)`.
    pub value: Value,
    /// `store`, or `file` for the leader's configuration.
    pub source: String,
}

/// A change of the platform's settings. All of it is made, or nothing.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SettingsPatch {
    /// A JSON Merge Patch (RFC 7396) of `[control]`. A key that names a file takes the file's contents.
    #[schema(value_type = Object)]
    pub set: Map<String, Value>,
    /// Sections, such as `alerts`, that come from each node's file again.
    pub reset: Vec<String>,
    /// Whether the storage of backups may change although backups exist.
    pub confirm: bool,
}

/// The result of a change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SettingsChange {
    /// The settings are in effect once `applied_version` has reached this.
    pub version: u64,
    /// False if they had these values already.
    pub changed: bool,
    /// Problems that did not stop the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Visits the values of the keys that name files.
pub fn for_each_path(keys: &mut Map<String, Value>, visit: &mut impl FnMut(&mut String)) {
    for (key, value) in keys {
        let is_path = key.ends_with("_file") || key.ends_with("_ca") && key != "public_ca";
        match value {
            Value::String(path)
                if is_path || ["ca", "root", "certificate", "key"].contains(&key.as_str()) =>
            {
                visit(path)
            }
            Value::Object(below) => for_each_path(below, visit),
            Value::Array(items) => {
                items.iter_mut().filter_map(Value::as_object_mut).for_each(|item| for_each_path(item, visit));
            }
            _ => {}
        }
    }
}
