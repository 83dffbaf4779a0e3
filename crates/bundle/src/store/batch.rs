//! Many contents in one stream: for each a line with its SHA-256 and its size, and then its bytes.
//!
//! A store waits for its disk twice for a whole [`Batch`], instead of twice for each content.

use super::{INCOMING, Store, StoreError};
use crate::digest::{Digest, Hasher};
use std::collections::{BTreeSet, HashMap};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

/// Up to this many files are synced one by one. Syncing the file system also waits for what others have written.
const SYNCED_SINGLY_MAX: usize = 32;

/// Verified contents that are not in the store yet. If it is dropped, they are removed.
#[derive(Debug)]
pub struct Batch<'s> {
    store: &'s Store,
    staged: HashMap<Digest, PathBuf>,
}

impl<'s> Batch<'s> {
    /// Starts without contents.
    #[must_use]
    pub fn new(store: &'s Store) -> Self {
        Self { store, staged: HashMap::new() }
    }

    /// The number of contents since the last commit.
    #[must_use]
    pub fn count(&self) -> usize {
        self.staged.len()
    }

    /// Whether the content is here or in the store.
    #[must_use]
    pub fn has(&self, digest: &Digest) -> bool {
        self.staged.contains_key(digest) || self.store.touch(digest).is_some()
    }

    /// Takes the next `size` bytes of the stream. A stream that ends before is a mismatch.
    pub fn add(&mut self, digest: Digest, size: u64, stream: &mut impl BufRead) -> Result<(), StoreError> {
        self.store.check_room(size)?;
        let serial = self.store.serial.fetch_add(1, Ordering::Relaxed);
        let path = self.store.root.join(INCOMING).join(format!("{digest}.{serial}"));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(&path)?;
        let (useless, result) = match copy(stream.take(size), file) {
            Ok(found) if found == (digest, size) => (self.staged.insert(digest, path), Ok(())),
            Ok((found, _)) => (Some(path), Err(StoreError::Mismatch { expected: digest, found })),
            Err(error) => (Some(path), Err(error.into())),
        };
        // What stays is removed when the store is opened again.
        let _removed = useless.map(fs::remove_file);
        result
    }

    /// Moves the contents into the store. They are on disk before they have their names, and when this returns.
    pub fn commit(&mut self) -> Result<(), StoreError> {
        self.sync(self.staged.values())?;
        let mut shards = BTreeSet::new();
        for (digest, staged) in &self.staged {
            let target = self.store.path(digest);
            let shard = target.parent().unwrap_or(&self.store.root);
            if shards.insert(shard.to_owned()) {
                DirBuilder::new().recursive(true).mode(0o700).create(shard)?;
            }
            fs::rename(staged, &target)?;
        }
        self.staged.clear();
        Ok(self.sync(shards.iter())?)
    }

    fn sync<'p>(&self, mut paths: impl ExactSizeIterator<Item = &'p PathBuf>) -> io::Result<()> {
        match (self.store.sync, paths.len() <= SYNCED_SINGLY_MAX) {
            (false, _) => Ok(()),
            (true, true) => paths.try_for_each(|path| File::open(path)?.sync_all()),
            (true, false) => Ok(rustix::fs::syncfs(File::open(&self.store.root)?)?),
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        for path in self.staged.values() {
            let _gone_already = fs::remove_file(path).is_err();
        }
    }
}

fn copy(mut content: impl BufRead, mut file: File) -> io::Result<(Digest, u64)> {
    let (mut hasher, mut size) = (Hasher::new(), 0);
    loop {
        let piece = content.fill_buf()?;
        let count = piece.len();
        if count == 0 {
            return Ok((hasher.finish(), size));
        }
        hasher.update(piece);
        file.write_all(piece)?;
        content.consume(count);
        size += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batch_head, read_batch_head};

    #[test]
    fn contents_appear_only_with_the_commit_and_only_if_they_are_whole() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), 0).unwrap();
        let (empty, hello) = (Digest::of(b""), Digest::of(b"hello"));
        let text = format!("{}{}hello", batch_head(&empty, 0), batch_head(&hello, 5));
        let (mut stream, mut batch) = (text.as_bytes(), Batch::new(&store));
        while let Some((digest, size)) = read_batch_head(&mut stream).unwrap() {
            batch.add(digest, size, &mut stream).unwrap();
        }
        assert!(batch.has(&hello) && store.touch(&hello).is_none());
        batch.commit().unwrap();
        assert_eq!([empty, hello].map(|digest| store.touch(&digest)), [Some(0), Some(5)]);

        let short = batch.add(Digest::of(b"world"), 5, &mut &b"wor"[..]);
        assert!(matches!(short, Err(StoreError::Mismatch { .. })));
        batch.add(Digest::of(b"a"), 1, &mut &b"a"[..]).unwrap();
        drop(batch);
        assert_eq!(fs::read_dir(folder.path().join(INCOMING)).unwrap().count(), 0);
        assert!(read_batch_head(&mut &b"hello 5\n"[..]).is_err());
    }
}
