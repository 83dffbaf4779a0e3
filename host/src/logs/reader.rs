//! Reads output as a stream of lines. Filters them here, so that only the requested ones are sent.

use super::LogFile;
use super::file::LogReader;
use super::split::{LINE_BYTES_MAX, SplitLine, Splitter};
use super::times::Times;
use atoll_wire::node::{LogLine, LogLines, ReadLogs};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Bytes to read at a time. An answer holds at most this much, plus one line.
const PIECE_BYTES: usize = 16 << 10;
/// Bytes to read at a time when only the starts of lines are kept.
const SCAN_BYTES: usize = 64 << 10;
/// Queue capacity for answers to a slow reader; 128 KiB for each stream.
const ANSWERS_MAX: usize = 4;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Maximum earlier lines.
const TAIL_LINES_MAX: usize = 10_000;
/// How far back the search for earlier lines begins, in bytes. Each further step covers eight times as much.
const LOOK_BACK_BYTES: u64 = 256 << 10;

/// Answers a question with lines of `file`: earlier ones, and with `follow` also new ones until the stream is dropped
/// or the file closed. The stream ends after an error.
#[must_use]
pub(crate) fn read(file: &Arc<LogFile>, question: ReadLogs) -> ReceiverStream<io::Result<LogLines>> {
    let (sender, receiver) = mpsc::channel(ANSWERS_MAX);
    let reading = file.reading();
    tokio::spawn(async move {
        if let Err(cause) = pump(reading, question, &sender).await {
            // The usual cause is that the reader has gone away, and then this fails too.
            let _gone = sender.send(Err(cause)).await;
        }
    });
    ReceiverStream::new(receiver)
}

async fn pump(
    file: LogReader,
    question: ReadLogs,
    sender: &mpsc::Sender<io::Result<LogLines>>,
) -> io::Result<()> {
    let follow = question.follow;
    let mut cursor = blocking(move || Cursor::open(file, question)).await?;
    loop {
        // Check this first: what was appended before the file was closed is still read.
        let last = !follow || cursor.file.is_closed();
        let (back, answer, at_end) = blocking(move || {
            let (answer, at_end) = cursor.step(last)?;
            Ok((cursor, answer, at_end))
        })
        .await?;
        cursor = back;
        if !answer.lines.is_empty() || answer.lost > 0 || answer.caught_up {
            sender.send(Ok(answer)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        if at_end && last {
            return Ok(());
        }
        if at_end {
            tokio::select! {
                () = tokio::time::sleep(LOOK_EVERY) => {}
                () = sender.closed() => return Ok(()),
            }
        }
    }
}

/// A reader's position.
#[derive(Debug)]
struct Cursor {
    file: LogReader,
    question: ReadLogs,
    splitter: Splitter,
    times: Times,
    /// The number of lines before the splitter's position, as the file counts them.
    lines: i64,
    /// The end of the output when the request arrived.
    asked_at: u64,
    caught_up: bool,
}

impl Cursor {
    fn open(file: LogReader, question: ReadLogs) -> io::Result<Self> {
        let (times, (_, asked_at), splitter) = (file.times(), file.reach(), Splitter::default());
        let mut cursor = Self { file, question, splitter, times, lines: 0, asked_at, caught_up: false };
        let start = match cursor.question.after {
            Some(position) => position,
            None => cursor.start_of_tail()?,
        };
        cursor.lines = cursor.file.lines_before(start)?;
        cursor.splitter.seek(start, false);
        Ok(cursor)
    }

    /// The position of the first line to return.
    fn start_of_tail(&mut self) -> io::Result<u64> {
        let wanted = usize::try_from(self.question.tail_lines).unwrap_or(usize::MAX).min(TAIL_LINES_MAX);
        let (oldest, _) = self.file.reach();
        let end = self.asked_at.max(oldest);
        if wanted == 0 {
            return Ok(end);
        }
        let low = oldest.max(self.times.since(self.question.since_ms));
        let mut back = LOOK_BACK_BYTES;
        loop {
            let from = low.max(end.saturating_sub(back));
            let starts = self.matches_between(from, oldest, end, wanted)?;
            if from == low || starts.len() == wanted {
                return Ok(starts.front().copied().unwrap_or(end));
            }
            back *= 8;
        }
    }

    /// The starts of the last `wanted` matching lines that end after `from`.
    fn matches_between(
        &mut self,
        from: u64,
        oldest: u64,
        end: u64,
        wanted: usize,
    ) -> io::Result<VecDeque<u64>> {
        // Begin early enough to see the first line from its start.
        let begin = oldest.max(from.saturating_sub(LINE_BYTES_MAX as u64));
        let mut splitter = Splitter::default();
        splitter.seek(begin, begin > oldest);
        let mut starts = VecDeque::new();
        while splitter.position() < end {
            let piece = self.file.read(splitter.position(), SCAN_BYTES)?;
            if piece.bytes.is_empty() {
                break;
            }
            if piece.start != splitter.position() {
                splitter.seek(piece.start, true);
            }
            let (times, question) = (&self.times, &self.question);
            let mut keep = |found: &SplitLine<'_>, headless: bool| {
                let at_ms = times.of(found.end).unwrap_or(piece.written_ms);
                if !headless
                    && found.end > from
                    && found.start < end
                    && matches(question, &found.text(), at_ms)
                {
                    starts.push_back(found.start);
                }
            };
            splitter.feed(&piece.bytes, &mut keep);
            if piece.at_end || splitter.position() >= end {
                splitter.rest(&mut keep);
                break;
            }
            while starts.len() > wanted {
                starts.pop_front();
            }
        }
        while starts.len() > wanted {
            starts.pop_front();
        }
        Ok(starts)
    }

    /// Reads the next lines. Also returns whether the end is reached. With `last`, an unfinished line is included.
    fn step(&mut self, last: bool) -> io::Result<(LogLines, bool)> {
        let piece = self.file.read(self.splitter.position(), PIECE_BYTES)?;
        let mut answer = LogLines::default();
        if piece.start != self.splitter.position() {
            let lines = piece.lines_before.unwrap_or(self.lines);
            // If only a part of a line is lost, the whole line counts as lost.
            answer.lost = u64::try_from(lines - self.lines).unwrap_or(0).max(1);
            self.lines = lines;
            self.splitter.seek(piece.start, false);
        }
        let end = piece.start + piece.bytes.len() as u64;
        if !(piece.at_end && self.caught_up) && self.times.of(end).is_none() {
            self.times = self.file.times();
        }
        let (times, question, lines) = (&self.times, &self.question, &mut self.lines);
        let mut keep = |found: &SplitLine<'_>, _headless: bool| {
            let at_ms = times.of(found.end).unwrap_or(piece.written_ms);
            let text = found.text();
            if (question.follow || found.start < self.asked_at) && matches(question, &text, at_ms) {
                let (text, position, cut) = (text.into_owned(), found.end, found.cut);
                answer.lines.push(LogLine { text, at_ms, position, cut });
            }
        };
        self.splitter.feed(&piece.bytes, |found, headless| {
            *lines += 1;
            keep(found, headless);
        });
        // A reader that does not follow ends at the output that existed when it asked, even if the program keeps
        // writing.
        let at_end = piece.at_end || (!self.question.follow && self.splitter.position() >= self.asked_at);
        if at_end && last {
            self.splitter.rest(&mut keep);
        }
        answer.caught_up = at_end && !self.caught_up;
        self.caught_up |= at_end;
        Ok((answer, at_end))
    }
}

fn matches(question: &ReadLogs, text: &str, at_ms: u64) -> bool {
    at_ms >= question.since_ms && (question.contains.is_empty() || text.contains(&question.contains))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests;
