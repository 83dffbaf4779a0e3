//! Requests that the CLI passes on for a browser.

use super::Api;
use crate::failure::Outcome;
use atoll_http_client::Body;
use atoll_streams::websocket::PROTOCOL;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, header};

/// All other fields stay here. Cookies, above all, belong to other programs on this machine.
const RELAYED_FIELDS: [&str; 7] = [
    "accept",
    "content-type",
    "idempotency-key",
    "if-match",
    "if-none-match",
    "sec-websocket-key",
    "sec-websocket-version",
];

impl Api {
    /// Sends a request once, with the context's token, and returns the response whatever its status.
    pub(crate) async fn relay(&self, head: &Parts, body: Bytes) -> Outcome<Response<Body>> {
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let mut request = self.request(head.method.clone(), target, None, None)?;
        for name in RELAYED_FIELDS {
            if let Some(value) = head.headers.get(name) {
                request.headers_mut().insert(name, value.clone());
            }
        }
        if head.headers.contains_key(header::SEC_WEBSOCKET_KEY) {
            // Not the browser's own list of subprotocols, which has its session key.
            for (name, value) in [
                (header::CONNECTION, "upgrade"),
                (header::UPGRADE, "websocket"),
                (header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL),
            ] {
                request.headers_mut().insert(name, HeaderValue::from_static(value));
            }
        }
        *request.body_mut() = body;
        self.while_there(self.send(request)).await?
    }

    /// The same client without credentials.
    pub(crate) fn anonymous(&self) -> Self {
        Self { token: None, job: None, session: None, ..self.clone() }
    }
}
