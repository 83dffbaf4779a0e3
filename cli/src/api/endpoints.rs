//! The control nodes of a context. Each of them answers, so a request goes to any that accepts a connection.

use super::transport::{NotConnected, Transport};
use bytes::Bytes;
use futures_util::future::{FutureExt, select_ok};
use http::Uri;
use http_body_util::Empty;
use hyper::body::Body;
use hyper::client::conn::http1::SendRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The head start of each address over the next: the Connection Attempt Delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const ENDPOINTS_MAX: usize = 9;

/// Clones share which endpoint has worked last.
#[derive(Debug, Clone)]
pub(super) struct Endpoints {
    transports: Arc<[Transport]>,
    current: Arc<AtomicUsize>,
}

impl Endpoints {
    pub(super) fn new(urls: &[Uri], ca: Option<&str>) -> Result<Self, String> {
        if !(1..=ENDPOINTS_MAX).contains(&urls.len()) {
            return Err(format!("a context has 1 to {ENDPOINTS_MAX} addresses"));
        }
        let transports = urls.iter().map(|url| Transport::new(url, ca)).collect::<Result<_, _>>()?;
        Ok(Self { transports, current: Arc::default() })
    }

    /// The endpoint that has worked last, or else the first.
    pub(super) fn current(&self) -> &Transport {
        &self.transports[self.current.load(Ordering::Relaxed)]
    }

    /// Makes an endpoint that works the current one, if there is a choice.
    pub(super) async fn select_reachable(&self) {
        if self.transports.len() > 1 {
            let _none_works = self.connect::<Empty<Bytes>>().await.is_err();
        }
    }

    /// Connects to the current endpoint, or to another one if that fails or is slow.
    pub(super) async fn connect<B>(&self) -> Result<SendRequest<B>, NotConnected>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (first, count) = (self.current.load(Ordering::Relaxed), self.transports.len());
        let attempts: Vec<_> =
            (0..count).map(|turn| self.attempt((first + turn) % count, turn).boxed()).collect();
        select_ok(attempts).await.map(|(sender, _slower)| sender)
    }

    async fn attempt<B>(&self, index: usize, turn: usize) -> Result<SendRequest<B>, NotConnected>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        for _ in 0..turn {
            tokio::time::sleep(ATTEMPT_DELAY).await;
        }
        let sender = self.transports[index].connect().await?;
        self.current.store(index, Ordering::Relaxed);
        Ok(sender)
    }
}
