//! The end that makes the copy. It trusts the sender with the copy's content, and with nothing outside of it.

use crate::attributes::Attributes;
use crate::error::{TransferError, at};
use crate::index::{self, BLOCKS_MAX, DEPTH_MAX, ENTRIES_MAX, Entries};
use crate::message::{BLOCK_BYTES, Message, check_name};
use crate::scanner::{OPEN_FLAGS, ScanPolicy, Scanner, WrittenBlocks, joined};
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Messages between two looks at the free space: at most 8 MiB.
const LOOK_EVERY: u64 = 256;
/// A pass that has changed more files syncs the whole file system, which is faster but waits for others' data too.
const SYNCED_ALONE_MAX: usize = 256;

/// Keeps a copy of some folders.
#[derive(Debug)]
pub struct Receiver {
    root: File,
    names: BTreeSet<Vec<u8>>,
    keeps_owners: bool,
    keep_free_bytes: u64,
    index: Entries,
}

impl Receiver {
    /// Prepares to receive entries with these names into `root`, which has none of them. Nobody else may write to them.
    ///
    /// # Errors
    /// If the folder can't be opened.
    pub fn new(
        root: &Path,
        names: &[String],
        keeps_owners: bool,
        keep_free_bytes: u64,
    ) -> Result<Self, TransferError> {
        let root = File::open(root).map_err(at(root.as_os_str().as_encoded_bytes()))?;
        let names = names.iter().map(|name| name.clone().into_bytes()).collect();
        Ok(Self { root, names, keeps_owners, keep_free_bytes, index: Entries::new() })
    }

    /// Applies one pass, syncs it to the disk, reads back what has changed, and compares the whole tree with the sender's.
    ///
    /// # Errors
    /// If the copy is not what the sender has read.
    pub fn pass(
        &mut self,
        input: &mut dyn Read,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), TransferError> {
        let mut writer = TreeWriter::new(self);
        let digest = writer.apply_all(input)?;
        writer.sync().map_err(at(b"."))?;
        let mut policy = CheckPolicy { written: writer.written, is_cancelled };
        let mut scanner = Scanner::new(&mut policy, self.keeps_owners, false);
        let before = std::mem::take(&mut self.index);
        self.index = scanner.scan((self.root.as_fd(), b""), self.names.clone(), before)?;
        if index::digest(&self.index).as_bytes() == digest { Ok(()) } else { Err(TransferError::Mismatch) }
    }
}

/// Applies the messages of one pass.
struct TreeWriter<'r> {
    receiver: &'r Receiver,
    /// The folders that were entered, with their paths.
    folders: Vec<(OwnedFd, Vec<u8>)>,
    file: Option<(File, Vec<u8>)>,
    written: HashMap<Vec<u8>, WrittenBlocks>,
    /// What has to be synced; `None` once it is too much.
    unsynced: Option<Vec<OwnedFd>>,
}

impl<'r> TreeWriter<'r> {
    fn new(receiver: &'r Receiver) -> Self {
        Self {
            receiver,
            folders: Vec::new(),
            file: None,
            written: HashMap::new(),
            unsynced: Some(Vec::new()),
        }
    }

    /// Returns the sender's digest.
    fn apply_all(&mut self, input: &mut dyn Read) -> Result<Vec<u8>, TransferError> {
        let mut count = 0_u64;
        loop {
            match Message::read(input)? {
                Message::End { digest } if self.folders.is_empty() && self.file.is_none() => {
                    return Ok(digest);
                }
                message => self.apply(message)?,
            }
            if count.is_multiple_of(LOOK_EVERY) {
                self.check_room()?;
            }
            count += 1;
        }
    }

    fn check_room(&self) -> Result<(), TransferError> {
        let disk = fs::fstatvfs(&self.receiver.root).map_err(at(b"."))?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < self.receiver.keep_free_bytes {
            return Err(TransferError::DiskFull);
        }
        if self.written.len() as u64 > ENTRIES_MAX.0 {
            Err(TransferError::TooLarge(ENTRIES_MAX.1))
        } else {
            Ok(())
        }
    }

    fn apply(&mut self, message: Message) -> Result<(), TransferError> {
        const OUT_OF_PLACE: TransferError = TransferError::Protocol("a message that is out of place");
        let keeps_owners = self.receiver.keeps_owners;
        match (message, self.file.take()) {
            (Message::Block { number, data }, Some((file, path)))
                if number < BLOCKS_MAX.0 + ENTRIES_MAX.0 =>
            {
                let position = number * BLOCK_BYTES as u64;
                let result = match self.written.get_mut(&path) {
                    Some(WrittenBlocks::Only(blocks)) => {
                        blocks.insert(number);
                        file.write_all_at(&data, position)
                    }
                    _ => atoll_bundle::write_sparse_at(&file, &data, position),
                };
                result.map_err(at(&path))?;
                self.file = Some((file, path));
            }
            (Message::Close { size, attributes }, Some((file, path))) => {
                file.set_len(size)
                    .and_then(|()| attributes.apply(file.as_fd(), keeps_owners))
                    .map_err(at(&path))?;
                self.note_unsynced(file.into());
            }
            (Message::Leave { attributes }, None) => {
                let (folder, path) = self.folders.pop().ok_or(OUT_OF_PLACE)?;
                attributes.apply(folder.as_fd(), keeps_owners).map_err(at(&path))?;
                self.note_unsynced(folder);
            }
            (Message::Enter { name }, None) if self.folders.len() < DEPTH_MAX.0 => {
                let entered = self.in_folder(&name, enter)?;
                self.folders.push(entered);
            }
            (Message::Open { name }, None) => {
                let (file, path) = self.in_folder(&name, open_file)?;
                // A new file has nothing of one that had its path before.
                let is_new = file.metadata().map_err(at(&path))?.len() == 0;
                let written = if is_new { WrittenBlocks::All } else { WrittenBlocks::Only(BTreeSet::new()) };
                self.written.insert(path.clone(), written);
                self.file = Some((file, path));
            }
            (Message::Symlink { name, target, attributes }, None) => {
                drop(self.in_folder(&name, |folder, name| {
                    fs::symlinkat(&target[..], folder, name)?;
                    attributes.apply_to_link(folder, name, keeps_owners)
                })?)
            }
            (Message::Fifo { name, attributes }, None) => {
                self.in_folder(&name, |folder, name| make_fifo(folder, name, &attributes, keeps_owners))?;
            }
            (Message::HardLink { name, path }, None) => self.link(&name, &path)?,
            (Message::Remove { name }, None) => {
                self.in_folder(&name, |folder, name| atoll_bundle::remove_tree(&path_in(folder, name)))?;
            }
            _ => return Err(OUT_OF_PLACE),
        }
        Ok(())
    }

    /// Does something with an entry of the folder that was entered last. Returns its path too.
    fn in_folder<T>(
        &self,
        name: &[u8],
        action: impl FnOnce(BorrowedFd<'_>, &[u8]) -> io::Result<T>,
    ) -> Result<(T, Vec<u8>), TransferError> {
        let (folder, path) = match self.folders.last() {
            Some((folder, path)) => (folder.as_fd(), joined(path, name)),
            None if self.receiver.names.contains(name) => (self.receiver.root.as_fd(), name.to_vec()),
            None => return Err(TransferError::Protocol("a volume that was not asked for")),
        };
        let done = action(folder, name).map_err(at(&path))?;
        Ok((done, path))
    }

    fn link(&self, name: &[u8], first: &[u8]) -> Result<(), TransferError> {
        let parts: Vec<&[u8]> = first.split(|byte| *byte == b'/').collect();
        parts.iter().try_for_each(|part| check_name(part))?;
        let (Some((file, above)), true) = (parts.split_last(), self.receiver.names.contains(parts[0])) else {
            return Err(TransferError::Protocol("a link that leads out of the volumes"));
        };
        let link = |folder: BorrowedFd<'_>, name: &[u8]| {
            let below = |folder: OwnedFd, part: &&[u8]| {
                fs::openat(folder, *part, OPEN_FLAGS | OFlags::DIRECTORY, Mode::empty())
            };
            let from = above.iter().try_fold(self.receiver.root.as_fd().try_clone_to_owned()?, below)?;
            Ok(fs::linkat(from, *file, folder, name, AtFlags::empty())?)
        };
        self.in_folder(name, link).map(drop)
    }

    fn note_unsynced(&mut self, file: OwnedFd) {
        self.unsynced.iter_mut().zip([file]).for_each(|(files, file)| files.push(file));
        self.unsynced.take_if(|files| files.len() > SYNCED_ALONE_MAX);
    }

    fn sync(&self) -> io::Result<()> {
        match &self.unsynced {
            Some(files) => files.iter().try_for_each(fs::fsync)?,
            None => fs::syncfs(&self.receiver.root)?,
        }
        self.receiver.root.sync_all()
    }
}

/// Opens a folder, and lets this process write into it until it gets its own mode again.
fn enter(folder: BorrowedFd<'_>, name: &[u8]) -> io::Result<OwnedFd> {
    match fs::mkdirat(folder, name, Mode::RWXU) {
        Err(Errno::EXIST) => {}
        made => made?,
    }
    let entered = fs::openat(folder, name, OPEN_FLAGS | OFlags::DIRECTORY, Mode::empty())?;
    fs::fchmod(&entered, Mode::RWXU)?;
    Ok(entered)
}

fn open_file(folder: BorrowedFd<'_>, name: &[u8]) -> io::Result<File> {
    let (flags, mode) = (OPEN_FLAGS | OFlags::CREATE, Mode::RUSR | Mode::WUSR);
    // A file that is read-only has to get another mode first.
    fs::fchmod(fs::openat(folder, name, flags | OFlags::RDONLY, mode)?, mode)?;
    Ok(fs::openat(folder, name, flags | OFlags::WRONLY, mode)?.into())
}

fn make_fifo(
    folder: BorrowedFd<'_>,
    name: &[u8],
    attributes: &Attributes,
    keeps_owners: bool,
) -> io::Result<()> {
    fs::mknodat(folder, name, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
    attributes.apply(fs::openat(folder, name, OPEN_FLAGS, Mode::empty())?.as_fd(), keeps_owners)
}

/// A path that no link in the tree can redirect.
fn path_in(folder: BorrowedFd<'_>, name: &[u8]) -> PathBuf {
    Path::new(&format!("/proc/self/fd/{}", folder.as_raw_fd())).join(OsStr::from_bytes(name))
}

struct CheckPolicy<'a> {
    written: HashMap<Vec<u8>, WrittenBlocks>,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl ScanPolicy for CheckPolicy<'_> {
    fn changed(&mut self, _message: Message) -> Result<(), TransferError> {
        Ok(())
    }

    fn goes_on(&mut self) -> Result<(), TransferError> {
        match (self.is_cancelled)() {
            true => Err(TransferError::Connection(io::ErrorKind::Interrupted.into())),
            false => Ok(()),
        }
    }

    fn will_see_writes(&mut self, _file: &File, _stat: &Stat) -> bool {
        true
    }

    fn written_blocks(&mut self, path: &[u8]) -> Option<WrittenBlocks> {
        self.written.remove(path)
    }
}
