//! The client of the platform's API. Uses TLS unless control is on loopback, with a pinned CA or else the machine's.

mod discovery;
pub(crate) mod doctor;
mod download;
mod endpoints;
mod events;
pub(crate) mod invitation;
mod job;
pub(crate) mod join_token;
pub(crate) mod pin;
mod problem;
mod relay;
mod session;
mod stream;
mod tls;
mod upload;

pub(crate) use events::{Event, EventReader};
pub(crate) use stream::{FrameReceiver, FrameSender};
pub(crate) use tls::trusting;
pub(crate) use upload::Uploader;

use crate::contexts::SelectedContext;
use crate::failure::{Exit, Failure, Outcome};
use atoll_api_types::decode;
use atoll_api_types::deploys::DeploySource;
use atoll_api_types::nodes::Ready;
use atoll_http_client::{Body, ErrorKind};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::{Method, Request, StatusCode, Uri, header};
use job::JobToken;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of a response that is read into memory.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long to wait for a response's headers.
const ANSWER_WAIT: Duration = Duration::from_secs(30);
/// How long to wait before telling the user about it.
const QUIET_WAIT: Duration = Duration::from_secs(1);
/// Attempts to send a request if control becomes unreachable. It may be restarting.
const TRIES: u32 = 3;

/// How long to wait for a silent control.
#[derive(Debug, Clone, Copy)]
struct LivenessTimeouts {
    /// How long to wait for a response before checking whether control works at all.
    silence: Duration,
    /// How long that check may take. A busy control responds in milliseconds, even to a request
    /// that it refuses.
    sign: Duration,
    /// Attempts to send a request if its connection times out.
    connect_tries: u32,
}

const PATIENCE: LivenessTimeouts =
    LivenessTimeouts { silence: Duration::from_secs(2), sign: Duration::from_secs(4), connect_tries: 1 };

#[derive(Debug, Clone)]
pub(crate) struct Api {
    patience: LivenessTimeouts,
    name: String,
    /// The first of the context's addresses.
    base: Uri,
    token: Option<String>,
    /// The token of this CI job, if there is no other.
    job: Option<Arc<JobToken>>,
    /// The session of the person who has signed in, if there is no token.
    session: Option<Arc<session::Session>>,
    endpoints: endpoints::Endpoints,
    source: Option<DeploySource>,
}

impl Api {
    /// Creates a client for a platform. Refuses addresses that would send the token unencrypted.
    pub(crate) fn new(chosen: &SelectedContext) -> Outcome<Self> {
        let wrong = |what: &str| {
            Failure::usage(format!("{what}: `{}`", crate::out::harmless(&chosen.context.api)))
                .place(format!("context {}", chosen.name))
                .fix("use https://HOST:PORT, or http://127.0.0.1:PORT on this machine")
        };
        let urls: Result<Vec<Uri>, _> = chosen.context.api.split(',').map(|url| url.trim().parse()).collect();
        let urls = urls.map_err(|_| wrong("the API's address is not a URL"))?;
        let endpoints =
            endpoints::Endpoints::new(&urls, chosen.context.ca.as_deref()).map_err(|error| wrong(&error))?;
        let base = urls.into_iter().next().unwrap_or_default();
        let token = chosen.context.token.clone();
        let session = if token.is_none() { session::Session::of(chosen)?.map(Arc::new) } else { None };
        let job =
            JobToken::of(|name| std::env::var(name).ok()).filter(|_| token.is_none() && session.is_none());
        let (name, job) = (chosen.name.clone(), job.map(Arc::new));
        Ok(Self { patience: PATIENCE, name, base, token, job, session, endpoints, source: None })
    }

    /// A client for a node that has just started. On a small server, its roles keep the only core busy for a while.
    #[cfg(feature = "node")]
    pub(crate) fn for_starting_node(chosen: &SelectedContext) -> Outcome<Self> {
        let patience = LivenessTimeouts { sign: ANSWER_WAIT, connect_tries: 10, ..PATIENCE };
        Ok(Self { patience, ..Self::new(chosen)? })
    }

    /// The same client, for the request that deploys this commit.
    pub(crate) fn naming(&self, source: Option<DeploySource>) -> Self {
        Self { source, ..self.clone() }
    }

    /// The API's address.
    pub(crate) fn address(&self) -> String {
        self.base.to_string().trim_end_matches('/').to_owned()
    }

    pub(crate) async fn get(&self, path: &str) -> Outcome<Value> {
        self.json(Method::GET, path, None, None).await
    }

    /// Lists the regions and their state, for every role. While one region is down, control sends them with status 503.
    pub(crate) async fn readiness(&self) -> Outcome<Ready> {
        const PATH: &str = "/v1/ready";
        let response = self.while_there(self.send(self.request(Method::GET, PATH, None, None)?)).await??;
        let status = response.status();
        let body = read_body(PATH, response).await?;
        match serde_json::from_slice::<Value>(&body) {
            Ok(value) if value["regions"].is_object() => Ok(decode(&value)?),
            _ => Err(problem::failure(status, &body)),
        }
    }

    /// Reads a response as its type. `-o json` uses [`Self::get`], which keeps the fields that this version doesn't know.
    pub(crate) async fn get_as<T: DeserializeOwned + Default>(&self, path: &str) -> Outcome<T> {
        Ok(decode(&self.get(path).await?)?)
    }

    /// Reads all pages of a list, with each item as its type.
    pub(crate) async fn list_as<T: DeserializeOwned + Default>(&self, path: &str) -> Outcome<Vec<T>> {
        decode_all(&self.list(path).await?)
    }

    /// Reads all pages of a list.
    pub(crate) async fn list(&self, path: &str) -> Outcome<Vec<Value>> {
        let (mut items, mut next) = (Vec::new(), Some(path.to_owned()));
        while let Some(path) = next.take() {
            let no_list = || Failure::failed(format!("the API's response to {path} is not a list"));
            let (page, following) = self.page(Method::GET, &path, None, None).await?;
            match page {
                Value::Array(page) => items.extend(page),
                Value::Object(mut fields) => match fields.remove("items") {
                    Some(Value::Array(page)) => items.extend(page),
                    _ => return Err(no_list()),
                },
                _ => return Err(no_list()),
            }
            next = following.filter(|following| *following != path);
        }
        Ok(items)
    }

    /// Reads all pages of a list with one JSON object per line.
    pub(crate) async fn lines_of_json(&self, path: &str) -> Outcome<Vec<Value>> {
        let (mut rows, mut next) = (Vec::new(), Some(path.to_owned()));
        while let Some(path) = next.take() {
            let request = self.request(Method::GET, &path, None, None)?;
            let answer = async {
                let answer = self.send(request).await?;
                let next = next_page(answer.headers());
                whole(&path, answer).await.map(|bytes| (bytes, next))
            };
            let (bytes, following) = self.while_there(answer).await??;
            next = following;
            for line in bytes.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
                let row = serde_json::from_slice(line);
                rows.push(row.map_err(|error| {
                    Failure::failed(format!("the API's response to {path} is not valid JSON: {error}"))
                })?);
            }
        }
        Ok(rows)
    }

    /// Sends a change. Repeats it with the same idempotency key if control becomes unreachable
    /// before it responds.
    pub(crate) async fn change(&self, method: Method, path: &str, body: Option<&Value>) -> Outcome<Value> {
        let key = HEXLOWER.encode(&rand::random::<[u8; 16]>());
        self.json(method, path, body, Some(&key)).await.map_err(|failure| match failure.silent {
            true => failure.details([
                "control may have received the change, and carry it out when it continues".to_owned(),
            ]),
            false => failure,
        })
    }

    async fn json(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> Outcome<Value> {
        Ok(self.page(method, path, body, key).await?.0)
    }

    /// Returns a response and the path of the next page.
    async fn page(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> Outcome<(Value, Option<String>)> {
        let mut tries = 0;
        loop {
            tries += 1;
            let request = self.request(method.clone(), path, body, key)?;
            let answer = async {
                let answer = self.send(request).await?;
                let next = next_page(answer.headers());
                read(path, answer).await.map(|value| (value, next))
            };
            let answered = self.while_there(said_to_wait(answer)).await?;
            match answered {
                Err(failure)
                    if failure.exit == Exit::Unreachable
                        && tries < if failure.silent { self.patience.connect_tries } else { TRIES } =>
                {
                    tokio::time::sleep(Duration::from_millis(300 * u64::from(tries))).await;
                }
                answered => return answered,
            }
        }
    }

    /// Opens a stream of events.
    pub(crate) async fn events(&self, path: &str) -> Outcome<EventReader> {
        let mut request = self.request(Method::GET, path, None, None)?;
        let media = "text/event-stream, application/problem+json";
        request.headers_mut().insert(header::ACCEPT, header::HeaderValue::from_static(media));
        let answer = self.while_there(self.send(request)).await??;
        if answer.status() != StatusCode::OK {
            return Err(match read(path, answer).await {
                Err(failure) => failure,
                Ok(_) => Failure::failed(format!("the API's response to {path} is not an event stream")),
            });
        }
        Ok(EventReader::new(self.clone(), answer.into_body()))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        key: Option<&str>,
    ) -> Outcome<Request<Bytes>> {
        let mut builder = Request::builder()
            .method(method)
            .uri(path)
            .header(header::ACCEPT, "application/json, application/problem+json");
        if let Some(token) = &self.token {
            builder = builder.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        if let Some(source) = &self.source {
            // As bytes, because authors and messages have more than ASCII.
            let source = serde_json::json!(source.shortened()).to_string().into_bytes();
            builder = builder.header(DeploySource::HEADER, source);
        }
        if let Some(key) = key {
            builder = builder.header("idempotency-key", key);
        }
        let bytes = match body {
            Some(value) => {
                builder = builder.header(header::CONTENT_TYPE, "application/json");
                Bytes::from(value.to_string())
            }
            None => Bytes::new(),
        };
        builder.body(bytes).map_err(|error| Failure::usage(format!("cannot request `{path}`: {error}")))
    }

    fn unreachable(&self, what: &str) -> Failure {
        Failure::new(Exit::Unreachable, format!("cannot reach control: {what}"))
            .place(format!("{} (context {})", self.base, self.name))
            .fix("check that this platform is running; `atoll context set` changes its address, `atoll context use` selects \
                 another, `atoll dev` starts one on this machine")
    }

    fn no_response(&self, error: &atoll_http_client::Error) -> Failure {
        match &error.kind {
            ErrorKind::Invalid(why) => Failure::usage(format!("cannot send the request: {why}")),
            kind if endpoints::lacks_leader(kind) => self.unreachable(endpoints::NO_LEADER).fix(endpoints::NO_LEADER_ADVICE),
            ErrorKind::ConnectTimeout(_) => Failure { silent: true, ..self.unreachable(&error.cause()) },
            ErrorKind::Tls(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => self
                .unreachable(&error.cause())
                .fix("name the CA of the API's certificate with ATOLL_CA=FILE, or with `--ca FILE` of `atoll login` or `atoll context add`"),
            _ => self.unreachable(&error.cause()),
        }
    }

    /// Waits for `work`, which may take long, as long as control works. A process that hangs or is
    /// stopped accepts connections too but never responds, so a separate request finds out.
    async fn while_there<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        tokio::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                () = tokio::time::sleep(self.patience.silence) => {}
            }
            tokio::select! {
                done = &mut work => return Ok(done),
                there = self.gives_a_sign() => there?,
            }
        }
    }

    /// Reports a broken stream as unauthorized if the token is no longer valid. Control closes a revoked token's
    /// streams, and only a new request tells that from an outage.
    pub(crate) async fn check_token_after<T>(&self, stream: Outcome<T>) -> Outcome<T> {
        if stream.as_ref().is_err_and(|failure| !failure.silent && failure.exit != Exit::NotAuthorized)
            && let Ok(Err(refusal)) = tokio::time::timeout(self.patience.sign, self.get("/v1/whoami")).await
            && refusal.exit == Exit::NotAuthorized
        {
            return Err(refusal);
        }
        stream
    }

    /// Checks on another connection whether control responds at all.
    async fn gives_a_sign(&self) -> Outcome {
        let request = self.request(Method::GET, "/v1/whoami", None, None)?;
        match tokio::time::timeout(self.patience.sign, self.transmit(request)).await {
            // If control is unreachable, the waiting request fails by itself and is retried.
            Ok(_) => Ok(()),
            Err(_) => {
                let waited = (self.patience.silence + self.patience.sign).as_secs();
                let what = format!("it accepts connections but has not responded for {waited} s");
                Err(Failure { silent: true, ..self.unreachable(&what) })
            }
        }
    }

    async fn send(&self, mut request: Request<Bytes>) -> Outcome<http::Response<Body>> {
        Box::pin(self.authorize(request.headers_mut())).await?;
        let Some(session) = &self.session else { return self.transmit(request).await };
        let response = self.transmit(request.clone()).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        // The token has ended early, as after a change of the person's role. Nothing was done with it.
        let sent = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token =
            Box::pin(self.token_of(session, sent.and_then(|value| value.strip_prefix("Bearer ")))).await?;
        request.headers_mut().insert(header::AUTHORIZATION, bearer(&token)?);
        self.transmit(request).await
    }

    /// Sends a request as it is.
    async fn transmit(&self, request: Request<Bytes>) -> Outcome<http::Response<Body>> {
        // On the heap, since it has the state of a TLS handshake, and each caller's future would grow by that.
        let response = Box::pin(self.endpoints.send(request, ANSWER_WAIT)).await;
        let response = response.map_err(|error| self.no_response(&error))?;
        discovery::learn(&self.name, response.headers());
        Ok(response)
    }
}

/// The field `Authorization` for a token that the API has given.
fn bearer(token: &str) -> Outcome<header::HeaderValue> {
    let value = header::HeaderValue::from_str(&format!("Bearer {token}"));
    let mut value = value.map_err(|_| Failure::failed("the token that the API has given is not valid"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Reads each item of a list as its type.
pub(crate) fn decode_all<T: DeserializeOwned + Default>(items: &[Value]) -> Outcome<Vec<T>> {
    items.iter().map(|item| Ok(decode(item)?)).collect()
}

/// Returns the next page from the header `Link` (RFC 8288), if it is on the same API.
fn next_page(headers: &http::HeaderMap) -> Option<String> {
    let link = headers.get(header::LINK)?.to_str().ok()?;
    let (target, parameters) = link.strip_prefix('<')?.split_once('>')?;
    let is_next = parameters.contains("rel=\"next\"") && target.starts_with("/v1/");
    is_next.then(|| target.to_owned())
}

/// Tells the user about the wait if `work` takes more than a moment.
async fn said_to_wait<T>(work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    tokio::select! {
        done = &mut work => return done,
        () = tokio::time::sleep(QUIET_WAIT) => {}
    }
    crate::out::note(&crate::out::for_stderr(crate::out::Paint::Dim, "waiting for control to respond…"));
    work.await
}

async fn read(path: &str, answer: http::Response<Body>) -> Outcome<Value> {
    let bytes = whole(path, answer).await?;
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| Failure::failed(format!("the API's response to {path} is not valid JSON: {error}")))
}

async fn read_body(path: &str, response: http::Response<Body>) -> Outcome<Bytes> {
    let body = atoll_http_client::read(response.into_body(), ANSWER_BYTES_MAX);
    let cause = match tokio::time::timeout(ANSWER_WAIT, body).await {
        Ok(Ok(body)) => return Ok(body),
        Ok(Err(error)) => format!("the connection broke during the response to {path}: {error}"),
        Err(_) => format!("the response to {path} did not finish in time"),
    };
    Err(Failure::new(Exit::Unreachable, cause))
}

/// Returns the body of a successful response, or the problem as a failure.
async fn whole(path: &str, answer: http::Response<Body>) -> Outcome<Bytes> {
    let status = answer.status();
    let bytes = read_body(path, answer).await?;
    if !status.is_success() {
        return Err(problem::failure(status, &bytes));
    }
    Ok(bytes)
}

/// All characters except the unreserved ones (RFC 3986, section 2.3).
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Encodes text as one segment of a path or one value of a query.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}

/// The parameters that have a value, as the end of a URL.
pub(crate) fn query(parameters: &[(&str, Option<String>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some((name, encode(value.as_ref()?))));
    given
        .enumerate()
        .map(|(n, (name, value))| format!("{}{name}={value}", if n == 0 { '?' } else { '&' }))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::contexts::Context;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    fn api(address: &str) -> Api {
        let context = Context { api: address.to_owned(), token: Some("secret".to_owned()), ca: None };
        Api::new(&SelectedContext { name: "test".to_owned(), context }).unwrap()
    }

    /// Answers one connection after the other; an empty answer closes the connection. Returns the
    /// requests' headers.
    async fn serve(answers: &'static [&'static str]) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let mut heads = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = vec![0; 4096];
                let count = stream.read(&mut head).await.unwrap();
                heads.push(String::from_utf8_lossy(&head[..count]).into_owned());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            heads
        });
        (address, task)
    }

    #[tokio::test]
    async fn a_change_is_repeated_with_its_key_when_control_goes_away() {
        let (address, served) = serve(&["", "HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n{\"a\":1}"]).await;
        let answer = api(&address).change(Method::PUT, "/v1/apps/shop", Some(&Value::Null)).await.unwrap();
        assert_eq!(answer["a"], 1);
        let heads = served.await.unwrap();
        let key = |head: &String| head.lines().find(|l| l.starts_with("idempotency-key")).unwrap().to_owned();
        assert_eq!(key(&heads[0]), key(&heads[1]));
        assert!(heads[0].contains("authorization: Bearer secret"));
    }

    #[tokio::test]
    async fn a_control_that_is_stopped_is_told_from_one_that_is_busy() {
        let impatient = |listener: &TcpListener| {
            let patience = LivenessTimeouts {
                silence: Duration::from_millis(50),
                sign: Duration::from_millis(500),
                ..PATIENCE
            };
            Api { patience, ..api(&format!("http://{}", listener.local_addr().unwrap())) }
        };
        // The kernel accepts its connections.
        let stopped = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let failure = impatient(&stopped).get("/v1/apps").await.unwrap_err();
        assert_eq!((failure.exit, failure.silent), (Exit::Unreachable, true));

        let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let asked = impatient(&busy);
        let answers = async {
            let (mut slow, _) = busy.accept().await.unwrap();
            for _signs in 0..5 {
                let (mut sign, _) = busy.accept().await.unwrap();
                let _head = sign.read(&mut [0; 4096]).await.unwrap();
                sign.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            }
            slow.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]").await.unwrap();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            answered = asked.get("/v1/apps") => assert_eq!(answered.unwrap(), Value::Array(Vec::new())),
            () = answers => unreachable!(),
        }
    }

    #[tokio::test]
    async fn nobody_listening_is_unreachable() {
        let port = atoll_testkit::free_port();
        let failure = api(&format!("http://127.0.0.1:{port}")).get("/v1/apps").await.unwrap_err();
        assert_eq!(failure.exit, Exit::Unreachable);
        assert!(failure.place.unwrap().contains("context test"));
    }

    #[test]
    fn the_token_never_travels_in_the_clear() {
        for address in ["http://example.com", "http://10.0.0.1:80", "ftp://127.0.0.1", "127.0.0.1:80"] {
            let context = Context { api: address.to_owned(), token: None, ca: None };
            let refused = Api::new(&SelectedContext { name: "x".to_owned(), context });
            assert_eq!(refused.unwrap_err().exit, Exit::Usage, "{address}");
        }
    }

    #[test]
    fn segments_are_encoded() {
        assert_eq!(encode("a/b c"), "a%2Fb%20c");
    }
}
