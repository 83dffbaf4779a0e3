//! The part of `[control]` that all control nodes must have alike, as it is handed to one that joins.

use super::Config;
use atoll_api_types::settings::{FILE_BYTES_MAX, for_each_path};
use atoll_identity::fingerprint_hex;
use atoll_process::text;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Where a node that has just joined finds them, in its data folder.
pub const SETTINGS_FILE: &str = "shared-settings.json";
/// Keys that differ between control nodes.
const OWN_KEYS: [&str; 3] = ["api_listen", "api_names", "node_plane_listen"];

/// The keys that differ from their defaults, and the files that they name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SharedSettings {
    keys: Map<String, Value>,
    /// By their paths at the leader.
    files: BTreeMap<String, String>,
}

impl SharedSettings {
    pub(crate) fn of(config: &Config) -> io::Result<Self> {
        let (mut keys, mut paths) = (shared_keys(config), Vec::new());
        for_each_path(&mut keys, &mut |path| paths.push(path.clone()));
        let read = |path: String| match text::read_file(Path::new(&path), FILE_BYTES_MAX) {
            Ok(text) => Ok((path, text)),
            Err(error) => Err(io::Error::other(format!("cannot read {path}: {error}"))),
        };
        Ok(Self { keys, files: paths.into_iter().map(read).collect::<io::Result<_>>()? })
    }

    /// Whether a key of `[control]` is one that all control nodes must have alike.
    #[must_use]
    pub fn covers(key: &str) -> bool {
        !OWN_KEYS.contains(&key)
    }

    /// Returns the keys, with their files in `folder`, and the text of these files by their names.
    #[must_use]
    pub fn placed_in(mut self, folder: &Path) -> (Map<String, Value>, BTreeMap<String, String>) {
        let mut placed = BTreeMap::new();
        for_each_path(&mut self.keys, &mut |path| {
            let text = self.files.get(path).cloned().unwrap_or_default();
            let name = Path::new(path).file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_taken = placed.get(&name).is_some_and(|other| *other != text);
            let name = if is_taken { format!("{}-{name}", placed.len()) } else { name };
            *path = folder.join(&name).display().to_string();
            placed.insert(name, text);
        });
        (self.keys, placed)
    }
}

impl Config {
    /// The same at control nodes with the same shared settings, wherever they keep the files.
    #[must_use]
    pub fn shared_digest(&self) -> String {
        let mut keys = shared_keys(self);
        for_each_path(&mut keys, &mut String::clear);
        // Each may list the endpoints in another order.
        keys.remove("store");
        fingerprint_hex(Value::Object(keys).to_string().as_bytes()).chars().take(16).collect()
    }
}

pub(crate) fn shared_keys(config: &Config) -> Map<String, Value> {
    let table = |config: &Config| match serde_json::to_value(config) {
        Ok(Value::Object(keys)) => keys,
        _ => Map::new(),
    };
    let mut keys = table(config);
    remove_defaults(&mut keys, &table(&Config::default()));
    keys.retain(|key, _| !OWN_KEYS.contains(&key.as_str()));
    keys
}

pub(crate) fn remove_defaults(keys: &mut Map<String, Value>, defaults: &Map<String, Value>) {
    keys.retain(|key, value| !value.is_null() && defaults.get(key) != Some(value));
    let none = Map::new();
    for (key, value) in keys {
        if let Value::Object(below) = value {
            remove_defaults(below, defaults.get(key).and_then(Value::as_object).unwrap_or(&none));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_travel_with_their_files() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, text).unwrap();
            path
        };
        let config: Config = serde_json::from_value(json!({
            "api_listen": "192.0.2.1:7400", "zone": "apps.example.com", "timing": { "settle_ms": 7 },
            "acme": { "terms_agreed": true, "directory": "https://ca.example/dir", "root": file("a/ca.pem", "one") },
            "registry_ca": file("b/ca.pem", "two"),
        }))
        .unwrap();
        let (keys, files) = SharedSettings::of(&config).unwrap().placed_in(Path::new("/etc/atoll"));
        assert_eq!(keys["timing"], json!({ "settle_ms": 7 }));
        assert!(!keys.contains_key("api_listen") && !keys.contains_key("git"));
        let copy: Config = serde_json::from_value(Value::Object(keys)).unwrap();
        let text_at = |path: &Option<std::path::PathBuf>| {
            files[path.as_ref().unwrap().strip_prefix("/etc/atoll").unwrap().to_str().unwrap()].clone()
        };
        assert_eq!([text_at(&copy.acme.as_ref().unwrap().root), text_at(&copy.registry_ca)], ["one", "two"]);
        assert_eq!(copy.shared_digest(), config.shared_digest());
        assert_ne!(Config { git: true, ..copy }.shared_digest(), config.shared_digest());
    }
}
