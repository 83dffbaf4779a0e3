//! The whole store at one revision, as text: for backups.

use super::disk::{Disk, FileBacking};
use super::engine::Engine;
use super::image::Writes;
use super::objects::{
    AdminTokenHistory, Backups, ControlBackups, Node, NodeKeys, RestoreMarker, SealedCa, SigningMarker,
    VolumeSet,
};
use super::{SCHEMA_VERSION, Store, StoreError, StoredObject, Value};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::Arc;

/// Kinds that change by themselves, or say what was done: nobody decides by them.
const SILENT: [&str; 20] = [
    ControlBackups::KIND,
    "event",
    "outages",
    "retired-instance",
    "alert",
    "usage",
    "usage-cursor",
    "session",
    "desired",
    "idempotency",
    "audit",
    "audit-head",
    "placement",
    "job",
    "job-output",
    "ticket-key",
    "node-keys",
    "signing",
    "mesh-ca",
    RestoreMarker::KIND,
];
/// Kinds that describe machines and disks, and what was used of them, which a backup does not turn back.
const PHYSICAL: [&str; 6] =
    [Node::KIND, NodeKeys::KIND, VolumeSet::KIND, Backups::KIND, "usage", "usage-cursor"];

/// Whether a change of this object should be backed up soon.
pub(crate) fn is_worth_backup(key: &str) -> bool {
    key == SealedCa::KEY || key.split_once('/').is_none_or(|(kind, _)| !SILENT.contains(&kind))
}

/// All objects at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) epoch: u64,
    pub(crate) revision: u64,
    pub(super) objects: BTreeMap<String, Value>,
}

/// The first line.
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    schema: u64,
    epoch: u64,
    revision: u64,
    objects: usize,
}

/// An object; without a value, it was removed.
#[derive(Debug, Serialize, Deserialize)]
struct Line {
    key: String,
    value: Option<String>,
}

/// What a store has, compared with another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The kind of objects, such as `app`.
    pub kind: String,
    /// Those that only this one has.
    pub comes: Vec<String>,
    /// Those that only the other one has.
    pub goes: Vec<String>,
    /// Those that differ.
    pub changes: Vec<String>,
}

impl Store {
    pub(crate) fn snapshot(&self) -> Snapshot {
        // Before the image is locked: a second read lock would wait for a commit that waits for the first.
        let epoch = self.epoch();
        let image = self.image();
        let objects = image.range("", None).map(|(key, value)| (key.clone(), Arc::clone(value))).collect();
        Snapshot { epoch, revision: image.revision(), objects }
    }
}

impl Snapshot {
    pub(super) fn objects(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.objects.iter()
    }

    pub(crate) fn list<T: StoredObject>(&self, prefix: &str) -> Vec<T> {
        let start = format!("{}/{prefix}", T::KIND);
        let objects = self.objects.range(start.clone()..).take_while(|(key, _)| key.starts_with(&start));
        objects.filter_map(|(_, json)| super::decode(json)).collect()
    }

    pub(crate) fn put<T: StoredObject>(&mut self, object: &T) {
        self.objects.insert(object.key(), serde_json::json!(object).to_string().as_bytes().into());
    }

    /// Reads the store in a folder that no control uses.
    pub(crate) fn of_folder(folder: &Path) -> Result<Option<Self>, StoreError> {
        let path = folder.join("control.redb");
        if !path.exists() {
            return Ok(None);
        }
        let (_disk, image, counters) = Disk::open(Arc::new(FileBacking::new(path)), 0)?;
        let objects = image.range("", None).map(|(key, value)| (key.clone(), Arc::clone(value))).collect();
        Ok(Some(Self { epoch: counters.epoch, revision: counters.revision, objects }))
    }

    pub(crate) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let head = Head {
            schema: SCHEMA_VERSION,
            epoch: self.epoch,
            revision: self.revision,
            objects: self.objects.len(),
        };
        serde_json::to_writer(&mut *out, &head)?;
        out.write_all(b"\n")?;
        write_lines(self.objects.iter().map(|(key, value)| (key, Some(value))), out)
    }

    pub(crate) fn read(text: impl BufRead) -> Result<Self, StoreError> {
        let damaged = |why: String| StoreError::Damaged(format!("its copy in the backup: {why}"));
        let mut text = text;
        let mut first = String::new();
        text.read_line(&mut first).map_err(|error| damaged(error.to_string()))?;
        let head: Head = serde_json::from_str(&first).map_err(|error| damaged(error.to_string()))?;
        if head.schema > SCHEMA_VERSION {
            return Err(StoreError::Newer { path: "in the backup".into(), found: head.schema });
        }
        let objects = read_writes(text)?.into_iter();
        let objects: BTreeMap<String, Value> =
            objects.filter_map(|(key, value)| Some((key, value?))).collect();
        if objects.len() != head.objects {
            return Err(damaged(format!("it has {} objects instead of {}", objects.len(), head.objects)));
        }
        Ok(Self { epoch: head.epoch, revision: head.revision, objects })
    }

    /// Makes a store with this content. Its epoch is new, so that nodes take its records for later ones than those that
    /// they have.
    pub(crate) fn create(&self, folder: &Path, now_ms: u64) -> Result<(), StoreError> {
        let backing = Arc::new(FileBacking::new(folder.join("control.redb")));
        let now_ms = now_ms.max((self.epoch + 1) * 1_000);
        let (mut disk, ..) = Disk::open(backing, now_ms)?;
        let all: Writes =
            self.objects.iter().map(|(key, value)| (key.clone(), Some(Arc::clone(value)))).collect();
        disk.commit(&all, self.revision)
    }

    /// Prepares it to replace a store, if there is one. Keeps what can't go back: nodes trust only the latest keys of the
    /// CA, and take only records of a later epoch than any before. Nodes, volumes and their backups stay as they are.
    pub(crate) fn succeed(&mut self, present: Option<&Self>) {
        self.epoch = self.last_epoch().max(present.map_or(0, Self::last_epoch));
        let own = self.objects.get(SealedCa::KEY).and_then(|json| SealedCa::generation_of(json));
        let theirs = present.and_then(|present| present.objects.get(SealedCa::KEY));
        if let Some(later) = theirs.filter(|json| SealedCa::generation_of(json) > own) {
            self.objects.insert(SealedCa::KEY.to_owned(), Arc::clone(later));
        }
        // A store that was begun anew knows less than the backup.
        let is_later = present.is_some_and(|present| present.revision >= self.revision);
        for (key, value) in present.iter().flat_map(|present| &present.objects) {
            let is_physical = key.split_once('/').is_some_and(|(kind, _)| PHYSICAL.contains(&kind));
            // With the history, control revokes the backup's admin token again when it starts.
            let is_kept = is_physical || *key == AdminTokenHistory::default().key();
            if is_kept && (is_later || !self.objects.contains_key(key)) {
                self.objects.insert(key.clone(), Arc::clone(value));
            }
        }
        self.objects.insert(RestoreMarker {}.key(), b"{}"[..].into());
    }

    fn last_epoch(&self) -> u64 {
        let raised = self.objects.get(&format!("{}/{}", SigningMarker::KIND, SigningMarker::TAIL));
        self.epoch.max(
            raised.and_then(|json| super::decode::<SigningMarker>(json)).map_or(0, |signing| signing.epoch),
        )
    }

    /// Compares it with the store that it is to replace.
    pub(crate) fn compared_with(&self, other: &Self) -> Vec<Difference> {
        let mut kinds = BTreeMap::<&str, Difference>::new();
        let keys =
            self.objects.keys().chain(other.objects.keys().filter(|key| !self.objects.contains_key(*key)));
        for key in keys {
            let Some((kind, name)) = key.split_once('/').filter(|(kind, _)| !SILENT.contains(kind)) else {
                continue;
            };
            let (here, there) = (self.objects.get(key), other.objects.get(key));
            if here == there {
                continue;
            }
            let empty = || Difference { kind: kind.to_owned(), comes: vec![], goes: vec![], changes: vec![] };
            let difference = kinds.entry(kind).or_insert_with(empty);
            let list = match (here, there) {
                (Some(_), None) => &mut difference.comes,
                (None, _) => &mut difference.goes,
                _ => &mut difference.changes,
            };
            list.push(name.to_owned());
        }
        kinds.into_values().collect()
    }
}

/// Writes a line for each object.
pub(super) fn write_lines<'a>(
    writes: impl Iterator<Item = (&'a String, Option<&'a Value>)>,
    out: &mut impl Write,
) -> io::Result<()> {
    for (key, value) in writes {
        let line = Line { key: key.clone(), value: value.map(|value| BASE64.encode(value)) };
        serde_json::to_writer(&mut *out, &line)?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

pub(super) fn read_writes(text: impl BufRead) -> Result<Writes, StoreError> {
    let damaged =
        |error: &dyn std::fmt::Display| StoreError::Damaged(format!("an object in a copy of it: {error}"));
    let read = |line: io::Result<String>| {
        let line = line.map_err(|error| damaged(&error))?;
        let Line { key, value } = serde_json::from_str(&line).map_err(|error| damaged(&error))?;
        let value = value.map(|value| BASE64.decode(value.as_bytes())).transpose();
        Ok((key, value.map_err(|error| damaged(&error))?.map(Into::into)))
    };
    text.lines().map(read).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn snapshot(revision: u64, objects: &[(&str, &str)]) -> Snapshot {
        let objects = objects.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().into()));
        Snapshot { epoch: 7, revision, objects: objects.collect() }
    }

    #[test]
    fn a_store_comes_back_as_it_was() {
        let before = snapshot(12, &[("app/default/shop", "{}"), ("desired/1/x", "\0\u{1}binary")]);
        let mut text = Vec::new();
        before.write(&mut text).unwrap();
        assert_eq!(Snapshot::read(&text[..]).unwrap(), before);
        let cut =
            &text[..text.len() - text.iter().rev().skip(1).position(|byte| *byte == b'\n').unwrap() - 1];
        assert!(matches!(Snapshot::read(cut), Err(StoreError::Damaged(_))));
        let newer = String::from_utf8(text).unwrap().replacen("\"schema\":1", "\"schema\":2", 1);
        assert!(matches!(Snapshot::read(newer.as_bytes()), Err(StoreError::Newer { found: 2, .. })));

        let folder = tempfile::tempdir().unwrap();
        assert!(Snapshot::of_folder(folder.path()).unwrap().is_none());
        before.create(folder.path(), 0).unwrap();
        let after = Snapshot::of_folder(folder.path()).unwrap().unwrap();
        assert_eq!((after.epoch, after.revision, after.objects), (8, 12, before.objects));
    }

    #[test]
    fn nodes_and_volumes_are_not_turned_back() {
        let backup = snapshot(5, &[("app/o/a", "old"), ("node/o/n", "old"), ("volume-set/o/a/db/1", "old")]);
        let now = [("app/o/a", "new"), ("app/o/b", "new"), ("node/o/n", "new"), ("backups/o/b/db/2", "new")];
        for (revision, node) in [(9, "new"), (1, "old")] {
            let mut restored = backup.clone();
            restored.succeed(Some(&snapshot(revision, &now)));
            let expected = [
                ("app/o/a", "old"),
                ("backups/o/b/db/2", "new"),
                ("node/o/n", node),
                ("restored/store", "{}"),
                ("volume-set/o/a/db/1", "old"),
            ];
            assert_eq!(restored, snapshot(5, &expected));
        }
    }

    #[test]
    fn differences_are_named() {
        let backup =
            snapshot(1, &[("app/o/a", "1"), ("app/o/b", "1"), ("audit/o/1", "x"), ("node/o/n", "1")]);
        let now = snapshot(9, &[("app/o/b", "2"), ("app/o/c", "1"), ("audit/o/2", "y"), ("node/o/n", "1")]);
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let expected = Difference {
            kind: "app".to_owned(),
            comes: own(&["o/a"]),
            goes: own(&["o/c"]),
            changes: own(&["o/b"]),
        };
        assert_eq!(backup.compared_with(&now), [expected]);
    }
}
