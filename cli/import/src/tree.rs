//! A file of another platform as a tree in which every key and value knows its line.
//!
//! Readers take out what they understand. What is left after that gets a note, so that nothing is dropped silently.

mod toml_file;
mod yaml;

pub(crate) use toml_file::read as read_toml;
pub(crate) use yaml::read as read_yaml;

use crate::notes::Notes;

/// Maximum nesting of a file.
const DEPTH_MAX: usize = 64;
/// The note for a key that no reader expects.
pub(crate) const UNKNOWN: &str = "this key, or this kind of value for it, is unknown and has no effect";

/// The key under which a value with the YAML tag `!reset` stands, and that for `!override`.
pub(crate) const RESET: &str = "!reset";
pub(crate) const OVERRIDE: &str = "!override";

/// A value with the line where it begins, from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) value: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    /// A string, number, truth value or date, as the file writes it.
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: String,
    /// Line of the key.
    pub(crate) line: usize,
    pub(crate) node: Node,
}

/// A text and its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocatedText {
    pub(crate) text: String,
    pub(crate) line: usize,
}

impl LocatedText {
    /// Whether the text is one of YAML's or TOML's words for yes.
    pub(crate) fn is_true(&self) -> bool {
        ["true", "yes", "on"].iter().any(|word| self.text.eq_ignore_ascii_case(word))
    }
}

impl Node {
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Whether it says nothing, as `false`, `""` and `[]` do.
    pub(crate) fn is_off(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::Text(text) => text.is_empty() || text.eq_ignore_ascii_case("false"),
            Value::List(items) => items.is_empty(),
            Value::Map(entries) => entries.is_empty(),
        }
    }

    /// Adds a number to all of its lines.
    pub(crate) fn shift(&mut self, lines: usize) {
        self.line += lines;
        match &mut self.value {
            Value::List(items) => items.iter_mut().for_each(|item| item.shift(lines)),
            Value::Map(entries) => entries.iter_mut().for_each(|entry| {
                entry.line += lines;
                entry.node.shift(lines);
            }),
            Value::Null | Value::Text(_) => {}
        }
    }

    /// The entries of a map.
    pub(crate) fn entries(&self) -> &[Entry] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [Entry] {
        if let Value::Map(entries) = &mut self.value { entries } else { &mut [] }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|entry| entry.key == key).map(|entry| &entry.node)
    }

    /// Takes an entry out of a map.
    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        let Value::Map(entries) = &mut self.value else { return None };
        let entry = entries.remove(entries.iter().position(|entry| entry.key == key)?);
        Some(Self { line: entry.line, ..entry.node })
    }

    pub(crate) fn is_null(&self) -> bool {
        self.value == Value::Null
    }

    /// The items of a list. A single value counts as a list of one, as these formats often allow.
    pub(crate) fn into_items(self) -> Vec<Self> {
        match self.value {
            Value::List(items) => items,
            Value::Null => Vec::new(),
            Value::Text(_) | Value::Map(_) => vec![self],
        }
    }

    /// All texts of a list, or the only one.
    pub(crate) fn into_texts(self) -> Vec<LocatedText> {
        let said = |item: Self| match item.value {
            Value::Text(text) => Some(LocatedText { text, line: item.line }),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        };
        self.into_items().into_iter().filter_map(said).collect()
    }
}

/// The entries of a map that nobody has taken out yet.
#[derive(Debug)]
pub(crate) struct Fields {
    /// Where the map is, such as `services.web`; empty at the top.
    pub(crate) path: String,
    pub(crate) line: usize,
    entries: Vec<Entry>,
}

impl Fields {
    /// Takes a map apart. Notes a value that is none.
    pub(crate) fn of(node: Node, path: impl Into<String>, notes: &mut Notes) -> Self {
        let (path, line) = (path.into(), node.line);
        let entries = match node.value {
            Value::Map(entries) => entries,
            Value::Null => Vec::new(),
            Value::Text(_) | Value::List(_) => {
                notes.lost(line, &path, "it should be a table of keys and values, and was not read");
                Vec::new()
            }
        };
        Self { path, line, entries }
    }

    pub(crate) fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.entries.iter().any(|entry| entry.key == key)
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        let at = self.entries.iter().position(|entry| entry.key == key)?;
        let entry = self.entries.remove(at);
        // A map's own line is that of its first key; people look for the key that names it.
        Some(Node { line: entry.line, value: entry.node.value })
    }

    /// Takes out the first of several spellings that is there.
    pub(crate) fn take_any(&mut self, keys: &[&str]) -> Option<Node> {
        keys.iter().find_map(|key| self.take(key))
    }

    /// Takes out a text. Leaves other kinds of values in place, so that they get a note.
    pub(crate) fn text(&mut self, key: &str) -> Option<LocatedText> {
        let node = &self.entries.iter().find(|entry| entry.key == key)?.node;
        node.text()?;
        let Node { line, value: Value::Text(text) } = self.take(key)? else { return None };
        Some(LocatedText { text, line })
    }

    /// Takes out a text and converts it. Notes one that is not what the key should have; an empty one says nothing.
    pub(crate) fn parsed<T>(
        &mut self,
        key: &str,
        notes: &mut Notes,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let node = self.take(key).filter(|node| !node.is_null() && node.text() != Some(""))?;
        let value = node.text().and_then(parse);
        if value.is_none() {
            notes.lost(node.line, &self.path_of(key), "its value was not understood, so the default applies");
        }
        value
    }

    /// Takes out a truth value.
    pub(crate) fn flag(&mut self, key: &str) -> Option<bool> {
        self.text(key).map(|said| said.is_true())
    }

    /// Takes out keys without which the app would not work as before, each with the reason.
    pub(crate) fn refuse(&mut self, essential: &[(&str, &str)], notes: &mut Notes) {
        for (key, why) in essential {
            if let Some(node) = self.take(key).filter(|node| !node.is_off()) {
                notes.todo(node.line, &self.path_of(key), *why);
            }
        }
    }

    /// Takes out a table; an empty one if it is missing.
    pub(crate) fn table(&mut self, key: &str, notes: &mut Notes) -> Self {
        let path = self.path_of(key);
        let node = self.take(key).unwrap_or(Node { line: self.line, value: Value::Null });
        Self::of(node, path, notes)
    }

    /// Takes out a table or a list of tables.
    pub(crate) fn tables(&mut self, key: &str, notes: &mut Notes) -> Vec<Self> {
        let path = self.path_of(key);
        let items = self.take(key).map(Node::into_items).unwrap_or_default();
        items.into_iter().map(|item| Self::of(item, path.clone(), notes)).collect()
    }

    pub(crate) fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    /// Like [`Self::finish`], without the keys of a format's own extensions.
    pub(crate) fn finish_except(mut self, prefix: &str, known: &[(&str, &str)], notes: &mut Notes) {
        self.entries.retain(|entry| !entry.key.starts_with(prefix));
        self.finish(known, notes);
    }

    /// Notes each key that nobody took. `known` says why for some.
    pub(crate) fn finish(self, known: &[(&str, &str)], notes: &mut Notes) {
        for entry in &self.entries {
            let path = self.path_of(&entry.key);
            let why = known.iter().find(|(key, _)| *key == entry.key).map(|(_, why)| *why);
            match why {
                // What Atoll does anyway.
                Some("") => {}
                _ if entry.node.is_null() => {}
                Some(why) => notes.lost(entry.line, &path, why),
                None => notes.lost(entry.line, &path, UNKNOWN),
            }
        }
    }
}
