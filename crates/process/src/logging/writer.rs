//! Writes log lines on a thread of its own, so that a stalled disk or journal blocks no runtime.
//!
//! A caller still waits for its line while the log works: the last lines before a crash are the ones that matter.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A log that takes longer for a line is stalled. Nobody waits for it until it has caught up.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// Most bytes that wait. Further lines are dropped, and their number is logged.
const QUEUE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct LogWriter {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    bytes: Vec<u8>,
    /// Counts of lines.
    queued: u64,
    written: u64,
    dropped: u64,
    is_stalled: bool,
}

impl LogWriter {
    pub(super) fn start(output: impl Write + Send + 'static) -> Arc<Self> {
        let writer = Arc::new(Self::default());
        let shared = Arc::clone(&writer);
        if let Err(error) =
            std::thread::Builder::new().name("atoll-log".to_owned()).spawn(move || shared.run(output))
        {
            let _nobody_to_tell =
                writeln!(io::stderr(), "there will be no log, because no thread can be started: {error}");
        }
        writer
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut output: impl Write) {
        loop {
            let waited = self.changed.wait_while(self.queue(), |queue| queue.queued == queue.written);
            let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
            let (bytes, queued, dropped) =
                (std::mem::take(&mut queue.bytes), queue.queued, std::mem::take(&mut queue.dropped));
            drop(queue);
            let _nobody_to_tell = output.write_all(&bytes);
            if dropped > 0 {
                tracing::warn!(dropped, "the log was stalled, and lines were dropped");
            }
            let mut queue = self.queue();
            queue.written = queued;
            queue.is_stalled &= queue.queued > queued;
            self.changed.notify_all();
        }
    }
}

impl Write for &LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = self.queue();
        if queue.bytes.len() >= QUEUE_BYTES_MAX {
            queue.dropped += 1;
            return Ok(line.len());
        }
        queue.bytes.extend_from_slice(line);
        queue.queued += 1;
        self.changed.notify_all();
        let own = queue.queued;
        let waited = self
            .changed
            .wait_timeout_while(queue, STALLED_AFTER, |queue| queue.written < own && !queue.is_stalled);
        let (mut queue, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.is_stalled |= wait.timed_out();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn a_log_that_nobody_reads_blocks_nobody_and_keeps_its_first_lines() {
        let (reader, output) = io::pipe().unwrap();
        let writer = LogWriter::start(output);
        (0..5_000).for_each(|number| (&*writer).write_all(format!("{number:999}\n").as_bytes()).unwrap());
        assert!(writer.queue().bytes.len() <= QUEUE_BYTES_MAX + 1_000);
        let numbers = BufReader::new(reader).lines().map(|line| line.unwrap().trim().parse::<u32>().unwrap());
        assert!(numbers.take(1_000).eq(0..1_000));
    }
}
