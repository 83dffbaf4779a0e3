//! The folder in a volume through which a program and its host exchange the files of a log.
//!
//! The files are a tenant's, and the host is root, so no link is ever followed.

use rustic_core::jiff::Timestamp;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, mkdirat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

/// The time up to which the folder's files are stored. It goes with the folder, so a new one begins after a gap.
const POSITION: &str = ".position";
const NEW_POSITION: &str = ".position.new";
const UNTIL: &str = ".until";
const RESTORED_SUFFIX: &str = ".restored";
/// A batch is in memory as a whole. It ends with the file that reaches this size.
const BATCH_BYTES: usize = 16 << 20;
const FILE_BYTES_MAX: u64 = 32 << 20;
const BATCH_FILES_MAX: usize = 1_000;
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// A folder that `backup.archive` names, or its restored counterpart.
#[derive(Debug)]
pub struct ArchiveFolder {
    folder: File,
    path: String,
}

/// Where restored files belong, and to whom.
#[derive(Debug)]
pub(super) struct Placement {
    path: String,
    owner: (u32, u32),
}

pub(super) struct Batch {
    pub tar: Vec<u8>,
    pub names: BTreeSet<String>,
    /// When the last of its files was written.
    pub modified_ms: u64,
}

impl Placement {
    pub(super) fn encode(&self) -> Vec<u8> {
        format!("{} {} {}", self.owner.0, self.owner.1, self.path).into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(bytes).ok()?.splitn(3, ' ');
        let owner = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Self { owner, path: words.next()?.to_owned() })
    }
}

impl ArchiveFolder {
    /// Opens `VOLUME/PATH` below the folder of a set of volumes; `None` if the program has not made it.
    ///
    /// # Errors
    /// It is no folder, or a link leads there.
    pub fn open(root: &Path, path: &str) -> io::Result<Option<Self>> {
        match descend(root, path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            folder => Ok(Some(Self { folder: folder?, path: path.to_owned() })),
        }
    }

    /// The time up to which its files are stored; `None` until a backup has set that.
    #[must_use]
    pub fn position(&self) -> Option<u64> {
        let mut text = String::new();
        self.open_file(POSITION).ok()?.take(32).read_to_string(&mut text).ok()?;
        text.parse().ok()
    }

    /// Stores [`Self::position`].
    ///
    /// # Errors
    /// The disk fails.
    pub fn set_position(&self, position_ms: u64) -> io::Result<()> {
        self.write(NEW_POSITION, &mut position_ms.to_string().as_bytes())?;
        renameat(&self.folder, NEW_POSITION, &self.folder, POSITION)?;
        self.folder.sync_all()
    }

    pub(super) fn placement(&self) -> io::Result<Placement> {
        let metadata = self.folder.metadata()?;
        Ok(Placement { path: self.path.clone(), owner: (metadata.uid(), metadata.gid()) })
    }

    /// Packs the first files, by their names.
    pub(super) fn next_batch(&self) -> io::Result<Option<Batch>> {
        let (mut builder, mut names, mut modified_ms) = (tar::Builder::new(Vec::new()), BTreeSet::new(), 0);
        for name in self.first_names()? {
            let (file, mut content) = (self.open_file(&name)?, Vec::new());
            let metadata = file.metadata()?;
            if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)? as u64 > FILE_BYTES_MAX {
                return Err(io::Error::other(format!("{} is larger than 32 MiB", name.escape_debug())));
            }
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o600);
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, &name, content.as_slice())?;
            let ms = metadata.mtime().saturating_mul(1_000).saturating_add(metadata.mtime_nsec() / 1_000_000);
            modified_ms = modified_ms.max(u64::try_from(ms).unwrap_or(0));
            names.insert(name);
            if builder.get_ref().len() >= BATCH_BYTES {
                break;
            }
        }
        let tar = builder.into_inner()?;
        Ok((!names.is_empty()).then_some(Batch { tar, names, modified_ms }))
    }

    pub(super) fn remove(&self, names: &BTreeSet<String>) -> io::Result<()> {
        names.iter().try_for_each(|name| self.unlink(name))
    }

    pub(super) fn create_restored(root: &Path, placement: &Placement) -> io::Result<Self> {
        let path = format!("{}{RESTORED_SUFFIX}", placement.path);
        let (parent, name) = path.rsplit_once('/').ok_or(io::ErrorKind::InvalidFilename)?;
        mkdirat(descend(root, parent)?, name, Mode::RWXU)?;
        let folder = descend(root, &path)?;
        give(&folder, placement.owner)?;
        Ok(Self { folder, path })
    }

    pub(super) fn unpack(&self, tar: &[u8]) -> io::Result<()> {
        for entry in tar::Archive::new(tar).entries()? {
            let mut entry = entry?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            if name.contains('/') || name.starts_with('.') {
                return Err(io::ErrorKind::InvalidFilename.into());
            }
            self.write(&name, &mut entry)?;
        }
        Ok(())
    }

    /// Tells the program where to stop.
    pub(super) fn finish_restored(&self, until_ms: Option<u64>) -> io::Result<()> {
        let time = until_ms.map(|ms| Timestamp::from_millisecond(i64::try_from(ms).unwrap_or(i64::MAX)));
        let time = time.transpose().map_err(io::Error::other)?;
        let text = time.map(|time| time.strftime("%FT%T%.3f+00:00").to_string());
        self.write(UNTIL, &mut text.unwrap_or_default().as_bytes())?;
        Ok(rustix::fs::syncfs(&self.folder)?)
    }

    fn first_names(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in Dir::read_from(&self.folder)? {
            let entry = entry?;
            let Some(name) = entry.file_name().to_str().ok().filter(|name| !name.starts_with('.')) else {
                continue;
            };
            let stat = statat(&self.folder, name, AtFlags::SYMLINK_NOFOLLOW);
            if stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile) {
                names.insert(name.to_owned());
            }
            if names.len() > BATCH_FILES_MAX {
                names.pop_last();
            }
        }
        Ok(names)
    }

    fn open_file(&self, name: &str) -> io::Result<File> {
        let file = File::from(openat(&self.folder, name, OFlags::RDONLY | NO_LINK, Mode::empty())?);
        if file.metadata()?.is_file() { Ok(file) } else { Err(io::ErrorKind::InvalidInput.into()) }
    }

    /// Replaces a file with one that belongs to the folder's owner.
    fn write(&self, name: &str, content: &mut dyn Read) -> io::Result<()> {
        self.unlink(name)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | NO_LINK;
        let mut file = File::from(openat(&self.folder, name, flags, Mode::RUSR | Mode::WUSR)?);
        give(&file, self.placement()?.owner)?;
        io::copy(content, &mut file).and_then(|_| file.flush())?;
        if name == NEW_POSITION { file.sync_all() } else { Ok(()) }
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        match unlinkat(&self.folder, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            result => Ok(result?),
        }
    }
}

fn descend(root: &Path, path: &str) -> io::Result<File> {
    path.split('/').try_fold(File::open(root)?, |parent, name| match name {
        "" | "." | ".." => Err(io::ErrorKind::InvalidFilename.into()),
        _ => Ok(openat(parent, name, OFlags::RDONLY | OFlags::DIRECTORY | NO_LINK, Mode::empty())?.into()),
    })
}

/// A host without root runs all programs as its own user.
fn give(file: &File, (user, group): (u32, u32)) -> io::Result<()> {
    if rustix::process::geteuid().is_root() { fchown(file, Some(user), Some(group)) } else { Ok(()) }
}
