//! The store's file. Reopens it after a disk failure.

use super::change::value;
use super::engine::{Counters, Engine};
use super::image::Image;
use super::image::Writes;
use super::objects::{Revision, Secret};
use super::{SCHEMA_VERSION, StoreError, StoredObject};
use redb::backends::FileBackend;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError, TableDefinition};
use std::fmt::Debug;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const OBJECTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("objects");
const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
const SCHEMA: &str = "schema";
const EPOCH: &str = "epoch";
const REVISION: &str = "revision";

/// Minimum free disk space. Below it, a change is rejected before the file is touched.
const FREE_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// The blocks that the file owns beyond its end, besides as many as it has: redb grows by doubling.
const RESERVE_BYTES: u64 = 16 * 1024 * 1024;
/// The reserve takes at most this part (1/20) of the disk.
const RESERVE_DIVISOR: u64 = 20;
/// The size of redb's page cache; small, because reads use the image.
const CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The storage below the database.
pub(crate) trait Backing: Debug + Send + Sync + 'static {
    /// Opens or creates the database.
    fn open(&self) -> Result<Database, DatabaseError>;
    /// Free space in bytes; `None` if unknown.
    fn free_bytes(&self) -> Option<u64>;
    /// Allocates blocks for the file's growth, as far as possible. Returns the bytes that it has in reserve.
    fn reserve(&self) -> Option<u64> {
        None
    }
    /// The path, for messages.
    fn path(&self) -> &Path;
}

/// A database file with mode 0600.
#[derive(Debug)]
pub(crate) struct FileBacking {
    path: PathBuf,
}

impl FileBacking {
    #[must_use]
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path }
    }
}

impl Backing for FileBacking {
    fn open(&self) -> Result<Database, DatabaseError> {
        let file = std::fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&self.path)
            .map_err(StorageError::from)?;
        Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(FileBackend::new(file))
    }

    fn free_bytes(&self) -> Option<u64> {
        let folder = self.path.parent()?;
        rustix::fs::statvfs(folder).ok().map(|stat| stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    // Unlike a ballast file, this frees no space that the app which has filled the disk would take first.
    fn reserve(&self) -> Option<u64> {
        let file = std::fs::OpenOptions::new().write(true).open(&self.path).ok()?;
        let (length, disk) = (file.metadata().ok()?.len(), rustix::fs::fstatvfs(&file).ok()?);
        let reserve = || Some(file.metadata().ok()?.blocks().saturating_mul(512).saturating_sub(length));
        let wanted =
            (RESERVE_BYTES + length).min(disk.f_blocks.saturating_mul(disk.f_frsize) / RESERVE_DIVISOR);
        if reserve()? < wanted
            && let Err(cause) =
                rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, length + wanted)
        {
            tracing::debug!(%cause, "the store's reserve is incomplete");
        }
        reserve()
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

/// The database. It is `None` after a disk failure, until it can be reopened.
#[derive(Debug)]
pub(super) struct Disk {
    backing: Arc<dyn Backing>,
    database: Option<Database>,
}

impl Disk {
    /// Opens the store and reads all of it.
    pub(super) fn open(
        backing: Arc<dyn Backing>,
        now_ms: u64,
    ) -> Result<(Self, Image, Counters), StoreError> {
        let database = backing.open().map_err(|error| open_error(error, backing.path()))?;
        let counters = prepare(&database, now_ms, backing.path())?;
        let image = load(&database, counters.revision)?;
        backing.reserve();
        Ok((Self { backing, database: Some(database) }, image, counters))
    }

    /// On a full disk, the reserve is kept for the changes that end that: deletions, stops and revocations.
    fn room(&self, writes: &Writes) -> Result<(), StoreError> {
        let has_room = self.backing.free_bytes().is_none_or(|free| free >= FREE_BYTES_MIN)
            || (self.backing.reserve() >= Some(FREE_BYTES_MIN) && !self.adds_large_object(writes)?);
        if has_room { Ok(()) } else { Err(StoreError::Full) }
    }

    fn adds_large_object(&self, writes: &Writes) -> Result<bool, redb::Error> {
        let Some(database) = &self.database else { return Ok(false) };
        let objects = database.begin_read()?.open_table(OBJECTS)?;
        for (key, _) in writes.iter().filter(|(_, value)| value.is_some()) {
            let is_large = matches!(key.split_once('/'), Some((Revision::KIND | Secret::KIND, _)));
            if is_large && objects.get(key.as_str())?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Engine for Disk {
    fn is_broken(&self) -> bool {
        self.database.is_none()
    }

    fn reopen(&mut self) -> Result<(Image, u64), StoreError> {
        self.room(&Writes::default())?;
        let backing = &self.backing;
        let (database, image, counters) = guarded(|| {
            let database = backing.open().map_err(|error| open_error(error, backing.path()))?;
            let counters = prepare(&database, 0, backing.path())?;
            let image = load(&database, counters.revision)?;
            Ok((database, image, counters))
        })?;
        self.database = Some(database);
        Ok((image, counters.revision))
    }

    fn commit(&mut self, writes: &Writes, revision: u64) -> Result<(), StoreError> {
        guarded(|| self.room(writes))?;
        let database = self.database.as_ref().ok_or_else(|| StoreError::Broken("not open".to_owned()))?;
        let written = guarded(|| write(database, writes, revision).map_err(Into::into));
        if written.is_err() {
            // After a failed write, redb rejects everything until the file is reopened.
            let failed = self.database.take();
            let _panicked = catch_unwind(AssertUnwindSafe(|| drop(failed))).is_err();
        }
        // A commit may truncate the file, which frees the reserve.
        self.backing.reserve();
        written
    }
}

/// Catches panics of the library, which a damaged file or a failing disk can cause. The writer thread must survive
/// them.
fn guarded<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(StoreError::Broken("the database failed unexpectedly".to_owned())))
}

fn write(database: &Database, writes: &Writes, revision: u64) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    {
        let mut objects = transaction.open_table(OBJECTS)?;
        for (key, value) in writes {
            match value {
                Some(value) => drop(objects.insert(key.as_str(), &**value)?),
                None => drop(objects.remove(key.as_str())?),
            }
        }
        transaction.open_table(META)?.insert(REVISION, revision)?;
    }
    transaction.commit()?;
    Ok(())
}

/// Checks the schema version, or initializes a new file.
fn prepare(database: &Database, now_ms: u64, path: &Path) -> Result<Counters, StoreError> {
    let read = || -> Result<Counters, redb::Error> {
        let transaction = database.begin_write()?;
        let counters;
        {
            let mut meta = transaction.open_table(META)?;
            transaction.open_table(OBJECTS)?;
            let stored =
                |key: &str, meta: &redb::Table<'_, &str, u64>| -> Result<Option<u64>, StorageError> {
                    Ok(meta.get(key)?.map(|value| value.value()))
                };
            match stored(SCHEMA, &meta)? {
                None => {
                    meta.insert(SCHEMA, SCHEMA_VERSION)?;
                    // Seconds since 1970, so that a newer store takes precedence over a lost one.
                    meta.insert(EPOCH, (now_ms / 1000).max(1))?;
                    meta.insert(REVISION, 0)?;
                }
                Some(found) if found > SCHEMA_VERSION => {
                    return Ok(Counters { epoch: 0, revision: found });
                }
                Some(_) => {}
            }
            counters = Counters {
                epoch: stored(EPOCH, &meta)?.unwrap_or(1),
                revision: stored(REVISION, &meta)?.unwrap_or(0),
            };
        }
        transaction.commit()?;
        Ok(counters)
    };
    match read()? {
        // Epoch 0 is never stored; here it signals a newer schema.
        Counters { epoch: 0, revision: found } => Err(StoreError::Newer { path: path.to_owned(), found }),
        counters => Ok(counters),
    }
}

fn load(database: &Database, revision: u64) -> Result<Image, StoreError> {
    let read = || -> Result<Image, redb::Error> {
        let table = database.begin_read()?.open_table(OBJECTS)?;
        let mut objects = Vec::new();
        for entry in table.iter()? {
            let (key, bytes) = entry?;
            objects.push((key.value().to_owned(), value(bytes.value())));
        }
        Ok(Image::new(objects.into_iter(), revision))
    };
    Ok(read()?)
}

fn open_error(error: DatabaseError, path: &Path) -> StoreError {
    match error {
        DatabaseError::DatabaseAlreadyOpen => StoreError::InUse(path.to_owned()),
        other => redb::Error::from(other).into(),
    }
}

impl From<redb::Error> for StoreError {
    fn from(error: redb::Error) -> Self {
        match error {
            redb::Error::Io(cause) if is_full(&cause) => Self::Full,
            redb::Error::Corrupted(text) => Self::Damaged(text),
            other => Self::Broken(other.to_string()),
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}
