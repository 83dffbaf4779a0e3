//! The end that has the original.

use crate::error::{TransferError, at};
use crate::index::{self, Entries};
use crate::message::Message;
use crate::scanner::{ScanPolicy, Scanner, WrittenBlocks};
use atoll_bundle::file_times::{SETTLED_AFTER, notes_mapped_writes};
use rustix::fs::Stat;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Sends the changes of some folders.
#[derive(Debug)]
pub struct Sender {
    root: File,
    names: BTreeSet<Vec<u8>>,
    keeps_owners: bool,
    pub(crate) settled_after: Duration,
    index: Entries,
}

/// What a pass has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PassTotals {
    /// The number of files, folders and links.
    pub entries: u64,
    /// The size of all files.
    pub bytes: u64,
    /// The size of the messages.
    pub sent_bytes: u64,
}

impl Sender {
    /// Prepares to send the entries of `root` with these names. `keeps_owners` must be the same at both ends.
    ///
    /// # Errors
    /// If the folder can't be opened.
    pub fn new(root: &Path, names: &[String], keeps_owners: bool) -> Result<Self, TransferError> {
        let root = File::open(root).map_err(at(root.as_os_str().as_encoded_bytes()))?;
        let names = names.iter().map(|name| name.clone().into_bytes()).collect();
        Ok(Self { root, names, keeps_owners, settled_after: SETTLED_AFTER, index: Entries::new() })
    }

    /// Writes one pass. `is_last` promises that nobody writes any more. It ends early once `is_cancelled`.
    ///
    /// # Errors
    /// If a file can't be read, or the output fails.
    pub fn pass(
        &mut self,
        output: &mut dyn Write,
        is_last: bool,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<PassTotals, TransferError> {
        let settled_after = (notes_mapped_writes(&self.root) && !is_last).then_some(self.settled_after);
        let mut policy =
            SendPolicy { output, is_cancelled, settled_after, buffer: Vec::new(), sent_bytes: 0 };
        let mut scanner = Scanner::new(&mut policy, self.keeps_owners, !is_last);
        let before = std::mem::take(&mut self.index);
        self.index = scanner.scan((self.root.as_fd(), b""), self.names.clone(), before)?;
        let (entries, bytes) = (scanner.entries, scanner.bytes);
        policy.changed(Message::End { digest: index::digest(&self.index).as_bytes().to_vec() })?;
        policy.output.flush().map_err(TransferError::Connection)?;
        Ok(PassTotals { entries, bytes, sent_bytes: policy.sent_bytes })
    }
}

struct SendPolicy<'a> {
    output: &'a mut dyn Write,
    is_cancelled: &'a dyn Fn() -> bool,
    /// `None` if versions are of no use.
    settled_after: Option<Duration>,
    buffer: Vec<u8>,
    sent_bytes: u64,
}

impl ScanPolicy for SendPolicy<'_> {
    fn changed(&mut self, message: Message) -> Result<(), TransferError> {
        self.buffer.clear();
        message.encode(&mut self.buffer);
        self.sent_bytes += self.buffer.len() as u64;
        self.output.write_all(&self.buffer).map_err(TransferError::Connection)
    }

    fn goes_on(&mut self) -> Result<(), TransferError> {
        match (self.is_cancelled)() {
            true => Err(TransferError::Connection(io::ErrorKind::Interrupted.into())),
            false => Ok(()),
        }
    }

    fn will_see_writes(&mut self, file: &File, stat: &Stat) -> bool {
        let changed = SystemTime::UNIX_EPOCH
            + Duration::new(stat.st_ctime.max(0).cast_unsigned(), stat.st_ctime_nsec as u32);
        let is_settled =
            self.settled_after.is_some_and(|after| changed.elapsed().is_ok_and(|age| age >= after));
        // A page of a memory map that is dirty takes further writes unnoticed. Syncing makes all pages clean.
        is_settled && file.sync_data().is_ok()
    }

    fn written_blocks(&mut self, _path: &[u8]) -> Option<WrittenBlocks> {
        None
    }
}
