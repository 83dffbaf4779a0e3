//! Receives many files in one stream.

use super::receive::{Claim, Piece};
use super::{BundleError, Bundles};
use atoll_bundle::{BYTES_MAX, Batch, Digest, ENTRIES_MAX, StoreError, read_batch_head};
use atoll_model::OrgName;
use bytes::{Buf, Bytes};
use futures_util::Stream;
use std::io::{self, BufRead, Read};
use tokio::sync::mpsc;

/// What has arrived is stored after so many files or bytes, so that a broken upload does not start over.
const COMMIT_FILES: usize = 16_384;
const COMMIT_BYTES: u64 = 256 << 20;

impl Bundles {
    /// Receives a batch, and returns the number and size of its new files. On success, all of them are verified and on
    /// disk; on failure, some may be.
    pub(crate) async fn receive_batch<E>(
        &self,
        org: &OrgName,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(u64, u64), BundleError> {
        self.receive_files(org, read_batch_head, body).await
    }

    /// The same for a body with only the bytes of these files, in their order.
    pub(crate) async fn receive_contents<E>(
        &self,
        org: &OrgName,
        contents: Vec<(Digest, u64)>,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(u64, u64), BundleError> {
        let mut contents = contents.into_iter();
        self.receive_files(org, move |_| Ok(contents.next()), body).await
    }

    async fn receive_files<E>(
        &self,
        org: &OrgName,
        next_head: impl FnMut(&mut BodyReader) -> io::Result<Option<(Digest, u64)>> + Send + 'static,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(u64, u64), BundleError> {
        let write = |bundles: &Self, org: &OrgName, arriving| {
            let mut body = BodyReader { arriving, piece: Bytes::new(), has_ended: false };
            let written = bundles.write_batch(org, next_head, &mut body);
            let is_broken = |cause: &io::Error| {
                matches!(cause.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::InvalidData)
            };
            match written {
                Err(BundleError::Store(StoreError::Io(cause))) if is_broken(&cause) => {
                    Err(BundleError::Broken)
                }
                written => written,
            }
        };
        self.take(org, body, write).await
    }

    fn write_batch(
        &self,
        org: &OrgName,
        mut next_head: impl FnMut(&mut BodyReader) -> io::Result<Option<(Digest, u64)>>,
        body: &mut BodyReader,
    ) -> Result<(u64, u64), BundleError> {
        let store = self.of(org)?;
        let (mut claim, mut batch) = (Claim { store: store.clone(), bytes: 0 }, Batch::new(&store.contents));
        let (mut stored, mut announced) = ((0, 0), 0_u64);
        for _ in 0..=ENTRIES_MAX {
            let head = next_head(body)?;
            if head.is_none() || batch.count() >= COMMIT_FILES || claim.bytes >= COMMIT_BYTES {
                let files = batch.count() as u64;
                batch.commit()?;
                self.0.metrics.uploads.inc_by(files);
                self.0.metrics.uploaded_bytes.inc_by(claim.bytes);
                stored = (stored.0 + files, stored.1 + claim.bytes);
                claim.keep();
            }
            let Some((digest, size)) = head else { return Ok(stored) };
            announced = announced.saturating_add(size);
            if announced > BYTES_MAX {
                break;
            }
            if !batch.has(&digest) {
                claim.grow(size, self.bytes_max())?;
                batch.add(digest, size, body)?;
            } else if io::copy(&mut body.by_ref().take(size), &mut io::sink())? < size {
                return Err(BundleError::Broken);
            }
        }
        Err(StoreError::TooLarge(BYTES_MAX).into())
    }
}

/// A request's body, for a thread that blocks.
struct BodyReader {
    arriving: mpsc::Receiver<Piece>,
    piece: Bytes,
    has_ended: bool,
}

impl BufRead for BodyReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.piece.is_empty() && !self.has_ended {
            match self.arriving.blocking_recv().ok_or(io::ErrorKind::ConnectionAborted)? {
                Piece::Data(bytes) => self.piece = bytes,
                Piece::End => self.has_ended = true,
            }
        }
        Ok(&self.piece)
    }

    fn consume(&mut self, count: usize) {
        self.piece.advance(count);
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
