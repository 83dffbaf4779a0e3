//! Chooses the files to retain where there is no room for all. It does no I/O.

use crate::disk::ephemeral_data::is_media;
use atoll_bundle::is_database_file;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Maximum size of a file or folder that no volume waits for: the next start waits for its copy.
pub(super) const UNCLAIMED_BYTES_MAX: u64 = 1 << 30;
/// So much of a run's data may go into the platform's reserve: an eviction always finds the disk that low.
pub(super) const SMALL_BYTES_MAX: u64 = 32 << 20;
/// Maximum size of a run's other files together.
const OTHER_BYTES_MAX: u64 = 64 << 20;

/// A file that a program has written.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub path: PathBuf,
    /// The index of the database or folder of uploads to which it belongs; `None` for any other file.
    pub group: Option<usize>,
    /// Its size in an archive.
    pub bytes: u64,
    /// The space that its removal frees.
    pub allocated_bytes: u64,
}

/// The space for an archive.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    /// The free space beyond the part of the platform's reserve that archives leave. It is negative within that.
    pub free_bytes: i128,
    /// What fits however little is free.
    pub assured_bytes: u64,
    /// The size of the data that new volumes wait for.
    pub claimed_bytes: u64,
    /// The size of the folders and links among the other data.
    pub folder_bytes: u64,
}

impl Candidate {
    fn is_database(&self) -> bool {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        is_database_file(name.trim_end_matches("-wal").trim_end_matches("-journal"))
    }

    /// A search lists only so many databases and folders, and the further ones are no less valuable.
    fn is_data(&self) -> bool {
        self.group.is_some() || self.is_database() || is_media(&self.path)
    }

    /// The database of which it is the log or the journal.
    pub(super) fn journal_of(&self) -> Option<PathBuf> {
        let path = self.path.to_str()?;
        path.strip_suffix("-wal").or_else(|| path.strip_suffix("-journal")).map(PathBuf::from)
    }
}

/// Returns the files that fit, and the others. Those are removed first, so their space counts as free. Databases go first,
/// and of each kind the small files.
pub(super) fn select(mut files: Vec<Candidate>, room: Room) -> (Vec<Candidate>, Vec<Candidate>) {
    let sizes = BTreeMap::from_iter(
        files.iter().filter(|file| file.is_database()).map(|file| (file.path.clone(), file.bytes)),
    );
    files.sort_by_cached_key(|file| {
        // A log comes right after its database, which is incomplete without it.
        let database = file.journal_of().and_then(|path| Some((*sizes.get(&path)?, path)));
        let is_journal = database.is_some();
        (
            !file.is_database(),
            !file.is_data(),
            database.unwrap_or_else(|| (file.bytes, file.path.clone())),
            is_journal,
        )
    });
    let mut lost = BTreeSet::new();
    let mut free_bytes =
        room.free_bytes + files.iter().map(|file| i128::from(file.allocated_bytes)).sum::<i128>();
    let (mut total, mut groups) = (room.claimed_bytes, BTreeMap::new());
    files.into_iter().partition(|file| {
        let group: &mut u64 = groups.entry((file.group, file.is_data())).or_default();
        let limit = if file.is_data() { UNCLAIMED_BYTES_MAX } else { OTHER_BYTES_MAX };
        let (next, rest) = (total.saturating_add(file.bytes), free_bytes - i128::from(file.allocated_bytes));
        let needed = next.saturating_add(if file.is_database() { 0 } else { room.folder_bytes });
        // A log is of no use without its database.
        let fits = file.journal_of().is_none_or(|database| !lost.contains(&database))
            && group.saturating_add(file.bytes) <= limit
            && (needed <= room.assured_bytes || i128::from(needed) <= rest);
        if fits {
            (*group, total, free_bytes) = (*group + file.bytes, next, rest);
        } else {
            lost.insert(file.path.clone());
        }
        fits
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sizes are in MiB, and names with a dot are data.
    fn kept(files: &[(&str, u64)], free: i128) -> String {
        let files = files.iter().map(|&(name, size)| Candidate {
            path: name.into(),
            group: name.contains('.').then_some(0),
            bytes: size << 20,
            allocated_bytes: size << 20,
        });
        let (kept, _) = select(
            files.collect(),
            Room {
                free_bytes: free << 20,
                assured_bytes: SMALL_BYTES_MAX,
                claimed_bytes: 0,
                folder_bytes: 0,
            },
        );
        Vec::from_iter(kept.iter().map(|file| file.path.display().to_string())).join(" ")
    }

    #[test]
    fn a_full_disk_takes_databases_and_then_small_files() {
        let files = [("a.png", 20), ("other", 1), ("b.png", 5), ("a.db", 15), ("a.db-wal", 10)];
        assert_eq!(kept(&files, -2_000), "a.db a.db-wal b.png other");
        assert_eq!(kept(&[("a.db", 40), ("a.db-wal", 20), ("a.png", 20)], -2_000), "a.png");
        assert_eq!(kept(&files, 51), "a.db a.db-wal b.png a.png other");
    }

    #[test]
    fn unlisted_databases_and_pictures_count_as_data() {
        let kept = |free: i128| {
            let files =
                [("b.db", 12), ("a.db", 11), ("a.db-wal", 20), ("a.jpg", 70), ("scratch", 60), ("more", 61)];
            let file = |(name, size): (&str, u64)| Candidate {
                path: name.into(),
                group: None,
                bytes: size << 20,
                allocated_bytes: 0,
            };
            let room = Room {
                free_bytes: free << 20,
                assured_bytes: SMALL_BYTES_MAX,
                claimed_bytes: 0,
                folder_bytes: 0,
            };
            let (kept, _) = select(files.map(file).into(), room);
            Vec::from_iter(kept.iter().map(|file| file.path.display().to_string())).join(" ")
        };
        assert_eq!(kept(0), "a.db a.db-wal");
        assert_eq!(kept(1_000), "a.db a.db-wal b.db a.jpg scratch");
    }

    #[test]
    fn a_file_that_has_filled_the_disk_makes_room_for_the_rest() {
        assert_eq!(kept(&[("a.db", 500), ("huge.mp4", 9_000), ("other", 65)], -2_000), "a.db");
    }
}
