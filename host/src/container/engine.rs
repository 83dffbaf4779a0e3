//! A client for the API that podman and Docker share, over their unix socket.

use super::version::ApiVersion;
use atoll_http_client::{Body, Client};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Podman's own API.
const LIBPOD: &str = "/v4.0.0/libpod";
/// Maximum length of an answer that is read as a whole.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Maximum wait for an answer that needs no long work.
const ANSWER_WAIT: Duration = Duration::from_secs(60);

/// Why the engine did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EngineError {
    /// Nobody answers at the socket.
    #[error("the container engine does not answer at {}: {cause}", socket.display())]
    Away { socket: PathBuf, cause: String },
    /// The engine refused.
    #[error("{message}")]
    Refused { status: StatusCode, message: String },
}

impl EngineError {
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: StatusCode::NOT_FOUND, .. })
    }

    /// Whether a command was refused because of its container's state. Podman answers that with 500, and Docker with 409.
    pub(crate) fn is_not_running(&self) -> bool {
        let causes = ["container state improper", "is not running"];
        matches!(self, Self::Refused { message, .. } if causes.iter().any(|cause| message.ends_with(cause)))
    }
}

/// Where podman or Docker listens.
#[derive(Debug, Clone)]
pub(crate) struct Engine {
    socket: PathBuf,
    client: Client,
    /// `None` until the engine has been asked.
    version: Arc<Mutex<Option<ApiVersion>>>,
}

impl Engine {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self {
            client: Client::builder().unix_socket(socket.clone()).build(),
            socket,
            version: Arc::default(),
        }
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    fn version(&self) -> MutexGuard<'_, Option<ApiVersion>> {
        self.version.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the version of the API before a path.
    pub(super) async fn versioned(&self, path: &str) -> Result<String, EngineError> {
        let known = *self.version();
        let version = match known {
            Some(version) => version,
            None => self.negotiate().await?,
        };
        Ok(format!("/v{version}{path}"))
    }

    async fn negotiate(&self) -> Result<ApiVersion, EngineError> {
        let asked = async {
            let max = match self.send(request(Method::GET, "/_ping", None)).await {
                Ok(ping) => {
                    ping.headers().get("api-version").and_then(|max| ApiVersion::parse(max.to_str().ok()?))
                }
                // A proxy in front of the socket may not pass it on.
                Err(EngineError::Refused { .. }) => None,
                Err(away) => return Err(away),
            };
            // Only `/version` has the minimum, and podman 4 takes seconds for that.
            if max <= Some(ApiVersion::NEWEST) {
                return Ok(ApiVersion::choose(None, max));
            }
            let facts = self.json(self.send(request(Method::GET, "/version", None)).await?).await?;
            Ok(ApiVersion::choose(facts["MinAPIVersion"].as_str().and_then(ApiVersion::parse), max))
        };
        let late = |_| self.broken("no answer in time");
        let version = tokio::time::timeout(ANSWER_WAIT, asked).await.map_err(late)??;
        *self.version() = Some(version);
        Ok(version)
    }

    /// Sends a request whose answer may take as long as it likes.
    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Body>, EngineError> {
        let response =
            self.client.send(request, Duration::MAX).await.map_err(|error| self.broken(&error.cause()))?;
        if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        Err(refusal(response).await)
    }

    /// Asks for something that is done at once. The answer is null if it has no body.
    pub(crate) async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, EngineError> {
        let asked = async { self.json(self.open(method, path, body).await?).await };
        let late = |_| self.broken("no answer in time");
        tokio::time::timeout(ANSWER_WAIT, asked).await.map_err(late)?
    }

    async fn json(&self, response: Response<Body>) -> Result<Value, EngineError> {
        let body = whole(response).await.map_err(|cause| self.broken(&cause))?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a request, and returns the head of the answer.
    pub(super) async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Body>, EngineError> {
        let first = self.versioned(path).await?;
        let response = self.send(request(method.clone(), &first, body)).await;
        if !matches!(response, Err(EngineError::Refused { status: StatusCode::BAD_REQUEST, .. })) {
            return response;
        }
        // Containers outlive upgrades of their engine, which may then refuse the version.
        self.negotiate().await?;
        match self.versioned(path).await? {
            second if second != first => self.send(request(method, &second, body)).await,
            _ => response,
        }
    }

    /// Waits until a container has ended, and returns its exit status.
    pub(super) async fn wait(&self, container: &str) -> Result<u64, EngineError> {
        let path = format!("/containers/{container}/wait");
        let response = match self.is_podman().await? {
            // Through Docker's API, podman 4.3 polls without a pause, which keeps a core busy while any container runs.
            true => self.send(request(Method::POST, &format!("{LIBPOD}{path}?interval=250ms"), None)).await?,
            false => self.open(Method::POST, &path, None).await?,
        };
        let answer = self.json(response).await?;
        let error = answer["Error"]["Message"].as_str().filter(|error| !error.is_empty());
        // An engine that shuts down may answer without a status, and the container goes on.
        let status = answer.as_u64().or_else(|| answer["StatusCode"].as_u64()).filter(|_| error.is_none());
        status.ok_or_else(|| self.broken(error.unwrap_or("it gave no status")))
    }

    /// Whether the engine is podman, which has an API of its own too.
    pub(super) async fn is_podman(&self) -> Result<bool, EngineError> {
        match tokio::time::timeout(ANSWER_WAIT, self.send(request(Method::GET, "/_ping", None))).await {
            Ok(Ok(ping)) => Ok(ping.headers().contains_key("libpod-api-version")),
            Ok(Err(EngineError::Refused { .. })) => Ok(false),
            Ok(Err(away)) => Err(away),
            Err(_elapsed) => Err(self.broken("no answer in time")),
        }
    }

    /// As [`Self::ask`], of podman's own API.
    pub(super) async fn ask_podman(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, EngineError> {
        let asked =
            async { self.json(self.send(request(method, &format!("{LIBPOD}{path}"), body)).await?).await };
        tokio::time::timeout(ANSWER_WAIT, asked).await.map_err(|_| self.broken("no answer in time"))?
    }

    /// Sends a request after which the connection carries a command's standard streams.
    pub(super) async fn upgrade(&self, path: &str, body: &Value) -> Result<TokioIo<Upgraded>, EngineError> {
        let request = Request::post(self.versioned(path).await?)
            .header(header::HOST, "engine")
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "tcp")
            .header(header::CONTENT_TYPE, "application/json");
        let upgraded = async {
            let socket = TokioIo::new(tokio::net::UnixStream::connect(&self.socket).await?);
            let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
            tokio::spawn(connection.with_upgrades());
            let response = sender.send_request(request.body(Body::from(body.to_string()))?).await?;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                return Ok(Err(refusal(response.map(Body::wrap)).await));
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(Ok(TokioIo::new(
                hyper::upgrade::on(response).await?,
            )))
        };
        let upgraded = tokio::time::timeout(ANSWER_WAIT, upgraded)
            .await
            .map_err(|_| self.broken("no answer in time"))?;
        upgraded.map_err(|cause| self.broken(&cause.to_string()))?
    }

    /// Makes a container's processes and networks without starting its program. Only podman can; returns false otherwise.
    pub(super) async fn initialize(&self, container: &str) -> Result<bool, EngineError> {
        match self.ask_podman(Method::POST, &format!("/containers/{container}/init"), None).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes a container, with what runs in it and its own storage. That there is none is no error.
    pub(crate) async fn remove(&self, container: &str) -> Result<(), EngineError> {
        let path = format!("/containers/{container}?force=true&v=true");
        match self.ask(Method::DELETE, &path, None).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Kills a container's processes. Its files stay.
    pub(crate) async fn kill(&self, container: &str) -> Result<(), EngineError> {
        self.ask(Method::POST, &format!("/containers/{container}/kill?signal=SIGKILL"), None).await.map(drop)
    }

    pub(super) fn broken(&self, cause: &str) -> EngineError {
        EngineError::Away { socket: self.socket.clone(), cause: cause.to_owned() }
    }
}

async fn refusal(response: Response<Body>) -> EngineError {
    let status = response.status();
    let body = whole(response).await.unwrap_or_default();
    let said = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let message = said["message"].as_str().map_or_else(
        || format!("the container engine answered {status}"),
        |message| message.trim().chars().take(600).collect(),
    );
    EngineError::Refused { status, message }
}

/// The failure in a line of a streamed answer, if it has one. API 1.48 has deprecated `error` for `errorDetail`.
pub(super) fn stream_error(line: &Value) -> Option<String> {
    let texts = [&line["errorDetail"]["message"], &line["error"]];
    let text = texts.into_iter().filter_map(Value::as_str).find(|text| !text.is_empty())?;
    Some(text.trim().chars().take(600).collect())
}

pub(super) async fn whole(response: Response<Body>) -> Result<Bytes, String> {
    atoll_http_client::read(response.into_body(), ANSWER_BYTES_MAX).await.map_err(|cause| cause.to_string())
}

pub(super) fn request(method: Method, path: &str, body: Option<&Value>) -> Request<Body> {
    let text = body.map(ToString::to_string).unwrap_or_default();
    let mut request = Request::new(Body::from(text));
    *request.method_mut() = method;
    // Paths are made here, of names that need no escapes.
    *request.uri_mut() = format!("http://engine{path}").parse().unwrap_or_default();
    let fields = request.headers_mut();
    // Engines take over the connections of `attach` and `exec`, and podman exits when it has none.
    fields.insert(header::CONNECTION, header::HeaderValue::from_static("close"));
    fields.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    request
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::fake_engine;
    use serde_json::json;

    #[tokio::test]
    async fn the_version_follows_an_engine_that_is_upgraded() {
        let folder = tempfile::tempdir().unwrap();
        let (range, requests) = (Arc::new(Mutex::new(("", ""))), Arc::new(Mutex::new(Vec::new())));
        let (accepted, log) = (Arc::clone(&range), Arc::clone(&requests));
        let engine = fake_engine::start(folder.path(), move |request| {
            let (min, max) = *accepted.lock().unwrap();
            log.lock().unwrap().push(request.trim_start_matches("GET ").to_owned());
            let version = request.strip_prefix("GET /v").and_then(|rest| rest.split_once('/'));
            let is_accepted = version.is_none_or(|(version, _)| (min..=max).contains(&version));
            (if is_accepted { 200 } else { 400 }, max, json!({ "MinAPIVersion": min }).to_string())
        });
        for (accepted, expected) in [
            (("1.12", "1.41"), "/_ping /v1.41/info"),
            (("1.12", "1.41"), "/v1.41/info"),
            (("1.44", "1.52"), "/v1.41/info /_ping /v1.52/info"),
            (("1.60", "1.70"), "/v1.52/info /_ping /version /v1.60/info"),
        ] {
            *range.lock().unwrap() = accepted;
            engine.ask(Method::GET, "/info", None).await.unwrap();
            assert_eq!(std::mem::take(&mut *requests.lock().unwrap()).join(" "), expected);
        }
    }

    #[test]
    fn a_failure_in_a_stream_has_either_field() {
        for line in [
            json!({ "error": "no space\n" }),
            json!({ "error": "", "errorDetail": { "message": "no space" } }),
        ] {
            assert_eq!(stream_error(&line).as_deref(), Some("no space"));
        }
        assert_eq!(stream_error(&json!({ "error": "", "errorDetail": null })), None);
    }
}
