//! OTLP over HTTP and gRPC, on one connection that is kept. It follows no redirect, and checks the addresses of an app's
//! collector each time before it connects.

mod headers;
mod response;

pub(crate) use headers::Headers;
pub(crate) use response::Refusal;

use crate::config::Config;
use crate::lane::Owner;
use atoll_identity::OutsideClient;
use atoll_model::{OtlpProtocol, Signal};
use atoll_process::text::{self, chain};
use atoll_routing::guard::Guard;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{HOST, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

/// Longest wait for a response, as in OpenTelemetry's SDKs, and for a connection before that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(25);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const CA_BYTES_MAX: u64 = 1 << 20;
/// After this time, the header fields are read again and the name is looked up again.
const RENEW_AFTER: Duration = Duration::from_secs(60);

/// What all clients of a node share.
#[derive(Debug)]
pub(crate) struct Access {
    guard: Guard,
    node_plane: Channel,
    ca: Option<String>,
    /// Made at the first use: most nodes need not load the machine's CAs.
    tls: OnceCell<ClientConfig>,
}

impl Access {
    /// Reads the operator's files, so that a wrong one is noticed at the start.
    pub(crate) fn new(config: &Config, guard: Guard, node_plane: Channel) -> Result<Self, String> {
        Ok(Self { guard, node_plane, ca: Self::read_files(config)?, tls: OnceCell::new() })
    }

    /// Checks the file of headers, and returns the operator's CA.
    pub(crate) fn read_files(config: &Config) -> Result<Option<String>, String> {
        config.headers_file.as_deref().map(headers::read_file).transpose()?;
        let ca = config.ca.as_ref().map(|path| {
            let wrong = |why: String| format!("`telemetry.ca`: {} can't be used: {why}", path.display());
            let pem = text::read_file(path, CA_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
            atoll_identity::outside_client_config(Some(pem.as_bytes())).map(|_| pem).map_err(wrong)
        });
        ca.transpose()
    }

    async fn tls(&self, protocol: OtlpProtocol) -> Result<Arc<ClientConfig>, String> {
        let load = || async {
            let ca = self.ca.clone();
            let make = move || {
                OutsideClient {
                    ca: ca.as_deref().map(str::as_bytes),
                    and_machine: true,
                    ..OutsideClient::default()
                }
                .config()
            };
            tokio::task::spawn_blocking(make).await.map_err(|error| error.to_string())?
        };
        let mut tls = self.tls.get_or_try_init(load).await?.clone();
        tls.alpn_protocols = vec![if protocol == OtlpProtocol::Grpc { "h2" } else { "http/1.1" }.into()];
        Ok(Arc::new(tls))
    }
}

/// Sends one signal to one collector.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) signal: Signal,
    pub(crate) owner: Owner,
    pub(crate) protocol: OtlpProtocol,
    access: Arc<Access>,
    url: Uri,
    headers: Headers,
    /// Kept while control is away.
    fields: Option<HeaderMap>,
    open: Option<(Connection, Instant)>,
}

#[derive(Debug)]
enum Connection {
    Http(http1::SendRequest<Full<Bytes>>),
    Grpc(http2::SendRequest<Full<Bytes>>),
}

impl Client {
    pub(crate) fn new(
        access: &Arc<Access>,
        owner: Owner,
        (endpoint, protocol): (&str, OtlpProtocol),
        signal: Signal,
        headers: Headers,
    ) -> Self {
        let (name, service) = match signal {
            Signal::Traces => ("traces", "trace.v1.TraceService"),
            Signal::Metrics => ("metrics", "metrics.v1.MetricsService"),
            Signal::AccessLogs | Signal::Logs => ("logs", "logs.v1.LogsService"),
        };
        let base = endpoint.trim_end_matches('/');
        let url = match protocol {
            OtlpProtocol::Http => format!("{base}/v1/{name}"),
            OtlpProtocol::Grpc => format!("{base}/opentelemetry.proto.collector.{service}/Export"),
        };
        // Endpoints were checked. One that is no URL has no host, and fails as an unknown name.
        let url = url.parse().unwrap_or_default();
        Self { signal, owner, protocol, access: Arc::clone(access), url, headers, fields: None, open: None }
    }

    /// Compresses and frames a request. Every collector must support gzip.
    pub(crate) fn body(protocol: OtlpProtocol, message: &[u8]) -> Bytes {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        // Writing to memory does not fail.
        let packed = encoder.write_all(message).and_then(|()| encoder.finish()).unwrap_or_default();
        match protocol {
            OtlpProtocol::Http => packed.into(),
            OtlpProtocol::Grpc => [&[1][..], &(packed.len() as u32).to_be_bytes(), &packed].concat().into(),
        }
    }

    /// Sends what [`Self::body`] has made, once.
    pub(crate) async fn send(&mut self, body: Bytes) -> Result<(), Refusal> {
        let is_usable = |(connection, since): &(Connection, Instant)| {
            !connection.is_closed() && since.elapsed() < RENEW_AFTER
        };
        let (mut connection, since) = match self.open.take().filter(is_usable) {
            Some(open) => open,
            None => (within(CONNECT_TIMEOUT, self.connect()).await?, Instant::now()),
        };
        let (head, content) = within(RESPONSE_TIMEOUT, connection.exchange(self.request(body))).await?;
        let verdict = response::judge(self.protocol, &head, &content);
        // After a refusal, the secret may have changed, or another server may have the name.
        self.open = verdict.is_ok().then_some((connection, since));
        verdict
    }

    fn request(&self, body: Bytes) -> Request<Full<Bytes>> {
        let (mut head, body) = Request::new(Full::new(body)).into_parts();
        (head.method, head.headers) = (Method::POST, self.fields.clone().unwrap_or_default());
        head.headers
            .insert(USER_AGENT, HeaderValue::from_static(concat!("atoll/", env!("CARGO_PKG_VERSION"))));
        let own: &[_] = match self.protocol {
            OtlpProtocol::Grpc => {
                head.uri = self.url.clone();
                &[("content-type", "application/grpc"), ("grpc-encoding", "gzip"), ("te", "trailers")]
            }
            OtlpProtocol::Http => {
                head.uri = self.url.path().parse().unwrap_or_default();
                head.headers
                    .extend(self.url.authority().and_then(|host| Some((HOST, host.as_str().parse().ok()?))));
                &[("content-type", "application/x-protobuf"), ("content-encoding", "gzip")]
            }
        };
        for (name, value) in own {
            head.headers.insert(*name, HeaderValue::from_static(value));
        }
        Request::from_parts(head, body)
    }

    async fn connect(&mut self) -> Result<Connection, String> {
        let is_secure = self.url.scheme_str() == Some("https");
        let addresses = self.addresses(if is_secure { 443 } else { 80 }).await?;
        match self.headers.read(&self.access.node_plane).await? {
            Some(fields) => self.fields = Some(fields),
            None if self.fields.is_some() => {}
            None => return Err("control does not give the secret of `headers` at the moment".to_owned()),
        }
        let tls = if is_secure { Some(self.access.tls(self.protocol).await?) } else { None };
        let stream = TokioIo::new(atoll_fetch::connect(&self.url, &addresses, tls.as_ref()).await?);
        // Each task ends when its sender is dropped.
        Ok(match self.protocol {
            OtlpProtocol::Http => {
                let (sender, driver) = http1::handshake(stream).await.map_err(|error| chain(&error))?;
                tokio::spawn(driver);
                Connection::Http(sender)
            }
            OtlpProtocol::Grpc => {
                let (sender, driver) =
                    http2::handshake(TokioExecutor::new(), stream).await.map_err(|error| chain(&error))?;
                tokio::spawn(driver);
                Connection::Grpc(sender)
            }
        })
    }

    async fn addresses(&self, usual_port: u16) -> Result<Vec<SocketAddr>, String> {
        let host = atoll_fetch::host(&self.url);
        let found = tokio::net::lookup_host((host, self.url.port_u16().unwrap_or(usual_port))).await;
        let found = found.map_err(|cause| format!("the name {host} is not known: {cause}"))?;
        if self.owner == Owner::Platform {
            return Ok(found.collect());
        }
        match self.access.guard.sort(found) {
            (allowed, Some(_)) if allowed.is_empty() => Err(format!(
                "{host} is not on the public internet, nor in a network that the operator allows"
            )),
            (allowed, _) => Ok(allowed),
        }
    }
}

impl Connection {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http(sender) => sender.is_closed(),
            Self::Grpc(sender) => sender.is_closed(),
        }
    }

    /// Returns the response's head with the trailers in it, and its content.
    async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<(http::response::Parts, Bytes), String> {
        let (response, hint) = match self {
            Self::Http(sender) => {
                let sent = async { sender.ready().await.map(|()| sender.send_request(request))?.await };
                (sent.await, "if it speaks gRPC, set `protocol = \"grpc\"`")
            }
            Self::Grpc(sender) => {
                (sender.send_request(request).await, "check that it speaks gRPC on this port")
            }
        };
        let (mut head, body) = response
            .map_err(|error| format!("it gives no response ({}); {hint}", chain(&error)))?
            .into_parts();
        let content = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let content =
            content.map_err(|error| format!("its response ({}) can't be read: {error}", head.status))?;
        head.headers.extend(content.trailers().cloned().unwrap_or_default());
        Ok((head, content.to_bytes()))
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T, String>>) -> Result<T, Refusal> {
    let done = timeout(limit, step)
        .await
        .unwrap_or_else(|_| Err(format!("it does not respond within {} s", limit.as_secs())));
    done.map_err(|why| Refusal::Later { why, after: Duration::ZERO })
}
