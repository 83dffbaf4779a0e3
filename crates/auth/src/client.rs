//! Asks identity providers. It follows no redirect.

use crate::shown;
use atoll_http_client::{Limits, Plaintext, describe_status};
use atoll_identity::ExternalTlsClient;
use atoll_routing::guard::SsrfGuard;
use bytes::Bytes;
use http::header::{ACCEPT, HeaderValue};
use http::{Request, StatusCode};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), body_bytes_max: 256 * 1024 };
const ADVICE: &str = "the operator can allow private networks with `edge.outside_networks`";

/// An HTTPS client for JSON.
#[derive(Debug)]
pub struct Client(atoll_http_client::Client);

impl Client {
    /// For servers that tenants name. Trusts the machine's CAs, and those in the file.
    #[must_use]
    pub fn guarded(guard: SsrfGuard, ca: Option<PathBuf>) -> Self {
        Self(trusting(ca, true).guard(guard, ADVICE).plaintext(Plaintext::Loopback).build())
    }

    /// For a server that the operator names. Trusts the CAs in the file, or else the machine's.
    #[must_use]
    pub fn of_operator(ca: Option<PathBuf>) -> Self {
        Self(trusting(ca, false).plaintext(Plaintext::Denied).build())
    }

    /// Sends a request, which needs only what is special about it. Errors name the server.
    pub(crate) async fn ask(&self, url: &str, request: Request<Bytes>) -> Result<Value, String> {
        let (status, body) = self.fetch(url, request).await?;
        if !status.is_success() {
            return Err(describe_status(shown(url), status, &body));
        }
        json(&body).ok_or_else(|| format!("{} answers with something else than JSON", shown(url)))
    }

    /// Like [`Self::ask`], for callers that read errors too. A body that is no JSON is null.
    pub(crate) async fn send(
        &self,
        url: &str,
        request: Request<Bytes>,
    ) -> Result<(StatusCode, Value), String> {
        let (status, body) = self.fetch(url, request).await?;
        Ok((status, json(&body).unwrap_or_default()))
    }

    async fn fetch(&self, url: &str, mut request: Request<Bytes>) -> Result<(StatusCode, Bytes), String> {
        *request.uri_mut() = url.parse().map_err(|_| format!("`{}` is no URL", shown(url)))?;
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
        let (head, body) =
            self.0.fetch(request, LIMITS).await.map_err(|error| error.to_string())?.into_parts();
        Ok((head.status, body))
    }
}

fn json(body: &[u8]) -> Option<Value> {
    serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)).ok()
}

fn trusting(ca: Option<PathBuf>, and_machine: bool) -> atoll_http_client::ClientBuilder {
    atoll_http_client::Client::builder().lazy_tls(move || {
        let named = |why: String| match &ca {
            Some(path) => format!("the CA {} can't be read: {why}", path.display()),
            None => why,
        };
        let pem = ca.as_ref().map(std::fs::read).transpose().map_err(|error| named(error.to_string()))?;
        ExternalTlsClient { ca: pem.as_deref(), and_machine, ..ExternalTlsClient::default() }
            .config()
            .map_err(named)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn a_tenant_s_url_does_not_reach_this_machine() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (client, port) =
            (Client::guarded(SsrfGuard::default(), None), listener.local_addr().unwrap().port());
        for start in
            ["https://localhost", "http://127.0.0.1", "https://[::ffff:127.0.0.1]", "https://2130706433"]
        {
            let why = client.ask(&format!("{start}:{port}/"), Request::default()).await.unwrap_err();
            assert!(why.contains("not on the public internet"), "{why}");
        }
        assert!(listener.accept().is_err());
    }
}
