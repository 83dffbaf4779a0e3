//! Temporary copies of files in use, which can be brought up to date cheaply.

use super::root::Root;
use crate::disk::spare_bytes;
use rustix::fs::SeekFrom;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const CHUNK_BYTES: u64 = 256 << 10;
static ZEROS: [u8; CHUNK_BYTES as usize] = [0; _];

/// One sparse file without a name that holds the chunks of many copies, so that they take one descriptor.
#[derive(Debug)]
pub(super) struct ScratchFile {
    file: File,
    folder: PathBuf,
    end: AtomicU64,
}

impl ScratchFile {
    pub(super) fn new(root: &Root) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { file: root.temporary_file()?, folder: root.scratch.clone(), end: 0.into() }))
    }

    pub(super) fn check_room(&self, bytes: u64) -> io::Result<()> {
        match bytes > spare_bytes(&self.folder)? {
            true => Err(io::Error::other("the host's disk has no room for a copy")),
            false => Ok(()),
        }
    }

    /// Reads from the scratch file. Holes, and the range beyond its end, read as zeros.
    fn read(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        read_up_to(&self.file, into, offset).map(|length| into[length..].fill(0))
    }
}

#[derive(Debug, Clone)]
pub(super) struct FileCopy {
    scratch: Arc<ScratchFile>,
    /// The offset of each chunk in the scratch file, by its number. Those that were always holes have none.
    chunks: BTreeMap<u64, u64>,
    length: u64,
}

impl FileCopy {
    pub(super) fn new(scratch: &Arc<ScratchFile>) -> Self {
        Self { scratch: Arc::clone(scratch), chunks: BTreeMap::new(), length: 0 }
    }

    pub(super) const fn len(&self) -> u64 {
        self.length
    }

    /// Copies the first `bytes` of the original. It writes only the chunks that differ, so that a repetition does little
    /// more than read, and returns whether there were any. `inspect` gets each chunk, and can abort the copy.
    pub(super) fn update(
        &mut self,
        original: &File,
        bytes: u64,
        mut inspect: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let metadata = original.metadata()?;
        let allocated_bytes = metadata.blocks().saturating_mul(512);
        self.scratch.check_room(bytes.min(allocated_bytes).saturating_sub(self.length))?;
        let [mut new, mut old] = [(); 2].map(|()| vec![0; bytes.min(CHUNK_BYTES) as usize]);
        let (mut position, mut differs) = (0, false);
        for index in 0..bytes.div_ceil(CHUNK_BYTES) {
            let wanted = (bytes - position).min(CHUNK_BYTES) as usize;
            let end = position + wanted as u64;
            if allocated_bytes < metadata.len()
                && end <= metadata.len()
                && !self.chunks.contains_key(&index)
                && is_hole(original, position..end)
            {
                inspect(&ZEROS[..wanted])?;
                position = end;
                continue;
            }
            let length = read_up_to(original, &mut new[..wanted], position)?;
            inspect(&new[..length])?;
            let offset = *self
                .chunks
                .entry(index)
                .or_insert_with(|| self.scratch.end.fetch_add(CHUNK_BYTES, Ordering::Relaxed));
            self.scratch.read(&mut old[..length], offset)?;
            if new[..length] != old[..length] {
                self.scratch.file.write_all_at(&new[..length], offset)?;
                differs = true;
            }
            position += length as u64;
            if length < wanted {
                break;
            }
        }
        Ok(std::mem::replace(&mut self.length, position) != position || differs)
    }

    pub(super) const fn into_reader(self) -> CopyReader {
        CopyReader { copy: self, position: 0 }
    }
}

pub(super) struct CopyReader {
    copy: FileCopy,
    position: u64,
}

impl Read for CopyReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (index, offset) = (self.position / CHUNK_BYTES, self.position % CHUNK_BYTES);
        let length = (self.copy.length - self.position).min(CHUNK_BYTES - offset).min(into.len() as u64);
        let into = &mut into[..length as usize];
        match self.copy.chunks.get(&index) {
            Some(start) => self.copy.scratch.read(into, start + offset)?,
            None => into.fill(0),
        }
        self.position += length;
        Ok(length as usize)
    }
}

fn is_hole(file: &File, range: Range<u64>) -> bool {
    match rustix::fs::seek(file, SeekFrom::Data(range.start)) {
        Ok(data) => data >= range.end,
        Err(error) => error == Errno::NXIO,
    }
}

/// Fills the buffer, unless the file ends before.
fn read_up_to(file: &File, into: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut length = 0;
    while length < into.len() {
        match file.read_at(&mut into[length..], offset + length as u64) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_not_read_and_may_come_and_go() {
        let folder = tempfile::tempdir().unwrap();
        let mut copy = FileCopy::new(&ScratchFile::new(&Root::new(folder.path()).unwrap()).unwrap());
        let (file, length) = (tempfile::tempfile_in(&folder).unwrap(), 64 * CHUNK_BYTES);
        for position in [CHUNK_BYTES * 9, 5] {
            file.set_len(0).and_then(|()| file.set_len(length)).unwrap();
            file.write_all_at(&[1], position).unwrap();
            assert!(copy.update(&file, length, |_| Ok(())).unwrap());
            let (mut read, mut expected) = (Vec::new(), vec![0; length as usize]);
            copy.clone().into_reader().read_to_end(&mut read).unwrap();
            expected[position as usize] = 1;
            assert!(read == expected && copy.chunks.len() <= 2);
        }
    }

    #[test]
    fn copies_in_one_scratch_file_follow_their_originals() {
        let folder = tempfile::tempdir().unwrap();
        let scratch = ScratchFile::new(&Root::new(folder.path()).unwrap()).unwrap();
        let (path, chunk) = (folder.path().join("file"), CHUNK_BYTES as usize);
        let mut copies = [(); 2].map(|()| FileCopy::new(&scratch));
        for (byte, length) in [(1, 10), (1, chunk + 1), (2, 3 * chunk), (2, 5), (0, 2 * chunk + 7), (0, 0)] {
            let contents = [byte, byte * 2].map(|byte| vec![byte; length]);
            for (copy, content) in copies.iter_mut().zip(&contents) {
                std::fs::write(&path, content).unwrap();
                let mut update = || copy.update(&File::open(&path).unwrap(), 9 << 20, |_| Ok(())).unwrap();
                assert_eq!([update(), update()], [true, false], "{length}");
            }
            for (copy, content) in copies.iter().zip(contents) {
                let mut read = Vec::new();
                copy.clone().into_reader().read_to_end(&mut read).unwrap();
                assert!(read == content, "{length}");
            }
        }
    }
}
