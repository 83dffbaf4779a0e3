//! Buffers the bodies that a filter asks for, and puts its own in their place.

use crate::request::buffer::{BufferPermit, is_rpc_stream, whole};
use crate::state::Worker;
use atoll_model::Reason;
use atoll_model::protection::FilterRule;
use atoll_proxy::Body;
use atoll_proxy::http::body::replay::MemoryReservation as _;
use atoll_proxy::http::upgrade::Upgrade;
use atoll_wasm::Content;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::{GzEncoder, MultiGzDecoder};
use http::header::{self, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body::Body as _;
use std::io::{Cursor, Read};
use std::rc::Rc;

/// The reason that the client gets, and what the app's owner is told.
#[derive(Debug, Clone, Copy)]
pub(super) struct BufferError(pub(super) Reason, pub(super) &'static str);

const NO_ROOM: BufferError = BufferError(Reason::EdgeFull, "the edge has no memory or CPU time for the body");
const TOO_LARGE: BufferError =
    BufferError(Reason::FilterLimit, "the response is larger than `response_body`");
const UNREADABLE: BufferError =
    BufferError(Reason::FilterFailed, "the response is encoded, and not valid gzip");

/// Keeps the bodies of one exchange within its organization's share of the worker's memory.
pub(super) struct BodyBuffer<'a> {
    worker: &'a Rc<Worker>,
    org: &'a str,
    is_head: bool,
}

impl<'a> BodyBuffer<'a> {
    pub(super) fn new(worker: &'a Rc<Worker>, org: &'a str, request: &Request<Body>) -> Self {
        Self { worker, org, is_head: request.method() == Method::HEAD }
    }

    pub(super) async fn of_request(
        &self,
        spec: &FilterRule,
        request: &mut Request<Body>,
    ) -> Result<Content, BufferError> {
        if request.body().is_end_stream() || request.extensions().get::<Upgrade>().is_some() {
            return Ok(Content::Empty);
        }
        let Some(bytes_max) = spec.request_body_bytes else { return Ok(Content::NotRequested) };
        // The client chooses the type, so it must not get a body past the filter by it.
        if is_rpc_stream(request) {
            return Err(BufferError(Reason::FilterFailed, "`request_body` can't buffer a gRPC stream"));
        }
        let body = Box::pin(whole((self.worker, self.org), request.body_mut(), bytes_max)).await;
        body.map(Content::Buffered)
            .map_err(|reason| BufferError(reason, "the body is larger than `request_body`, or can't be read"))
    }

    pub(super) async fn of_response(
        &self,
        spec: &FilterRule,
        response: &mut Response<Body>,
    ) -> Result<Content, BufferError> {
        let bytes_max = spec.response_body_bytes.filter(|_| is_wanted(spec, response.headers()));
        if self.is_head && bytes_max.is_some() {
            // The length of what the filter would make is unknown.
            *response.body_mut() = Body::empty();
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        match bytes_max {
            _ if response.body().is_end_stream() || response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                Ok(Content::Empty)
            }
            Some(bytes_max) => Box::pin(self.decoded(response, bytes_max)).await.map(Content::Buffered),
            None if spec.response_body_bytes.is_some() => Ok(Content::Skipped),
            None => Ok(Content::NotRequested),
        }
    }

    async fn decoded(&self, response: &mut Response<Body>, bytes_max: u64) -> Result<Bytes, BufferError> {
        let body =
            whole((self.worker, self.org), response.body_mut(), bytes_max).await.map_err(|reason| {
                match reason {
                    Reason::BodyTooLarge => TOO_LARGE,
                    Reason::EdgeFull => NO_ROOM,
                    Reason::RequestTimeout => {
                        BufferError(Reason::InstanceTimeout, "the response has not ended in time")
                    }
                    _ => BufferError(Reason::InstanceReset, "the response has broken off"),
                }
            })?;
        if response.headers().get(CONTENT_ENCODING).is_none_or(|coding| coding == "identity") {
            return Ok(body);
        }
        let plain =
            self.transcode(move || MultiGzDecoder::new(Cursor::new(body)).take(bytes_max + 1)).await?;
        let permit = self.reserve(plain.len())?;
        *response.body_mut() = std::mem::take(response.body_mut()).holding(permit);
        if plain.len() as u64 > bytes_max { Err(TOO_LARGE) } else { Ok(plain.into()) }
    }

    /// Gives a response another body, in the coding that it had.
    pub(super) async fn replace_response(
        &self,
        mut body: Vec<u8>,
        response: &mut Response<Body>,
    ) -> Result<(), BufferError> {
        if response.headers().get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
            let _permit = self.reserve(body.len())?;
            body = self.transcode(|| GzEncoder::new(Cursor::new(body), Compression::new(3))).await?;
        }
        *response.body_mut() = self.replacement(body, response.headers_mut())?;
        for name in ["etag", "last-modified", "accept-ranges", "content-digest", "repr-digest"] {
            response.headers_mut().remove(name);
        }
        Ok(())
    }

    /// A megabyte takes milliseconds, which is too long for a worker.
    async fn transcode<R: Read>(
        &self,
        reader: impl FnOnce() -> R + Send + 'static,
    ) -> Result<Vec<u8>, BufferError> {
        let work = || {
            let mut output = Vec::new();
            reader().read_to_end(&mut output).map(|_| output).map_err(|_| UNREADABLE)
        };
        self.worker.shared.protections.inspecting.run(self.org, work).await.map_err(|_| NO_ROOM)?
    }

    pub(super) fn replacement(&self, body: Vec<u8>, fields: &mut HeaderMap) -> Result<Body, BufferError> {
        let permit = self.reserve(body.len())?;
        fields.remove(header::TRANSFER_ENCODING);
        fields.insert(CONTENT_LENGTH, body.len().into());
        Ok(Body::full(body).holding(permit))
    }

    pub(super) fn reply(&self, reply: Response<Vec<u8>>) -> Result<Response<Body>, BufferError> {
        let permit = self.reserve(reply.body().len())?;
        Ok(reply.map(|body| Body::full(body).holding(permit)))
    }

    fn reserve(&self, bytes: usize) -> Result<BufferPermit, BufferError> {
        let mut permit = BufferPermit::new(&self.worker.buffered, self.org);
        if permit.grow(bytes as u64) { Ok(permit) } else { Err(NO_ROOM) }
    }
}

fn is_wanted(spec: &FilterRule, fields: &HeaderMap) -> bool {
    let kind = fields
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok()?.split(';').next())
        .unwrap_or_default()
        .trim();
    match spec.response_types.as_slice() {
        [] => kind != "text/event-stream" && !kind.starts_with("application/grpc"),
        listed => listed.iter().any(|wanted| wanted.eq_ignore_ascii_case(kind)),
    }
}

/// Asks for the whole response, in a coding that the edge can undo. A range would get a part past the filter.
pub(super) fn ask_for_readable(fields: &mut HeaderMap) {
    let is_gzip = |entry: &str| {
        let (coding, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        coding.trim().eq_ignore_ascii_case("gzip") && weight.contains(|char| matches!(char, '1'..='9'))
    };
    let accepted = fields.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let coding =
        if accepted.is_some_and(|accepted| accepted.split(',').any(is_gzip)) { "gzip" } else { "identity" };
    fields.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(coding));
    fields.remove(header::RANGE);
}
