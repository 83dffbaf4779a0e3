//! Hands the platform's keys to a control node that joins.

use super::keys::{CaKeys, KeysError, SEAL_KEY_FILE, STATE_FILE, file};
use crate::config::shared::SETTINGS_FILE;
use crate::etcd::ROSTER_FILE;
use crate::{ADMIN_TOKEN_FILE, PUBLIC_CA_FILE};
use atoll_process::files::{private_dir, write_atomic};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// What all control nodes have alike, beside the mesh CA.
const SHARED: [&str; 5] =
    [SEAL_KEY_FILE, ADMIN_TOKEN_FILE, "backups.key", "public-ca/public-test-root.pem", PUBLIC_CA_FILE];

impl CaKeys {
    /// The files for a new control node, by their path in the data folder.
    pub(crate) fn hand_over(&self) -> Result<BTreeMap<String, Vec<u8>>, KeysError> {
        let state = serde_json::to_vec(&self.seal(&self.ca.state())?).expect("it is a text and a number");
        let mut files = BTreeMap::from([(STATE_FILE.to_owned(), state)]);
        for name in SHARED {
            let path = self.data_dir.join(name);
            match std::fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && name != SEAL_KEY_FILE => {}
                read => drop(files.insert(name.to_owned(), read.map_err(file(&path))?)),
            }
        }
        Ok(files)
    }
}

/// Writes what a control node has got when it joined. Files with other names are left out.
///
/// # Errors
/// A file can't be written.
pub fn take_over_keys(data_dir: &Path, files: &BTreeMap<String, Vec<u8>>) -> Result<(), KeysError> {
    // The CA comes last: a folder that has it counts as complete.
    for name in SHARED.into_iter().chain([ROSTER_FILE, SETTINGS_FILE, STATE_FILE]) {
        let Some(bytes) = files.get(name) else { continue };
        let (path, mode) = (data_dir.join(name), if name == PUBLIC_CA_FILE { 0o644 } else { 0o600 });
        private_dir(path.parent().unwrap_or(data_dir))
            .and_then(|()| write_atomic(&path, bytes, mode))
            .map_err(file(&path))?;
    }
    Ok(())
}
