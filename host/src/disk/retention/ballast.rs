//! Holds room for small archives, in case that something else fills the disk.
//!
//! The large file is removed when its room is needed, and a program that still writes may take that first. The spare files
//! are written in place, so their blocks are never free.

use super::selection::SMALL_BYTES_MAX;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const LARGE_FILE: &str = "ballast";
/// The spare files of each kind.
const SPARES: usize = 16;

/// What a spare file is for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Spare {
    Archive,
    Description,
}

impl Spare {
    pub(super) const fn bytes(self) -> u64 {
        match self {
            Self::Archive => 2 << 20,
            Self::Description => 64 << 10,
        }
    }

    fn paths(self, folder: &Path) -> impl Iterator<Item = PathBuf> {
        (0..SPARES).map(move |number| folder.join(format!("{LARGE_FILE}-{}-{number}", self.bytes())))
    }

    /// Renames a spare file to `path`, and opens it with its blocks. [`finish`] gives the unused ones back.
    pub(super) fn take(self, path: &Path) -> Option<File> {
        self.paths(path.parent()?).find(|spare| fs::rename(spare, path).is_ok())?;
        File::options().write(true).open(path).ok()
    }
}

pub(super) fn allocate(folder: &Path) -> io::Result<()> {
    let kinds = [Spare::Description, Spare::Archive].into_iter();
    let spares = kinds.flat_map(|kind| kind.paths(folder).map(move |path| (path, kind.bytes())));
    // Descriptions and the ends of archives need room too.
    for (path, bytes) in spares.chain([(folder.join(LARGE_FILE), SMALL_BYTES_MAX + (1 << 20))]) {
        let file = File::options().create(true).append(true).mode(0o600).open(path)?;
        // The length stays, because the file may just have become an archive.
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes)?;
    }
    Ok(())
}

pub(super) fn release(folder: &Path) {
    let _absent = fs::remove_file(folder.join(LARGE_FILE));
}

/// Ends a file where its writer is, and makes it durable. Returns its length.
pub(super) fn finish(mut file: &File) -> io::Result<u64> {
    let length = file.stream_position()?;
    file.set_len(length)?;
    file.sync_all().map(|()| length)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_spare_file_comes_with_its_blocks_and_ends_with_its_content() {
        let folder = tempfile::tempdir().unwrap();
        allocate(folder.path()).unwrap();
        for number in 0..SPARES {
            let path = folder.path().join(format!("{number}.tar"));
            let mut file = Spare::Archive.take(&path).unwrap();
            assert!(file.metadata().unwrap().blocks() * 512 >= Spare::Archive.bytes());
            file.write_all(b"a failed attempt").unwrap();
            file.rewind().unwrap();
            file.write_all(b"data").unwrap();
            assert_eq!((finish(&file).unwrap(), fs::read(path).unwrap()), (4, b"data".to_vec()));
        }
        assert!(Spare::Archive.take(&folder.path().join("last.tar")).is_none());
    }
}
