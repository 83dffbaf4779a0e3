//! The output file of a program, which keeps the latest part, and its index of times.

use super::times::{Times, TimesFile};
use rustix::fs::FallocateFlags;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

/// Maximum bytes of output in the report of an exit.
const TAIL_BYTES: usize = 2 << 10;
/// The length, including holes, at which a file is truncated. Filesystems limit a file's length (ext4: 16 TiB); at that
/// limit, all writes of the program would fail.
const LENGTH_MAX: u64 = 8 << 40;

/// A position in a program's output, which stays valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LogPosition(u64);

/// The output file of a program.
#[derive(Debug)]
pub(crate) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    /// Locked while old output is removed and while reading, so that no reader sees a hole.
    extent: Mutex<Extent>,
    /// Whether the file is complete: nothing will be appended.
    closed: AtomicBool,
    /// The number of readers. Lines are only counted while there are any.
    readers: AtomicUsize,
}

#[derive(Debug)]
struct Extent {
    /// The position of the file's first byte: 0, unless it was truncated.
    base: u64,
    /// The position of the oldest byte that is kept. Everything before it is a hole.
    oldest: u64,
    /// The number of lines before `oldest`, from an arbitrary start: only differences matter.
    lines: i64,
    times: TimesFile,
}

/// The file's current state.
#[derive(Debug, Clone, Copy)]
struct FileState {
    /// The position of the next byte to be written.
    end: u64,
    /// When the file was last written to, ms since 1970.
    written_ms: u64,
    /// The filesystem's block size, bytes: holes consist of whole blocks.
    block: u64,
}

/// A part of the output.
#[derive(Debug)]
pub(super) struct Piece {
    /// The position of the first byte. Greater than the requested one if that is gone.
    pub(super) start: u64,
    /// Set if `start` is greater than requested: the number of lines before it, from an arbitrary start.
    pub(super) lines_before: Option<i64>,
    pub(super) bytes: Vec<u8>,
    /// Whether this is the end of the current output.
    pub(super) at_end: bool,
    /// When the file was last written to, ms since 1970.
    pub(super) written_ms: u64,
}

/// The result of [`LogFile::look`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileScan {
    /// The position of the next byte to be written.
    pub(super) end: u64,
    /// Whether old output was removed.
    pub(super) trimmed: bool,
}

/// A reader. Lines are counted while there is one.
#[derive(Debug)]
pub(super) struct LogReader(Arc<LogFile>);

impl LogFile {
    /// Opens the file at `path`, which keeps its last `bytes_max` bytes. The index's name is the same with `.times`
    /// appended.
    #[must_use]
    pub(crate) fn new(path: PathBuf, bytes_max: u64) -> Self {
        // COMPAT(7e089ae): earlier versions of the host kept older output in this file.
        let _absent = std::fs::remove_file(path.with_added_extension("1"));
        let (times, base) = TimesFile::open(times_path(&path));
        let base = base.unwrap_or(0);
        let oldest = base + hole_at_front(&path).unwrap_or(0);
        Self {
            path,
            bytes_max,
            extent: Mutex::new(Extent { base, oldest, lines: 0, times }),
            closed: AtomicBool::new(false),
            readers: AtomicUsize::new(0),
        }
    }

    /// The path to which programs append.
    #[must_use]
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Adds a line of the host's own, and first ends the program's last one. Blocks.
    pub(crate) fn append(&self, line: &str) -> io::Result<()> {
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&self.path)?;
        let mut last = *b"\n";
        if let Some(offset) = file.metadata()?.len().checked_sub(1) {
            file.read_at(&mut last, offset)?;
        }
        let separator = if last == *b"\n" { "" } else { "\n" };
        file.write_all(format!("{separator}{line}").as_bytes())
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Marks the output as complete, so that following readers end. From now on the host writes no files next to it,
    /// and the folder can be removed.
    pub(crate) fn close(&self) {
        let _no_look = self.extent();
        self.closed.store(true, Ordering::Release);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// The current end of the output.
    #[must_use]
    pub(crate) fn mark(&self) -> LogPosition {
        LogPosition(self.reach().1)
    }

    /// The latest output since `mark`, as text of at most 2 KiB.
    #[must_use]
    pub(crate) fn tail_since(&self, mark: LogPosition) -> String {
        let (_, end) = self.reach();
        let from = mark.0.max(end.saturating_sub(TAIL_BYTES as u64));
        let piece = self.read(from, TAIL_BYTES);
        tail_text(&piece.map(|piece| piece.bytes).unwrap_or_default())
    }

    /// Registers a reader.
    pub(super) fn reading(self: &Arc<Self>) -> LogReader {
        self.readers.fetch_add(1, Ordering::AcqRel);
        LogReader(Arc::clone(self))
    }

    /// The positions of the oldest byte that is kept and of the next one to be written.
    pub(super) fn reach(&self) -> (u64, u64) {
        let mut extent = self.extent();
        let end = self.now(&mut extent).map_or(extent.oldest, |now| now.end);
        (extent.oldest, end)
    }

    /// The index of times.
    pub(super) fn times(&self) -> Times {
        self.extent().times.read()
    }

    /// Reads at most `bytes_max` bytes, starting at a position or at the oldest byte after it. If the program could not
    /// be started so far, there is no output.
    pub(super) fn read(&self, from: u64, bytes_max: usize) -> io::Result<Piece> {
        let mut extent = self.extent();
        let now = self.now(&mut extent)?;
        // If the position is after the end, somebody else has truncated the file.
        let start = from.clamp(extent.oldest, now.end);
        let to = now.end.min(start + bytes_max as u64);
        let bytes = if start < to { self.read_at(&extent, start, to)? } else { Vec::new() };
        let at_end = start + bytes.len() as u64 >= now.end;
        let lines_before = (start > from).then_some(extent.lines);
        Ok(Piece { start, lines_before, bytes, at_end, written_ms: now.written_ms })
    }

    /// The number of lines before a position, from an arbitrary start: only differences matter.
    pub(super) fn lines_before(&self, position: u64) -> io::Result<i64> {
        let mut extent = self.extent();
        let _now = self.now(&mut extent)?;
        Ok(extent.lines + self.count_lines(&extent, extent.oldest, position)?)
    }

    /// Removes old output if the file is over its limit, and notes its length in the index of times.
    pub(super) fn look(&self) -> io::Result<FileScan> {
        let mut extent = self.extent();
        let now = self.now(&mut extent)?;
        if self.is_closed() {
            return Ok(FileScan { end: now.end, trimmed: false });
        }
        let base = extent.base;
        let noted = extent.times.note(base, now.end, now.written_ms);
        let mut trimmed = false;
        // Trim an eighth of the limit at a time, so that this happens rarely.
        if now.end - extent.oldest > self.bytes_max + self.bytes_max / 8 {
            trimmed = self.trim(&mut extent, now)?;
        }
        noted.map(|()| FileScan { end: now.end, trimmed })
    }

    /// Replaces everything except the last `bytes_max` bytes by a hole. If the filesystem can't do that, removes all
    /// output: a full disk is worse than lost output.
    fn trim(&self, extent: &mut Extent, now: FileState) -> io::Result<bool> {
        let kept = now.end - extent.base - self.bytes_max;
        // Removes whole blocks only. The next host then finds the start of the output where the file's data begins.
        let oldest = extent.base + kept / now.block * now.block;
        if oldest <= extent.oldest {
            return Ok(false);
        }
        let file = OpenOptions::new().write(true).open(&self.path)?;
        if now.end - extent.base > LENGTH_MAX {
            return self.truncate(extent, &file).map(|()| true);
        }
        let lines = self.lines_if_read(extent, oldest);
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let (from, length) = (extent.oldest - extent.base, oldest - extent.oldest);
        if let Err(cause) = rustix::io::retry_on_intr(|| rustix::fs::fallocate(&file, punch, from, length)) {
            self.truncate(extent, &file)?;
            return Err(cause.into());
        }
        extent.lines += lines;
        extent.oldest = oldest;
        Ok(true)
    }

    /// Frees all but the last `bytes_max` bytes of a closed file, if the filesystem can.
    pub(super) fn shorten(&self, bytes_max: u64) {
        let mut extent = self.extent();
        let Ok(now) = self.now(&mut extent) else { return };
        let hole = (now.end - extent.base).saturating_sub(bytes_max) / now.block * now.block;
        let punch = |file| {
            rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, hole)
                .is_ok()
        };
        if extent.base + hole > extent.oldest
            && OpenOptions::new().write(true).open(&self.path).is_ok_and(punch)
        {
            extent.oldest = extent.base + hole;
        }
    }

    /// Truncates the file. Output that arrives between the check of its length and the truncation is lost without
    /// notice.
    fn truncate(&self, extent: &mut Extent, file: &File) -> io::Result<()> {
        extent.lines += self.lines_if_read(extent, u64::MAX);
        let end = extent.base + file.metadata()?.len();
        file.set_len(0)?;
        (extent.base, extent.oldest) = (end, end);
        extent.times.begins_at(end)
    }

    fn lines_if_read(&self, extent: &Extent, to: u64) -> i64 {
        if self.readers.load(Ordering::Acquire) == 0 {
            return 0;
        }
        self.count_lines(extent, extent.oldest, to).unwrap_or(0)
    }

    /// Reads the file's state. If somebody else has truncated it, it continues at the last known end of the output.
    fn now(&self, extent: &mut Extent) -> io::Result<FileState> {
        let data = match std::fs::metadata(&self.path) {
            Ok(data) => data,
            // The program has not been started yet, or the instance is being removed.
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                return Ok(FileState { end: extent.oldest, written_ms: 0, block: 1 });
            }
            Err(cause) => return Err(cause),
        };
        let known = extent.times.noted().max(extent.oldest);
        if extent.base + data.len() < known {
            (extent.base, extent.oldest) = (known, known);
            if !self.is_closed() {
                extent.times.begins_at(known)?;
            }
        }
        let end = extent.base + data.len();
        Ok(FileState { end, written_ms: written_ms(&data), block: data.blksize().max(1) })
    }

    fn read_at(&self, extent: &Extent, from: u64, to: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.part(extent, from, to)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn count_lines(&self, extent: &Extent, from: u64, to: u64) -> io::Result<i64> {
        let mut part = match self.part(extent, from, to) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(0),
            part => part?,
        };
        let (mut buffer, mut lines) = (vec![0; 64 << 10], 0);
        loop {
            let count = part.read(&mut buffer)?;
            if count == 0 {
                return Ok(lines);
            }
            let ends = buffer[..count].iter().filter(|byte| **byte == b'\n').count();
            lines += i64::try_from(ends).unwrap_or(0);
        }
    }

    /// Opens the part between two positions, as far as it exists.
    fn part(&self, extent: &Extent, from: u64, to: u64) -> io::Result<io::Take<File>> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(from - extent.base))?;
        Ok(file.take(to.saturating_sub(from)))
    }

    fn extent(&self) -> MutexGuard<'_, Extent> {
        self.extent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::ops::Deref for LogReader {
    type Target = LogFile;
    fn deref(&self) -> &LogFile {
        &self.0
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.0.readers.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The index of times that belongs to an output file.
pub(super) fn times_path(output: &Path) -> PathBuf {
    output.with_added_extension("times")
}

fn written_ms(data: &Metadata) -> u64 {
    let since = data.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    since.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
}

/// The length of the hole at the start of a file, in bytes.
fn hole_at_front(path: &Path) -> io::Result<u64> {
    let file = File::open(path)?;
    match rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(0)) {
        // The file is empty or one single hole.
        Err(rustix::io::Errno::NXIO) => Ok(file.metadata()?.len()),
        data => Ok(data?),
    }
}

/// `bytes` as text of at most `TAIL_BYTES`; cuts off the beginning.
fn tail_text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]).into_owned();
    let mut start = text.len().saturating_sub(TAIL_BYTES);
    while !text.is_char_boundary(start) {
        start += 1;
    }
    text[start..].to_owned()
}

#[cfg(test)]
mod tests;
