//! The platform's settings: the node's `[control]`, with the sections that are in the store in place of its own.
//!
//! A leader reads them once, when it opens the store. A change takes effect by a hot restart of its node.

pub(crate) mod checks;
pub(crate) mod sections;

use crate::config::Config;
use crate::config::shared::{remove_defaults, shared_keys};
use crate::state::store::Store;
use crate::state::store::objects::StoredSettings;
use crate::state::store::seal::Sealer;
use atoll_api_types::settings::{FILE_BYTES_MAX, SettingView, SettingsPatch, SettingsView, for_each_path};
use atoll_bundle::{Digest, remove_tree};
use atoll_doctor::{Check, Finding};
use atoll_process::{files, text};
use sections::{LOCAL_KEYS, NAMES, Sections};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// The files of stored settings, in the data folder.
pub(crate) const FOLDER: &str = "settings";
const SEAL_PURPOSE: &str = "platform settings";
/// Well within etcd's limit for a request.
const BYTES_MAX: usize = 512 * 1024;
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Settings {
    /// The configuration as the node's file has it.
    pub file: Arc<Config>,
    pub data_dir: PathBuf,
    /// Whether the node has a supervisor that starts its next process.
    pub restarts: bool,
    store: Store,
    sealer: Sealer,
    applied_version: u64,
    /// Why stored sections were not applied.
    errors: Vec<String>,
}

/// Changed settings that are not stored yet. Their files exist until this is dropped.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub config: Config,
    /// The version that they follow.
    pub base_version: u64,
    /// `None` if they equal that version.
    pub sealed_sections: Option<String>,
    folder: PathBuf,
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _next_start_removes_it = remove_tree(&self.folder);
    }
}

impl Settings {
    /// Reads the store, and writes the files that its settings name. Also returns the configuration in effect.
    pub(crate) fn load(
        file: Config,
        data_dir: &Path,
        store: Store,
        sealer: Sealer,
    ) -> io::Result<(Self, Config)> {
        let (mut config, folder) = (file.clone(), data_dir.join(FOLDER));
        let mut settings = Self {
            file: Arc::new(file),
            data_dir: data_dir.to_owned(),
            restarts: false,
            store,
            sealer,
            applied_version: 0,
            errors: Vec::new(),
        };
        let (version, mut sections) = settings.stored()?;
        let used = write_files(&mut sections, &folder)?;
        for entry in fs::read_dir(&folder)
            .into_iter()
            .flatten()
            .flatten()
            .filter(|entry| !used.contains(&entry.path()))
        {
            fs::remove_file(entry.path()).or_else(|_| remove_tree(&entry.path()))?;
        }
        for (name, section) in sections {
            // A later version may have stored it. Only a control that runs can repair that.
            if let Err(error) = replace_section(&mut config, &name, section) {
                tracing::error!(error, "a stored section is not valid; that of the node's file applies");
                settings.errors.push(error);
            }
        }
        settings.applied_version = version;
        Ok((settings, config))
    }

    fn stored(&self) -> io::Result<(u64, Sections)> {
        let stored: StoredSettings = self.store.get(StoredSettings::TAIL).unwrap_or_default();
        Ok((stored.version, unseal(&stored, &self.sealer)?))
    }

    /// The sections of the node's file that can be stored. A file that can't be read is empty. Blocks.
    fn of_file(&self) -> Sections {
        let mut sections = shared_keys(&self.file);
        sections.retain(|name, _| NAMES.contains(&name.as_str()));
        // These sections are written with all their keys.
        let Config { alerts, sessions, usage, .. } = Config::default();
        let defaults = [("alerts", json!(alerts)), ("sessions", json!(sessions)), ("usage", json!(usage))];
        remove_defaults(
            &mut sections,
            &defaults.into_iter().map(|(name, keys)| (name.to_owned(), keys)).collect(),
        );
        for (name, key, _) in LOCAL_KEYS {
            sections.get_mut(name).and_then(Value::as_object_mut).and_then(|keys| keys.remove(key));
        }
        for_each_path(&mut sections, &mut |path| {
            *path = text::read_file(Path::new(path), FILE_BYTES_MAX).unwrap_or_default()
        });
        sections
    }

    /// Applies a patch to a copy. The error is for the operator. Blocks.
    pub(crate) fn candidate(&self, patch: &SettingsPatch) -> Result<Candidate, String> {
        let (base_version, stored) = self.stored().map_err(|error| error.to_string())?;
        let sections = sections::patched(stored.clone(), &self.of_file(), patch)?;
        let json = json!(sections).to_string();
        if json.len() > BYTES_MAX {
            return Err(format!("the settings and their files have more than {} KiB", BYTES_MAX >> 10));
        }
        let sealed =
            (sections != stored).then(|| self.sealer.seal(SEAL_PURPOSE, json.as_bytes())).transpose();
        self.unpack(sections, base_version, sealed.map_err(|error| error.to_string())?)
    }

    /// The section `backups` with its credentials, to reach that storage after a change. Blocks.
    pub(crate) fn seal_storage(&self) -> Option<String> {
        let section = self.stored().ok()?.1.remove("backups").or_else(|| self.of_file().remove("backups"))?;
        self.sealer.seal(SEAL_PURPOSE, json!({ "backups": section }).to_string().as_bytes()).ok()
    }

    /// The configuration with a result of [`Self::seal_storage`]. Blocks.
    pub(crate) fn with_storage(&self, sealed_sections: &str) -> Result<Candidate, String> {
        let stored =
            StoredSettings { sealed_sections: Some(sealed_sections.to_owned()), ..StoredSettings::default() };
        self.unpack(unseal(&stored, &self.sealer).map_err(|error| error.to_string())?, 0, None)
    }

    fn unpack(
        &self,
        mut sections: Sections,
        base_version: u64,
        sealed_sections: Option<String>,
    ) -> Result<Candidate, String> {
        let mut candidate = Candidate {
            config: Config::clone(&self.file),
            base_version,
            sealed_sections,
            folder: self.data_dir.join(FOLDER).join(format!("new-{:08x}", rand::random::<u32>())),
        };
        write_files(&mut sections, &candidate.folder).map_err(|error| error.to_string())?;
        sections
            .into_iter()
            .try_for_each(|(name, section)| replace_section(&mut candidate.config, &name, section))?;
        Ok(candidate)
    }

    /// The settings for the API: the stored sections, and the others from this node's file. Blocks.
    pub(crate) fn view(&self) -> io::Result<SettingsView> {
        let ((version, stored), mut of_file) = (self.stored()?, self.of_file());
        of_file.retain(|name, _| !stored.contains_key(name));
        let rows = |(sections, source): (Sections, &'static str)| {
            sections::redacted(sections).into_iter().map(move |(key, value)| SettingView {
                key,
                value,
                source: source.to_owned(),
            })
        };
        let mut settings: Vec<_> =
            [(stored, "store"), (of_file, "file")].into_iter().flat_map(rows).collect();
        settings.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(SettingsView {
            version,
            applied_version: self.applied_version,
            restarts: self.restarts,
            errors: self.errors.clone(),
            settings,
        })
    }

    /// Reports the settings that have no effect on `node`, which is this one. Blocks.
    pub(crate) fn findings(&self, node: &str) -> Vec<Finding> {
        let (check, (version, stored)) = (Check::ControlSettings, self.stored().unwrap_or_default());
        let advice = "upgrade this node, or correct the section with `atoll platform set`";
        let invalid =
            |error| check.error(node, &format!("a stored section is not in effect: {error}"), advice);
        let mut findings: Vec<_> = self.errors.iter().map(invalid).collect();
        if version != self.applied_version {
            findings.push(check.warning(
                node,
                "it has not applied the latest `atoll platform set`",
                "restart it",
            ));
        }
        let conflicts = sections::conflicts(&stored, &self.of_file());
        if !conflicts.is_empty() {
            let summary = format!(
                "the stored settings override `control.{}` in its file",
                conflicts.join("`, `control.")
            );
            let advice = "remove these sections from the control nodes' files, or return to the files with `atoll platform reset SECTION`";
            findings.push(check.warning(node, &summary, advice));
        }
        findings
    }

    /// Resolves once the node should restart to apply a change.
    pub(crate) async fn restart_needed(&self) {
        let version = || self.store.get::<StoredSettings>(StoredSettings::TAIL).unwrap_or_default().version;
        while !self.restarts || version() == self.applied_version {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        // The change was checked on this machine, and backups in a folder are only here.
        self.store.reserve_leadership().await;
        // The response to the change is sent meanwhile.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn unseal(stored: &StoredSettings, sealer: &Sealer) -> io::Result<Sections> {
    let Some(sealed) = &stored.sealed_sections else { return Ok(Sections::new()) };
    Ok(serde_json::from_slice(&sealer.unseal(SEAL_PURPOSE, sealed).map_err(io::Error::other)?)?)
}

/// Replaces sections in the settings of a store that no control has opened yet.
pub(crate) fn with_sections(
    stored: &StoredSettings,
    sealer: &Sealer,
    new: Sections,
) -> io::Result<StoredSettings> {
    let mut sections = unseal(stored, sealer)?;
    sections.extend(new);
    let sealed =
        sealer.seal(SEAL_PURPOSE, json!(sections).to_string().as_bytes()).map_err(io::Error::other)?;
    Ok(StoredSettings { version: stored.version + 1, sealed_sections: Some(sealed), ..stored.clone() })
}

/// Writes the contents of files into `folder`, and puts their paths in their place. Returns these paths.
fn write_files(sections: &mut Sections, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut results = Vec::new();
    for_each_path(sections, &mut |value| {
        let path = folder.join(format!("{:.16}", Digest::of(value.as_bytes()).to_string()));
        let contents = std::mem::replace(value, path.display().to_string());
        results.push(match contents.trim().is_empty() {
            true => {
                Err(io::Error::other("a file that these settings name is empty or missing: set that key too"))
            }
            false => files::private_dir(folder)
                .and_then(|()| files::keep(&path, contents.as_bytes(), 0o600))
                .map(|()| path),
        });
    });
    results.into_iter().collect()
}

/// Changes `config` only if the result is valid.
fn replace_section(config: &mut Config, name: &str, section: Value) -> Result<(), String> {
    let invalid = |error: serde_json::Error| format!("`{name}`: {error}");
    let mut keys: Sections =
        serde_json::to_value(&*config).and_then(serde_json::from_value).map_err(invalid)?;
    if section.is_null() {
        keys.remove(name)
    } else {
        keys.insert(name.to_owned(), section.clone())
    };
    let mut changed: Config = serde_json::from_value(Value::Object(keys)).map_err(invalid)?;
    // Serde also reads a table from a list of its values, where no key would mark a path or a command.
    if !has_same_tables(&section, &serde_json::to_value(&changed).map_err(invalid)?[name]) {
        return Err(format!("`{name}`: expected a table, and found a list"));
    }
    changed.alerts.mail_command.clone_from(&config.alerts.mail_command);
    if let Some(backups) = &mut changed.backups {
        backups.key_file = config.backups.as_ref().and_then(|before| before.key_file.clone());
    }
    changed.check()?;
    *config = changed;
    Ok(())
}

fn has_same_tables(given: &Value, parsed: &Value) -> bool {
    match given {
        Value::Array(items) => {
            !parsed.is_object()
                && items.iter().enumerate().all(|(index, item)| has_same_tables(item, &parsed[index]))
        }
        Value::Object(keys) => keys.iter().all(|(key, value)| has_same_tables(value, &parsed[key])),
        _ => true,
    }
}
