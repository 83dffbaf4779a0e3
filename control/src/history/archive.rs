//! The folder with the segments. All methods block.

use super::lock;
use super::retention::{RetentionPolicy, by_hour};
use super::segment::{self, AppHash, HOUR_MS, Segment, SegmentId, Slice};
use crate::config::Config;
use crate::state::steady_clock::SteadyClock;
use atoll_process::Metrics;
use atoll_process::files::{private_dir, write_atomic};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

const FOLDER: &str = "history";
/// Files take whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// A file of this age that is no segment was left by a crash.
const LEFTOVER_AGE: Duration = Duration::from_secs(3600);

/// Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Archive {
    folder: PathBuf,
    keep_free_bytes: u64,
    policy: Arc<Mutex<RetentionPolicy>>,
    /// Random, and new with each segment.
    pub(super) generation: watch::Sender<u64>,
    writing: Arc<Mutex<()>>,
    bytes: Gauge,
    evictions: Counter,
    errors: Counter,
    /// Segments expire by it: one step of the machine's clock could remove them all.
    pub(super) clock: SteadyClock,
}

impl Archive {
    pub(crate) fn new(data_dir: &Path, config: &Config, metrics: &Metrics) -> Self {
        Self {
            folder: data_dir.join(FOLDER),
            keep_free_bytes: config.bundles.keep_free_bytes,
            policy: Arc::new(Mutex::new(RetentionPolicy::new(config.history_bytes_max))),
            generation: watch::Sender::new(rand::random()),
            writing: Arc::default(),
            bytes: metrics.gauge("atoll_control_history_bytes", "Disk space of the history"),
            evictions: metrics.counter(
                "atoll_control_history_evictions",
                "Minutes and hours that were removed early, at control.history_bytes_max",
            ),
            errors: metrics
                .counter("atoll_control_history_errors", "Failures to read, write or copy the history"),
            clock: SteadyClock::default(),
        }
    }

    pub(crate) fn with_clock(self, clock: SteadyClock) -> Self {
        Self { clock, ..self }
    }

    pub(super) fn note_error(&self, consequence: &str, error: &dyn std::fmt::Display) {
        self.errors.inc();
        tracing::warn!(folder = %self.folder.display(), %error, "{consequence}");
    }

    fn path(&self, id: SegmentId) -> PathBuf {
        self.folder.join(format!("{:016x}", u64::from(id)))
    }

    fn entries(&self) -> io::Result<Vec<(Option<SegmentId>, DirEntry)>> {
        let id_of =
            |entry: &DirEntry| u64::from_str_radix(entry.file_name().to_str()?, 16).ok().map(SegmentId::from);
        match fs::read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| entry.map(|entry| (id_of(&entry), entry))).collect(),
        }
    }

    pub(super) fn list(&self) -> io::Result<BTreeSet<SegmentId>> {
        Ok(self.entries()?.into_iter().filter_map(|(id, _)| id).collect())
    }

    /// Which of another control node's segments are worth copying, newest first.
    pub(super) fn wanted(&self, others: &[u64], now_ms: u64) -> io::Result<Vec<SegmentId>> {
        let own = self.list()?;
        let (hours, policy) = (by_hour(own.iter().copied()), lock(&self.policy));
        let others = others.iter().copied().map(SegmentId::from);
        let mut wanted: Vec<_> =
            others.filter(|id| !own.contains(id) && policy.wants(*id, &hours, now_ms)).collect();
        wanted.sort_by_key(|id| std::cmp::Reverse(id.start_ms()));
        Ok(wanted)
    }

    pub(super) fn write(&self, id: SegmentId, bytes: &[u8]) -> io::Result<()> {
        segment::blocks(bytes)?;
        // Two control nodes may upload the same segment at once.
        let _alone = lock(&self.writing);
        private_dir(&self.folder)?;
        let disk = rustix::fs::statvfs(&self.folder)?;
        // The store needs the rest more.
        if disk.f_bavail.saturating_mul(disk.f_frsize) < self.keep_free_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        write_atomic(&self.path(id), bytes, 0o600)?;
        self.generation.send_replace(rand::random());
        Ok(())
    }

    /// `None` if the segment is gone.
    pub(super) fn read(&self, id: SegmentId) -> io::Result<Option<Vec<u8>>> {
        let read =
            fs::read(self.path(id)).and_then(|bytes| segment::blocks(&bytes).map(drop).map(|()| bytes));
        self.unless_damaged(id, read)
    }

    /// `None` if the segment is gone.
    pub(super) fn slice(&self, id: SegmentId, app: AppHash) -> io::Result<Option<Slice>> {
        self.unless_damaged(
            id,
            File::open(self.path(id)).and_then(|file| segment::read_slice(&file, id, app)),
        )
    }

    /// Removes a damaged segment, so that another control node's copy takes its place.
    fn unless_damaged<T>(&self, id: SegmentId, read: io::Result<T>) -> io::Result<Option<T>> {
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
            {
                self.note_error("a damaged segment of the history is removed", &error);
                remove(&self.path(id)).map(|()| None)
            }
            read => read.map(Some),
        }
    }

    /// Merges the minutes of past hours, and then sweeps.
    pub(super) fn compact(&self, now_ms: u64) {
        // On a full disk, the sweep makes room for the next merge.
        for error in [self.merge_hours(now_ms), self.sweep(now_ms)].into_iter().filter_map(Result::err) {
            self.note_error("the history could not be compacted", &error);
        }
    }

    fn merge_hours(&self, now_ms: u64) -> io::Result<()> {
        let hours = by_hour(self.list()?);
        for (hour, segments) in hours.range(..(now_ms / HOUR_MS) as u32) {
            let id = |parts| SegmentId::Hour { hour: *hour, parts };
            if !segments.needs_merge()
                || !lock(&self.policy).wants(id(segments.minutes.len() as u32), &hours, now_ms)
            {
                continue;
            }
            let (mut merged, mut parts) = (Segment::default(), 0);
            for minute in &segments.minutes {
                let added = fs::read(self.path(*minute)).and_then(|bytes| merged.add_period(&bytes));
                parts += u32::from(self.unless_damaged(*minute, added)?.is_some());
            }
            self.write(id(parts), &merged.encode())?;
        }
        Ok(())
    }

    /// Removes what is too old, or too much.
    pub(super) fn sweep(&self, now_ms: u64) -> io::Result<()> {
        let mut sizes = BTreeMap::new();
        for (id, entry) in self.entries()? {
            let Ok(file) = entry.metadata() else { continue };
            if let Some(id) = id {
                sizes.insert(id, file.len().next_multiple_of(BLOCK_BYTES));
            } else if file.is_file() && file.modified()?.elapsed().is_ok_and(|age| age > LEFTOVER_AGE) {
                remove(&entry.path())?;
            }
        }
        let (removed, evicted) = lock(&self.policy).sweep(&mut sizes, now_ms);
        if self.evictions.inc_by(evicted as u64) == 0 && evicted > 0 {
            tracing::warn!(
                "`control.history_bytes_max` leaves room for less than two days of minutes and 30 of hours"
            );
        }
        self.bytes.set(sizes.values().sum::<u64>() as i64);
        removed.into_iter().try_for_each(|id| remove(&self.path(id)))
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
