//! Publishes the apps' names and the edges' addresses in the operator's Consul and Kubernetes, for clients that look
//! there.

mod consul;
mod kubernetes;

use crate::config::{PublishConfig, PublishTo};
use crate::state::store::Store;
use crate::state::world::World;
use atoll_http_client::{Client, Limits, describe_status, host};
use atoll_identity::external_client_config;
use atoll_model::Kind;
use atoll_process::{Drain, Metrics};
use atoll_routing::Backoff;
use atoll_wire::Message as _;
use atoll_wire::record::VirtualHost;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time after which everything is compared again, whatever others have changed there.
const AGAIN_AFTER: Duration = Duration::from_secs(600);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// Changes within this time go together.
const GATHER: Duration = Duration::from_secs(1);
const LIMITS: Limits = Limits { timeout: Duration::from_secs(30), body_bytes_max: 32 << 20 };

/// What is to be found: the addresses of each app's domains. An app is `org/app`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CatalogEntries {
    domains: BTreeMap<String, BTreeSet<String>>,
    addresses: Vec<IpAddr>,
    port: u16,
}

impl CatalogEntries {
    fn of(store: &Store, world: &World, port: u16) -> Self {
        let mut domains = BTreeMap::<String, BTreeSet<String>>::new();
        for record in store.desired_of(Kind::VIRTUAL_HOST) {
            let decoded = record.body.as_deref().map(VirtualHost::decode);
            if let Some(Ok(host)) = decoded {
                domains.entry(format!("{}/{}", host.org, host.app)).or_default().extend(host.domains);
            }
        }
        Self { domains, addresses: world.edge_addresses(), port }
    }
}

/// A place where names are published.
#[derive(Debug)]
pub(crate) struct Publication {
    kind: CatalogKind,
    server: Server,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CatalogKind {
    Consul,
    Kubernetes,
}

impl Publication {
    /// Opens the places that the operator names.
    pub(crate) fn open(config: &PublishConfig) -> io::Result<Vec<Self>> {
        let named = [(CatalogKind::Consul, &config.consul), (CatalogKind::Kubernetes, &config.kubernetes)];
        let named = named.into_iter().filter_map(|(kind, to)| Some((kind, to.as_ref()?)));
        named.map(|(kind, to)| Ok(Self { kind, server: Server::open(to)? })).collect()
    }

    pub(crate) fn errors(metrics: &Metrics) -> Counter {
        metrics.counter(
            "atoll_control_publish_errors",
            "Times that Consul or Kubernetes did not take the names that are published there",
        )
    }

    /// Keeps the names up to date until the drain.
    pub(crate) async fn run(
        self,
        store: Store,
        mut world: watch::Receiver<Arc<World>>,
        port: u16,
        errors: Counter,
        drain: Drain,
    ) {
        let mut revisions = store.revisions();
        let (mut published, mut backoff) = (None, BACKOFF);
        loop {
            let seen = Arc::clone(&world.borrow_and_update());
            let wanted = CatalogEntries::of(&store, &seen, port);
            let mut wait = AGAIN_AFTER;
            // Without any edge, the last addresses are better than none.
            if published.as_ref() != Some(&wanted) && !wanted.addresses.is_empty() {
                let done = match self.kind {
                    CatalogKind::Consul => consul::publish(&self.server, &wanted).await,
                    CatalogKind::Kubernetes => kubernetes::publish(&self.server, &wanted).await,
                };
                match done {
                    Ok(()) => (published, backoff) = (Some(wanted), BACKOFF),
                    Err(why) => {
                        errors.inc();
                        tracing::warn!(to = ?self.kind, why, "the platform's names were not published");
                        (published, wait) = (None, backoff.without_jitter());
                    }
                }
            }
            let is_retry = wait < AGAIN_AFTER;
            tokio::select! {
                () = drain.draining() => return,
                Ok(()) = world.changed(), if !is_retry => tokio::time::sleep(GATHER).await,
                Ok(()) = revisions.changed(), if !is_retry => tokio::time::sleep(GATHER).await,
                () = tokio::time::sleep(wait) => published = None,
            }
        }
    }
}

/// The server of such a place.
#[derive(Debug)]
struct Server {
    url: String,
    namespace: String,
    token_file: Option<PathBuf>,
    client: Client,
}

impl Server {
    fn open(to: &PublishTo) -> io::Result<Self> {
        let ca = to.ca.as_ref().map(std::fs::read).transpose()?;
        let tls = external_client_config(ca.as_deref()).map_err(io::Error::other)?;
        let url = to.url.trim_end_matches('/').to_owned();
        Ok(Self {
            url,
            namespace: to.namespace.clone(),
            token_file: to.token_file.clone(),
            client: Client::builder().tls(tls).build(),
        })
    }

    /// Reads the token anew each time, because Kubernetes replaces it.
    fn token(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.token_file else { return Ok(None) };
        let read = atoll_process::text::read_file(path, 64 * 1024)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Some(read.trim().to_owned()))
    }

    /// Sends a request, and returns the JSON of the answer.
    async fn ask(
        &self,
        method: Method,
        target: &str,
        mut fields: HeaderMap,
        body: Option<Value>,
    ) -> Result<Value, RequestError> {
        let url: Uri = format!("{}{target}", self.url).parse().map_err(|error| format!("{error}"))?;
        if body.is_some() && !fields.contains_key(header::CONTENT_TYPE) {
            fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let mut request = Request::new(body.map(|body| body.to_string().into()).unwrap_or_default());
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, url.clone(), fields);
        let response = self.client.fetch(request, LIMITS).await;
        let (head, said) = response.map_err(|error| error.to_string())?.into_parts();
        if !head.status.is_success() {
            let message = describe_status(host(&url), head.status, &said);
            return Err(RequestError { status: Some(head.status), message });
        }
        // Such as the sign-in page of a proxy, which has published nothing.
        let not_json = |_| format!("{} does not answer with JSON: check `url`", host(&url)).into();
        serde_json::from_slice(&said).map_err(not_json)
    }
}

#[derive(Debug)]
struct RequestError {
    /// `None` if there was no response of the API.
    status: Option<StatusCode>,
    message: String,
}

impl From<String> for RequestError {
    fn from(message: String) -> Self {
        Self { status: None, message }
    }
}

/// The objects that a server has refused in one pass. They hold up no other.
#[derive(Debug, Default)]
struct Refusals {
    first: Option<String>,
    count: usize,
}

impl Refusals {
    /// Returns an error only if the following requests would fail, too.
    fn note(&mut self, object: &str, result: Result<Value, RequestError>) -> Result<(), String> {
        let Err(RequestError { status, message }) = result else { return Ok(()) };
        // Consul answers some invalid objects with 500, and so does Kubernetes if an admission webhook fails.
        if !matches!(status.map(|status| status.as_u16()), Some(400 | 403 | 409 | 413 | 422 | 500)) {
            return Err(message);
        }
        self.count += 1;
        self.first.get_or_insert_with(|| format!("{object}: {message}"));
        Ok(())
    }

    fn into_result(self) -> Result<(), String> {
        match (self.first, self.count) {
            (None, _) => Ok(()),
            (Some(first), 1) => Err(first),
            (Some(first), count) => Err(format!("{count} requests were refused, such as {first}")),
        }
    }
}

/// The entries of a list in an answer. Go writes an empty one as `null`.
fn entries(list: &Value) -> Result<&[Value], String> {
    match list {
        Value::Null => Ok(&[]),
        Value::Array(entries) => Ok(entries),
        _ => Err("the server's answer is not a list: check `url`".to_owned()),
    }
}

/// Makes a field with a secret.
fn secret(name: &'static str, value: &str) -> Result<HeaderMap, String> {
    let mut value = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_| "the token has characters that no field can have")?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(http::HeaderName::from_static(name), value)]))
}

#[cfg(test)]
mod tests;
