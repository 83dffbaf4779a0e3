//! Reads a site's file from the edge's disk, as the origin behind the cache.

use crate::request::edge_reply;
use crate::state::sites::SiteSlot;
use atoll_bundle_replica::Bundles;
use atoll_cache::fetch::{Origin, OriginResponse};
use atoll_cache::key::Key;
use atoll_cache::rfc9111::conditional::{self, Precondition};
use atoll_cache::rfc9111::range::{self, Selection};
use atoll_model::Reason;
use atoll_proxy::http::answer::LocalReply;
use atoll_proxy::http::headers::{CDN_CACHE_CONTROL, set};
use atoll_proxy::{Body, BodyError, Side};
use atoll_site::SiteFile;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Response, StatusCode, request};
use http_body::Frame;
use http_body_util::StreamBody;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Files up to this size are cached. Larger ones are streamed from the disk each time, and the kernel caches them.
pub(super) const WHOLE_BYTES_MAX: u64 = 8 << 20;
const PIECE_BYTES: u64 = 128 << 10;

#[derive(Debug, Clone)]
pub(super) struct DiskOrigin {
    pub slot: Arc<SiteSlot>,
    pub bundles: Arc<Bundles>,
    pub file: SiteFile,
}

impl DiskOrigin {
    /// With `verify`, the whole file is read and compared with its digest first: the cache would keep a damaged one.
    async fn respond(&self, request: &HeaderMap, verify: bool) -> Result<OriginResponse, LocalReply> {
        let mut response = Response::new(Body::empty());
        let (status, part) = select(&self.file, request, response.headers_mut());
        *response.status_mut() = status;
        if let Some(part) = part {
            response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(part.end - part.start));
            *response.body_mut() = self.read(part, verify).await.map_err(|cause| {
                tracing::warn!(content = %self.file.digest, %cause, "a site's file can't be read, and is fetched again");
                self.slot.report_damage();
                edge_reply(Reason::SiteUnavailable)
            })?;
        }
        Ok(OriginResponse {
            response,
            hop_fields: HeaderMap::new(),
            last_purge: None,
            from_edge: false,
            is_stand_in: false,
        })
    }

    async fn read(&self, part: Range<u64>, verify: bool) -> io::Result<Body> {
        let (bundles, SiteFile { digest, size, .. }) = (Arc::clone(&self.bundles), self.file.clone());
        if verify {
            let whole = Bytes::from(spawn_blocking(move || bundles.read_or_remove(&digest, size)).await??);
            return Ok(Body::full(whole.slice(part.start as usize..part.end as usize)));
        }
        let file = Arc::new(spawn_blocking(move || bundles.contents().read(&digest)).await??);
        let pieces = futures_util::stream::try_unfold(part, move |part| next_piece(Arc::clone(&file), part));
        Ok(Body::boxed(StreamBody::new(pieces)))
    }
}

async fn next_piece(
    file: Arc<File>,
    part: Range<u64>,
) -> Result<Option<(Frame<Bytes>, Range<u64>)>, BodyError> {
    if part.is_empty() {
        return Ok(None);
    }
    let (start, length) = (part.start, (part.end - part.start).min(PIECE_BYTES));
    let read = spawn_blocking(move || {
        let mut piece = vec![0; length as usize];
        file.read_exact_at(&mut piece, start).ok().map(|()| piece)
    });
    let failed = || BodyError::new(Side::Upstream, "the file can't be read", BodyError::CANCEL);
    let piece = read.await.ok().flatten().ok_or_else(failed)?;
    Ok(Some((Frame::data(piece.into()), start + length..part.end)))
}

/// Evaluates the request's conditions and range, and fills in the response's fields. Returns the bytes to send.
fn select(file: &SiteFile, request: &HeaderMap, fields: &mut HeaderMap) -> (StatusCode, Option<Range<u64>>) {
    let tag = format!("\"{}\"", &file.digest.to_string()[..32]);
    set(fields, header::ETAG, &tag);
    fields.insert(CDN_CACHE_CONTROL, HeaderValue::from_static("max-age=31536000"));
    let lines = request.get_all(header::IF_MATCH).iter().filter_map(|line| line.to_str().ok());
    let is_matched =
        lines.flat_map(|line| line.split(',')).any(|wanted| [tag.as_str(), "*"].contains(&wanted.trim()));
    let mut request = request.clone();
    if request.remove(header::IF_MATCH).is_some() && !is_matched {
        return (StatusCode::PRECONDITION_FAILED, None);
    }
    if conditional::evaluate(&request, fields, 0) == Precondition::NotModified {
        return (StatusCode::NOT_MODIFIED, None);
    }
    fields.insert(header::CONTENT_TYPE, file.content_type.clone());
    fields.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    let wanted = request.get(header::RANGE).filter(|_| conditional::if_range_matches(&request, fields));
    match wanted.map(|wanted| range::select(wanted.as_bytes(), file.size)) {
        Some(Selection::Unsatisfiable) => {
            set(fields, header::CONTENT_RANGE, &format!("bytes */{}", file.size));
            (StatusCode::RANGE_NOT_SATISFIABLE, None)
        }
        Some(Selection::Parts(parts)) if parts.len() == 1 => {
            let (first, last) = parts[0];
            set(fields, header::CONTENT_RANGE, &format!("bytes {first}-{last}/{}", file.size));
            (StatusCode::PARTIAL_CONTENT, Some(first..last + 1))
        }
        _ => (StatusCode::OK, Some(0..file.size)),
    }
}

impl Origin for DiskOrigin {
    async fn fetch(&self, head: request::Parts) -> Result<OriginResponse, LocalReply> {
        self.respond(&head.headers, false).await
    }

    async fn fetch_shared(
        &self,
        head: request::Parts,
        _key: &Key,
        _last_purge: u64,
    ) -> Result<OriginResponse, LocalReply> {
        self.respond(&head.headers, true).await
    }

    fn learn(&self, _shared: bool) {}
}
