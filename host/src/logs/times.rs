//! Remembers when output was written: an index of (position, time) next to each output file.
//!
//! The host does not write the output itself, so it does not see each line arrive. The janitor looks often, and at most
//! every 250 ms notes a file's length and the time of its last write. A line gets the time of the first note at or
//! after its end. That is exact for the last line before a pause, and up to 250 ms late for others. Old notes are
//! thinned out: times may then be late by up to 1/256 of the line's age. Lines that are written while no host runs get
//! the time of the last of them.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Minimum time between two notes, ms.
pub(super) const NOTE_EVERY_MS: u64 = 250;
/// Maximum notes; 128 KiB on disk. After thinning, a month of constant output leaves fewer than 6000.
const NOTES_MAX: usize = 8192;
const AGE_SHARE: u64 = 256;
const NOTE_BYTES: usize = 16;

/// Records that the output up to `position` was written by `at_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Note {
    position: u64,
    at_ms: u64,
}

/// The notes, oldest first, with increasing positions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Times(Vec<Note>);

impl Times {
    /// When the line that ends at this position was written; `None` if there is no note yet.
    pub(super) fn of(&self, end: u64) -> Option<u64> {
        let index = self.0.partition_point(|note| note.position < end);
        self.0.get(index).map(|note| note.at_ms)
    }

    /// A position before which nothing was written at `since_ms` or later.
    pub(super) fn since(&self, since_ms: u64) -> u64 {
        // Searches from the oldest note: if the clock was set, reading too much is better than too little.
        let first = self.0.iter().position(|note| note.at_ms >= since_ms).unwrap_or(self.0.len());
        first.checked_sub(1).map_or(0, |before| self.0[before].position)
    }

    fn last(&self) -> Option<Note> {
        self.0.last().copied()
    }

    /// Drops notes that the promised precision does not need.
    fn thin(&mut self) {
        let Some(newest) = self.last() else { return };
        let mut kept: Vec<Note> = vec![newest];
        let mut next = newest;
        for pair in self.0.windows(2).rev() {
            let (older, note) = (pair[0], pair[1]);
            let late = next.at_ms.saturating_sub(older.at_ms);
            if note != newest && late > newest.at_ms.saturating_sub(older.at_ms) / AGE_SHARE {
                kept.push(note);
                next = note;
            }
        }
        // More than half remain only if the clock jumps back and forth.
        kept.truncate(NOTES_MAX / 2 + NOTES_MAX / 4);
        kept.reverse();
        self.0 = kept;
    }
}

/// The index on disk: the position where the file begins, then the notes. All numbers are little-endian.
#[derive(Debug)]
pub(super) struct TimesFile {
    path: PathBuf,
    count: usize,
    last: Option<Note>,
    /// The latest write that came too soon after `last` for a note. It gets one when later output follows.
    pending: Option<Note>,
}

impl TimesFile {
    /// Opens the index at `path`. Also returns the position where the file begins, if known.
    pub(super) fn open(path: PathBuf) -> (Self, Option<u64>) {
        let (base, times) = load(&path).unwrap_or_default();
        (Self { path, count: times.0.len(), last: times.last(), pending: None }, base)
    }

    /// The position of the last note.
    pub(super) fn noted(&self) -> u64 {
        self.last.map_or(0, |note| note.position)
    }

    /// All notes. Without the pending one, its lines would be dated by a later write, and then move back in time.
    pub(super) fn read(&self) -> Times {
        let mut times = self.stored();
        times.0.extend(self.pending);
        times
    }

    fn stored(&self) -> Times {
        load(&self.path).map(|(_, times)| times).unwrap_or_default()
    }

    /// Takes the file's length and the time of its last write. Writes at most one note for each [`NOTE_EVERY_MS`], and
    /// one before each pause.
    pub(super) fn note(&mut self, base: u64, position: u64, at_ms: u64) -> io::Result<()> {
        if self.pending.or(self.last).is_some_and(|known| position <= known.position) {
            return Ok(());
        }
        let is_due = |last: Option<Note>| last.is_none_or(|last| at_ms.abs_diff(last.at_ms) >= NOTE_EVERY_MS);
        if is_due(self.last)
            && let Some(pending) = self.pending.take()
        {
            self.append(base, pending)?;
        }
        let note = Note { position, at_ms };
        if !is_due(self.last) {
            self.pending = Some(note);
            return Ok(());
        }
        self.append(base, note)
    }

    fn append(&mut self, base: u64, note: Note) -> io::Result<()> {
        if self.count == 0 || self.count >= NOTES_MAX {
            let mut times = self.stored();
            times.0.push(note);
            times.thin();
            return self.replace(base, times);
        }
        let mut file = OpenOptions::new().append(true).open(&self.path)?;
        file.write_all(&encode(note))?;
        self.count += 1;
        self.last = Some(note);
        Ok(())
    }

    /// Records that the file now begins at `base`.
    pub(super) fn begins_at(&mut self, base: u64) -> io::Result<()> {
        self.pending.take_if(|note| note.position > base);
        let times = self.stored();
        self.replace(base, times)
    }

    fn replace(&mut self, base: u64, times: Times) -> io::Result<()> {
        let mut bytes = encode(Note { position: base, at_ms: 0 }).to_vec();
        times.0.iter().for_each(|note| bytes.extend(encode(*note)));
        let mut temporary = self.path.clone().into_os_string();
        temporary.push(".new");
        // Not synced: a power failure costs at most the times of lines.
        File::create(&temporary)?.write_all(&bytes)?;
        std::fs::rename(&temporary, &self.path)?;
        self.count = times.0.len();
        self.last = times.last();
        Ok(())
    }
}

fn encode(note: Note) -> [u8; NOTE_BYTES] {
    let mut bytes = [0; NOTE_BYTES];
    bytes[..8].copy_from_slice(&note.position.to_le_bytes());
    bytes[8..].copy_from_slice(&note.at_ms.to_le_bytes());
    bytes
}

fn load(path: &Path) -> Option<(Option<u64>, Times)> {
    let bytes = std::fs::read(path).ok()?;
    let mut notes = bytes.as_chunks::<NOTE_BYTES>().0.iter().map(|chunk| {
        let number = |at: usize| chunk[at..at + 8].try_into().map_or(0, u64::from_le_bytes);
        Note { position: number(0), at_ms: number(8) }
    });
    let base = notes.next()?.position;
    let mut times: Vec<Note> = notes.collect();
    // Drops what follows an incomplete write, since it is misaligned.
    let whole = times.windows(2).take_while(|pair| pair[0].position < pair[1].position).count() + 1;
    times.truncate(whole);
    Some((Some(base), Times(times)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(notes: &[(u64, u64)]) -> Times {
        Times(notes.iter().map(|(position, at_ms)| Note { position: *position, at_ms: *at_ms }).collect())
    }

    #[test]
    fn lines_get_the_time_of_the_note_after_them() {
        let times = times(&[(10, 1_000), (20, 2_000), (30, 3_000)]);
        assert_eq!(
            [1, 10, 11, 30, 31].map(|end| times.of(end)),
            [Some(1_000), Some(1_000), Some(2_000), Some(3_000), None]
        );
        assert_eq!([0, 1_000, 1_001, 2_000, 3_001].map(|since| times.since(since)), [0, 0, 10, 10, 30]);
    }

    #[test]
    fn no_line_gets_the_time_of_output_after_a_pause() {
        let folder = tempfile::tempdir().unwrap();
        let (mut file, _) = TimesFile::open(folder.path().join("times"));
        let pauses_ms = [25, 200, 6_000, 25, 25, 249, 1, 300_000, 200, 200, 200, 250, 100, 9_000];
        let mut written: Vec<(u64, u64)> = Vec::new();
        for (position, pause_ms) in (1..).zip(pauses_ms) {
            let at_ms = written.last().map_or(0, |(_, at_ms)| at_ms + pause_ms);
            written.push((position, at_ms));
            // The janitor also looks while nothing is written.
            (0..2).for_each(|_| file.note(0, position, at_ms).unwrap());
        }
        let times = file.read();
        for (position, at_ms) in written {
            let dated = times.of(position).unwrap();
            assert!((at_ms..at_ms + NOTE_EVERY_MS).contains(&dated), "written at {at_ms}, dated {dated}");
        }
    }

    #[test]
    fn a_month_of_notes_stays_bounded_and_as_exact_as_promised() {
        let folder = tempfile::tempdir().unwrap();
        let (mut file, base) = TimesFile::open(folder.path().join("times"));
        assert_eq!(base, None);
        // Sparse first, so that the test is quick; then as dense as can be.
        let (mut now, mut position) = (0, 0);
        while now < 30 * 24 * 3_600_000 {
            now += if position < 2_000 { 1_200_000 } else { 100_000 };
            position += 1;
            file.note(0, position, now).unwrap();
            assert!(file.count <= NOTES_MAX);
        }
        for _ in 0..NOTES_MAX {
            now += NOTE_EVERY_MS;
            position += 1;
            file.note(0, position, now).unwrap();
        }
        file.note(0, position + 1, now + 1).unwrap();
        assert_eq!(file.noted(), position, "not so soon after the last");
        let (again, base) = TimesFile::open(folder.path().join("times"));
        assert_eq!((base, again.noted()), (Some(0), position));
        let mut times = again.read();
        times.thin();
        for pair in times.0.windows(2) {
            let (gap, age) = (pair[1].at_ms - pair[0].at_ms, now - pair[0].at_ms);
            assert!(gap <= (age / AGE_SHARE).max(1_200_000), "{gap} at {age}");
        }
        assert!(times.0.len() > 1_000);
    }

    #[test]
    fn a_new_beginning_is_kept_and_a_torn_end_is_left_out() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("times");
        let (mut file, _) = TimesFile::open(path.clone());
        for number in 1..=3 {
            file.note(0, number * 10, number * 1_000).unwrap();
        }
        file.begins_at(30).unwrap();
        assert_eq!(file.read(), times(&[(10, 1_000), (20, 2_000), (30, 3_000)]));
        OpenOptions::new().append(true).open(&path).unwrap().write_all(&[7; 9]).unwrap();
        let (file, base) = TimesFile::open(path);
        assert_eq!((base, file.noted()), (Some(30), 30));
    }
}
