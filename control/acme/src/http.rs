//! HTTP to a CA, with limits: a CA that hangs or sends without end delays nobody else.

use crate::Failure;
use crate::lenient::normalize;
use atoll_http_client::{Client, Limits, Plaintext, retry_after};
use atoll_identity::external_client_config;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Method, Request};
use http_body_util::BodyExt;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

/// When to ask again about a renewal if the CA does not say: after 6 hours.
const ASK_AGAIN: HeaderValue = HeaderValue::from_static("21600");
/// Certificate chains have some 5 KiB.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(30), body_bytes_max: 1024 * 1024 };

/// What the CA says that instant-acme does not pass on.
#[derive(Debug, Clone, Default)]
pub(crate) struct DirectoryMetadata(Arc<Mutex<DirectoryFields>>);

#[derive(Debug, Default)]
struct DirectoryFields {
    issuers: Vec<String>,
}

impl DirectoryMetadata {
    /// The CA's names in CAA records.
    pub(crate) fn issuers(&self) -> Vec<String> {
        self.said().issuers.clone()
    }

    /// Reads the part of a directory that lists the CA's names (RFC 8555, section 7.1.1). Ignores other answers.
    fn read_directory(&self, body: &[u8]) {
        let directory = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
        if directory["newOrder"].is_null() {
            return;
        }
        let names = directory["meta"]["caaIdentities"].as_array().into_iter().flatten();
        let names = names.filter_map(|name| Some(name.as_str()?.to_ascii_lowercase()));
        self.said().issuers = names.collect();
    }

    fn said(&self) -> MutexGuard<'_, DirectoryFields> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The connection to a CA. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct CaClient {
    client: Client,
    pub(crate) heard: DirectoryMetadata,
}

impl CaClient {
    /// Trusts the roots in a PEM file, or else those of the system.
    pub(crate) fn new(root: Option<&Path>) -> Result<Self, Failure> {
        // The operator mends this, so the next attempt may come soon.
        let refuse = |text: String| Failure::not_ready(text);
        let config = match root {
            Some(path) => {
                let fault = |error: &dyn std::fmt::Display| {
                    refuse(format!("`control.acme.root` {} can't be read: {error}", path.display()))
                };
                let pem = std::fs::read(path).map_err(|error| fault(&error))?;
                external_client_config(Some(&pem)).map_err(|error| fault(&error))?
            }
            None => external_client_config(None)
                .map_err(|error| refuse(format!("the ACME CA can't be verified: {error}")))?,
        };
        let client = Client::builder().tls(config).plaintext(Plaintext::Denied).build();
        Ok(Self { client, heard: DirectoryMetadata::default() })
    }
}

impl HttpClient for CaClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        // The directory, and what the CA says about renewals. Everything else is posted.
        let is_read = request.method() == Method::GET;
        let Self { client, heard } = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = client.fetch(Request::from_parts(head, body.to_bytes()), LIMITS).await;
            let (mut parts, body) = response.map_err(|error| Error::Other(Box::new(error)))?.into_parts();
            let body = normalize(parts.status, &body).map_or(body, Bytes::from);
            // instant-acme drops the status and `Retry-After` of an error, so they travel in one of our own.
            let wait = retry_after(&parts.headers, SystemTime::now());
            if let Some(failure) = Failure::of_response(parts.status, &body, wait) {
                return Err(Error::Other(Box::new(failure)));
            }
            if is_read && parts.status.is_success() {
                heard.read_directory(&body);
                // instant-acme takes no answer about renewals without it.
                parts.headers.entry(RETRY_AFTER).or_insert(ASK_AGAIN);
            }
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}
