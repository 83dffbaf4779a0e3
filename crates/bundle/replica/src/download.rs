//! Requests the list and the contents of a bundle from the leader. The caller stores them, and decides about retries.

use crate::ProgressReporter;
use atoll_bundle::{Digest, LIST_BYTES_MAX, List};
use atoll_wire::node::{BundlePiece, FetchBundleRequest, WantedContent};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Maximum files in one request.
const BATCH: usize = 1_024;
/// If control sends nothing for this long, the request is repeated.
const STALLED: Duration = Duration::from_secs(30);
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

/// The download of one bundle.
pub struct BundleDownload {
    pub fetch: Fetch,
    /// Names the bundle, and no contents.
    pub request: FetchBundleRequest,
}

impl std::fmt::Debug for BundleDownload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BundleDownload").field("request", &self.request).finish_non_exhaustive()
    }
}

impl BundleDownload {
    /// Requests the list, and checks it against the bundle's digest.
    pub async fn list(&self) -> Result<List, FetchError> {
        let mut pieces = (self.fetch)(self.request.clone()).await?;
        let mut text = Vec::new();
        while let Some(piece) = next(&mut pieces).await? {
            text.extend_from_slice(&piece.data);
            if text.len() > LIST_BYTES_MAX {
                return Err(FetchError::Refused("the list of its files is too long".to_owned()));
            }
        }
        let digest = self.request.digest.clone();
        let parse = move || {
            let text = std::str::from_utf8(&text).ok().filter(|_| Digest::of(&text).to_string() == digest);
            List::parse(text.ok_or_else(other_list)?)
                .map_err(|error| FetchError::Refused(format!("its files are refused: {error}")))
        };
        tokio::task::spawn_blocking(parse).await.map_err(|cause| FetchError::Refused(cause.to_string()))?
    }

    /// Requests the next files, and passes their bytes on. Returns false if the writer has ended.
    pub async fn contents(
        &self,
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
        let mut stream =
            (self.fetch)(FetchBundleRequest { contents: wanted.collect(), ..self.request.clone() }).await?;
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
}

pub(crate) fn other_list() -> FetchError {
    FetchError::Refused("control sent another list of files than it announced".to_owned())
}

/// The progress of a fetch.
#[derive(Debug)]
pub struct FetchPosition<'a> {
    contents: &'a [(Digest, u64)],
    index: usize,
    offset: u64,
    pub(crate) bytes: u64,
    total: u64,
    /// When it was last reported. A single request may be over before a report is due.
    said: Instant,
}

impl<'a> FetchPosition<'a> {
    /// Begins before the first of these files, which have their sizes beside them.
    #[must_use]
    pub fn new(contents: &'a [(Digest, u64)]) -> Self {
        let total = contents.iter().map(|(_, bytes)| bytes).sum();
        let mut place = Self { contents, index: 0, offset: 0, bytes: 0, total, said: Instant::now() };
        place.pass();
        place
    }

    /// Whether all files have arrived.
    #[must_use]
    pub const fn is_done(&self) -> bool {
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
