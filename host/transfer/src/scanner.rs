//! Reads a tree into an index, and describes how it differs from the index before. Both ends use it: the sender to find
//! changes, the receiver to check its copy.

use crate::attributes::Attributes;
use crate::error::{TransferError, at};
use crate::index::{BLOCKS_MAX, BlockHash, DEPTH_MAX, ENTRIES_MAX, Entries, Entry, FileEntry, FileVersion};
use crate::message::{BLOCK_BYTES, Message};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;

/// For every file that is opened. Without `NONBLOCK`, a file that has just become a FIFO would hold up the pass.
pub(crate) const OPEN_FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);

/// What the two ends do differently.
pub(crate) trait ScanPolicy {
    /// Takes a difference from the index before.
    fn changed(&mut self, message: Message) -> Result<(), TransferError>;
    /// Called for each entry and block, so that a long pass can be ended.
    fn goes_on(&mut self) -> Result<(), TransferError>;
    /// Prepares to read a file. Returns whether its version will tell of every write from now on.
    fn will_see_writes(&mut self, file: &File, stat: &Stat) -> bool;
    /// What this end has itself written to a file since the scan before.
    fn written_blocks(&mut self, path: &[u8]) -> Option<WrittenBlocks>;
}

/// The blocks of a file that have to be read again.
#[derive(Debug)]
pub(crate) enum WrittenBlocks {
    All,
    Only(BTreeSet<u64>),
}

/// One walk through a tree.
pub(crate) struct Scanner<'p> {
    policy: &'p mut dyn ScanPolicy,
    keeps_owners: bool,
    /// Whether others write meanwhile, so that entries may vanish.
    is_in_use: bool,
    /// The first path of each file with several names, by device and inode.
    linked: HashMap<(u64, u64), Vec<u8>>,
    depth: usize,
    blocks: u64,
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
}

/// An entry that is being read.
#[derive(Clone, Copy)]
struct Place<'a> {
    folder: BorrowedFd<'a>,
    name: &'a [u8],
    path: &'a [u8],
}

impl<'p> Scanner<'p> {
    pub(crate) fn new(policy: &'p mut dyn ScanPolicy, keeps_owners: bool, is_in_use: bool) -> Self {
        let linked = HashMap::new();
        Self { policy, keeps_owners, is_in_use, linked, depth: 0, blocks: 0, entries: 0, bytes: 0 }
    }

    /// Reads the entries with these names, of which the index had `before`.
    pub(crate) fn scan(
        &mut self,
        (folder, path): (BorrowedFd<'_>, &[u8]),
        names: BTreeSet<Vec<u8>>,
        mut before: Entries,
    ) -> Result<Entries, TransferError> {
        // Removals come first, to make room.
        for (name, _) in before.extract_if(.., |name, _| !names.contains(name)) {
            self.policy.changed(Message::Remove { name })?;
        }
        let mut now = Entries::new();
        for name in names {
            self.policy.goes_on()?;
            self.entries += 1;
            if self.entries > ENTRIES_MAX.0 {
                return Err(TransferError::TooLarge(ENTRIES_MAX.1));
            }
            let (path, known) = (joined(path, &name), before.remove(&name));
            let was_known = known.is_some();
            match self.entry(Place { folder, name: &name, path: &path }, known)? {
                Some(entry) => drop(now.insert(name, entry)),
                None if was_known => self.policy.changed(Message::Remove { name })?,
                None => {}
            }
        }
        Ok(now)
    }

    /// `None` if there is nothing to copy.
    fn entry(&mut self, place: Place<'_>, known: Option<Entry>) -> Result<Option<Entry>, TransferError> {
        let stat = fs::statat(place.folder, place.name, AtFlags::SYMLINK_NOFOLLOW);
        let Some(stat) = self.unless_gone(stat, place)? else { return Ok(None) };
        let (name, attributes) = (place.name.to_vec(), Attributes::of(&stat, self.keeps_owners));
        let (entry, message) = match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => return self.folder(place, known),
            FileType::RegularFile => match self.linked.get(&(stat.st_dev, stat.st_ino)) {
                Some(path) => (Entry::HardLink(path.clone()), Message::HardLink { name, path: path.clone() }),
                None => return self.file(place, &stat, known),
            },
            FileType::Symlink => {
                let target = self.unless_gone(fs::readlinkat(place.folder, place.name, Vec::new()), place)?;
                let Some(target) = target.map(|target| target.into_bytes()) else { return Ok(None) };
                (
                    Entry::Symlink(target.clone(), attributes.clone()),
                    Message::Symlink { name, target, attributes },
                )
            }
            FileType::Fifo => (Entry::Fifo(attributes.clone()), Message::Fifo { name, attributes }),
            // It has no data, and is of no use without the process that listens.
            FileType::Socket => return Ok(None),
            _ => return Err(at(place.path)(io::Error::other("a device can't be copied: remove it"))),
        };
        // A hard link is always made again: the file at its path may be another one by now.
        let is_same = match (&known, &entry) {
            (Some(Entry::Symlink(a, b)), Entry::Symlink(c, d)) => (a, b) == (c, d),
            (Some(Entry::Fifo(before)), Entry::Fifo(now)) => before == now,
            _ => false,
        };
        if !is_same {
            self.remove(place, known)?;
            self.policy.changed(message)?;
        }
        Ok(Some(entry))
    }

    fn folder(&mut self, place: Place<'_>, known: Option<Entry>) -> Result<Option<Entry>, TransferError> {
        let Some(folder) = self.open(place, OFlags::DIRECTORY)? else { return Ok(None) };
        if self.depth >= DEPTH_MAX.0 {
            return Err(TransferError::TooLarge(DEPTH_MAX.1));
        }
        let read = || {
            let attributes = Attributes::of(&fs::fstat(&folder)?, self.keeps_owners);
            io::Result::Ok((attributes.with_extended(folder.as_fd())?, names_in(folder.as_fd())?))
        };
        let (attributes, names) = read().map_err(at(place.path))?;
        let before = match known {
            Some(Entry::Folder(before, _)) => before,
            other => self.remove(place, other).map(|()| Entries::new())?,
        };
        self.policy.changed(Message::Enter { name: place.name.to_vec() })?;
        self.depth += 1;
        let entries = self.scan((folder.as_fd(), place.path), names, before)?;
        self.depth -= 1;
        self.policy.changed(Message::Leave { attributes: attributes.clone() })?;
        Ok(Some(Entry::Folder(entries, attributes)))
    }

    fn file(
        &mut self,
        place: Place<'_>,
        stat: &Stat,
        known: Option<Entry>,
    ) -> Result<Option<Entry>, TransferError> {
        let size = stat.st_size.cast_unsigned();
        (self.bytes, self.blocks) = (self.bytes + size, self.blocks + size.div_ceil(BLOCK_BYTES as u64));
        if self.blocks > BLOCKS_MAX.0 + self.entries {
            return Err(TransferError::TooLarge(BLOCKS_MAX.1));
        }
        let written = self.policy.written_blocks(place.path);
        let entry = match known {
            Some(Entry::File(same)) if written.is_none() && same.version == Some(FileVersion::of(stat)) => {
                same
            }
            known => {
                let Some(file) = self.open(place, OFlags::empty())?.map(File::from) else { return Ok(None) };
                let before = match known {
                    Some(Entry::File(before)) => Some(before),
                    other => self.remove(place, other).map(|()| None)?,
                };
                self.content(place, (&file, stat), before, written)?
            }
        };
        if stat.st_nlink > 1 {
            self.linked.insert((stat.st_dev, stat.st_ino), place.path.to_vec());
        }
        Ok(Some(Entry::File(entry)))
    }

    /// Reads a file as far as it went when `stat` was taken. If it has been replaced since, its version differs next time.
    fn content(
        &mut self,
        place: Place<'_>,
        (file, stat): (&File, &Stat),
        before: Option<FileEntry>,
        written: Option<WrittenBlocks>,
    ) -> Result<FileEntry, TransferError> {
        let version = self.policy.will_see_writes(file, stat).then(|| FileVersion::of(stat));
        let attributes = Attributes::of(stat, self.keeps_owners).with_extended(file.as_fd());
        let (attributes, size) = (attributes.map_err(at(place.path))?, stat.st_size.cast_unsigned());
        let is_same =
            before.as_ref().is_some_and(|before| (before.size, &before.attributes) == (size, &attributes));
        let mut open = Some(Message::Open { name: place.name.to_vec() });
        let FileEntry { mut blocks, size: size_before, .. } = before.unwrap_or_default();
        // The blocks that both sizes have in full.
        let shared = size.min(size_before) / BLOCK_BYTES as u64;
        blocks.resize(size.div_ceil(BLOCK_BYTES as u64) as usize, BlockHash::default());
        let mut buffer = vec![0; BLOCK_BYTES.min(size as usize)];
        for (number, hash) in (0_u64..).zip(&mut blocks) {
            if number < shared
                && matches!(&written, Some(WrittenBlocks::Only(written)) if !written.contains(&number))
            {
                continue;
            }
            self.policy.goes_on()?;
            let offset = number * BLOCK_BYTES as u64;
            let block = &mut buffer[..BLOCK_BYTES.min((size - offset) as usize)];
            self.read(file, block, offset).map_err(at(place.path))?;
            if std::mem::replace(hash, BlockHash::of(block)) != *hash {
                open.take().map_or(Ok(()), |open| self.policy.changed(open))?;
                self.policy.changed(Message::Block { number, data: block.to_vec() })?;
            }
        }
        if open.is_none() || !is_same {
            open.map_or(Ok(()), |open| self.policy.changed(open))?;
            self.policy.changed(Message::Close { size, attributes: attributes.clone() })?;
        }
        Ok(FileEntry { size, blocks, attributes, version })
    }

    fn read(&self, file: &File, block: &mut [u8], offset: u64) -> io::Result<()> {
        match file.read_exact_at(block, offset) {
            // It has been truncated, or is no file any more. The next pass sees that.
            Err(cause) if self.is_in_use && is_replaced(&cause) => block.fill(0),
            read => read?,
        }
        Ok(())
    }

    fn open(&self, place: Place<'_>, flags: OFlags) -> Result<Option<OwnedFd>, TransferError> {
        self.unless_gone(fs::openat(place.folder, place.name, OPEN_FLAGS | flags, Mode::empty()), place)
    }

    fn unless_gone<T>(&self, result: Result<T, Errno>, place: Place<'_>) -> Result<Option<T>, TransferError> {
        match result {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::INVAL | Errno::NXIO)
                if self.is_in_use =>
            {
                Ok(None)
            }
            result => result.map(Some).map_err(at(place.path)),
        }
    }

    fn remove(&mut self, place: Place<'_>, known: Option<Entry>) -> Result<(), TransferError> {
        known.map_or(Ok(()), |_| self.policy.changed(Message::Remove { name: place.name.to_vec() }))
    }
}

fn is_replaced(cause: &io::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotSeekable, UnexpectedEof};
    matches!(cause.kind(), UnexpectedEof | IsADirectory | NotSeekable)
}

pub(crate) fn joined(path: &[u8], name: &[u8]) -> Vec<u8> {
    if path.is_empty() { name.to_vec() } else { [path, b"/", name].concat() }
}

pub(crate) fn names_in(folder: BorrowedFd<'_>) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut names = BTreeSet::new();
    let entries = match fs::Dir::read_from(folder) {
        // It has just been removed.
        Err(Errno::NOENT) => return Ok(names),
        entries => entries?,
    };
    // One more than the limit is enough for the pass to fail.
    for entry in entries.take(ENTRIES_MAX.0 as usize + 3) {
        names.insert(entry?.file_name().to_bytes().to_vec());
    }
    names.retain(|name| !matches!(&name[..], b"." | b".."));
    Ok(names)
}
