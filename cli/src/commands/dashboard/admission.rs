//! Decides what a request to the loopback port may reach. Every program on this machine can send one, and so can every
//! page that is open in a browser.

use super::sessions::{BadCode, Sessions};
use atoll_api_types::browser;
use atoll_api_types::people::InvitationRequest;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, StatusCode, header};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// One of the page's files, fetched without the token.
    File,
    /// The exchange of a code for a session key.
    SignIn,
    /// The API, with the token.
    Api,
}

/// Why the proxy answers a request itself.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("only the dashboard's own page may use this port; open the link that `atoll dashboard` printed")]
    OtherOrigin,
    #[error("this browser is not signed in")]
    NoSession,
    #[error(transparent)]
    Code(#[from] BadCode),
    #[error(
        "`atoll dashboard` does not pass this request on; use the CLI, or upgrade it if control is newer"
    )]
    NotRelayed,
    #[error("the request's body is too large, or did not arrive")]
    Body,
    #[error("too many windows show live data; close or hide one")]
    TooManyStreams,
    #[error("{0}")]
    Unreachable(String),
}

impl Refusal {
    pub(super) const fn status_and_code(&self) -> (StatusCode, &'static str) {
        match self {
            Self::OtherOrigin => (StatusCode::FORBIDDEN, "other-origin"),
            Self::NoSession => (StatusCode::UNAUTHORIZED, "no-session"),
            Self::Code(_) => (StatusCode::FORBIDDEN, "bad-code"),
            Self::NotRelayed => (StatusCode::FORBIDDEN, "not-relayed"),
            Self::Body => (StatusCode::BAD_REQUEST, "bad-body"),
            Self::TooManyStreams => (StatusCode::TOO_MANY_REQUESTS, "too-many-streams"),
            Self::Unreachable(_) => (StatusCode::BAD_GATEWAY, "control-unreachable"),
        }
    }
}

pub(super) fn admit(request: &Parts, sessions: &Sessions) -> Result<Target, Refusal> {
    if !is_same_origin(&request.headers) {
        return Err(Refusal::OtherOrigin);
    }
    let segments: Vec<&str> = request.uri.path().split('/').skip(1).collect();
    match (request.method.as_str(), segments.as_slice()) {
        ("GET" | "HEAD", [""] | ["assets", _]) => Ok(Target::File),
        ("POST", ["session"]) => Ok(Target::SignIn),
        _ if !session_key(&request.headers).is_some_and(|key| sessions.has(key)) => Err(Refusal::NoSession),
        (method, _) if browser::may_request(method, request.uri.path()) => Ok(Target::Api),
        _ => Err(Refusal::NotRelayed),
    }
}

/// Control takes the proxy's requests for the CLI's, so the limit on a browser's invitations applies here.
pub(super) fn admit_body(request: &Parts, body: &[u8]) -> Result<(), Refusal> {
    let is_allowed = request.uri.path() != "/v1/invitations"
        || serde_json::from_slice::<InvitationRequest>(body)
            .is_ok_and(|invitation| browser::may_invite(invitation.role));
    is_allowed.then_some(()).ok_or(Refusal::NotRelayed)
}

/// `Host` gives away a name that was rebound to 127.0.0.1, and `Origin` any other page. The port need not be ours:
/// `ssh -L` may lead here from another.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| {
        matches!(host.host(), "127.0.0.1" | "localhost")
            && headers.get(header::ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"))
    })
}

/// Not a cookie: browsers send those to every port of a host, where instances of `atoll dev` listen too.
fn session_key(headers: &HeaderMap) -> Option<&[u8]> {
    if let Some(protocols) = headers.get(header::SEC_WEBSOCKET_PROTOCOL) {
        return browser::websocket_bearer(protocols.to_str().ok()?).map(str::as_bytes);
    }
    headers.get(header::AUTHORIZATION)?.as_bytes().strip_prefix(b"Bearer ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    /// Decides on a request of a signed-in page, with some fields replaced.
    fn decide(method: &str, path: &str, fields: &[(&'static str, &str)]) -> Result<Target, Refusal> {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        let code = sessions.issue_code(now, &mut rand::rng());
        let bearer = format!("Bearer {}", sessions.redeem(code.as_bytes(), now).unwrap());
        let (mut head, ()) = http::Request::builder().method(method).uri(path).body(()).unwrap().into_parts();
        for (name, value) in [("host", "127.0.0.1:7000"), ("authorization", &bearer)].iter().chain(fields) {
            head.headers.insert(*name, value.parse().unwrap());
        }
        admit(&head, &sessions)
    }

    #[test]
    fn other_origins_reach_nothing() {
        for field in [
            ("host", "rebound.example:7000"),
            ("host", "shop.localhost:7000"),
            ("host", ""),
            ("origin", "http://127.0.0.1:7001"),
            ("origin", "null"),
        ] {
            for (method, path) in [("GET", "/"), ("POST", "/session"), ("GET", "/v1/apps")] {
                assert_eq!(decide(method, path, &[field]), Err(Refusal::OtherOrigin), "{field:?} {path}");
            }
        }
        let tunnelled = [("host", "localhost:9000"), ("origin", "http://localhost:9000")];
        assert_eq!(decide("POST", "/session", &tunnelled), Ok(Target::SignIn));
    }

    #[test]
    fn only_files_need_no_session() {
        let stranger = [("authorization", "Bearer guess")];
        assert_eq!(decide("GET", "/assets/index.js", &stranger), Ok(Target::File));
        for path in ["/v1/apps", "/assets/../v1/apps", "//v1/apps"] {
            assert_eq!(decide("GET", path, &stranger), Err(Refusal::NoSession), "{path}");
        }
    }

    #[test]
    fn a_session_changes_only_what_the_page_offers() {
        assert_eq!(decide("POST", "/v1/apps/shop/rollback", &[]), Ok(Target::Api));
        for (method, path) in
            [("POST", "/v1/tokens/api"), ("DELETE", "/v1/orgs/acme"), ("GET", "/git/shop/HEAD")]
        {
            assert_eq!(decide(method, path, &[]), Err(Refusal::NotRelayed), "{path}");
        }
    }
}
