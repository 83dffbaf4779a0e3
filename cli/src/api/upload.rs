//! Uploads files, and watches their progress.

use super::{Api, read};
use crate::failure::{Exit, Failure, Outcome};
use atoll_http_client::{Body, Error};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const PIECE: usize = 128 * 1024;
/// Pieces that may wait between disk and connection.
const PIECES: usize = 4;
/// If control accepts no data for this long, it counts as unreachable.
const STALLED: Duration = Duration::from_secs(60);

/// Uploads files one after another.
#[derive(Debug)]
pub(crate) struct Uploader {
    api: Api,
    /// Bytes sent so far, for progress.
    sent: Arc<AtomicU64>,
}

impl Uploader {
    /// Creates an uploader that adds the bytes it sends to `sent`.
    pub(crate) fn new(api: &Api, sent: Arc<AtomicU64>) -> Self {
        Self { api: api.clone(), sent }
    }

    /// Uploads `size` bytes of a file or a batch. Returns `None` if control finds that the contents don't
    /// match their hash.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        file: impl Read + Send + 'static,
        size: u64,
    ) -> Outcome<Option<()>> {
        let mut request = self.request(method, path, file, size)?;
        self.api.authorize(request.headers_mut()).await?;
        let answer = self.watched(self.api.endpoints.send(request, Duration::MAX)).await?;
        let status = answer.status();
        let read = read(path, answer).await;
        if status == StatusCode::UNPROCESSABLE_ENTITY {
            return Ok(None);
        }
        read?;
        Ok(Some(()))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        file: impl Read + Send + 'static,
        size: u64,
    ) -> Outcome<Request<Body>> {
        let mut request = self.api.request(method, path, None, None)?.map(|_| self.body(file, size));
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(size));
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        Ok(request)
    }

    fn body(&self, file: impl Read + Send + 'static, size: u64) -> Body {
        let (pieces, mut arriving) = mpsc::channel(PIECES);
        let sent = Arc::clone(&self.sent);
        tokio::task::spawn_blocking(move || {
            // Sends no more than announced. If the file grows, its hash no longer matches.
            let mut file = file.take(size);
            loop {
                let mut piece = Vec::with_capacity(PIECE);
                let frame = match (&mut file).take(PIECE as u64).read_to_end(&mut piece) {
                    Ok(0) => return,
                    Ok(count) => {
                        sent.fetch_add(count as u64, Ordering::Relaxed);
                        Ok(Frame::data(Bytes::from(piece)))
                    }
                    Err(error) => Err(error),
                };
                if pieces.blocking_send(frame).is_err() {
                    return;
                }
            }
        });
        Body::wrap(StreamBody::new(futures_util::stream::poll_fn(move |cx| arriving.poll_recv(cx))))
    }

    /// Waits for the response as long as bytes are being sent.
    async fn watched<T>(&self, answer: impl Future<Output = Result<T, Error>>) -> Outcome<T> {
        tokio::pin!(answer);
        let mut before = self.sent.load(Ordering::Relaxed);
        loop {
            match tokio::time::timeout(STALLED, &mut answer).await {
                Ok(answered) => return answered.map_err(|error| self.api.no_response(&error)),
                Err(_) if self.sent.load(Ordering::Relaxed) == before => {
                    let what = format!("control has accepted no data for {} s", STALLED.as_secs());
                    return Err(Failure::new(Exit::Unreachable, what));
                }
                Err(_) => before = self.sent.load(Ordering::Relaxed),
            }
        }
    }
}
