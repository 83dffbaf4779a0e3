//! The client, its settings, and its connection pools.

use crate::destination::{DestinationPolicy, Origin, OriginResolver};
use crate::{Body, Error, ErrorKind, Plaintext, ProxySettings};
use atoll_identity::{crypto_provider, external_client_config};
use atoll_routing::guard::SsrfGuard;
use http::{Request, Response, Uri};
use rustls::{ClientConfig, RootCertStore};
use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;
use url::Url;

const USER_AGENT: &str = concat!("atoll/", env!("CARGO_PKG_VERSION"));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Short, so that a request is rarely written to a connection that the server is just closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const IDLE_CONNECTIONS_MAX: usize = 16;
/// Tenants name servers, so the number of pools needs a bound.
const POOLS_MAX: usize = 64;

type LoadTls = dyn Fn() -> Result<ClientConfig, String> + Send + Sync;

/// An HTTP client. Clones share its connections.
#[derive(Clone)]
pub struct Client(Arc<ClientState>);

struct ClientState {
    policy: Arc<DestinationPolicy>,
    settings: Settings,
    tls: OnceCell<ClientConfig>,
    /// One for each origin: the guard needs the port, which reqwest does not give to its resolver.
    pools: Mutex<HashMap<Origin, reqwest::Client>>,
}

pub(crate) struct Settings {
    load_tls: Arc<LoadTls>,
    proxies: ProxySettings,
    unix_socket: Option<PathBuf>,
    connect_timeout: Duration,
    idle_timeout: Duration,
    is_http2: bool,
    pub(crate) redirects_max: u32,
    pub(crate) retries_max: u32,
}

/// Makes a [`Client`]. By default it speaks HTTP/1.1 with any server, trusts the machine's CAs, uses the proxy of the
/// environment, and neither follows redirects nor retries.
#[must_use]
pub struct ClientBuilder {
    policy: DestinationPolicy,
    settings: Settings,
}

impl ClientBuilder {
    /// Verifies servers with this configuration.
    pub fn tls(self, config: ClientConfig) -> Self {
        self.lazy_tls(move || Ok(config.clone()))
    }

    /// The same, made on a blocking thread at the first request over TLS: most nodes never need the machine's CAs.
    pub fn lazy_tls(
        mut self,
        load: impl Fn() -> Result<ClientConfig, String> + Send + Sync + 'static,
    ) -> Self {
        self.settings.load_tls = Arc::new(load);
        self
    }

    /// For URLs that tenants name: connects only where the guard allows. `advice` says how the operator allows more.
    pub fn guard(mut self, guard: SsrfGuard, advice: &'static str) -> Self {
        self.policy.guard = Some((guard, advice));
        self
    }

    /// Servers that the guard does not apply to, as `host:port`, or `host` for port 443.
    pub fn exempt(mut self, servers: Vec<String>) -> Self {
        self.policy.exempt = servers;
        self
    }

    /// Where `http://` is allowed.
    pub fn plaintext(mut self, plaintext: Plaintext) -> Self {
        self.policy.plaintext = plaintext;
        self
    }

    /// Resolves a name and port in place of the system's resolver.
    pub fn resolver<F>(mut self, lookup: impl Fn(String, u16) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Vec<SocketAddr>, String>> + Send + 'static,
    {
        self.policy.lookup = Some(Box::new(move |name, port| Box::pin(lookup(name, port))));
        self
    }

    /// Uses these proxies in place of the environment's.
    pub fn proxies(mut self, proxies: ProxySettings) -> Self {
        self.settings.proxies = proxies;
        self
    }

    /// Uses no proxy.
    pub fn direct(self) -> Self {
        self.proxies(ProxySettings::default())
    }

    /// Sends every request to a Unix socket.
    pub fn unix_socket(mut self, path: PathBuf) -> Self {
        self.settings.unix_socket = Some(path);
        self.direct()
    }

    /// Limits the wait for a connection, with name resolution, proxy and TLS.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.settings.connect_timeout = timeout;
        self
    }

    /// Keeps unused connections for this long.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.settings.idle_timeout = timeout;
        self
    }

    /// Speaks HTTP/2 only, as gRPC does.
    pub fn http2(mut self) -> Self {
        self.settings.is_http2 = true;
        self
    }

    /// Lets [`Client::fetch`] follow this many redirects of a GET or HEAD.
    pub fn redirects(mut self, max: u32) -> Self {
        self.settings.redirects_max = max;
        self
    }

    /// Lets [`Client::fetch`] retry a GET or HEAD this often.
    pub fn retries(mut self, max: u32) -> Self {
        self.settings.retries_max = max;
        self
    }

    /// Makes the client. That is cheap, and does no I/O.
    #[must_use]
    pub fn build(self) -> Client {
        let (policy, settings) = (Arc::new(self.policy), self.settings);
        Client(Arc::new(ClientState { policy, settings, tls: OnceCell::new(), pools: Mutex::default() }))
    }
}

impl Client {
    /// Starts with the defaults.
    pub fn builder() -> ClientBuilder {
        let settings = Settings {
            load_tls: Arc::new(|| external_client_config(None)),
            proxies: ProxySettings::from_env(),
            unix_socket: None,
            connect_timeout: CONNECT_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            is_http2: false,
            redirects_max: 0,
            retries_max: 0,
        };
        ClientBuilder { policy: DestinationPolicy::default(), settings }
    }

    /// Sends a request with an absolute URL once, and waits up to `timeout` for the head of the response. Any status is a
    /// success.
    ///
    /// # Errors
    /// There is no response.
    pub async fn send(
        &self,
        request: Request<impl Into<Body>>,
        timeout: Duration,
    ) -> Result<Response<Body>, Error> {
        let url = request.uri().clone();
        let sent = tokio::time::timeout(timeout, self.exchange(request.map(Into::into))).await;
        sent.unwrap_or(Err(ErrorKind::Timeout(timeout))).map_err(|kind| self.error(&url, kind))
    }

    /// Host and port of the proxy that a request for this URL goes to.
    #[must_use]
    pub fn proxy_for(&self, url: &Uri) -> Option<(String, u16)> {
        let proxy = Origin::of(&self.proxy(&parse(url).ok()?).ok()??);
        Some((proxy.host, proxy.port))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) fn error(&self, url: &Uri, kind: ErrorKind) -> Error {
        let proxy = self.proxy_for(url).map(|(host, port)| format!("{host}:{port}"));
        Error { server: crate::host(url).to_owned(), proxy, kind }
    }

    pub(crate) async fn exchange(&self, request: Request<Body>) -> Result<Response<Body>, ErrorKind> {
        let (head, body) = request.into_parts();
        let url = parse(&head.uri)?;
        let (origin, proxy, policy) = (Origin::of(&url), self.proxy(&url)?, &self.0.policy);
        if !origin.is_tls && policy.plaintext == Plaintext::Denied {
            return Err(ErrorKind::Plaintext);
        }
        if proxy.is_some() {
            policy.check_for_proxy(&origin).await?;
        } else if origin.ip().is_some() {
            // reqwest asks no resolver about an IP address.
            policy.addresses(&origin).await?;
        }
        let mut request = reqwest::Request::new(head.method, url);
        (*request.headers_mut(), *request.body_mut()) = (head.headers, Some(body));
        let response = self.pool(origin, proxy).await?.execute(request).await;
        response.map(Response::from).map_err(|error| ErrorKind::of(&error, self.settings().connect_timeout))
    }

    fn proxy(&self, url: &Url) -> Result<Option<Url>, ErrorKind> {
        // HTTP/2 passes a proxy only inside CONNECT, which reqwest uses for TLS alone.
        let origin = Origin::of(url);
        if !self.0.policy.may_use_proxy(&origin) || (self.settings().is_http2 && !origin.is_tls) {
            return Ok(None);
        }
        self.settings().proxies.select(url).map_err(ErrorKind::Invalid)
    }

    async fn pool(&self, origin: Origin, proxy: Option<Url>) -> Result<reqwest::Client, ErrorKind> {
        if let Some(pool) = self.pools().get(&origin) {
            return Ok(pool.clone());
        }
        let needs_tls = origin.is_tls || proxy.as_ref().is_some_and(|proxy| proxy.scheme() == "https");
        let tls = if needs_tls { self.tls().await } else { trusting_nobody() };
        let pool = self.new_pool(&origin, proxy, tls.map_err(ErrorKind::Invalid)?);
        let pool = pool.map_err(|error| ErrorKind::Invalid(crate::error::root_cause(&error)))?;
        let mut pools = self.pools();
        if pools.len() >= POOLS_MAX {
            // Requests in flight keep their connections.
            pools.clear();
        }
        Ok(pools.entry(origin).or_insert(pool).clone())
    }

    fn new_pool(
        &self,
        origin: &Origin,
        proxy: Option<Url>,
        mut tls: ClientConfig,
    ) -> Result<reqwest::Client, reqwest::Error> {
        let settings = self.settings();
        tls.alpn_protocols = vec![if settings.is_http2 { "h2" } else { "http/1.1" }.into()];
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(USER_AGENT)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(settings.connect_timeout)
            .pool_idle_timeout(settings.idle_timeout)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .no_proxy();
        // reqwest's default of 30 s would cut an upload whose receiver is slow. Callers have their own timeouts.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(None);
        let builder = if settings.is_http2 { builder.http2_prior_knowledge() } else { builder.http1_only() };
        match (&settings.unix_socket, proxy) {
            #[cfg(unix)]
            (Some(path), _) => builder.unix_socket(path.clone()),
            #[cfg(windows)]
            (Some(path), _) => builder.windows_named_pipe(path.clone()),
            (None, Some(proxy)) => builder.proxy(reqwest::Proxy::all(proxy)?),
            (None, None) => builder
                .dns_resolver(OriginResolver { policy: Arc::clone(&self.0.policy), origin: origin.clone() }),
        }
        .build()
    }

    async fn tls(&self) -> Result<ClientConfig, String> {
        let load = || async {
            let load = Arc::clone(&self.settings().load_tls);
            tokio::task::spawn_blocking(move || load()).await.map_err(|error| error.to_string())?
        };
        self.0.tls.get_or_try_init(load).await.cloned()
    }

    fn pools(&self) -> MutexGuard<'_, HashMap<Origin, reqwest::Client>> {
        self.0.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").finish_non_exhaustive()
    }
}

/// reqwest wants a TLS configuration even for plaintext, and would load the machine's CAs for its own.
fn trusting_nobody() -> Result<ClientConfig, String> {
    let builder =
        ClientConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

pub(crate) fn parse(uri: &Uri) -> Result<Url, ErrorKind> {
    let invalid = |why: &str| ErrorKind::Invalid(format!("the URL is not valid: {why}"));
    let url = Url::parse(&uri.to_string()).map_err(|error| invalid(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid("it begins with neither `https://` nor `http://`"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(invalid("it has a user or a password"));
    }
    // The URL parser removes these, so a name such as `..` in a path would address another resource.
    let is_dots =
        |segment: &str| matches!(segment.to_ascii_lowercase().replace("%2e", ".").as_str(), "." | "..");
    if uri.path().split(['/', '\\']).any(is_dots) {
        return Err(invalid("its path has a segment `.` or `..`"));
    }
    Ok(url)
}
