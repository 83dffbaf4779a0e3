//! The caches of builds: a folder for each app, below `builds/` in the data folder.

use crate::disk::DiskSpace;
use crate::disk::image::{DiskImage, Provisioning};
use crate::folder_usage::disk_usage;
use atoll_bundle::remove_tree;
use atoll_model::build::BuildOrder;
use atoll_process::files::{private_dir, write_atomic};
use prometheus_client::metrics::counter::Counter;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const UNUSED_KEPT: Duration = Duration::from_secs(14 * 24 * 3_600);
/// The builders' folders in a cache. The app's commands can write into theirs, so podman has another one.
const IMAGES: &str = "images";
const COMMANDS: &str = "commands";
/// The file with a cache's size in bytes. Its time is that of the last use.
const SIZE_FILE: &str = "size";
/// Prefix of folders that wait for their removal.
const DISCARDED: &str = ".discarded-";

/// The caches of a host. All functions block.
#[derive(Debug, Clone)]
pub(crate) struct BuildCaches {
    root: PathBuf,
    bytes_max: u64,
    evicted: Counter,
}

impl BuildCaches {
    pub(super) const fn new(root: PathBuf, bytes_max: u64, evicted: Counter) -> Self {
        Self { root, bytes_max, evicted }
    }

    /// The builder's folder.
    pub(crate) fn folder(&self, order: &BuildOrder) -> PathBuf {
        self.root.join(&order.cache).join(if order.recipe.makes_image { IMAGES } else { COMMANDS })
    }

    /// Creates the builder's folder if it is missing. With a limit, it is in a disk image.
    pub(crate) fn open(&self, order: &BuildOrder, limit_bytes: Option<u64>) -> io::Result<PathBuf> {
        let image = DiskImage::at(self.folder(order));
        private_dir(&self.root)?;
        private_dir(&self.root.join(&order.cache))?;
        // Two builds of an app may start together.
        let lock = fs::File::open(self.root.join(&order.cache))?;
        lock.lock()?;
        let is_usable =
            |bytes| image.has_size(bytes) && image.mount(Provisioning::Thin).is_ok() && !image.has_failed();
        if !limit_bytes.is_some_and(is_usable) {
            image.remove()?;
            if let Some(bytes) = limit_bytes {
                remove_tree(&image.folder)?;
                image.create(bytes, Provisioning::Thin)?;
            }
        }
        private_dir(&image.folder)?;
        Ok(image.folder)
    }

    /// Whether the image of a build's cache has next to no room.
    pub(super) fn is_full(&self, order: &BuildOrder) -> bool {
        let image = DiskImage::at(self.folder(order));
        image.exists()
            && DiskSpace::of(&image.folder).is_ok_and(|space| space.free_bytes < space.total_bytes / 16)
    }

    fn images(&self, name: &str) -> [DiskImage; 2] {
        [IMAGES, COMMANDS].map(|folder| DiskImage::at(self.root.join(name).join(folder)))
    }

    /// The [pending bytes](DiskImage::pending_bytes) of an app's cache.
    pub(super) fn pending_bytes(&self, order: &BuildOrder) -> u64 {
        self.images(&order.cache).iter().map(DiskImage::pending_bytes).sum()
    }

    /// Measures an app's cache, and notes its size and its use.
    pub(super) fn measure(&self, order: &BuildOrder) -> u64 {
        let folder = self.root.join(&order.cache);
        let usage = |image: DiskImage| image.allocated_bytes().unwrap_or_else(|| disk_usage(&image.folder));
        let bytes = self.images(&order.cache).map(usage).into_iter().fold(0, u64::saturating_add);
        // Without the note, it is the first to be removed.
        let _noted = write_atomic(&folder.join(SIZE_FILE), bytes.to_string().as_bytes(), 0o600).is_ok();
        bytes
    }

    /// The caches that are too old, and the least recently used ones for which there is no room; on a tight
    /// disk, all.
    pub(crate) fn surplus(&self, now: SystemTime, is_tight: bool) -> io::Result<Vec<String>> {
        let usage = |name: String| {
            let file = self.root.join(&name).join(SIZE_FILE);
            let used =
                fs::metadata(&file).and_then(|facts| facts.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
            (used, fs::read_to_string(file).ok().and_then(|text| text.parse().ok()).unwrap_or(0_u64), name)
        };
        let mut all: Vec<_> =
            self.names()?.into_iter().filter(|name| !name.starts_with(DISCARDED)).map(usage).collect();
        all.sort_unstable();
        let mut total = 0_u64;
        let is_surplus = |(used, bytes, _): &(SystemTime, u64, String)| {
            total = total.saturating_add(*bytes);
            is_tight || total > self.bytes_max || now.duration_since(*used).is_ok_and(|age| age > UNUSED_KEPT)
        };
        Ok(all.into_iter().rev().filter(is_surplus).map(|(.., name)| name).collect())
    }

    /// Detaches a cache from its name at once. [`Self::remove_discarded`] frees its space.
    pub(crate) fn discard(&self, name: &str) -> io::Result<()> {
        fs::rename(
            self.root.join(name),
            self.root.join(format!("{DISCARDED}{:016x}", rand::random::<u64>())),
        )?;
        self.evicted.inc();
        Ok(())
    }

    pub(crate) fn remove_discarded(&self) -> io::Result<()> {
        let names = self.names()?;
        names.iter().filter(|name| name.starts_with(DISCARDED)).try_for_each(|name| {
            self.images(name).iter().try_for_each(DiskImage::remove)?;
            remove_tree(&self.root.join(name))
        })
    }

    fn names(&self) -> io::Result<Vec<String>> {
        match fs::read_dir(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_least_recently_used_caches_go_first() {
        let top = tempfile::tempdir().unwrap();
        let (caches, now) =
            (BuildCaches::new(top.path().join("builds"), 250_000, Counter::default()), SystemTime::now());
        for (name, age_s) in [("a", 10), ("b", 30), ("c", 20)] {
            let order = BuildOrder { cache: name.to_owned(), ..BuildOrder::default() };
            fs::write(caches.open(&order, None).unwrap().join("file"), vec![1; 100_000]).unwrap();
            assert!(caches.measure(&order) >= 100_000);
            let note = fs::File::open(caches.root.join(name).join(SIZE_FILE)).unwrap();
            note.set_modified(now - Duration::from_secs(age_s)).unwrap();
        }
        assert_eq!(caches.surplus(now, false).unwrap(), ["b"]);
        assert_eq!(caches.surplus(now, true).unwrap(), ["a", "c", "b"]);
        caches.discard("b").unwrap();
        caches.remove_discarded().unwrap();
        assert_eq!(caches.names().unwrap().len(), 2);
        assert_eq!(caches.surplus(now + UNUSED_KEPT, false).unwrap(), ["a", "c"]);
    }
}
