//! Access log: one line of JSON for each request. It has its own writer thread, so that a slow disk slows no request.

mod entry;

pub use entry::Field;
pub(crate) use entry::{Entry, Notes};

use atoll_proxy::ProxyMetrics;
use std::io::{BufWriter, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::time::Duration;
use tracing::error;

/// Most lines that wait for the disk. At about 1 KiB each, they take 8 MiB.
const QUEUE_LINES_MAX: usize = 8192;
/// Pause of the writer once its queue is empty, so that a busy worker does not wake it for each line. 8192 lines in
/// this time are 400,000 a second.
const REST: Duration = Duration::from_millis(20);

/// Queues lines for the writer. Clones share the queue; the writer ends when the last one is dropped.
#[derive(Debug, Clone)]
pub(crate) struct AccessLog {
    lines: SyncSender<Entry>,
    metrics: ProxyMetrics,
}

impl AccessLog {
    /// Starts the writer.
    ///
    /// # Errors
    /// When no thread can be started.
    pub(crate) fn start(
        to: impl Write + Send + 'static,
        fields: Vec<Field>,
        metrics: ProxyMetrics,
    ) -> std::io::Result<Self> {
        let (lines, receiver) = sync_channel(QUEUE_LINES_MAX);
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write_lines(&receiver, &fields, to))?;
        Ok(Self { lines, metrics })
    }

    /// Queues a line. It is dropped, and counted, when the writer is too far behind.
    pub(crate) fn write(&self, line: Entry) {
        if let Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) = self.lines.try_send(line) {
            self.metrics.access_log_dropped.inc();
        }
    }
}

fn write_lines(lines: &Receiver<Entry>, fields: &[Field], to: impl Write) {
    let mut to = BufWriter::with_capacity(64 * 1024, to);
    let mut failing = false;
    let mut unflushed = false;
    loop {
        let next = match lines.try_recv() {
            Ok(line) => Ok(line),
            Err(TryRecvError::Disconnected) => Err(RecvTimeoutError::Disconnected),
            Err(TryRecvError::Empty) if !unflushed => lines.recv().map_err(RecvTimeoutError::from),
            Err(TryRecvError::Empty) => {
                std::thread::sleep(REST);
                lines.recv_timeout(Duration::from_millis(200))
            }
        };
        let outcome = match next {
            Ok(line) => {
                unflushed = true;
                line.write_line(fields, &mut to)
            }
            Err(RecvTimeoutError::Timeout) => {
                unflushed = false;
                to.flush()
            }
            Err(RecvTimeoutError::Disconnected) => {
                // Nobody is left to tell of an error at the very end.
                let _unheard = to.flush();
                return;
            }
        };
        match outcome {
            Ok(()) => failing = false,
            Err(error) if !failing => {
                failing = true;
                error!(%error, "can't write the access log; lines are lost until this is mended");
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::sync::mpsc;

    fn entry(path: &str) -> Entry {
        let (record, edge) =
            (crate::observe::record::Record::sample("id", path, 200), "fra1".parse().unwrap());
        Entry {
            record,
            notes: None,
            edge,
            cluster: None,
            request_bytes: 0,
            response_bytes: 0,
            head_us: None,
            behind_us: [None; 3],
        }
    }

    struct Sink(mpsc::Sender<Vec<u8>>);
    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(std::io::Error::other)?;
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_stays_a_line() {
        let (sender, written) = mpsc::channel();
        let log = AccessLog::start(Sink(sender), Field::ALL.to_vec(), ProxyMetrics::unregistered()).unwrap();
        log.write(entry("/\n\"\u{1b}[31m"));
        drop(log);
        let bytes: Vec<u8> = written.iter().flatten().collect();
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(text.matches('\n').count(), 1);
        assert!(!text.contains('\u{1b}'));
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(value["path"], "/\n\"\u{1b}[31m");
    }

    #[test]
    fn a_stuck_writer_drops_lines_and_counts_them() {
        struct Stuck(Receiver<()>);
        impl Write for Stuck {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                // Ends when the test does.
                let _ended = self.0.recv();
                Ok(bytes.len())
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let (hold, held) = mpsc::channel();
        let metrics = ProxyMetrics::unregistered();
        let log = AccessLog::start(Stuck(held), Field::ALL.to_vec(), metrics.clone()).unwrap();
        for _ in 0..3 * QUEUE_LINES_MAX {
            log.write(entry("/"));
        }
        assert!(metrics.access_log_dropped.get() > 0);
        drop(hold);
    }
}
