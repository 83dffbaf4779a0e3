//! The admin listeners: `/livez`, `/readyz` and `/metrics` on a loopback address, and additionally `/state` and
//! `/explain` on a unix socket that only its owner may open. For load balancers elsewhere, `/livez` and `/readyz` on
//! any address.

use crate::{Drain, Metrics, files};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::Semaphore;
use tracing::{debug, warn};

/// Most connections to each admin listener at a time.
const CONNECTIONS_MAX: usize = 64;

type ReadyCheck = Box<dyn Fn() -> Result<(), String> + Send + Sync>;
type StateView = Box<dyn Fn() -> serde_json::Value + Send + Sync>;
/// Answers a question with these parameters; `None` if it is a question for another one.
type QueryHandler = Box<dyn Fn(&Parameters) -> Option<Result<serde_json::Value, String>> + Send + Sync>;

/// Makes the content of a file.
type Content = Box<dyn Fn() -> Vec<u8> + Send + Sync>;

/// Longest query of a question, in bytes.
const QUERY_BYTES_MAX: usize = 8 * 1024;

/// Decoded parameters of a query. When a name occurs twice, the last value counts.
pub type Parameters = BTreeMap<String, String>;

/// From where a listener can be reached, which decides how much it shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AdminTransport {
    /// Other machines. Shows only whether the process is alive and ready, not why.
    Network,
    /// This machine only.
    Loopback,
    /// The user that the process runs as.
    Owner,
}

/// What the admin listeners show.
pub struct Admin {
    metrics: Metrics,
    health: Option<TcpListener>,
    checks: Vec<(&'static str, ReadyCheck)>,
    views: Vec<(&'static str, StateView)>,
    explainers: Vec<QueryHandler>,
    files: Vec<(&'static str, Content)>,
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("checks", &self.checks.len()).finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates a set that shows `metrics`, is always ready, and has no state.
    #[must_use]
    pub fn new(metrics: Metrics) -> Self {
        Self {
            metrics,
            health: None,
            checks: Vec::new(),
            views: Vec::new(),
            explainers: Vec::new(),
            files: Vec::new(),
        }
    }

    /// Also serves `/livez` and `/readyz`, and nothing else, on this listener.
    #[must_use]
    pub fn health_on(mut self, listener: TcpListener) -> Self {
        self.health = Some(listener);
        self
    }

    /// Adds a check. `/readyz` is 200 only while every check is Ok; an error says what is missing.
    #[must_use]
    pub fn ready_check(
        mut self,
        name: &'static str,
        check: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.checks.push((name, Box::new(check)));
        self
    }

    /// Adds a part of `/state`, under `name`.
    #[must_use]
    pub fn state(
        mut self,
        name: &'static str,
        view: impl Fn() -> serde_json::Value + Send + Sync + 'static,
    ) -> Self {
        self.views.push((name, Box::new(view)));
        self
    }

    /// Adds an explainer for `/explain?…`, which is served on the unix socket only. The first explainer that knows the
    /// question answers it. An error says what is wrong with the question.
    #[must_use]
    pub fn explain(
        mut self,
        explain: impl Fn(&Parameters) -> Option<Result<serde_json::Value, String>> + Send + Sync + 'static,
    ) -> Self {
        self.explainers.push(Box::new(explain));
        self
    }

    /// Serves a file at this path, on the unix socket only. It is made anew for each request.
    #[must_use]
    pub fn file(mut self, path: &'static str, content: impl Fn() -> Vec<u8> + Send + Sync + 'static) -> Self {
        self.files.push((path, Box::new(content)));
        self
    }

    /// Returns what is missing until the process is ready.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        let failed =
            |(name, check): &(&'static str, ReadyCheck)| check().err().map(|why| format!("{name}: {why}"));
        self.checks.iter().filter_map(failed).collect()
    }

    /// Serves until the drain is forced. The unix socket, if wanted, gets mode 0600.
    pub async fn serve(mut self, tcp: TcpListener, unix: Option<PathBuf>, drain: Drain) {
        let health = self.health.take();
        let admin = Arc::new(self);
        let local = match unix.as_deref().map(files::listen_private).transpose() {
            Ok(listener) => listener,
            Err(cause) => {
                warn!(%cause, path = ?unix, "cannot open the admin socket");
                None
            }
        };
        tokio::select! {
            () = accept_tcp(&admin, Some(tcp), AdminTransport::Loopback) => {}
            () = accept_tcp(&admin, health, AdminTransport::Network) => {}
            () = accept_unix(&admin, local) => {}
            () = drain.forced() => {}
        }
        if let Some(path) = unix {
            let _absent = std::fs::remove_file(path);
        }
    }

    fn answer(&self, request: &Request<Incoming>, reach: AdminTransport) -> Response<Full<Bytes>> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return text(StatusCode::METHOD_NOT_ALLOWED, "only GET is served here\n".to_owned());
        }
        match request.uri().path() {
            "/livez" => text(StatusCode::OK, "alive\n".to_owned()),
            "/readyz" => match self.missing() {
                missing if missing.is_empty() => text(StatusCode::OK, "ready\n".to_owned()),
                _ if reach == AdminTransport::Network => {
                    text(StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned())
                }
                missing => text(StatusCode::SERVICE_UNAVAILABLE, missing.join("\n") + "\n"),
            },
            _ if reach == AdminTransport::Network => {
                text(StatusCode::NOT_FOUND, "the pages are /livez and /readyz\n".to_owned())
            }
            "/metrics" => with_type(
                StatusCode::OK,
                "application/openmetrics-text; version=1.0.0; charset=utf-8",
                self.metrics.encode(),
            ),
            "/state" if reach == AdminTransport::Owner => {
                let views = self.views.iter().map(|(name, view)| ((*name).to_owned(), view()));
                let state = serde_json::Value::Object(views.collect());
                with_type(StatusCode::OK, "application/json", state.to_string())
            }
            "/state" => {
                text(StatusCode::FORBIDDEN, "/state is served on the admin unix socket only\n".to_owned())
            }
            "/explain" if reach == AdminTransport::Owner => {
                self.explained(request.uri().query().unwrap_or_default())
            }
            "/explain" => {
                text(StatusCode::FORBIDDEN, "/explain is served on the admin unix socket only\n".to_owned())
            }
            path => match self
                .files
                .iter()
                .find(|(known, _)| *known == path && reach == AdminTransport::Owner)
            {
                Some((_, content)) => of_type(StatusCode::OK, "application/octet-stream", content().into()),
                None => text(StatusCode::NOT_FOUND, "the pages are /livez, /readyz, /metrics\n".to_owned()),
            },
        }
    }
}

impl Admin {
    fn explained(&self, query: &str) -> Response<Full<Bytes>> {
        if query.len() > QUERY_BYTES_MAX {
            return text(
                StatusCode::BAD_REQUEST,
                format!("a question has at most {QUERY_BYTES_MAX} bytes\n"),
            );
        }
        let parameters = parameters(query);
        match self.explainers.iter().find_map(|explain| explain(&parameters)) {
            Some(Ok(answer)) => with_type(StatusCode::OK, "application/json", answer.to_string()),
            Some(Err(why)) => text(StatusCode::BAD_REQUEST, why + "\n"),
            None => {
                let why = "this node cannot explain that: ask an edge for `host` and `path`, or a gateway for `cluster`\n";
                text(StatusCode::NOT_FOUND, why.to_owned())
            }
        }
    }
}

/// Parses `a=b&c=d` with percent-encoding. Bytes that are not UTF-8 are replaced.
fn parameters(query: &str) -> Parameters {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(k, v)| (decode(k), decode(v)))
        .collect()
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    with_type(status, "text/plain; charset=utf-8", body)
}

fn with_type(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    of_type(status, content_type, body.into())
}

fn of_type(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response
}

async fn accept_tcp(admin: &Arc<Admin>, listener: Option<TcpListener>, reach: AdminTransport) {
    let Some(listener) = listener else { return std::future::pending().await };
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => serve_one(admin, stream, reach, &slots),
            Err(cause) => pause(&cause).await,
        }
    }
}

async fn accept_unix(admin: &Arc<Admin>, listener: Option<UnixListener>) {
    let Some(listener) = listener else { return std::future::pending().await };
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => serve_one(admin, stream, AdminTransport::Owner, &slots),
            Err(cause) => pause(&cause).await,
        }
    }
}

/// Most often, file descriptors have run out: others must get a chance to close theirs.
async fn pause(cause: &io::Error) {
    warn!(%cause, "admin listener cannot accept");
    tokio::time::sleep(Duration::from_millis(100)).await;
}

fn serve_one<S>(admin: &Arc<Admin>, stream: S, reach: AdminTransport, slots: &Arc<Semaphore>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Over the limit, the connection is closed at once.
    let Ok(slot) = Arc::clone(slots).try_acquire_owned() else { return };
    let admin = Arc::clone(admin);
    tokio::spawn(async move {
        let service = service_fn(|request| {
            let response = admin.answer(&request, reach);
            async move { Ok::<_, !>(response) }
        });
        let served = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from_secs(10))
            .serve_connection(TokioIo::new(stream), service)
            .await;
        if let Err(cause) = served {
            debug!(%cause, "admin connection ended");
        }
        drop(slot);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpStream, UnixStream};

    async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn state_is_for_the_unix_socket_alone() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("admin.sock");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (trigger, drain) = crate::drain::channel();
        let admin = Admin::new(Metrics::new())
            .ready_check("tunnels", || Err("none is open".to_owned()))
            .state("role", || serde_json::json!({"x": 1}))
            .explain(|asked| {
                let host = asked.get("host")?;
                Some(match asked.get("path") {
                    Some(path) => Ok(serde_json::json!({"host": host, "path": path})),
                    None => Err("which `path`?".to_owned()),
                })
            });
        let served = tokio::spawn(admin.serve(listener, Some(socket.clone()), drain));

        assert!(ask(TcpStream::connect(address).await.unwrap(), "/livez").await.starts_with("HTTP/1.1 200"));
        let ready = ask(TcpStream::connect(address).await.unwrap(), "/readyz").await;
        assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("tunnels: none is open"));
        assert!(ask(TcpStream::connect(address).await.unwrap(), "/state").await.starts_with("HTTP/1.1 403"));
        let state = ask(UnixStream::connect(&socket).await.unwrap(), "/state").await;
        assert!(state.contains(r#"{"role":{"x":1}}"#), "{state}");

        let question = "/explain?host=a.b&path=%2Fx%20y+z%&q";
        assert!(ask(TcpStream::connect(address).await.unwrap(), question).await.starts_with("HTTP/1.1 403"));
        let told = ask(UnixStream::connect(&socket).await.unwrap(), question).await;
        assert!(told.contains(r#"{"host":"a.b","path":"/x y z%"}"#), "{told}");
        let wrong = ask(UnixStream::connect(&socket).await.unwrap(), "/explain?host=a").await;
        assert!(wrong.starts_with("HTTP/1.1 400") && wrong.contains("which `path`?"), "{wrong}");
        let unknown = ask(UnixStream::connect(&socket).await.unwrap(), "/explain").await;
        assert!(unknown.starts_with("HTTP/1.1 404"), "{unknown}");

        trigger.force();
        served.await.unwrap();
        assert!(!socket.exists());
    }

    #[tokio::test]
    async fn other_machines_see_readiness_and_nothing_else() {
        let local = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let health = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = health.local_addr().unwrap();
        let (trigger, drain) = crate::drain::channel();
        let (ready, is_ready) = tokio::sync::watch::channel(true);
        let admin = Admin::new(Metrics::new()).health_on(health).ready_check("drain", move || {
            if *is_ready.borrow() { Ok(()) } else { Err("by fra1-a".to_owned()) }
        });
        let served = tokio::spawn(admin.serve(local, None, drain));
        let get = async |path: &str| ask(TcpStream::connect(address).await.unwrap(), path).await;

        assert!(get("/livez").await.starts_with("HTTP/1.1 200"));
        assert!(get("/readyz").await.starts_with("HTTP/1.1 200"));
        ready.send(false).unwrap();
        let draining = get("/readyz").await;
        assert!(draining.starts_with("HTTP/1.1 503") && !draining.contains("fra1-a"), "{draining}");
        for path in ["/metrics", "/state", "/explain?host=a", "/"] {
            assert!(get(path).await.starts_with("HTTP/1.1 404"), "{path}");
        }
        trigger.force();
        served.await.unwrap();
    }
}
