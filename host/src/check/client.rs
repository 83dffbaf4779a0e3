//! Asks an instance over HTTP or gRPC how it is.

use super::CheckError;
use atoll_model::HttpCheck;
use atoll_wire::Message as _;
use atoll_wire::record::{HealthRequest, HealthResponse};
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::future::Future;
use std::pin::pin;
use tokio::net::TcpStream;

/// How much of a response is read.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// What gRPC's health service says if all is well (`SERVING`).
const SERVING: u32 = 1;

/// What a check got: its head, its body as far as that was read, and its trailers.
type CheckResponse = (http::response::Parts, Bytes, http::HeaderMap);

/// Sends a GET, and compares the response with what is expected.
pub(super) async fn http(stream: TcpStream, port: u16, check: &HttpCheck) -> Result<(), CheckError> {
    let path = || check.path.clone();
    let host = format!("127.0.0.1:{port}");
    let request = Request::get(if check.http2 { format!("http://{host}{}", check.path) } else { path() });
    let request = match check.http2 {
        true => request,
        false => request.header(header::HOST, host).header(header::CONNECTION, "close"),
    };
    let request = request.header(header::USER_AGENT, "atoll-check").body(Full::default());
    let request = request.map_err(|_| CheckError::Path(path()))?;
    let failed = |cause| CheckError::Http { path: path(), port, cause };
    // A status is all that most checks need, and a body may never end.
    let reads = !check.body.is_empty();
    let (head, body, _) = ask(stream, request, check.http2, reads).await.map_err(failed)?;
    let status = head.status.as_u16();
    let is_good =
        if check.status.is_empty() { (200..400).contains(&status) } else { check.status.contains(&status) };
    if !is_good {
        return Err(CheckError::Status { path: path(), port, status });
    }
    let text = check.body.as_bytes();
    match text.is_empty() || body.windows(text.len()).any(|part| part == text) {
        true => Ok(()),
        false => Err(CheckError::Body { path: path(), port, text: check.body.clone() }),
    }
}

/// Asks gRPC's health service (`grpc.health.v1`).
pub(super) async fn grpc(stream: TcpStream, port: u16, service: String) -> Result<(), CheckError> {
    let message = HealthRequest { service }.encode_to_vec();
    let mut body = BytesMut::new();
    // Not compressed; then the length.
    body.put_u8(0);
    body.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    body.extend_from_slice(&message);
    let request = Request::post(format!("http://127.0.0.1:{port}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, "atoll-check")
        .body(Full::new(body.freeze()));
    let says = |what: String| CheckError::Grpc(port, what);
    let request = request.map_err(|error| says(error.to_string()))?;
    let answered = ask(stream, request, true, true).await;
    let (head, body, trailers) = answered.map_err(|cause| CheckError::NoGrpc(port, cause))?;
    // Without a message, the status is in the head (gRPC over HTTP/2, "Trailers-Only").
    let field = |name: &str| {
        let value = trailers.get(name).or_else(|| head.headers.get(name))?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    match field("grpc-status").as_deref() {
        Some("0") => {}
        Some("5") => return Err(says("does not know the service that the check names".to_owned())),
        Some("12") => {
            return Err(says(
                "is not there: the server has to register it (grpc.health.v1.Health)".to_owned(),
            ));
        }
        Some(code) => {
            let message = field("grpc-message").unwrap_or_default();
            return Err(says(format!("failed with code {code}: {}", message.escape_debug())));
        }
        None => return Err(says(format!("answered {} without a gRPC status", head.status))),
    }
    let said = body.get(5..).and_then(|message| HealthResponse::decode(message).ok());
    match said.map(|said| said.status) {
        Some(SERVING) => Ok(()),
        Some(2) => Err(says("says NOT_SERVING".to_owned())),
        Some(other) => Err(says(format!("says status {other}"))),
        None => Err(says("sent a message that can't be read".to_owned())),
    }
}

/// Sends a request. If `reads`, also waits for the body, or its start.
async fn ask(
    stream: TcpStream,
    request: Request<Full<Bytes>>,
    http2: bool,
    reads: bool,
) -> Result<CheckResponse, hyper::Error> {
    let io = TokioIo::new(stream);
    if http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
        return answered(connection, sender.send_request(request), reads).await;
    }
    let (mut sender, connection) = http1::handshake(io).await?;
    answered(connection, sender.send_request(request), reads).await
}

/// Drives the connection until the answer is there.
async fn answered(
    connection: impl Future,
    response: impl Future<Output = Result<Response<Incoming>, hyper::Error>>,
    reads: bool,
) -> Result<CheckResponse, hyper::Error> {
    let mut answer = pin!(async {
        let (head, mut body) = response.await?.into_parts();
        let (mut content, mut trailers) = (BytesMut::new(), http::HeaderMap::new());
        while reads && content.len() < BODY_BYTES_MAX {
            let Some(frame) = body.frame().await.transpose()? else { break };
            match frame.into_data() {
                Ok(data) => content.extend_from_slice(&data),
                Err(frame) => trailers.extend(frame.into_trailers().unwrap_or_default()),
            }
        }
        Ok((head, content.freeze(), trailers))
    });
    tokio::select! {
        biased;
        answer = &mut answer => answer,
        // The connection may end as soon as the response has arrived.
        _ = connection => answer.await,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use hyper::server::conn::http2 as server;
    use hyper::service::service_fn;
    use tokio::net::TcpListener;

    /// Connects to a server of HTTP/2 that answers with these fields, this body, and these trailers.
    async fn server(
        fields: &'static [(&'static str, &'static str)],
        body: &'static [u8],
        trailers: &'static [(&'static str, &'static str)],
    ) -> (TcpStream, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let map = |all: &'static [(&'static str, &'static str)]| -> http::HeaderMap {
                all.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
            };
            let answer = service_fn(move |_request| async move {
                let mut response =
                    Response::new(Full::new(Bytes::from_static(body)).with_trailers(async move {
                        (!trailers.is_empty()).then(|| Ok::<_, !>(map(trailers)))
                    }));
                *response.headers_mut() = map(fields);
                Ok::<_, !>(response)
            });
            server::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), answer).await
        });
        (TcpStream::connect(address).await.unwrap(), address.port())
    }

    #[tokio::test]
    async fn grpc_servers_say_whether_they_serve() {
        const DONE: &[(&str, &str)] = &[("grpc-status", "0")];
        for (fields, body, trailers, expected) in [
            (&[][..], &[0, 0, 0, 0, 2, 8, 1][..], DONE, ""),
            (&[], &[0, 0, 0, 0, 2, 8, 2], DONE, "says NOT_SERVING"),
            (&[("grpc-status", "12")], &[], &[], "has to register it"),
            (&[("grpc-status", "5")], &[], &[], "does not know the service"),
            (&[], b"<html>", &[], "answered 200 OK without a gRPC status"),
        ] {
            let (stream, port) = server(fields, body, trailers).await;
            let said = grpc(stream, port, "shop".to_owned()).await.err().map(|error| error.to_string());
            assert!(said.unwrap_or_default().contains(expected), "{expected}");
        }
    }

    #[tokio::test]
    async fn status_and_body_are_as_expected() {
        let check = HttpCheck { http2: true, ..HttpCheck::of("/healthz") };
        for (check, is_good) in [
            (check.clone(), true),
            (HttpCheck { body: "ready".to_owned(), ..check.clone() }, true),
            (HttpCheck { body: "done".to_owned(), ..check.clone() }, false),
            (HttpCheck { status: vec![200, 204], ..check.clone() }, true),
            (HttpCheck { status: vec![204], ..check.clone() }, false),
        ] {
            let (stream, port) = server(&[], b"all is ready", &[]).await;
            let said = http(stream, port, &check).await;
            assert_eq!(said.is_ok(), is_good, "{check:?}: {said:?}");
        }
    }
}
