//! Sends requests to a server with objects, such as S3.

use atoll_http_client::{Client, Limits};
use atoll_identity::external_client_config;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use std::time::Duration;

/// Files of a repository have 16 MiB and a bit.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(300), body_bytes_max: 256 << 20 };
/// Object stores fail a small share of all requests, and expect clients to retry. Longer outages are the callers' concern.
const READ_RETRIES: u32 = 2;
/// How much of a server's complaint is shown.
const COMPLAINT_CHARS_MAX: usize = 300;

/// A client with open connections. Clones share them.
#[derive(Debug, Clone)]
pub struct StorageClient(Client);

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// Nobody answered, or too late. It may work later.
    #[error("{0}")]
    Away(String),
    /// The server refused.
    #[error("the storage answered {0}: {1}")]
    Refused(StatusCode, String),
    /// The answer makes no sense: this may be no object store.
    #[error("the storage's answer can't be read: {0}")]
    Unclear(String),
}

impl HttpError {
    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Away(_) => true,
            Self::Unclear(_) => false,
            Self::Refused(status, _) => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

impl StorageClient {
    /// Trusts the certificates in `ca` (PEM); without any, those that the machine trusts.
    ///
    /// # Errors
    /// There is no certificate to trust.
    pub fn new(ca: Option<&[u8]>) -> Result<Self, String> {
        Ok(Self(Client::builder().tls(external_client_config(ca)?).retries(READ_RETRIES).build()))
    }

    /// Sends a request, and returns the whole answer.
    ///
    /// # Errors
    /// The server can't be reached or refuses.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        fields: &[(&str, String)],
        body: Bytes,
    ) -> Result<Bytes, HttpError> {
        let broken = |cause: &dyn std::error::Error| HttpError::Away(atoll_process::text::chain(cause));
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in fields {
            request = request.header(*name, value);
        }
        let request = request.body(body).map_err(|error| broken(&error))?;
        let (head, body) = self.0.fetch(request, LIMITS).await.map_err(|error| broken(&error))?.into_parts();
        match head.status.is_success() {
            true => Ok(body),
            false => Err(HttpError::Refused(head.status, complaint(&body))),
        }
    }
}

/// The message in an S3 error, or else the beginning of the body.
fn complaint(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let message = text.split_once("<Message>").and_then(|(_, rest)| rest.split_once("</Message>"));
    let said = message.map_or(&*text, |(message, _)| message);
    said.trim().chars().take(COMPLAINT_CHARS_MAX).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    const TRUNCATED: &str = "200 OK\r\ncontent-length: 9\r\n\r\nlea";
    const BUSY: &str = "503 Slow Down\r\ncontent-length: 0\r\n\r\n";
    const DENIED: &str = "403 Forbidden\r\ncontent-length: 0\r\n\r\n";
    const WHOLE: &str = "200 OK\r\ncontent-length: 5\r\n\r\nlease";

    /// Reads an object from a server that gives these responses in turn, and then closes its port.
    async fn read(responses: &'static [&str]) -> Result<Bytes, HttpError> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/lease", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            for (response, stream) in responses.iter().zip(listener.incoming()) {
                let (mut stream, response) =
                    (stream.unwrap(), response.replacen("\r\n", "\r\nconnection: close\r\n", 1));
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                write!(stream, "HTTP/1.1 {response}").unwrap();
            }
        });
        let result = StorageClient::new(None).unwrap().send(Method::GET, &url, &[], Bytes::new()).await;
        server.join().unwrap();
        result
    }

    #[tokio::test]
    async fn a_read_is_retried_twice_after_transient_failures() {
        assert_eq!(read(&[TRUNCATED, BUSY, WHOLE]).await.unwrap(), "lease");
        let status =
            |result| if let Err(HttpError::Refused(status, _)) = result { status.as_u16() } else { 0 };
        assert_eq!(status(read(&[BUSY, BUSY, BUSY]).await), 503);
        assert_eq!(status(read(&[DENIED]).await), 403);
    }
}
