//! The control nodes of a context. Each of them answers, so a request goes to any that can be reached.

use super::trusting;
use atoll_http_client::{Body, Client, Error, ErrorKind, host};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{Method, Request, Response, Uri};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than that, so that a probe can tell a missing connection from a slow response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// The head start of each address over the next: the Connection Attempt Delay of RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
pub(super) const ENDPOINTS_MAX: usize = 9;
pub(super) const NO_LEADER: &str =
    "a control node runs, but none leads: there is no quorum, or an election is under way";
pub(super) const NO_LEADER_ADVICE: &str = "try again in 30 s, and start the control nodes that are down. If most are lost, \
    follow \"If the quorum is lost for good\" in docs/operate/high-availability.md";

/// Clones share their connections, and which endpoint has worked last.
#[derive(Debug, Clone)]
pub(super) struct Endpoints {
    client: Client,
    urls: Arc<[Uri]>,
    current: Arc<AtomicUsize>,
}

impl Endpoints {
    pub(super) fn new(urls: &[Uri], ca: Option<&str>) -> Result<Self, String> {
        if !(1..=ENDPOINTS_MAX).contains(&urls.len()) {
            return Err(format!("a context has 1 to {ENDPOINTS_MAX} addresses"));
        }
        urls.iter().try_for_each(check)?;
        let mut client = Client::builder().connect_timeout(CONNECT_TIMEOUT);
        if let Some(pem) = ca.filter(|_| urls.iter().any(|url| url.scheme_str() == Some("https"))) {
            client = client.tls(trusting(pem.as_bytes())?);
        }
        Ok(Self { client: client.build(), urls: urls.into(), current: Arc::default() })
    }

    /// The endpoint that has worked last, or else the first.
    pub(super) fn current(&self) -> &Uri {
        &self.urls[self.current.load(Ordering::Relaxed)]
    }

    /// Host and port of the proxy on the way to the current endpoint.
    pub(super) fn proxy(&self) -> Option<(String, u16)> {
        self.client.proxy_for(self.current())
    }

    /// Sends a request whose URI is a path: to the current endpoint, or to another one if that is down or slow.
    pub(super) async fn send(
        &self,
        request: Request<impl Into<Body>>,
        timeout: Duration,
    ) -> Result<Response<Body>, Error> {
        match self.select_reachable().await {
            Err(error) if error.kind.is_unsent() => Err(error),
            _ => self.send_to(self.current(), request, timeout).await,
        }
    }

    /// Makes an endpoint that responds the current one, if there is a choice. Only a probe can race: a change must not
    /// be sent twice. The request then uses the probe's connection.
    pub(super) async fn select_reachable(&self) -> Result<(), Error> {
        let (first, count) = (self.current.load(Ordering::Relaxed), self.urls.len());
        if count == 1 {
            return Ok(());
        }
        let mut probes =
            FuturesUnordered::from_iter((0..count).map(|turn| self.probe((first + turn) % count, turn)));
        let mut outcome = Ok(());
        while let Some((index, result)) = probes.next().await {
            let is_leaderless =
                |result: &Result<(), Error>| result.as_ref().is_err_and(|error| lacks_leader(&error.kind));
            if result.is_ok() || is_leaderless(&result) {
                self.current.store(index, Ordering::Relaxed);
            }
            match result {
                Ok(()) => return Ok(()),
                // A node that runs says more than one that is down.
                Err(_) if is_leaderless(&outcome) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    async fn probe(&self, index: usize, turn: usize) -> (usize, Result<(), Error>) {
        for _ in 0..turn {
            tokio::time::sleep(ATTEMPT_DELAY).await;
        }
        let mut request = Request::new(Bytes::new());
        *request.method_mut() = Method::HEAD;
        (index, self.send_to(&self.urls[index], request, PROBE_TIMEOUT).await.map(drop))
    }

    pub(super) async fn send_to(
        &self,
        endpoint: &Uri,
        mut request: Request<impl Into<Body>>,
        timeout: Duration,
    ) -> Result<Response<Body>, Error> {
        let mut url = endpoint.clone().into_parts();
        url.path_and_query = request.uri().path_and_query().cloned();
        // The client refuses the default, which has no host.
        *request.uri_mut() = Uri::from_parts(url).unwrap_or_default();
        self.client.send(request, timeout).await
    }
}

/// Whether the handshake was refused in the way of a control node that reaches no leader.
pub(super) const fn lacks_leader(error: &ErrorKind) -> bool {
    matches!(error, ErrorKind::Tls(rustls::Error::AlertReceived(rustls::AlertDescription::InternalError)))
}

fn check(url: &Uri) -> Result<(), &'static str> {
    if url.host().is_none() {
        return Err("the API's address has no host");
    }
    if !matches!(url.path(), "" | "/") || url.query().is_some() {
        return Err("the API's address has a path");
    }
    let is_loopback =
        host(url) == "localhost" || host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    match url.scheme_str() {
        Some("https") => Ok(()),
        Some("http") if is_loopback => Ok(()),
        Some("http") => {
            Err("plain HTTP is allowed only on loopback, because it would send the token unencrypted")
        }
        _ => Err("the API's address does not start with https:// or http://"),
    }
}
