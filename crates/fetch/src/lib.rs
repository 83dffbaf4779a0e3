//! The platform's own HTTP requests to servers that tenants name, such as registries and catalogs. Callers look names
//! up and check the addresses before they connect: a name may lead elsewhere a moment later.

use atoll_process::text::chain;
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Longest wait for a connection to one address, TLS included.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest wait for the text of a refusal, and its largest size.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
const REFUSAL_BYTES_MAX: usize = 64 * 1024;
/// How much of it is shown, in characters.
const SHOWN_MAX: usize = 200;

/// The name or address in a URL, without brackets.
#[must_use]
pub fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Sends a request to the first of `addresses` that accepts a connection: over TLS if the URL says `https`, for which
/// `tls` must be there. The request needs only what is special about it.
///
/// # Errors
/// Why there is no response. Names the server.
pub async fn send(
    url: &Uri,
    addresses: &[SocketAddr],
    tls: Option<&Arc<ClientConfig>>,
    mut request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, String> {
    let invalid = |_| format!("`{url}` is not valid");
    let path = url.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    *request.uri_mut() = path.parse().map_err(|error: http::uri::InvalidUri| invalid(error.to_string()))?;
    let authority = url.authority().map_or("", http::uri::Authority::as_str);
    let authority = HeaderValue::from_str(authority).map_err(|error| invalid(error.to_string()))?;
    request.headers_mut().insert(header::HOST, authority);
    request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("atoll"));
    let stream = TokioIo::new(connect(url, addresses, tls).await?);
    let silent = |error| format!("{} gave no answer: {}", host(url), chain(&error));
    let (mut sender, connection) = http1::handshake(stream).await.map_err(silent)?;
    // Ends with the response, or when that is dropped.
    tokio::spawn(connection);
    sender.send_request(request).await.map_err(silent)
}

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// Connects as [`send`] does, for callers that keep the connection.
///
/// # Errors
/// Why none of the addresses accepts one. Names the server.
pub async fn connect(
    url: &Uri,
    addresses: &[SocketAddr],
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Box<dyn Stream>, String> {
    let host = host(url);
    let mut failure = "it has no address".to_owned();
    let tls = match url.scheme_str() {
        Some("https") => Some(tls.ok_or_else(|| format!("{host} can't be verified"))?),
        _ => None,
    };
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, connect_to(host, *address, tls)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(why)) => failure = why,
            Err(_elapsed) => "it does not accept a connection in time".clone_into(&mut failure),
        }
    }
    Err(format!("{host} can't be reached: {failure}"))
}

async fn connect_to(
    host: &str,
    address: SocketAddr,
    tls: Option<&Arc<ClientConfig>>,
) -> Result<Box<dyn Stream>, String> {
    let tcp = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
    tcp.set_nodelay(true).map_err(|error| error.to_string())?;
    let Some(tls) = tls else { return Ok(Box::new(tcp)) };
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let stream = TlsConnector::from(Arc::clone(tls)).connect(name, tcp).await;
    Ok(Box::new(stream.map_err(|error| error.to_string())?))
}

/// Describes a response that is no success, with the beginning of what the server says. Names the server.
pub async fn refusal(host: impl Display, response: Response<Incoming>) -> String {
    let status = response.status();
    let said = timeout(REFUSAL_TIMEOUT, read(response.into_body(), REFUSAL_BYTES_MAX)).await;
    let said = said.ok().and_then(Result::ok).unwrap_or_default();
    // Kubernetes and etcd put their reason into an object.
    let told = serde_json::from_slice::<Value>(&said)
        .ok()
        .and_then(|told| Some(told.get("message")?.as_str()?.to_owned()));
    let said = told.unwrap_or_else(|| String::from_utf8_lossy(&said).trim().to_owned());
    let said: String = said.escape_debug().take(SHOWN_MAX).collect();
    format!("{host} answers {status}: {said}")
}

/// Reads a whole body of at most `most` bytes.
///
/// # Errors
/// It is longer, or breaks off.
pub async fn read(body: Incoming, most: usize) -> Result<Bytes, String> {
    match Limited::new(body, most).collect().await {
        Ok(read) => Ok(read.to_bytes()),
        Err(error) => Err(format!("the answer can't be read: {error}")),
    }
}

/// A body that is read line by line, as it comes.
#[derive(Debug)]
pub struct Lines {
    body: Incoming,
    rest: BytesMut,
    most: usize,
}

impl Lines {
    /// Reads lines of at most `most` bytes.
    #[must_use]
    pub fn new(body: Incoming, most: usize) -> Self {
        Self { body, rest: BytesMut::new(), most }
    }

    /// Waits for the next line; `None` at the end. Can be cancelled: nothing is lost.
    ///
    /// # Errors
    /// The line is too long, or the body breaks off.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.rest[searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.rest.split_to(searched + end + 1);
                return Ok(Some(line.freeze()));
            }
            searched = self.rest.len();
            if searched > self.most {
                return Err("a line of the answer is too long".to_owned());
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.rest.extend_from_slice(data);
                    }
                }
                Some(Err(error)) => return Err(format!("the answer breaks off: {}", chain(&error))),
                None if self.rest.is_empty() => return Ok(None),
                None => return Ok(Some(self.rest.split().freeze())),
            }
        }
    }
}
