//! The HTTP server on the loopback port.

use super::admission::{Refusal, Target, admit, admit_body};
use super::sessions::{BadCode, Sessions};
use crate::api::Api;
use crate::out;
use atoll_http_client::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Further connections wait.
const CONNECTIONS_MAX: usize = 128;
/// Browsers open six connections to a port, for all tabs together. If streams held them all, every tab would hang.
const STREAMS_MAX: usize = 4;
/// As in control: the page sends an app's whole specification.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// For a request's head, and again for its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Proxy {
    api: Api,
    sessions: Mutex<Sessions>,
    streams: Arc<Semaphore>,
}

impl Proxy {
    pub(super) fn new(api: Api) -> Self {
        Self { api, sessions: Mutex::default(), streams: Arc::new(Semaphore::new(STREAMS_MAX)) }
    }

    pub(super) fn issue_code(&self) -> String {
        self.sessions().issue_code(Instant::now(), &mut rand::rng())
    }

    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&connections).acquire_owned().await {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let proxy = Arc::clone(&self);
                    tokio::spawn(async move {
                        proxy.serve_connection(stream).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    out::note(&format!("a connection was not accepted: {error}"));
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve_connection(&self, stream: TcpStream) {
        let _only_slower = stream.set_nodelay(true);
        let service = service_fn(|request| async {
            let mut response = self.respond(request).await.unwrap_or_else(|refusal| problem(&refusal));
            let fields = response.headers_mut();
            fields.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
            fields.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            Ok::<_, !>(response)
        });
        // A browser ends a stream by closing its connection, so errors are routine.
        let _closed = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades()
            .await;
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Body>, Refusal> {
        let (head, body) = request.into_parts();
        let target = admit(&head, &self.sessions())?;
        let body = tokio::time::timeout(READ_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        let body = body.ok().and_then(Result::ok).ok_or(Refusal::Body)?.to_bytes();
        match target {
            Target::SignIn => self.sign_in(&body),
            Target::File => self.relay(&self.api.anonymous(), &head, Bytes::new()).await,
            Target::Api => {
                admit_body(&head, &body)?;
                self.relay(&self.api, &head, body).await
            }
        }
    }

    fn sign_in(&self, code: &[u8]) -> Result<Response<Body>, Refusal> {
        let key = self.sessions().redeem(code, Instant::now());
        match key {
            Ok(_) => out::note("a browser has signed in"),
            Err(BadCode::Used) => {
                out::note(
                    "a link was opened a second time, and refused; if the first time wasn't you, press Ctrl-C",
                );
            }
            Err(BadCode::Expired | BadCode::Unknown) => {}
        }
        Ok(json_response(StatusCode::OK, "application/json", &json!({ "key": key? })))
    }

    async fn relay(&self, api: &Api, head: &Parts, body: Bytes) -> Result<Response<Body>, Refusal> {
        let is_stream = head.headers.get(header::ACCEPT).is_some_and(|accept| accept == "text/event-stream");
        let permit = is_stream.then(|| Arc::clone(&self.streams).try_acquire_owned());
        let permit = permit.transpose().map_err(|_| Refusal::TooManyStreams)?;
        let response = api.relay(head, body).await.map_err(|failure| Refusal::Unreachable(failure.what))?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let browser = head.extensions.get::<OnUpgrade>().ok_or(Refusal::NotRelayed)?;
            return Ok(tunnel(browser.clone(), response));
        }
        let (mut head, body) = response.into_parts();
        for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::SET_COOKIE] {
            head.headers.remove(name);
        }
        let body = body.map_frame(move |frame| {
            let _held_as_long_as_the_body = &permit;
            frame
        });
        Ok(Response::from_parts(head, Body::wrap(body)))
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Joins the two ends of a console's WebSocket. Control bounds their number, and closes idle ones.
fn tunnel(browser: OnUpgrade, mut response: Response<Body>) -> Response<Body> {
    let control = hyper::upgrade::on(&mut response);
    tokio::spawn(async move {
        if let Ok((browser, control)) = tokio::try_join!(browser, control) {
            // The page tells a broken connection from the end of its shell.
            let _closed =
                tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut TokioIo::new(control)).await;
        }
    });
    response.map(|_| Body::from(String::new()))
}

/// In the format of the API's own errors.
fn problem(refusal: &Refusal) -> Response<Body> {
    let (status, code) = refusal.status_and_code();
    let problem = json!({
        "type": format!("urn:atoll:problem:{code}"),
        "code": code,
        "status": status.as_u16(),
        "title": status.canonical_reason(),
        "detail": refusal.to_string(),
    });
    json_response(status, "application/problem+json", &problem)
}

fn json_response(status: StatusCode, media_type: &'static str, body: &Value) -> Response<Body> {
    let mut response = Response::new(Body::from(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
