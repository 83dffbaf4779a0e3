//! Takes a crash-consistent snapshot of a folder, on any file system (decision 129).
//!
//! It follows a pass of the backup, so only the files that have changed since need copies. Each round lists the folder,
//! brings those copies up to date, and lists it again. A round counts if nothing has changed meanwhile. If that does not
//! happen by itself, the writers are paused for one.

use super::copy::{FileCopy, ScratchFile};
use super::file_read::{self, FileRead};
use super::sqlite::{CLOCK_TICK, change_time};
use super::versions::FileVersions;
use super::writes::RECENT_READS_MAX;
use super::{ReadContext, walk};
use rustic_core::repofile::Node;
use rustic_core::{LocalSourceSaveOptions, ReadSourceEntry};
use std::any::Any;
use std::collections::HashMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

/// The first round makes the copies, and the second shows how long a pause would take.
const ROUNDS_BEFORE_PAUSE: u32 = 2;
const ROUNDS_MAX: u32 = 5;
const PAUSES_MAX: u32 = 2;
/// The listing is in memory, with paths and extended attributes of at most so many bytes in all.
const ENTRIES_MAX: usize = 250_000;
const NAME_BYTES_MAX: usize = 64 << 20;
/// No host compares faster, so larger files in use are not copied in vain.
const BYTES_PER_SECOND_MAX: f64 = 8e9;
/// How often the files are looked at after the snapshot.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// How a backup pauses the programs that write to its folder.
pub struct WriterPause {
    /// The longest pause.
    pub duration_max: Duration,
    /// Pauses them until the result is dropped, or for that time. It fails with `TimedOut` if they don't stop by then.
    pub begin: Box<dyn Fn() -> io::Result<Box<dyn Any>> + Send>,
}

impl std::fmt::Debug for WriterPause {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("WriterPause")
            .field("duration_max", &self.duration_max)
            .finish_non_exhaustive()
    }
}

/// A folder at one moment.
pub(super) struct Snapshot {
    /// The entries in the order of their paths. A file without a copy has not changed since the backup's start.
    pub entries: Vec<(PathBuf, Node, Option<FileCopy>)>,
    /// A file that its program may have been writing anew from its start. No program recovers from that.
    pub rewritten: Option<PathBuf>,
}

/// A file's device, inode and time of birth. Databases rename the segments of their logs to reuse them.
type FileId = (u64, u64, Option<SystemTime>);

fn identify(metadata: &Metadata) -> FileId {
    (metadata.dev(), metadata.ino(), metadata.created().ok())
}

struct Entry {
    path: PathBuf,
    node: Node,
    copy: Option<FileId>,
}

impl Entry {
    fn is_same(&self, other: &Self) -> bool {
        let version = |Self { node: Node { meta, .. }, .. }: &Self| (meta.inode, meta.size, meta.ctime);
        self.path == other.path && version(self) == version(other)
    }

    fn has_changed_after(&self, versions: FileVersions) -> bool {
        self.node.is_file() && self.node.meta.ctime.is_none_or(|time| !versions.is_settled(time.into()))
    }
}

struct ChangedFile {
    copy: FileCopy,
    /// The file's change time, if the copy is current for as long as that stays.
    settled_at: Option<SystemTime>,
    /// Whether it may have been half written when it was last read.
    is_recent: bool,
    is_binary: bool,
    last_length: u64,
    has_shrunk: bool,
}

impl ChangedFile {
    fn note_length(&mut self, length: u64) {
        self.has_shrunk |= length < std::mem::replace(&mut self.last_length, length);
    }
}

struct Copier<'a> {
    context: &'a ReadContext,
    /// The versions with which the backup's earlier passes have read the files.
    start: FileVersions,
    scratch: Arc<ScratchFile>,
    files: HashMap<FileId, ChangedFile>,
    /// The last reads of recent text files.
    text_reads: HashMap<FileId, FileRead>,
    began: SystemTime,
}

impl Snapshot {
    /// The error says why there is none, for the app's developer.
    pub(super) fn take(context: &ReadContext, start: FileVersions, pause: &WriterPause) -> io::Result<Self> {
        let mut copier = Copier {
            context,
            start,
            scratch: ScratchFile::new(&context.root)?,
            files: HashMap::new(),
            text_reads: HashMap::new(),
            began: SystemTime::now(),
        };
        let mut versions = FileVersions::begin(&context.root.path);
        copier.check_size(versions, pause.duration_max)?;
        let (mut pauses, mut last_round, mut is_too_slow) = (0, Duration::MAX, true);
        let mut longest_round = Duration::ZERO;
        for round in 0..ROUNDS_MAX {
            let (began, is_paused) =
                (Instant::now(), round >= ROUNDS_BEFORE_PAUSE && last_round < pause.duration_max);
            let result = is_paused
                .then(&pause.begin)
                .transpose()
                .and_then(|_pause| copier.round(versions, is_paused.then_some(began + pause.duration_max)));
            (pauses, last_round) = (pauses + u32::from(is_paused), began.elapsed());
            if round > 0 {
                longest_round = longest_round.max(last_round);
            }
            match result {
                Ok(Some(entries)) => return Ok(copier.finish(entries, versions)),
                Ok(None) => is_too_slow &= !is_paused,
                Err(error) if error.kind() == io::ErrorKind::TimedOut => is_too_slow = true,
                Err(error) => return Err(error),
            }
            if pauses == PAUSES_MAX || (round > 0 && last_round > pause.duration_max * 4) {
                break;
            }
            versions = FileVersions::begin(&context.root.path);
        }
        Err(match is_too_slow {
            true => io::Error::other(format!(
                "{}; its files take {:.1} s to compare",
                too_slow(pause.duration_max),
                longest_round.as_secs_f64()
            )),
            false => io::Error::other("its files changed while the service was paused"),
        })
    }
}

fn too_slow(limit: Duration) -> io::Error {
    io::Error::other(format!(
        "it would pause the service for more than {} s, which is its `backup.max_pause`",
        limit.as_secs_f64()
    ))
}

fn check_deadline(deadline: Option<Instant>) -> io::Result<()> {
    match deadline.is_some_and(|deadline| Instant::now() > deadline) {
        true => Err(io::ErrorKind::TimedOut.into()),
        false => Ok(()),
    }
}

impl Copier<'_> {
    fn check_size(&self, versions: FileVersions, pause_max: Duration) -> io::Result<()> {
        let entries = self.list(None)?;
        let data_bytes = |since: FileVersions| {
            let changed = entries.iter().filter(|entry| entry.has_changed_after(since));
            let blocks = changed.filter_map(|entry| Some(entry.path.symlink_metadata().ok()?.blocks()));
            blocks.sum::<u64>().saturating_mul(512)
        };
        if data_bytes(versions) as f64 > BYTES_PER_SECOND_MAX * pause_max.as_secs_f64() {
            return Err(too_slow(pause_max));
        }
        self.scratch.check_room(data_bytes(self.start))
    }

    fn walk(&self, deadline: Option<Instant>) -> impl Iterator<Item = io::Result<Entry>> {
        let unless_gone = |error: &(dyn std::error::Error + 'static)| {
            (!walk::is_gone(error)).then(|| Err(io::Error::other(error.to_string())))
        };
        self.context.list().filter_map(move |listed| {
            match listed.map(|one| (one.depth(), LocalSourceSaveOptions::default().map_entry(one))) {
                Ok((0, _)) => None,
                Ok((_, Ok(ReadSourceEntry { path, node, .. }))) => {
                    Some(check_deadline(deadline).map(|()| Entry { path, node, copy: None }))
                }
                Ok((_, Err(error))) => unless_gone(&error),
                Err(error) => unless_gone(&error),
            }
        })
    }

    fn list(&self, deadline: Option<Instant>) -> io::Result<Vec<Entry>> {
        let (mut entries, mut name_bytes) = (Vec::new(), 0);
        for entry in self.walk(deadline) {
            let entry = entry?;
            let attributes = entry.node.meta.extended_attributes.iter();
            name_bytes += entry.path.as_os_str().len()
                + attributes
                    .map(|one| one.name.len() + one.value.as_ref().map_or(0, Vec::len))
                    .sum::<usize>();
            if entries.len() == ENTRIES_MAX || name_bytes > NAME_BYTES_MAX {
                let count = entries.len();
                return Err(io::Error::other(format!("the volumes have more than {count} files")));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns the entries if they and the copies are from one moment. There is a deadline while the writers are paused.
    fn round(&mut self, versions: FileVersions, deadline: Option<Instant>) -> io::Result<Option<Vec<Entry>>> {
        let mut entries = self.list(deadline)?;
        // From here on, a write gets another time than the listing has.
        sleep(CLOCK_TICK);
        let (start, mut differs) = (self.start, false);
        for entry in entries.iter_mut().filter(|entry| entry.has_changed_after(start)) {
            match self.update(entry, versions, deadline) {
                Err(error) if walk::is_gone(&error) => differs = true,
                result => differs |= result?,
            }
        }
        let (mut later, mut is_unchanged) = (self.walk(deadline), true);
        for entry in &entries {
            let is_complete = entry.copy.is_some() || !entry.has_changed_after(start);
            is_unchanged &=
                later.next().transpose()?.is_some_and(|later| entry.is_same(&later)) && is_complete;
        }
        is_unchanged &= later.next().is_none();
        check_deadline(deadline)?;
        // Without a pause, only the content shows writes through a memory map.
        Ok((is_unchanged && (deadline.is_some() || !differs)).then_some(entries))
    }

    /// Returns whether the copy has changed.
    fn update(
        &mut self,
        entry: &mut Entry,
        versions: FileVersions,
        deadline: Option<Instant>,
    ) -> io::Result<bool> {
        let original = self.context.root.open(&entry.path)?;
        let (metadata, mut read) = (original.metadata()?, FileRead::begin(&original)?);
        let (id, changed) = (identify(&metadata), change_time(&metadata));
        let file = self.files.entry(id).or_insert_with(|| ChangedFile {
            copy: FileCopy::new(&self.scratch),
            settled_at: None,
            is_recent: false,
            is_binary: false,
            last_length: 0,
            has_shrunk: false,
        });
        entry.copy = Some(id);
        if file.settled_at == Some(changed) {
            return Ok(false);
        }
        file.note_length(metadata.len());
        let differs = file.copy.update(&original, metadata.len(), |chunk| {
            read.add(chunk);
            check_deadline(deadline)
        })?;
        file.settled_at = versions.is_settled(changed).then_some(changed);
        // As in a pass, new files don't count: uploads would mark every backup.
        file.is_recent = !read.is_settled(&metadata) && id.2.is_none_or(|created| created <= self.began);
        file.is_binary = read.is_binary();
        self.text_reads.remove(&id);
        if file.is_recent && !file.is_binary && self.text_reads.len() < RECENT_READS_MAX {
            self.text_reads.insert(id, read);
        }
        Ok(differs)
    }

    fn finish(mut self, entries: Vec<Entry>, versions: FileVersions) -> Snapshot {
        let rewritten = self.find_rewritten(&entries);
        let entries = entries.into_iter().map(|Entry { path, mut node, copy }| {
            if node.is_file() {
                versions.stamp(&mut node.meta);
            }
            (path, node, copy.and_then(|id| Some(self.files.get(&id)?.copy.clone())))
        });
        Snapshot { entries: entries.collect(), rewritten }
    }

    /// Watches the files that had just changed, while their programs go on. The binary files of a database grow too, but
    /// only one that is written anew also shrinks.
    fn find_rewritten(&mut self, entries: &[Entry]) -> Option<PathBuf> {
        let recent = entries.iter().filter_map(|entry| Some((&entry.path, entry.copy?, false)));
        let mut recent = Vec::from_iter(recent.filter(|(_, id, _)| self.files[id].is_recent));
        recent.first()?;
        let duration = self.text_reads.values().map(FileRead::remaining_pause).max().unwrap_or_default();
        let end = Instant::now() + duration.max(file_read::PAUSE_MAX);
        while Instant::now() < end {
            sleep(WATCH_INTERVAL);
            for (path, id, has_grown) in &mut recent {
                let metadata = path.symlink_metadata().ok().filter(|metadata| identify(metadata) == *id);
                if let Some((metadata, file)) = metadata.zip(self.files.get_mut(id)) {
                    file.note_length(metadata.len());
                    *has_grown |= metadata.len() > file.copy.len();
                }
            }
        }
        let deadline = Instant::now() + file_read::PAUSE_MAX;
        let rewritten = recent.into_iter().find(|(path, id, has_grown)| match self.files[id].is_binary {
            true => *has_grown && self.files[id].has_shrunk,
            false => {
                self.text_reads.get(id).is_none_or(|read| read.is_torn_at(&self.context.root, path, deadline))
            }
        });
        rewritten.map(|(path, ..)| path.clone())
    }
}

#[cfg(test)]
mod tests;
