//! The last output of instances that were removed. All methods block.

use super::file::{LogFile, times_path};
use atoll_model::InstanceId;
use atoll_process::files::private_dir;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use std::{fs, io};

const FOLDER: &str = "retired-logs";
const FILE: &str = "output.log";
/// Control remembers instances for as long.
const KEPT: Duration = Duration::from_secs(3 * 24 * 3600);
const DEFAULT_BYTES_MAX: u64 = 256 << 20;
/// How much of an instance's output is kept.
const TAIL_BYTES: u64 = 1 << 20;
/// What an instance counts for besides its output. This also bounds their number.
const OVERHEAD_BYTES: u64 = 64 << 10;

/// A folder for each instance. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct RetiredLogs {
    folder: PathBuf,
    bytes_max: u64,
    /// The disk space in use.
    bytes: prometheus_client::metrics::gauge::Gauge,
    changing: Arc<Mutex<()>>,
}

impl RetiredLogs {
    pub(crate) fn new(data_dir: &Path, bytes_max: Option<u64>, metrics: &atoll_process::Metrics) -> Self {
        let bytes = metrics.gauge(
            "atoll_host_retired_log_bytes",
            "Output of removed instances, as host.retired_log_bytes_max counts it",
        );
        Self {
            folder: data_dir.join(FOLDER),
            bytes_max: bytes_max.unwrap_or(DEFAULT_BYTES_MAX),
            bytes,
            changing: Arc::default(),
        }
    }

    /// Keeps the end of a closed file, whose own folder is about to be removed.
    pub(crate) fn keep(&self, instance: &InstanceId, log: &LogFile) -> io::Result<()> {
        let (folder, changing) = (self.folder.join(instance.as_str()), self.changing.lock());
        private_dir(&folder)?;
        log.shorten(TAIL_BYTES);
        let kept = folder.join(FILE);
        for (from, to) in [(times_path(log.path()), times_path(&kept)), (log.path().to_owned(), kept)] {
            // A link, since readers that follow the file have its last lines yet to read.
            match fs::hard_link(from, to) {
                // The program has never started, or has written nothing.
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        self.bytes.inc_by(size_of(&folder) as i64);
        drop(changing);
        if self.bytes.get() as u64 > self.bytes_max { self.sweep(SystemTime::now()) } else { Ok(()) }
    }

    pub(crate) fn open(&self, instance: &InstanceId) -> Option<Arc<LogFile>> {
        let folder = Some(self.folder.join(instance.as_str())).filter(|folder| folder.is_dir())?;
        let log = LogFile::new(folder.join(FILE), TAIL_BYTES);
        log.close();
        Some(Arc::new(log))
    }

    /// Removes what has had its time, and the oldest of what is too much.
    pub(crate) fn sweep(&self, now: SystemTime) -> io::Result<()> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let entries = match fs::read_dir(&self.folder) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        let dated = |entry: fs::DirEntry| Ok((entry.metadata()?.modified()?, entry.path()));
        let mut folders = entries.map(|entry| dated(entry?)).collect::<io::Result<Vec<_>>>()?;
        folders.sort();
        let (mut total, mut kept) = (0, 0);
        for (retired, folder) in folders.into_iter().rev() {
            total += size_of(&folder);
            if total > self.bytes_max || retired + KEPT < now {
                fs::remove_dir_all(folder)?;
            } else {
                kept = total;
            }
        }
        self.bytes.set(kept as i64);
        Ok(())
    }
}

fn size_of(folder: &Path) -> u64 {
    OVERHEAD_BYTES + fs::metadata(folder.join(FILE)).map_or(0, |file| file.blocks() * 512)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_end_of_the_output_stays_until_it_is_too_old_or_too_much() {
        let folder = tempfile::tempdir().unwrap();
        let logs = RetiredLogs::new(folder.path(), Some(3 * TAIL_BYTES), &atoll_process::Metrics::new());
        let instances = [1, 2, 3].map(|number| InstanceId::from_parts(number, Default::default()));
        for instance in &instances {
            let log = LogFile::new(folder.path().join(instance.as_str()), 8 * TAIL_BYTES);
            fs::write(log.path(), format!("{}{instance}", "line\n".repeat(1 << 19))).unwrap();
            log.close();
            logs.keep(instance, &log).unwrap();
        }
        let ends_with_id =
            |id: &InstanceId| Some(logs.open(id)?.tail_since(Default::default()).ends_with(id.as_str()));
        assert_eq!(instances.each_ref().map(ends_with_id), [None, Some(true), Some(true)]);
        logs.sweep(SystemTime::now() + KEPT + Duration::from_secs(1)).unwrap();
        assert_eq!(instances.each_ref().map(ends_with_id), [None; 3]);
    }
}
