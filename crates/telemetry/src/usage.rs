//! Keeps a role's ledger of usage in the data folder, and sends its batches to control.

use atoll_process::clock::unix_ms;
use atoll_process::files::{self, FileLock, LockError};
use atoll_process::{Drain, Metrics};
use atoll_stats::usage::{BATCH_ROWS_MAX, Ledger};
use atoll_wire::Message;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::stats::{UsageBatch, UsageLedger};
use prometheus_client::metrics::counter::Counter;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tracing::{debug, warn};

/// The time between two samples, each of which is saved. A crash loses an edge's counts of so long.
const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// The bounds for the pause that control asks for, and the pause after a failure.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the end of a node waits for control. Its next start sends the rest.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(200);

/// Whose ledger it is.
#[derive(Debug, Clone, Copy)]
pub enum UsageSource {
    /// It has one, which says how far it has counted.
    Host,
    /// It has one for each of its processes: after a hot restart, earlier ones still serve.
    Edge,
}

impl UsageSource {
    fn ledgers(self) -> Vec<String> {
        match self {
            Self::Host => vec!["host-0".to_owned()],
            Self::Edge => (0..8).map(|slot| format!("edge-{slot}")).collect(),
        }
    }
}

/// Accounts for the roles of one node. Clones share the connection and the metrics.
#[derive(Debug, Clone)]
pub struct UsageReporter {
    folder: PathBuf,
    node_plane: Channel,
    errors: Counter,
    dropped: Counter,
}

/// A ledger that this process has locked.
#[derive(Debug, Clone)]
struct OpenLedger {
    name: String,
    path: PathBuf,
    /// Locked on blocking threads only, since it is held while the file is written.
    ledger: Arc<Mutex<Ledger>>,
    _lock: Arc<FileLock>,
}

impl UsageReporter {
    /// Keeps the ledgers in `usage/` of the data folder.
    #[must_use]
    pub fn new(data_dir: &Path, node_plane: Channel, metrics: &Metrics) -> Self {
        Self {
            folder: data_dir.join("usage"),
            node_plane,
            errors: metrics
                .counter("atoll_node_usage_errors", "Failures to read, save or report the usage of apps"),
            dropped: metrics.counter(
                "atoll_node_usage_dropped",
                "Rows of usage that were given up while control was away",
            ),
        }
    }

    /// Counts until `end` is forced. `sample` gets the time, and may block.
    pub async fn run(
        self,
        source: UsageSource,
        sample: impl Fn(&mut Ledger, u64) + Send + Sync + 'static,
        end: Drain,
    ) {
        let own = tokio::select! {
            own = self.first_free(source) => own,
            () = end.forced() => return,
        };
        let sample = Arc::new(sample);
        let count = || {
            let sample = Arc::clone(&sample);
            self.change(&own, move |ledger| sample(ledger, unix_ms()))
        };
        let samples = async {
            loop {
                count().await;
                sleep(SAMPLE_EVERY).await;
            }
        };
        let reports = async {
            let mut pause = RETRY_AFTER;
            loop {
                sleep(pause).await;
                count().await;
                pause = self.report(&own).await.unwrap_or(RETRY_AFTER);
                self.report_abandoned(source).await;
            }
        };
        tokio::select! {
            () = samples => {}
            () = reports => {}
            () = end.forced() => {}
        }
        count().await;
        let _saved_at_least = timeout(LAST_REPORT_TIMEOUT, self.report(&own)).await;
    }

    async fn first_free(&self, source: UsageSource) -> OpenLedger {
        loop {
            for name in source.ledgers() {
                if let Some(open) = self.open(name).await {
                    return open;
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends what processes that have ended have left behind.
    async fn report_abandoned(&self, source: UsageSource) {
        for name in source.ledgers() {
            if tokio::fs::metadata(self.folder.join(&name)).await.is_ok_and(|file| file.len() > 0)
                && let Some(abandoned) = self.open(name).await
            {
                self.report(&abandoned).await;
            }
        }
    }

    /// `None` if somebody has it, also this process.
    async fn open(&self, name: String) -> Option<OpenLedger> {
        let (folder, path) = (self.folder.clone(), self.folder.join(&name));
        let opened = spawn_blocking(move || {
            files::private_dir(&folder)?;
            let lock = match files::lock(&path.with_extension("lock")) {
                Err(LockError::Held { .. }) => return Ok(None),
                lock => Arc::new(lock.map_err(io::Error::other)?),
            };
            let bytes = match std::fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                bytes => bytes?,
            };
            let saved = UsageLedger::decode(bytes.as_slice()).unwrap_or_else(|error| {
                warn!(path = %path.display(), %error, "a ledger of usage is damaged; what it had is lost");
                UsageLedger::default()
            });
            Ok(Some(OpenLedger { name, path, ledger: Arc::new(Mutex::new(saved.into())), _lock: lock }))
        });
        self.checked(opened.await.unwrap_or_else(|error| Err(error.into())))?
    }

    /// Changes a ledger and saves it. Returns `None` if that fails; the change then stays in memory.
    async fn change<T: Send + 'static>(
        &self,
        open: &OpenLedger,
        change: impl FnOnce(&mut Ledger) -> T + Send + 'static,
    ) -> Option<T> {
        let (open, dropped) = (open.clone(), self.dropped.clone());
        let changed = spawn_blocking(move || {
            // As a whole, so that the file stays locked until it is written.
            let open = open;
            let mut ledger = crate::lock(&open.ledger);
            let result = change(&mut ledger);
            dropped.inc_by(ledger.take_dropped());
            ledger
                .save(|saved| files::write_atomic(&open.path, &saved.encode_to_vec(), 0o600))
                .map(|()| result)
        });
        self.checked(changed.await.unwrap_or_else(|error| Err(error.into())))
    }

    fn checked<T>(&self, result: io::Result<T>) -> Option<T> {
        // A full disk fails every few seconds.
        let failed = |error: &io::Error| {
            if self.errors.inc().is_multiple_of(100) {
                warn!(folder = %self.folder.display(), %error, "usage can't be saved, and is not reported until it can");
            }
        };
        result.inspect_err(failed).ok()
    }

    /// Sends what a ledger has. Returns the pause that control asks for; `None` if it has not answered or was not asked.
    async fn report(&self, open: &OpenLedger) -> Option<Duration> {
        let mut pause = None;
        loop {
            let name = open.name.clone();
            let Some(batch) = self.change(open, move |ledger| ledger.batch(&name, rand::random())).await?
            else {
                return pause;
            };
            let is_full = batch.rows.len() == BATCH_ROWS_MAX;
            pause = Some(self.send(batch).await?);
            self.change(open, Ledger::confirm).await;
            if !is_full {
                return pause;
            }
        }
    }

    async fn send(&self, batch: UsageBatch) -> Option<Duration> {
        match timeout(REPORT_TIMEOUT, NodePlaneClient::new(self.node_plane.clone()).report_usage(batch)).await
        {
            Ok(Ok(reply)) => {
                Some(Duration::from_millis(reply.get_ref().pause_ms).clamp(PAUSE_MIN, PAUSE_MAX))
            }
            failed => {
                self.errors.inc();
                debug!(?failed, "control has not confirmed the usage");
                None
            }
        }
    }
}
