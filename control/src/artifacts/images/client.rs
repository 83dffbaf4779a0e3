//! HTTPS to registries, whose addresses tenants name.

use crate::config::Config;
use atoll_http_client::{Limits, Plaintext};
use atoll_identity::ExternalTlsClient;
use atoll_routing::guard::SsrfGuard;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use std::path::PathBuf;

/// Registries refuse manifests of more than 4 MiB.
const LIMITS: Limits = Limits { timeout: super::TIMEOUT, body_bytes_max: 4 << 20 };
const RETRIES: u32 = 3;
const ADVICE: &str = "the platform's operator can allow it with `registries` in control's configuration";

/// What a server answered.
#[derive(Debug)]
pub(super) struct Answer {
    pub status: StatusCode,
    pub fields: HeaderMap,
    pub body: Bytes,
}

/// Why control's configuration gives no client.
#[derive(Debug, thiserror::Error)]
pub(super) enum RegistryTrustError {
    #[error("`control.registry_ca` {} can't be read: {error}", path.display())]
    UnreadableCa { path: PathBuf, error: std::io::Error },
    #[error("control can verify no registry: {0}")]
    Tls(String),
}

/// Connects to public servers, and to the registries that the operator allows.
#[derive(Debug)]
pub(super) struct Client(atoll_http_client::Client);

impl Client {
    pub(super) fn new(config: &Config) -> Result<Self, RegistryTrustError> {
        let own = match &config.registry_ca {
            Some(path) => Some(
                std::fs::read(path)
                    .map_err(|error| RegistryTrustError::UnreadableCa { path: path.clone(), error })?,
            ),
            None => None,
        };
        let trusts =
            ExternalTlsClient { ca: own.as_deref(), and_machine: true, ..ExternalTlsClient::default() };
        let tls = trusts.config().map_err(RegistryTrustError::Tls)?;
        let client =
            atoll_http_client::Client::builder().tls(tls).plaintext(Plaintext::Denied).retries(RETRIES);
        let mirror =
            config.docker_hub_mirror.iter().filter_map(|mirror| mirror.split('/').next()).map(str::to_owned);
        let allowed: Vec<String> = config.registries.iter().cloned().chain(mirror).collect();
        Ok(Self(client.guard(SsrfGuard::default(), ADVICE).exempt(allowed).build()))
    }

    /// Errors name the server. Redirects are left to the caller, who must know which server asks for credentials.
    pub(super) async fn send(
        &self,
        method: Method,
        url: &Uri,
        fields: HeaderMap,
    ) -> Result<Answer, atoll_http_client::Error> {
        let mut request = Request::new(Bytes::new());
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, url.clone(), fields);
        let (head, body) = self.0.fetch(request, LIMITS).await?.into_parts();
        Ok(Answer { status: head.status, fields: head.headers, body })
    }
}
