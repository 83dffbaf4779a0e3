//! Receives an uploaded file.

use super::{BundleError, Bundles, OrgStore, in_turn};
use atoll_bundle::{BYTES_MAX, Digest};
use atoll_model::OrgName;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Pieces in flight between the connection and the disk. Each is at most what one read of the connection returns.
const PIECES: usize = 8;
/// An upload that brings no data for this long is abandoned.
const IDLE_MAX: Duration = Duration::from_secs(20);

pub(super) enum Piece {
    Data(Bytes),
    End,
}

/// Bytes that are reserved for an upload, and released if it fails.
pub(super) struct Claim {
    pub(super) store: Arc<OrgStore>,
    pub(super) bytes: u64,
}

impl Claim {
    pub(super) fn grow(&mut self, bytes: u64, most: u64) -> Result<(), BundleError> {
        self.store.grow(bytes, most)?;
        self.bytes += bytes;
        Ok(())
    }

    pub(super) fn keep(&mut self) {
        self.bytes = 0;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.store.shrink(self.bytes);
    }
}

impl Bundles {
    /// Receives the file `digest` from a request's body and returns its size. On success, the file is complete,
    /// verified and on disk; on failure, nothing remains.
    pub(crate) async fn receive<E>(
        &self,
        org: &OrgName,
        digest: Digest,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<u64, BundleError> {
        let written =
            self.take(org, body, move |bundles, org, arriving| bundles.write(org, digest, arriving)).await;
        if let Ok(bytes) = written {
            self.0.metrics.uploads.inc();
            self.0.metrics.uploaded_bytes.inc_by(bytes);
        }
        written
    }

    /// Waits for a turn, and passes a body to `write`, which blocks.
    pub(super) async fn take<E, T: Send + 'static>(
        &self,
        org: &OrgName,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
        write: impl FnOnce(&Self, &OrgName, mpsc::Receiver<Piece>) -> Result<T, BundleError> + Send + 'static,
    ) -> Result<T, BundleError> {
        let turns = (self.place(org).await?, in_turn(self.0.uploads.acquire(org.as_str())).await?);
        let (pieces, arriving) = mpsc::channel(PIECES);
        let (bundles, org) = (self.clone(), org.clone());
        let writing = tokio::task::spawn_blocking(move || {
            let _turns = turns;
            write(&bundles, &org, arriving)
        });
        feed(body, pieces).await;
        writing.await.map_err(|error| std::io::Error::other(error.to_string()))?
    }

    fn write(
        &self,
        org: &OrgName,
        digest: Digest,
        mut arriving: mpsc::Receiver<Piece>,
    ) -> Result<u64, BundleError> {
        let store = self.of(org)?;
        let mut claim = Claim { store: store.clone(), bytes: 0 };
        let mut incoming = store.contents.incoming(digest, BYTES_MAX)?;
        loop {
            match arriving.blocking_recv() {
                Some(Piece::Data(bytes)) => {
                    claim.grow(bytes.len() as u64, self.bytes_max())?;
                    incoming.write(&bytes)?;
                }
                Some(Piece::End) => break,
                None => return Err(BundleError::Broken),
            }
        }
        let was_here = store.contents.touch(&digest).is_some();
        let bytes = incoming.finish()?;
        if !was_here {
            claim.keep();
        }
        Ok(bytes)
    }
}

/// Passes the body on until it ends or breaks, or the writer stops.
async fn feed<E>(mut body: impl Stream<Item = Result<Bytes, E>> + Unpin, pieces: mpsc::Sender<Piece>) {
    loop {
        let piece = match tokio::time::timeout(IDLE_MAX, body.next()).await {
            Ok(Some(Ok(bytes))) => Piece::Data(bytes),
            Ok(None) => {
                let _writer_gone = pieces.send(Piece::End).await;
                return;
            }
            Ok(Some(Err(_))) | Err(_) => return,
        };
        if pieces.send(piece).await.is_err() {
            return;
        }
    }
}
