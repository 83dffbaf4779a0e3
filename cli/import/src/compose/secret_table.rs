//! The secrets of a Compose file, and the markers that stand for them in its texts.
//!
//! A marker is one character of a private plane of Unicode. It stays with its secret through interpolation, quoting and
//! splitting, so that no step has to know about secrets, and none can copy one into the manifest.

use crate::names::SecretNames;
use std::collections::HashMap;

const FIRST_MARKER: u32 = 0x10_0000;
/// Maximum number of secrets: the size of the plane.
const COUNT_MAX: usize = 0xfffe;

/// Has no `Debug`, which would show the values.
#[derive(Default)]
pub(super) struct SecretTable {
    all: Vec<Secret>,
    names: SecretNames,
    by_origin: HashMap<(String, Option<String>), char>,
    by_value: HashMap<String, char>,
}

pub(super) struct Secret {
    pub(super) name: String,
    /// `None` if the platform has it, or must get it from the user.
    pub(super) value: Option<String>,
}

pub(super) fn is_marker(char: char) -> bool {
    u32::from(char) >= FIRST_MARKER
}

impl SecretTable {
    /// The marker of a secret that has a name in the source: a variable, or an entry of `secrets`.
    pub(super) fn named(&mut self, name: &str, value: Option<String>) -> char {
        let origin = (name.to_owned(), value);
        if let Some(marker) = self.by_origin.get(&origin) {
            return *marker;
        }
        // Beyond the limit, markers stand for nothing, which `is_full` reports.
        let index = u32::try_from(self.all.len().min(COUNT_MAX)).unwrap_or_default();
        let marker = char::from_u32(FIRST_MARKER + index).unwrap_or(char::MAX);
        if !self.is_full() {
            let is_valid = |char: char| char.is_ascii_alphanumeric() || "_-.".contains(char);
            let valid = name.replace(|char| !is_valid(char), "-");
            let valid = valid.trim_start_matches(['_', '-', '.']);
            let name = self.names.make(if valid.is_empty() { "secret" } else { valid });
            self.all.push(Secret { name, value: origin.1.clone() });
            if let Some(value) = &origin.1 {
                self.by_value.entry(value.clone()).or_insert(marker);
            }
            self.by_origin.insert(origin, marker);
        }
        marker
    }

    /// The marker of a secret that the file spells out. Equal values are one secret, such as a database's password and
    /// that in its clients' URLs. The name is in lower case, so that it is not taken for a variable's.
    pub(super) fn literal(&mut self, name: &str, value: &str) -> char {
        let known = self.marker_of(value);
        known.unwrap_or_else(|| self.named(&name.to_lowercase().replace('_', "-"), Some(value.to_owned())))
    }

    pub(super) fn marker_of(&self, value: &str) -> Option<char> {
        self.by_value.get(value).copied()
    }

    pub(super) const fn is_full(&self) -> bool {
        self.all.len() >= COUNT_MAX
    }

    pub(super) fn get(&self, marker: char) -> Option<&Secret> {
        self.all.get(usize::try_from(u32::from(marker).checked_sub(FIRST_MARKER)?).ok()?)
    }

    /// A text with the values of its secrets; `None` if one is unknown.
    pub(super) fn reveal(&self, text: &str) -> Option<String> {
        let mut plain = String::new();
        for char in text.chars() {
            match is_marker(char) {
                true => plain.push_str(self.get(char)?.value.as_ref()?),
                false => plain.push(char),
            }
            if plain.len() > crate::SOURCE_BYTES_MAX {
                return None;
            }
        }
        Some(plain)
    }
}
