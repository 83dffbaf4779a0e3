//! The rules of stored settings, on JSON. A stored section replaces that of the node's file as a whole, so that no leader
//! mixes the two. A section that is `null` has its defaults.

use crate::config::SETUP_BACKUP_FOLDER;
use atoll_api_types::settings::{SettingsPatch, for_each_path};
use serde_json::{Map, Value};

/// Sections of `[control]` by name, with the contents of files in place of their paths.
pub(crate) type Sections = Map<String, Value>;

/// The sections that can be stored. Control needs the others before it opens the store, or other roles use them too.
pub(super) const NAMES: [&str; 14] = [
    "acme",
    "alerts",
    "backups",
    "ci_issuers",
    "dns_update",
    "docker_hub_mirror",
    "oidc",
    "public_name",
    "publish",
    "registries",
    "registry_ca",
    "resolvers",
    "sessions",
    "usage",
];
/// Section, key and reason of the keys that always come from the node's file.
pub(super) const LOCAL_KEYS: [(&str, &str, &str); 2] = [
    ("alerts", "mail_command", "it runs a program on the server"),
    ("backups", "key_file", "earlier backups need their key"),
];
/// Keys of a section that exclude each other. Setting one removes the other.
const ALTERNATIVES: [(&str, [&str; 2]); 2] =
    [("alerts", ["webhook", "webhook_file"]), ("backups", ["folder", "s3"])];
const HIDDEN: &str = "(hidden)";

/// Applies a patch. A section that is not stored yet starts as `of_file` has it.
pub(super) fn patched(
    mut stored: Sections,
    of_file: &Sections,
    patch: &SettingsPatch,
) -> Result<Sections, String> {
    if let Some(name) = patch.set.keys().chain(&patch.reset).find(|name| !NAMES.contains(&name.as_str())) {
        return Err(format!(
            "`{}` is not one of {}; other keys belong in each node's file",
            name.escape_debug(),
            NAMES.join(", ")
        ));
    }
    let change = |name: &str, key: &str| patch.set.get(name).and_then(|section| section.get(key));
    if let Some((name, key, reason)) = LOCAL_KEYS.iter().find(|(name, key, _)| change(name, key).is_some()) {
        return Err(format!(
            "`{name}.{key}` can be changed only in each control node's file, because {reason}"
        ));
    }
    stored.retain(|name, _| !patch.reset.contains(name));
    for (name, changes) in &patch.set {
        let section = stored.entry(name).or_insert_with(|| of_file.get(name).cloned().unwrap_or_default());
        let pair = ALTERNATIVES.iter().find(|(of, _)| of == name).map(|(_, pair)| *pair);
        if let Some(([one, other], keys)) = pair.zip(section.as_object_mut()) {
            for (set, replaced) in [(one, other), (other, one)] {
                if change(name, set).is_some_and(|value| !value.is_null()) {
                    keys.remove(replaced);
                }
            }
        }
        merge(section, changes);
    }
    Ok(stored)
}

/// RFC 7396.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else { return target.clone_from(patch) };
    let mut keys = if let Value::Object(keys) = target.take() { keys } else { Map::new() };
    for (key, change) in changes {
        if change.is_null() {
            keys.remove(key);
        } else {
            merge(keys.entry(key).or_insert(Value::Null), change);
        }
    }
    *target = Value::Object(keys);
}

/// The values that are no tables, each with its dotted key.
fn leaves(keys: &Map<String, Value>) -> Vec<(String, Value)> {
    let below = |(key, value): (&String, &Value)| match value {
        Value::Object(table) => {
            leaves(table).into_iter().map(|(rest, value)| (format!("{key}.{rest}"), value)).collect()
        }
        value => vec![(key.clone(), value.clone())],
    };
    keys.iter().flat_map(below).collect()
}

/// The settings with their dotted keys, and without secrets.
pub(crate) fn redacted(mut sections: Sections) -> Vec<(String, Value)> {
    for_each_path(&mut sections, &mut |contents| HIDDEN.clone_into(contents));
    if let Some(url @ Value::String(_)) =
        sections.get_mut("alerts").and_then(|alerts| alerts.get_mut("webhook"))
    {
        *url = HIDDEN.into();
    }
    leaves(&sections)
}

/// The keys of the node's file that have no effect, because the store says otherwise.
pub(super) fn conflicts(stored: &Sections, of_file: &Sections) -> Vec<String> {
    let (mut replaced, in_effect) = (of_file.clone(), leaves(stored));
    replaced.retain(|name, _| stored.contains_key(name));
    // No operator has chosen that folder, or an empty list.
    let is_conflict = |leaf: &(String, Value)| {
        !in_effect.contains(leaf) && leaf.1 != SETUP_BACKUP_FOLDER && leaf.1 != Value::Array(Vec::new())
    };
    leaves(&replaced).into_iter().filter(is_conflict).map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sections(value: Value) -> Sections {
        serde_json::from_value(value).unwrap()
    }

    fn set(stored: Sections, of_file: &Sections, set: Value) -> Result<Sections, String> {
        patched(stored, of_file, &SettingsPatch { set: sections(set), ..SettingsPatch::default() })
    }

    #[test]
    fn a_section_starts_as_the_file_has_it_and_then_replaces_it() {
        let file = sections(
            json!({ "alerts": { "webhook": "a", "every_ms": 200 }, "backups": { "folder": SETUP_BACKUP_FOLDER }, "public_name": "b" }),
        );
        let patch = json!({ "alerts": { "webhook_file": "c" }, "backups": { "s3": { "bucket": "d" } } });
        let stored = set(Sections::new(), &file, patch).unwrap();
        assert_eq!(
            json!(stored),
            json!({ "alerts": { "webhook_file": "c", "every_ms": 200 }, "backups": { "s3": { "bucket": "d" } } })
        );
        assert_eq!(conflicts(&stored, &file), ["alerts.webhook"]);
        let stored = set(stored, &file, json!({ "public_name": null })).unwrap();
        let reset = SettingsPatch { reset: vec!["alerts".to_owned()], ..SettingsPatch::default() };
        assert_eq!(conflicts(&patched(stored, &file, &reset).unwrap(), &file), ["public_name"]);
    }

    #[test]
    fn keys_of_the_machine_are_refused() {
        for patch in [
            json!({ "store": "" }),
            json!({ "alerts": { "mail_command": ["sh"] } }),
            json!({ "backups": { "key_file": null } }),
        ] {
            assert!(set(Sections::new(), &Sections::new(), patch).unwrap_err().contains("node's file"));
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        let all = json!({ "alerts": { "webhook": "hush" }, "oidc": { "client_secret_file": "hush", "client_id": "atoll" } });
        let text = format!("{:?}", redacted(sections(all)));
        assert!(
            !text.contains("hush") && text.contains("oidc.client_id") && text.contains("atoll"),
            "{text}"
        );
    }
}
