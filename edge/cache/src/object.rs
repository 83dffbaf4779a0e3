//! A stored response.

use super::encoding::Coding;
use super::encoding::accepted::AcceptedCodings;
use super::encoding::worth::worth;
use super::purge;
use super::rfc9111::freshness::Freshness;
use atoll_proxy::http::headers::CheckedFields;
use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Size of a stored body's pieces, in bytes. The last one may be shorter.
const PIECE_BYTES: usize = 64 * 1024;
/// Memory of an entry besides its bytes: index, allocations and counters. Measured generously.
const OVERHEAD_BYTES: usize = 768;
/// Memory of a header field besides its name and value.
const FIELD_BYTES: usize = 64;

/// The resource that an entry belongs to. All its versions share it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// `org/app`.
    pub app: Arc<str>,
    /// The requested domain.
    pub host: Arc<str>,
    /// The domain as the client wrote it, with a port if it had one.
    pub authority: Arc<str>,
    /// Path with query, normalized.
    pub target: Arc<str>,
}

impl Resource {
    /// The organization that the app belongs to.
    #[must_use]
    pub(crate) fn organization(&self) -> &str {
        self.app.split_once('/').map_or(&*self.app, |(organization, _)| organization)
    }
}

/// A response without its body.
#[derive(Debug, Clone)]
pub struct Head {
    pub resource: Resource,
    pub status: StatusCode,
    /// The stored fields.
    pub headers: HeaderMap,
    /// How long the response may be used.
    pub freshness: Freshness,
    /// The request fields that the response varies by.
    pub vary: Arc<[HeaderName]>,
    /// The tags that it can be purged by.
    pub tags: Box<[Box<str>]>,
    /// The revision that made it, if that is known.
    pub revision: Option<Box<str>>,
    /// The app's last purge that was known when the response was requested.
    pub last_purge: u64,
    /// Whether clients may get the response compressed if its length is worth it.
    pub compressible: bool,
}

impl Head {
    /// Whether clients may get the response compressed if its body has this length, in bytes.
    #[must_use]
    pub(crate) fn is_worth_compressing(&self, length: u64) -> bool {
        self.compressible && worth(self.status, &self.headers, length, false)
    }

    /// The properties that purges are matched against.
    #[must_use]
    pub(crate) fn for_purges(&self) -> purge::Entry<'_> {
        purge::Entry {
            app: &self.resource.app,
            host: &self.resource.host,
            target: &self.resource.target,
            tags: &self.tags,
            revision: self.revision.as_deref(),
            last_purge: self.last_purge,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let fields: usize =
            self.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_BYTES).sum();
        let tags: usize = self.tags.iter().chain(&self.revision).map(|tag| tag.len() + 16).sum();
        let resource = &self.resource;
        fields + tags + resource.app.len() + resource.host.len() + resource.target.len()
    }
}

/// A stored body.
#[derive(Debug, Clone)]
pub struct StoredBody {
    /// The body's pieces, shared by all responses that send them.
    pub bytes: Arc<[Bytes]>,
    /// The length, in bytes.
    pub length: u64,
}

impl StoredBody {
    /// Creates a body from its pieces.
    #[must_use]
    pub(crate) fn of(bytes: Arc<[Bytes]>) -> Self {
        let length = bytes.iter().map(|piece| piece.len() as u64).sum();
        Self { bytes, length }
    }
}

/// A complete stored response. Its head and bodies never change; adding a compressed body creates a new object.
#[derive(Debug)]
pub struct Object {
    /// The head, including the body's length.
    pub head: Head,
    /// The body as the origin sent it. A validation creates a new object that shares it.
    pub body: StoredBody,
    /// The compressed bodies, by [`Coding::index`].
    encoded: [Option<StoredBody>; Coding::ALL.len()],
    /// Codings that were tried or are being applied, as bits by [`Coding::index`]. All bits are set if the response is
    /// not worth compressing.
    tried: AtomicU8,
    /// The generation of the purges that the response is known to have outlived.
    outlived: AtomicU64,
    /// The heads of plain hits, made at the first one: uncompressed, and then by [`Coding::index`].
    pub(crate) hit_heads: [OnceLock<Option<HitHead>>; 1 + Coding::ALL.len()],
}

/// The fields that all plain hits of one representation share.
#[derive(Debug)]
pub(crate) struct HitHead {
    pub(crate) fields: CheckedFields,
    pub(crate) has_age: bool,
}

impl Object {
    /// Creates the object for a response that was received completely.
    #[must_use]
    pub fn new(mut head: Head, body: Arc<[Bytes]>) -> Self {
        let body = StoredBody::of(body);
        head.headers.insert(CONTENT_LENGTH, HeaderValue::from(body.length));
        if head.status == StatusCode::OK && !head.headers.contains_key(ACCEPT_RANGES) {
            head.headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        }
        // A clone has no spare capacity.
        head.headers = head.headers.clone();
        let tried = if head.is_worth_compressing(body.length) { 0 } else { u8::MAX };
        Self {
            head,
            body,
            encoded: Default::default(),
            tried: AtomicU8::new(tried),
            outlived: AtomicU64::new(0),
            hit_heads: Default::default(),
        }
    }

    /// Copies the object with a new head, after a 304.
    #[must_use]
    pub(crate) fn with_head(&self, head: Head) -> Self {
        let tried = AtomicU8::new(self.tried.load(Ordering::Relaxed));
        Self { tried, encoded: self.encoded.clone(), ..Self::new(head, Arc::clone(&self.body.bytes)) }
    }

    /// Copies the object with one more compressed body.
    #[must_use]
    pub(crate) fn with_coding(&self, coding: Coding, body: Arc<[Bytes]>) -> Self {
        let mut more = self.with_head(self.head.clone());
        more.encoded[coding.index()] = Some(StoredBody::of(body));
        more.outlived = AtomicU64::new(self.outlived.load(Ordering::Relaxed));
        more
    }

    /// The best compressed body for a client that accepts these codings. `None` means that it gets the uncompressed
    /// one.
    #[must_use]
    pub(crate) fn encoded_for(&self, accepted: AcceptedCodings) -> Option<(Coding, &StoredBody)> {
        let best = accepted.best()?;
        let coded = |coding: Coding| Some((coding, self.encoded[coding.index()].as_ref()?));
        coded(best)
            .or_else(|| Coding::ALL.into_iter().filter(|coding| accepted.accepts(*coding)).find_map(coded))
    }

    /// Whether clients may get the response compressed.
    #[must_use]
    pub(crate) fn is_worth_compressing(&self) -> bool {
        self.tried.load(Ordering::Relaxed) != u8::MAX
    }

    /// Returns the coding that the client prefers, if it has not been tried, and marks it as tried.
    #[must_use]
    pub(crate) fn claim_coding(&self, accepted: AcceptedCodings) -> Option<Coding> {
        let best = accepted.best()?;
        let bit = 1 << best.index();
        // Most often it was tried already; then nothing is written.
        let new = self.tried.load(Ordering::Relaxed) & bit == 0
            && self.tried.fetch_or(bit, Ordering::Relaxed) & bit == 0;
        new.then_some(best)
    }

    /// Marks the coding as not tried, because there was no capacity for it.
    pub(crate) fn release_coding(&self, coding: Coding) {
        self.tried.fetch_and(!(1 << coding.index()), Ordering::Relaxed);
    }

    /// The codings of the compressed bodies, and their lengths in bytes.
    pub fn codings(&self) -> impl Iterator<Item = (Coding, u64)> + '_ {
        Coding::ALL
            .into_iter()
            .filter_map(|coding| Some((coding, self.encoded[coding.index()].as_ref()?.length)))
    }

    /// How purges affect the response. Costs one comparison if there was no purge since the last call.
    #[must_use]
    pub fn fate(&self, purges: &purge::Purges) -> purge::PurgeEffect {
        if self.outlived.load(Ordering::Relaxed) >= purges.generation() {
            return purge::PurgeEffect::Kept;
        }
        let fate = purges.fate(self.head.for_purges());
        if fate == purge::PurgeEffect::Kept {
            self.outlived.fetch_max(purges.generation(), Ordering::Relaxed);
        }
        fate
    }

    /// Memory that the entry takes, in bytes, with a key of this length.
    #[must_use]
    pub fn weight(&self, key_bytes: usize) -> u64 {
        let bodies = std::iter::once(&self.body).chain(self.encoded.iter().flatten());
        let hit_head: usize =
            self.head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let bodies: u64 = bodies.map(|body| body.length + (body.bytes.len() * 32 + hit_head) as u64).sum();
        bodies + (self.head.bytes() + key_bytes + OVERHEAD_BYTES) as u64
    }
}

/// Copies a body into pieces of its own. The received chunks would keep their connection's buffers in memory.
#[must_use]
pub fn compact(chunks: impl IntoIterator<Item = Bytes>, length: usize) -> Arc<[Bytes]> {
    let mut pieces = Vec::with_capacity(length.div_ceil(PIECE_BYTES));
    let mut left = length;
    let mut piece = BytesMut::with_capacity(left.min(PIECE_BYTES));
    for chunk in chunks {
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let taken = rest.len().min(PIECE_BYTES - piece.len());
            piece.extend_from_slice(&rest[..taken]);
            rest = &rest[taken..];
            if piece.len() == PIECE_BYTES {
                left = left.saturating_sub(PIECE_BYTES);
                pieces.push(
                    std::mem::replace(&mut piece, BytesMut::with_capacity(left.min(PIECE_BYTES))).freeze(),
                );
            }
        }
    }
    if !piece.is_empty() {
        pieces.push(piece.freeze());
    }
    pieces.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_kept_in_pieces_that_fit() {
        let bytes: Vec<u8> = (0..200_000u32).map(|n| n as u8).collect();
        let whole = Bytes::from(bytes.clone());
        for size in [1usize, 1000, 65_536, 70_000, 200_000] {
            let chunks =
                (0..bytes.len()).step_by(size).map(|at| whole.slice(at..(at + size).min(bytes.len())));
            let body = compact(chunks, bytes.len());
            assert_eq!(body.concat(), bytes, "{size}");
            assert_eq!(body.len(), 4);
        }
        assert!(compact([], 0).is_empty());
        assert_eq!(compact([Bytes::from_static(b"ab")], 2).concat(), b"ab");
    }
}
