//! Requests to a catalog's server.

use super::{CatalogContext, WatchEnd};
use crate::external::secrets::SecretValues;
use atoll_http_client::{Body, Client, ErrorKind, Lines, describe_status, read};
use atoll_identity::ExternalTlsClient;
use atoll_model::catalog::{Catalog, CatalogQuery, CatalogServer};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// Largest answer. A slice of Kubernetes has up to 1,000 endpoints, and a page 500 slices.
const BYTES_MAX: usize = 32 << 20;
/// Limits for reading the message of an error response.
const ERROR_BYTES_MAX: usize = 64 << 10;
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);
/// What stays as it is in a query.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The Kubernetes cluster in which the gateway runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnCluster {
    /// Namespaces that tenants may read with the gateway's own account.
    pub(crate) namespaces: Vec<String>,
}

/// Where Kubernetes puts what a pod needs to reach its API.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The server of one catalog.
pub(super) struct Server {
    at: CatalogServer,
    url: String,
    client: Client,
    pub(super) secret: Secret,
}

/// What the server is shown.
pub(super) enum Secret {
    None,
    Text(String),
    /// Kubernetes replaces it every hour.
    File(PathBuf),
}

/// Writes a text for a query.
pub(super) fn escaped(text: &str) -> impl std::fmt::Display + '_ {
    utf8_percent_encode(text, PLAIN)
}

impl Server {
    pub(super) fn new(
        catalog: &Catalog,
        values: &SecretValues,
        access: &CatalogContext,
    ) -> Result<Self, String> {
        let mut catalog = catalog.clone();
        let is_own = catalog.url.is_empty();
        let own_ca = match &catalog.lists {
            CatalogQuery::Kubernetes { namespace, .. } if is_own => {
                if !access.own_cluster.namespaces.contains(namespace) {
                    return Err(format!(
                        "`url` is missing, and the operator does not allow the gateway's own account for the namespace \
                         {namespace} (`gateway.outside_kubernetes`)"
                    ));
                }
                let variable =
                    |name| std::env::var(name).map_err(|_| "this gateway runs in no Kubernetes cluster");
                let host = variable("KUBERNETES_SERVICE_HOST")?;
                let host = if host.contains(':') { format!("[{host}]") } else { host };
                catalog.url = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?);
                let path = Path::new(ACCOUNT).join("ca.crt");
                Some(std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?)
            }
            _ => None,
        };
        let at = catalog.server().ok_or("its URL is not understood")?;
        let ca = catalog.ca.as_ref().map(|name| values.get(name)).transpose()?;
        let tls = match ca.or(own_ca.as_deref()) {
            _ if !at.endpoint.is_tls() => None,
            Some(ca) => {
                let client = ExternalTlsClient { ca: Some(ca), ..ExternalTlsClient::default() };
                Some(client.config().map_err(|why| format!("its CA: {why}"))?)
            }
            None => Some(ClientConfig::clone(&*access.trust.http1()?)),
        };
        let secret = match &catalog.secret {
            Some(name) => Secret::Text(values.text(name)?.trim().to_owned()),
            None if is_own => Secret::File(Path::new(ACCOUNT).join("token")),
            None => Secret::None,
        };
        let (endpoint, path) = (&at.endpoint, &at.path);
        let scheme = if endpoint.is_tls() { "" } else { "http://" };
        let url = format!("{scheme}{endpoint}{path}");
        Ok(Self { at, url, client: client(access, tls, is_own), secret })
    }

    /// The token as a bearer (RFC 6750), if there is one.
    pub(super) fn bearer(&self) -> Result<HeaderMap, String> {
        let token = match &self.secret {
            Secret::None => return Ok(HeaderMap::new()),
            Secret::Text(token) => token.clone(),
            Secret::File(path) => {
                std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?
            }
        };
        field(header::AUTHORIZATION.as_str(), &format!("Bearer {}", token.trim()))
    }

    /// Sends a request. `wait` is the longest one for the head of its response.
    pub(super) async fn ask(
        &self,
        target: &str,
        fields: HeaderMap,
        body: Option<Value>,
        wait: Duration,
    ) -> Result<Response<Body>, WatchEnd> {
        let url: Uri = format!("{}{target}", self.url).parse().map_err(|error| format!("{error}"))?;
        let mut request = Request::new(Bytes::new());
        (*request.uri_mut(), *request.headers_mut()) = (url, fields);
        if let Some(body) = body {
            *request.method_mut() = Method::POST;
            *request.body_mut() = body.to_string().into();
            let json = HeaderValue::from_static("application/json");
            request.headers_mut().insert(header::CONTENT_TYPE, json);
        }
        let answered = self.client.send(request, wait).await.map_err(|error| match error.kind {
            ErrorKind::Denied { reason, .. } => format!("{} is refused: {reason}", self.at.endpoint),
            _ => error.to_string(),
        })?;
        let status = answered.status();
        if status == StatusCode::GONE {
            return Err(WatchEnd::Expired);
        }
        if status.is_success() {
            return Ok(answered);
        }
        let message = timeout(ERROR_TIMEOUT, read(answered.into_body(), ERROR_BYTES_MAX)).await;
        let message = message.ok().and_then(Result::ok).unwrap_or_default();
        let why = describe_status(&self.at.endpoint, status, &message);
        Err(WatchEnd::Failed(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                format!("the credentials are not accepted: {why}")
            }
            _ => why,
        }))
    }

    /// Sends a request, and reads the whole answer.
    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        target: &str,
        fields: HeaderMap,
        body: Option<Value>,
        wait: Duration,
    ) -> Result<(HeaderMap, T), WatchEnd> {
        let (head, body) = self.ask(target, fields, body, wait).await?.into_parts();
        let body = timeout(wait, read(body, BYTES_MAX)).await.unwrap_or(Err(ErrorKind::Timeout(wait)));
        let body = body.map_err(|error| format!("{}: {error}", self.at.endpoint))?;
        Ok((head.headers, parse(&body)?))
    }
}

/// Uses no proxy: a catalog is in the network of its endpoints, which the gateway reaches directly.
fn client(access: &CatalogContext, tls: Option<ClientConfig>, is_own: bool) -> Client {
    let names = access.names.clone();
    let mut builder =
        Client::builder().direct().resolver(move |host, port| {
            let names = names.clone();
            async move {
                Ok(names.located(&host, port, 1).await?.into_iter().map(|found| found.address).collect())
            }
        });
    // The operator has named the gateway's own cluster.
    if !is_own {
        builder = builder.guard(access.guard.clone(), "see `gateway.outside_networks`");
    }
    match tls {
        Some(tls) => builder.tls(tls).build(),
        None => builder.build(),
    }
}

/// Makes the only field of a request.
pub(super) fn field(name: &'static str, value: &str) -> Result<HeaderMap, String> {
    let mut value = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_| "the secret has characters that no field can have")?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(http::HeaderName::from_static(name), value)]))
}

pub(super) fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|error| format!("the answer is not understood: {error}"))
}

/// Reads an answer that goes on: one JSON object in each line. Ends without an error when the server ends it.
pub(super) async fn next<T: DeserializeOwned>(
    lines: &mut Lines,
    silence: Duration,
) -> Result<Option<T>, String> {
    match timeout(silence, lines.next()).await {
        Ok(Ok(Some(line))) => parse(&line).map(Some),
        Ok(Ok(None)) => Ok(None),
        Ok(Err(why)) => Err(why),
        // Perhaps the connection is dead.
        Err(_elapsed) => Ok(None),
    }
}

/// Reads the lines of such an answer.
pub(super) fn lines(response: Response<Body>) -> Lines {
    Lines::new(response.into_body(), BYTES_MAX)
}
