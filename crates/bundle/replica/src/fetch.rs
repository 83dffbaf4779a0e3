//! Fetches a bundle from control. Resumes where it was interrupted, and retries while control is away.

use super::{Bundles, ProgressReporter, no_room, say_it_waits};
use crate::download::{BundleDownload, Fetch, FetchError, FetchPosition, other_list};
use atoll_bundle::{Digest, Store, StoreError};
use atoll_model::{Bundle, ClusterName};
use atoll_routing::Backoff;
use atoll_wire::node::FetchBundleRequest;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tracing::warn;

/// Queue capacity between the connection and the disk, in pieces of 128 KiB.
const PIECES: usize = 8;
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The bundle to fetch, and the service that needs it.
#[derive(Debug, Clone, Copy)]
pub(super) struct BundleRequest<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) digest: Digest,
    pub(super) bundle: &'a Bundle,
}

impl BundleRequest<'_> {
    fn download(&self, fetch: &Fetch) -> BundleDownload {
        let (cluster, digest) = (self.cluster.to_string(), self.digest.to_string());
        BundleDownload {
            fetch: Arc::clone(fetch),
            request: FetchBundleRequest { cluster, digest, ..Default::default() },
        }
    }
}

/// The wait before the next request, which grows with each failure.
#[derive(Debug)]
pub struct FetchBackoff(Backoff);

impl Default for FetchBackoff {
    fn default() -> Self {
        Self(Backoff::new(PAUSE_FIRST, PAUSE_MAX))
    }
}

impl FetchBackoff {
    /// Waits, and a little longer next time.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.0.next_wait(rand::random())).await;
    }
}

impl Bundles {
    pub(super) async fn fetch_list(
        &self,
        ask: BundleRequest<'_>,
        say: &ProgressReporter,
    ) -> Result<(), FetchError> {
        let mut pauses = FetchBackoff::default();
        let list = loop {
            match ask.download(&self.fetch).list().await {
                Err(FetchError::Away(why)) => self.away(ask, &why, say),
                list => break list?,
            }
            pauses.wait().await;
        };
        if list.size() != ask.bundle.size {
            return Err(other_list());
        }
        let (lists, role) = (Arc::clone(&self.lists), self.role);
        let keep = move || {
            let text = list.text();
            lists
                .put(text.as_bytes())
                .map(|_| ())
                .map_err(|error| not_kept(role, &error, text.len() as u64, lists.keep_free()))
        };
        tokio::task::spawn_blocking(keep)
            .await
            .map_err(|_panicked| FetchError::Refused(format!("the {} failed", self.role)))?
    }

    /// Fetches files into the store, in order.
    pub(super) async fn fetch_contents(
        &self,
        ask: BundleRequest<'_>,
        missing: Vec<(Digest, u64)>,
        say: &ProgressReporter,
    ) -> Result<(), FetchError> {
        let missing: Arc<[(Digest, u64)]> = missing.into();
        let (pieces, arriving) = mpsc::channel(PIECES);
        let (store, of_writer) = (Arc::clone(&self.contents), Arc::clone(&missing));
        let writing = tokio::task::spawn_blocking(move || write(&store, &of_writer, arriving));
        let fed = self.feed(ask, &missing, pieces, say).await;
        let written =
            writing.await.map_err(|_panicked| FetchError::Refused(format!("the {} failed", self.role)))?;
        // If both sides failed, the disk is the cause.
        match written {
            Ok(true) => fed,
            Ok(false) => {
                fed.and_then(|()| Err(FetchError::Refused("its files did not arrive whole".to_owned())))
            }
            Err(error) => Err(not_kept(
                self.role,
                &error,
                missing.iter().map(|(_, bytes)| bytes).sum(),
                self.contents.keep_free(),
            )),
        }
    }

    /// Passes on the bytes of all files, one after another, with as many requests as it takes.
    async fn feed(
        &self,
        ask: BundleRequest<'_>,
        missing: &[(Digest, u64)],
        pieces: mpsc::Sender<Bytes>,
        say: &ProgressReporter,
    ) -> Result<(), FetchError> {
        let mut place = FetchPosition::new(missing);
        let mut pauses = FetchBackoff::default();
        while !place.is_done() {
            let before = place.bytes;
            match ask.download(&self.fetch).contents(&mut place, &pieces, say).await {
                Ok(true) => continue,
                // The writer has ended and reports the cause.
                Ok(false) => return Ok(()),
                Err(FetchError::Away(why)) => self.away(ask, &why, say),
                Err(refused) => return Err(refused),
            }
            if place.bytes > before {
                pauses.0.reset();
            }
            if !place.is_done() {
                pauses.wait().await;
            }
        }
        Ok(())
    }

    fn away(&self, ask: BundleRequest<'_>, why: &str, say: &ProgressReporter) {
        self.metrics.fetch_failures.inc();
        warn!(cluster = %ask.cluster, bundle = %ask.digest, why, "a bundle could not be fetched; trying again");
        say_it_waits(say, "it waits for its files", &FetchError::Away(why.to_owned()));
    }
}

/// Writes files as their bytes arrive. Returns false if the bytes end too early.
fn write(
    store: &Store,
    contents: &[(Digest, u64)],
    mut arriving: mpsc::Receiver<Bytes>,
) -> Result<bool, StoreError> {
    for (digest, size) in contents {
        let mut incoming = store.incoming(*digest, *size)?;
        while incoming.written() < *size {
            let Some(bytes) = arriving.blocking_recv() else { return Ok(false) };
            incoming.write(&bytes)?;
        }
        incoming.finish()?;
    }
    Ok(true)
}

fn not_kept(role: &str, error: &StoreError, bytes: u64, keep_free: u64) -> FetchError {
    FetchError::Refused(match error {
        StoreError::Full => no_room(role, bytes, keep_free),
        StoreError::Mismatch { .. } | StoreError::TooLarge(_) => {
            "control sent another content than it announced; its disk may be damaged".to_owned()
        }
        StoreError::Io(cause) => format!("this {role} cannot keep the service's files: {cause}"),
    })
}
