//! Fetches a bundle from control. Resumes where it was interrupted, and retries while control is away.

use super::{Bundles, ProgressReporter, no_room, say_it_waits};
use atoll_bundle::{Digest, LIST_BYTES_MAX, List, Store, StoreError};
use atoll_model::{Bundle, ClusterName};
use atoll_routing::Backoff;
use atoll_wire::node::{BundlePiece, FetchBundleRequest, WantedContent};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::warn;

/// Maximum files in one request.
const BATCH: usize = 1_024;
/// Queue capacity between the connection and the disk, in pieces of 128 KiB.
const PIECES: usize = 8;
/// If control sends nothing for this long, the request is repeated.
const STALLED: Duration = Duration::from_secs(30);
const PAUSE_FIRST: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often progress is reported.
const SAY_EVERY: Duration = Duration::from_secs(2);

/// Why a fetch failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// Control is unreachable or busy. The same request can succeed later.
    #[error("control cannot send the service's files: {0}")]
    Away(String),
    /// Control rejected the request. A retry would fail too.
    #[error("{0}")]
    Refused(String),
}

/// Requests parts of a bundle from control.
pub type Fetch = Arc<
    dyn Fn(
            FetchBundleRequest,
        )
            -> BoxFuture<'static, Result<BoxStream<'static, Result<BundlePiece, FetchError>>, FetchError>>
        + Send
        + Sync,
>;

/// The bundle to fetch, and the service that needs it.
#[derive(Debug, Clone, Copy)]
pub(super) struct BundleRequest<'a> {
    pub(super) cluster: &'a ClusterName,
    pub(super) digest: Digest,
    pub(super) bundle: &'a Bundle,
}

impl BundleRequest<'_> {
    fn request(&self, contents: Vec<WantedContent>) -> FetchBundleRequest {
        FetchBundleRequest {
            cluster: self.cluster.to_string(),
            digest: self.digest.to_string(),
            contents,
            org: String::new(),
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
        let text = loop {
            match self.list_once(ask).await {
                Err(FetchError::Away(why)) => self.away(ask, &why, say),
                text => break text?,
            }
            pauses.wait().await;
        };
        let (lists, digest, size) = (Arc::clone(&self.lists), ask.digest, ask.bundle.size);
        let role = self.role;
        let keep = move || {
            let damaged =
                || FetchError::Refused("control sent another list of files than it announced".to_owned());
            if Digest::of(&text) != digest {
                return Err(damaged());
            }
            let text = std::str::from_utf8(&text).map_err(|_| damaged())?;
            let list = List::parse(text)
                .map_err(|error| FetchError::Refused(format!("its files are refused: {error}")))?;
            if list.size() != size {
                return Err(damaged());
            }
            lists.put(text.as_bytes()).map(|_| ()).map_err(|error| not_kept(role, &error, text.len() as u64))
        };
        tokio::task::spawn_blocking(keep)
            .await
            .map_err(|_panicked| FetchError::Refused(format!("the {} failed", self.role)))?
    }

    async fn list_once(&self, ask: BundleRequest<'_>) -> Result<Vec<u8>, FetchError> {
        let mut pieces = (self.fetch)(ask.request(Vec::new())).await?;
        let mut text = Vec::new();
        while let Some(piece) = next(&mut pieces).await? {
            text.extend_from_slice(&piece.data);
            if text.len() > LIST_BYTES_MAX {
                return Err(FetchError::Refused("the list of its files is too long".to_owned()));
            }
        }
        Ok(text)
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
            Err(error) => Err(not_kept(self.role, &error, missing.iter().map(|(_, bytes)| bytes).sum())),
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
            match self.feed_once(ask, &mut place, &pieces, say).await {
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

    /// Sends one request and passes its bytes on. Returns false if the writer has ended.
    async fn feed_once(
        &self,
        ask: BundleRequest<'_>,
        place: &mut FetchPosition<'_>,
        pieces: &mpsc::Sender<Bytes>,
        say: &ProgressReporter,
    ) -> Result<bool, FetchError> {
        let first = place.index;
        let until = place.contents.len().min(first + BATCH);
        let wanted = place.contents[first..until].iter().enumerate().map(|(at, (digest, _))| WantedContent {
            sha256: digest.to_string(),
            offset: if at == 0 { place.offset } else { 0 },
        });
        let mut stream = (self.fetch)(ask.request(wanted.collect())).await?;
        while place.index < until {
            let Some(piece) = next(&mut stream).await? else {
                return Err(FetchError::Away("it ended too early".to_owned()));
            };
            if first + piece.index as usize != place.index || !place.advance(piece.data.len() as u64) {
                return Err(FetchError::Refused("control sent other files than were asked for".to_owned()));
            }
            if pieces.send(piece.data.into()).await.is_err() {
                return Ok(false);
            }
            if place.said.elapsed() >= SAY_EVERY {
                place.said = Instant::now();
                let mib = |bytes: u64| bytes >> 20;
                say.send_replace(format!(
                    "fetching its files: {} of {} MiB",
                    mib(place.bytes),
                    mib(place.total)
                ));
            }
        }
        Ok(true)
    }

    fn away(&self, ask: BundleRequest<'_>, why: &str, say: &ProgressReporter) {
        self.metrics.fetch_failures.inc();
        warn!(cluster = %ask.cluster, bundle = %ask.digest, why, "a bundle could not be fetched; trying again");
        say_it_waits(say, "it waits for its files", &FetchError::Away(why.to_owned()));
    }
}

/// The progress of a fetch.
struct FetchPosition<'a> {
    contents: &'a [(Digest, u64)],
    index: usize,
    offset: u64,
    bytes: u64,
    total: u64,
    /// When it was last reported. A single request may be over before a report is due.
    said: Instant,
}

impl<'a> FetchPosition<'a> {
    fn new(contents: &'a [(Digest, u64)]) -> Self {
        let total = contents.iter().map(|(_, bytes)| bytes).sum();
        let mut place = Self { contents, index: 0, offset: 0, bytes: 0, total, said: Instant::now() };
        place.pass();
        place
    }

    const fn is_done(&self) -> bool {
        self.index >= self.contents.len()
    }

    /// Counts received bytes. Returns false if they exceed the file's size.
    fn advance(&mut self, bytes: u64) -> bool {
        let Some((_, size)) = self.contents.get(self.index) else { return false };
        self.offset += bytes;
        self.bytes += bytes;
        let fits = bytes > 0 && self.offset <= *size;
        self.pass();
        fits
    }

    /// Moves to the next incomplete file. Empty files need no bytes.
    fn pass(&mut self) {
        while self.contents.get(self.index).is_some_and(|(_, size)| self.offset >= *size) {
            self.index += 1;
            self.offset = 0;
        }
    }
}

async fn next(
    pieces: &mut BoxStream<'static, Result<BundlePiece, FetchError>>,
) -> Result<Option<BundlePiece>, FetchError> {
    match tokio::time::timeout(STALLED, pieces.next()).await {
        Ok(piece) => piece.transpose(),
        Err(_elapsed) => Err(FetchError::Away(format!("nothing came for {} s", STALLED.as_secs()))),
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

fn not_kept(role: &str, error: &StoreError, bytes: u64) -> FetchError {
    FetchError::Refused(match error {
        StoreError::Full => no_room(role, bytes),
        StoreError::Mismatch { .. } | StoreError::TooLarge(_) => {
            "control sent another content than it announced; its disk may be damaged".to_owned()
        }
        StoreError::Io(cause) => format!("this {role} cannot keep the service's files: {cause}"),
    })
}
