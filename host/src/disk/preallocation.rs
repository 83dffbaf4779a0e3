//! Takes back space that files have allocated and never written: with `fallocate`, a program fills a disk faster than
//! any eviction. The files keep their length and their content.

use crate::folder_usage::walk;
use rustix::fs::{CWD, FallocateFlags, Mode, OFlags, ResolveFlags, SeekFrom, fallocate, openat2, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Frees that space below a folder, and returns its size. Nothing may write there meanwhile. Blocks.
pub(crate) fn release(folder: &Path) -> u64 {
    let (Ok(folder), mut freed) = (folder.canonicalize(), 0) else { return 0 };
    walk(&folder, |entry, metadata| {
        if metadata.is_file() {
            // A file system without holes keeps the space.
            freed += release_file(&entry.path()).unwrap_or(0);
        }
    });
    freed
}

fn release_file(path: &Path) -> io::Result<u64> {
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?);
    let (before, mut offset, mut data_bytes) = (file.metadata()?, 0, 0);
    // Unwritten extents count as holes here, unless the page cache has data for them.
    while offset < before.len() {
        let start = seek(&file, SeekFrom::Hole(offset))?;
        data_bytes += start - offset;
        offset = match seek(&file, SeekFrom::Data(start)) {
            Err(Errno::NXIO) => before.len(),
            result => result?,
        };
        if start < offset {
            fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, start, offset - start)?;
        }
    }
    if data_bytes < before.len() || before.blocks() * 512 > data_bytes + before.blksize() {
        // This frees the blocks beyond the end.
        file.set_len(before.len())?;
        file.set_modified(before.modified()?)?;
    }
    Ok(before.blocks().saturating_sub(file.metadata()?.blocks()) * 512)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn unwritten_space_is_freed_and_unsynced_data_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let (file, mut expected) = (File::create(&path).unwrap(), vec![0; 32 << 20]);
        fallocate(&file, FallocateFlags::empty(), 0, 32 << 20).unwrap();
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, 64 << 20).unwrap();
        for offset in [5, (9 << 20) - 2, (32 << 20) - 4] {
            file.write_all_at(b"data", offset as u64).unwrap();
            expected[offset..][..4].copy_from_slice(b"data");
        }
        assert!(release(folder.path()) > 48 << 20);
        assert!(std::fs::read(path).unwrap() == expected);
    }
}
