//! Works out from the names of an archive's files which times can be restored.

use crate::{FileName, RepositoryFileKind};

/// In place of a time: as far as the archive reaches.
pub const LATEST: u64 = u64::MAX;
/// How much later than its writes a file may be archived.
const LAG_MAX_MS: u64 = 10 * 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EntryKind {
    /// Files that were finished after `from_ms`, and up to `to_ms`. It follows a batch that ends at its start, or later.
    Batch = 1,
    /// Says that the backup of `to_ms` needs the batches after `from_ms`.
    Link = 2,
}

/// A file in a repository's folder `log`. Its name has 16 hexadecimal digits for each field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveEntry {
    to_ms: u64,
    from_ms: u64,
    kind: EntryKind,
    /// Keeps a repeated upload from replacing one with other files.
    salt: u64,
    /// Its size in a listing.
    bytes: u64,
}

impl ArchiveEntry {
    pub(super) fn new(kind: EntryKind, from_ms: u64, to_ms: u64) -> Self {
        let mut salt = [0; 8];
        let _times_differ_too = aws_lc_rs::rand::fill(&mut salt).is_err();
        Self { to_ms, from_ms, kind, salt: u64::from_be_bytes(salt), bytes: 0 }
    }

    fn parse(name: &str, bytes: u64) -> Option<Self> {
        FileName::new(RepositoryFileKind::Log, name)?;
        let field = |index: usize| u64::from_str_radix(&name[index * 16..][..16], 16).ok();
        let kind =
            [EntryKind::Batch, EntryKind::Link].into_iter().find(|kind| field(2) == Some(*kind as u64))?;
        Some(Self { to_ms: field(0)?, from_ms: field(1)?, kind, salt: field(3)?, bytes })
    }

    pub(super) fn file(&self) -> FileName {
        let Self { to_ms, from_ms, kind, salt, .. } = *self;
        let name = format!("{to_ms:016x}{from_ms:016x}{:016x}{salt:016x}", kind as u64);
        FileName::new(RepositoryFileKind::Log, &name).expect("it has 64 digits")
    }
}

/// All files of an archive, oldest first.
#[derive(Debug, Default)]
pub struct ArchiveIndex {
    entries: Vec<ArchiveEntry>,
    /// Their size.
    pub bytes: u64,
}

impl ArchiveIndex {
    /// Reads the names and sizes that a storage has listed.
    #[must_use]
    pub fn new(files: &[(String, u64)]) -> Self {
        let mut entries =
            Vec::from_iter(files.iter().filter_map(|(name, bytes)| ArchiveEntry::parse(name, *bytes)));
        entries.sort();
        Self { entries, bytes: files.iter().map(|(_, bytes)| bytes).sum() }
    }

    /// The last time to which the backup of `backup_ms` can be brought forward; `None` if it has no archive.
    #[must_use]
    pub fn end_ms(&self, backup_ms: u64) -> Option<u64> {
        let link = self.link(backup_ms)?;
        Some(self.chain(link).last().map_or(backup_ms, |last| last.to_ms.max(backup_ms)))
    }

    /// The time of its newest file, which may be beyond a gap.
    #[must_use]
    pub fn last_ms(&self) -> u64 {
        self.of_kind(EntryKind::Batch).last().map_or(0, |batch| batch.to_ms)
    }

    /// Whether there are files that no backup reaches, although they are later than the newest one.
    #[must_use]
    pub fn has_gap(&self) -> bool {
        let newest = self.of_kind(EntryKind::Link).last();
        self.last_ms() > newest.and_then(|link| self.end_ms(link.to_ms)).unwrap_or(0)
    }

    /// The size of the files that continue the backup of `backup_ms`.
    #[must_use]
    pub fn bytes_after(&self, backup_ms: u64) -> u64 {
        self.link(backup_ms).into_iter().flat_map(|link| self.chain(link)).map(|batch| batch.bytes).sum()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &ArchiveEntry> {
        self.entries.iter()
    }

    /// The link and the batches that lead from a backup to a time.
    pub(super) fn selection(
        &self,
        backup_ms: u64,
        until_ms: u64,
    ) -> Option<(&ArchiveEntry, Vec<&ArchiveEntry>)> {
        let (link, end_ms) = self.link(backup_ms).zip(self.end_ms(backup_ms))?;
        // Whatever was written before the next backup is archived soon after that.
        let next_ms =
            self.of_kind(EntryKind::Link).map(|next| next.to_ms).find(|next_ms| *next_ms >= until_ms);
        let limit_ms = next_ms.map_or(LATEST, |next_ms| next_ms.saturating_add(LAG_MAX_MS));
        let batches = self.chain(link).take_while(|batch| batch.from_ms <= limit_ms).collect();
        (until_ms == LATEST || (backup_ms..=end_ms).contains(&until_ms)).then_some((link, batches))
    }

    /// The files that the backups of these times don't need.
    pub(super) fn unused(&self, backups_ms: &[u64]) -> Vec<ArchiveEntry> {
        let start_ms =
            backups_ms.iter().filter_map(|backup_ms| self.link(*backup_ms)).map(|link| link.from_ms).min();
        let is_unused = |entry: &&ArchiveEntry| match entry.kind {
            EntryKind::Link => !backups_ms.contains(&entry.to_ms),
            EntryKind::Batch => start_ms.is_none_or(|start_ms| entry.to_ms <= start_ms),
        };
        self.entries.iter().filter(is_unused).copied().collect()
    }

    fn of_kind(&self, kind: EntryKind) -> impl Iterator<Item = &ArchiveEntry> {
        self.entries.iter().filter(move |entry| entry.kind == kind)
    }

    fn link(&self, backup_ms: u64) -> Option<&ArchiveEntry> {
        self.of_kind(EntryKind::Link).find(|link| link.to_ms == backup_ms)
    }

    /// The batches after a link, up to the first gap.
    fn chain(&self, link: &ArchiveEntry) -> impl Iterator<Item = &ArchiveEntry> {
        let (start_ms, mut end_ms) = (link.from_ms, link.from_ms);
        self.of_kind(EntryKind::Batch)
            .filter(move |batch| batch.to_ms > start_ms)
            .take_while(move |batch| batch.from_ms <= std::mem::replace(&mut end_ms, batch.to_ms))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::EntryKind::{Batch, Link};
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn index(entries: &[(EntryKind, u64, u64)]) -> ArchiveIndex {
        let file = |&(kind, from, to): &(_, u64, u64)| {
            (ArchiveEntry::new(kind, from * HOUR, to * HOUR).file().id().to_owned(), 1)
        };
        ArchiveIndex::new(&Vec::from_iter(entries.iter().rev().map(file).chain([("other".to_owned(), 1)])))
    }

    #[test]
    fn a_backup_reaches_as_far_as_its_batches_have_no_gap() {
        let index = index(&[
            (Link, 1, 2),
            (Batch, 1, 3),
            (Batch, 1, 4),
            (Link, 4, 5),
            (Batch, 4, 6),
            (Batch, 6, 7),
            (Link, 10, 11),
            (Link, 20, 21),
            (Batch, 20, 22),
        ]);
        assert_eq!(
            [2, 5, 11, 21, 3].map(|at| index.end_ms(at * HOUR).map(|ms| ms / HOUR)),
            [Some(7), Some(7), Some(11), Some(22), None]
        );
        let ends = |backup: u64, until_ms| {
            index
                .selection(backup * HOUR, until_ms)
                .map(|(_, all)| Vec::from_iter(all.iter().map(|one| one.to_ms / HOUR)))
        };
        assert_eq!(ends(2, 3 * HOUR).unwrap(), [3, 4, 6]);
        assert_eq!(ends(2, LATEST).unwrap(), [3, 4, 6, 7]);
        assert_eq!([ends(5, 8 * HOUR), ends(5, 4 * HOUR)], [None, None]);
        let unused = index.unused(&[5 * HOUR, 11 * HOUR, 21 * HOUR]);
        assert_eq!(
            Vec::from_iter(unused.iter().map(|one| (one.kind, one.to_ms / HOUR))),
            [(Link, 2), (Batch, 3), (Batch, 4)]
        );
    }
}
