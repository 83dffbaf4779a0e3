//! The secrets of a Compose file, and the markers that stand for them in its texts.
//!
//! A marker is one character of a private plane of Unicode. It stays with its secret through interpolation, quoting and
//! splitting, so that no step has to know about secrets, and none can copy one into the manifest.

use crate::names::SecretNames;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

const FIRST_MARKER: u32 = 0x10_0000;
/// Maximum number of secrets: the size of the plane.
const COUNT_MAX: usize = 0xfffe;
const GAPS_MAX: usize = 4_096;

/// Has no `Debug`, which would show the values.
#[derive(Default)]
pub(super) struct SecretTable {
    all: Vec<Secret>,
    names: SecretNames,
    by_origin: HashMap<(String, Option<String>), char>,
    by_value: HashMap<String, char>,
    /// The variables that were filled in as plain text, by their values.
    variables: HashMap<String, String>,
    /// The variables whose value fills a secret.
    pub(super) secret_variables: BTreeSet<String>,
    gaps: Vec<Gap>,
}

/// The place of a variable that is not set, in a text without markers.
struct Gap {
    variable: String,
    text: String,
    range: Range<usize>,
}

pub(super) struct Secret {
    pub(super) name: String,
    /// The name that it would have if it was the only one; `None` if that is the user's own, and no other has it.
    pub(super) base_name: Option<String>,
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
            let base = if valid.is_empty() { "secret" } else { valid };
            let name = self.names.make(base);
            if let Some(first) = self.all.iter_mut().find(|first| name != base && first.name == base) {
                first.base_name = Some(base.to_owned());
            }
            let base_name = (name != base).then(|| base.to_owned());
            self.all.push(Secret { name, base_name, value: origin.1.clone() });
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
        if let Some(known) = self.marker_of(value) {
            return known;
        }
        // Only under its variable's name does a secret outlast a deploy from a machine that lacks the variable.
        if let Some(variable) = self.variables.get(value).cloned() {
            self.secret_variables.insert(variable.clone());
            return self.named(&variable, Some(value.to_owned()));
        }
        let (count, marker) =
            (self.all.len(), self.named(&name.to_lowercase().replace('_', "-"), Some(value.to_owned())));
        if let Some(secret) = self.all.get_mut(count) {
            secret.base_name.get_or_insert_with(|| secret.name.clone());
        }
        marker
    }

    /// Notes a variable whose name does not show that its value is secret. Its use may.
    pub(super) fn note_variable(&mut self, name: &str, value: &str) {
        self.variables.entry(value.to_owned()).or_insert_with(|| name.to_owned());
    }

    /// Notes that `range` of a text stands for a variable that is not set.
    pub(super) fn note_gap(&mut self, variable: String, text: &str, range: Range<usize>) {
        let length = |end| Some(self.reveal(text.get(..end)?)?.len());
        if let (Some(text), Some(start), Some(end)) =
            (self.reveal(text), length(range.start), length(range.end))
            && self.gaps.len() < GAPS_MAX
        {
            self.gaps.push(Gap { variable, text, range: start..end });
        }
    }

    /// A variable that is not set, and that would be a part of this value.
    pub(super) fn unset_variable_in(&self, value: &str) -> Option<&str> {
        let touches = |gap: &&Gap| {
            gap.text
                .match_indices(value)
                .any(|(at, _)| at <= gap.range.end && gap.range.start <= at + value.len())
        };
        self.gaps.iter().find(touches).map(|gap| gap.variable.as_str())
    }

    /// Each secret with its marker.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (char, &mut Secret)> {
        (FIRST_MARKER..).map_while(char::from_u32).zip(&mut self.all)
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
