//! The last lines of a sync.

use atoll_api_types::sources::SourceSync;
use atoll_process::clock::unix_ms;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

const LINES_MAX: usize = 200;
/// A longer line is split.
const LINE_BYTES_MAX: usize = 500;

/// A sync as far as it has come. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct SyncOutput(Arc<Mutex<SourceSync>>);

impl SyncOutput {
    pub(super) fn start() -> Self {
        Self(Arc::new(Mutex::new(SourceSync { started_ms: unix_ms(), ..SourceSync::default() })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SourceSync> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn snapshot(&self) -> SourceSync {
        self.lock().clone()
    }

    pub(super) fn append(&self, text: &str) {
        let mut sync = self.lock();
        for line in text.lines() {
            if sync.output.len() >= LINES_MAX {
                sync.output.remove(0);
                sync.omitted_lines += 1;
            }
            sync.output.push(line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
        }
    }

    /// Appends what a process writes, until it closes its output.
    pub(super) async fn follow(&self, pipe: Option<impl AsyncRead + Unpin>) -> io::Result<()> {
        let Some(mut pipe) = pipe.map(BufReader::new) else { return Ok(()) };
        let mut line = Vec::new();
        while (&mut pipe).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await? > 0 {
            self.append(&String::from_utf8_lossy(&line));
            line.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_last_lines_are_kept() {
        let (output, text) = (SyncOutput::start(), "é".repeat(400) + "\n" + &"line\n".repeat(LINES_MAX - 1));
        assert!(output.follow(Some(text.as_bytes())).await.is_ok());
        let sync = output.snapshot();
        assert_eq!((sync.output.len(), sync.omitted_lines, sync.output[0].len()), (LINES_MAX, 1, 300));
    }
}
