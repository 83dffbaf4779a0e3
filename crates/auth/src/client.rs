//! Asks identity providers. It follows no redirect, and checks each address right before it connects.

use crate::shown;
use atoll_identity::OutsideClient;
use atoll_routing::guard::Guard;
use bytes::Bytes;
use http::header::{ACCEPT, HeaderValue};
use http::{Request, Uri};
use http_body_util::Full;
use rustls::ClientConfig;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

const ANSWER_WAIT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: usize = 256 * 1024;

/// An HTTPS client for JSON.
#[derive(Debug)]
pub struct Client {
    /// `None` if the operator names the servers.
    guard: Option<Guard>,
    ca: Option<PathBuf>,
    /// Made at the first request: most edges never ask a provider, and need not load the machine's CAs.
    tls: OnceCell<Arc<ClientConfig>>,
}

impl Client {
    /// For servers that tenants name. Trusts the machine's CAs, and those in the file.
    #[must_use]
    pub fn guarded(guard: Guard, ca: Option<PathBuf>) -> Self {
        Self { guard: Some(guard), ca, tls: OnceCell::new() }
    }

    /// For a server that the operator names. Trusts the CAs in the file, or else the machine's.
    #[must_use]
    pub fn of_operator(ca: Option<PathBuf>) -> Self {
        Self { guard: None, ca, tls: OnceCell::new() }
    }

    /// Sends a request, which needs only what is special about it. Errors name the server.
    pub(crate) async fn ask(&self, url: &str, mut request: Request<Full<Bytes>>) -> Result<Value, String> {
        let name = shown(url);
        let url: Uri = url.parse().map_err(|_| format!("`{name}` is no URL"))?;
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
        let asked = async {
            let is_secure = url.scheme_str() == Some("https");
            let addresses = self.addresses(&url, is_secure).await.map_err(|why| format!("{name}: {why}"))?;
            let tls =
                if is_secure { Some(self.tls.get_or_try_init(|| self.load_tls()).await?) } else { None };
            let response = atoll_fetch::send(&url, &addresses, tls, request).await?;
            if !response.status().is_success() {
                return Err(atoll_fetch::refusal(&name, response).await);
            }
            let body = atoll_fetch::read(response.into_body(), BODY_BYTES_MAX).await;
            let body = body.map_err(|why| format!("{name}: {why}"))?;
            let json = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
            serde_json::from_slice(json).map_err(|_| format!("{name} answers with something else than JSON"))
        };
        let late = |_| Err(format!("{name} gives no answer within {} s", ANSWER_WAIT.as_secs()));
        tokio::time::timeout(ANSWER_WAIT, asked).await.unwrap_or_else(late)
    }

    async fn addresses(&self, url: &Uri, is_secure: bool) -> Result<Vec<SocketAddr>, String> {
        let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let found = tokio::net::lookup_host((atoll_fetch::host(url), port)).await;
        let found: Vec<_> = found.map_err(|cause| format!("the name is not known: {cause}"))?.collect();
        let is_local = self.guard.is_some() && found.iter().all(|address| address.ip().is_loopback());
        if !is_secure && !is_local {
            return Err("a provider's URLs must begin with `https://`".to_owned());
        }
        let Some(guard) = &self.guard else { return Ok(found) };
        match guard.sort(found) {
            (allowed, Some(_)) if allowed.is_empty() => Err(
                "it is not on the public internet; the operator can allow private networks with `edge.outside_networks`".to_owned(),
            ),
            (allowed, _) => Ok(allowed),
        }
    }

    async fn load_tls(&self) -> Result<Arc<ClientConfig>, String> {
        let (path, and_machine) = (self.ca.clone(), self.guard.is_some());
        let load = move || {
            let pem = path.map(std::fs::read).transpose().map_err(|error| error.to_string())?;
            OutsideClient { ca: pem.as_deref(), and_machine, ..OutsideClient::default() }
                .config()
                .map(Arc::new)
        };
        let loaded = tokio::task::spawn_blocking(load).await.map_err(|error| error.to_string())?;
        loaded.map_err(|why| match &self.ca {
            Some(path) => format!("the CA {} can't be read: {why}", path.display()),
            None => why,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn a_tenant_s_url_does_not_reach_this_machine() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (client, port) = (Client::guarded(Guard::default(), None), listener.local_addr().unwrap().port());
        for start in
            ["https://localhost", "http://127.0.0.1", "https://[::ffff:127.0.0.1]", "https://2130706433"]
        {
            let why = client.ask(&format!("{start}:{port}/"), Request::default()).await.unwrap_err();
            assert!(why.contains("not on the public internet"), "{why}");
        }
        assert!(listener.accept().is_err());
    }
}
