//! Why a certificate was not issued, sorted by what helps.

use http::StatusCode;
use instant_acme::{Error, Problem};
use std::time::Duration;

/// What kind of failure it is. The pause before the next attempt depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// The CA can't be reached, or fails itself.
    Unavailable,
    /// The CA has refused this order for one of its rate limits. Other names may be free of it.
    RateLimited,
    /// The CA was not asked, because the order would exceed one of its [`crate::Limits`].
    Deferred,
    /// The CA looked at the domain and did not find what it needs.
    Validation,
    /// The CA does not issue for this name, or not to this account.
    Refused,
    /// The CA does not know our account.
    NoAccount,
    /// Our own side was not ready, such as an edge without the challenge's answer.
    NotReady,
}

/// Why a certificate was not issued.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    /// What kind of failure it is.
    pub kind: FailureKind,
    /// The reason, in the CA's own words where it gave one.
    pub text: String,
    /// How long the CA asks us to wait.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// A failure of our own side.
    #[must_use]
    pub fn not_ready(text: impl Into<String>) -> Self {
        Self::new(FailureKind::NotReady, text)
    }

    pub(crate) fn new(kind: FailureKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into(), retry_after: None }
    }

    pub(crate) fn of(error: &Error) -> Self {
        match error {
            Error::Api(problem) => Self::of_problem(problem),
            Error::Timeout(_) => Self::new(FailureKind::Unavailable, "the CA takes too long"),
            Error::Other(cause) => match cause.downcast_ref::<Self>() {
                Some(failure) => failure.clone(),
                None => Self::new(FailureKind::Unavailable, with_sources(cause.as_ref())),
            },
            other => Self::new(FailureKind::Unavailable, with_sources(other)),
        }
    }

    /// Reads a response that asks us to come back later; `None` for any other.
    pub(crate) fn of_response(
        status: StatusCode,
        body: &[u8],
        retry_after: Option<Duration>,
    ) -> Option<Self> {
        if !status.is_client_error() && !status.is_server_error() {
            return None;
        }
        // A load balancer in front of the CA answers with a page of its own.
        let problem = serde_json::from_slice::<Problem>(body).ok().map(|problem| Self::of_problem(&problem));
        let kind = match problem.as_ref().map(|problem| problem.kind) {
            // Under load, Let's Encrypt answers 503 with the type `rateLimited`. That says nothing about the name.
            _ if status.is_server_error() => FailureKind::Unavailable,
            _ if status == StatusCode::TOO_MANY_REQUESTS => FailureKind::RateLimited,
            Some(FailureKind::RateLimited) => FailureKind::RateLimited,
            _ => return None,
        };
        let text = problem.map_or_else(|| format!("the CA answers {status}"), |problem| problem.text);
        Some(Self { kind, text, retry_after })
    }

    /// The error of a challenge is about the domain, which its owner can repair, also if its type is `malformed`.
    pub(crate) fn of_challenge(problem: &Problem) -> Self {
        match Self::of_problem(problem) {
            Self { kind: FailureKind::Refused, text, .. } => Self::new(FailureKind::Validation, text),
            failure => failure,
        }
    }

    /// Sorts a CA's answer by its type (RFC 8555, section 6.7).
    pub(crate) fn of_problem(problem: &Problem) -> Self {
        let kind = problem.r#type.as_deref().unwrap_or_default();
        let kind = match kind.strip_prefix("urn:ietf:params:acme:error:").unwrap_or(kind) {
            "rateLimited" => FailureKind::RateLimited,
            "accountDoesNotExist" => FailureKind::NoAccount,
            // Another request of ours was faster, or the CA is of several minds. The next attempt may do.
            "badNonce" | "orderNotReady" => FailureKind::NotReady,
            "caa" | "connection" | "dns" | "incorrectResponse" | "tls" | "unauthorized" => {
                FailureKind::Validation
            }
            "rejectedIdentifier"
            | "unsupportedIdentifier"
            | "externalAccountRequired"
            | "userActionRequired"
            | "invalidContact"
            | "unsupportedContact" => FailureKind::Refused,
            _ if problem.status.is_some_and(|status| (400..500).contains(&status)) => FailureKind::Refused,
            _ => FailureKind::Unavailable,
        };
        let mut words: Vec<&str> = problem.detail.as_deref().into_iter().collect();
        words.extend(problem.subproblems.iter().filter_map(|sub| sub.detail.as_deref()));
        let text = match words.as_slice() {
            [] => problem.r#type.clone().unwrap_or_else(|| "the CA gives no reason".to_owned()),
            words => words.join("; "),
        };
        Self::new(kind, text)
    }
}

/// An error with its causes, which HTTP clients hide one behind the other.
fn with_sources(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let said = next.to_string();
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn problem(json: &str) -> Failure {
        Failure::of_problem(&serde_json::from_str(json).unwrap())
    }

    #[test]
    fn a_busy_ca_is_told_from_a_rate_limit_by_the_status() {
        let limited = br#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"later"}"#;
        let wait = Some(Duration::from_secs(2));
        let read =
            |status, body: &[u8]| Failure::of_response(StatusCode::from_u16(status).unwrap(), body, wait);
        for (status, body, kind, text) in [
            (503, &limited[..], FailureKind::Unavailable, "later"),
            (429, limited, FailureKind::RateLimited, "later"),
            (403, limited, FailureKind::RateLimited, "later"),
            (429, b"<html>", FailureKind::RateLimited, "the CA answers 429 Too Many Requests"),
            (502, b"", FailureKind::Unavailable, "the CA answers 502 Bad Gateway"),
        ] {
            let passed_on = Failure::of(&Error::Other(Box::new(read(status, body).unwrap())));
            assert_eq!(passed_on, Failure { kind, text: text.to_owned(), retry_after: wait });
        }
        assert_eq!(read(400, br#"{"type":"urn:ietf:params:acme:error:badNonce"}"#), None);
        assert_eq!(read(200, limited), None);
    }

    #[test]
    fn the_cas_words_are_kept_and_sorted() {
        let failure = problem(
            r#"{"type":"urn:ietf:params:acme:error:dns","detail":"NXDOMAIN looking up A for a.example","status":400}"#,
        );
        assert_eq!(failure.kind, FailureKind::Validation);
        assert_eq!(failure.text, "NXDOMAIN looking up A for a.example");
        let with_subproblems = r#"{"type":"urn:ietf:params:acme:error:rejectedIdentifier","detail":"No.",
            "subproblems":[{"detail":"policy forbids a.example"}]}"#;
        assert_eq!(problem(with_subproblems).text, "No.; policy forbids a.example");
        assert_eq!(problem(with_subproblems).kind, FailureKind::Refused);
        assert_eq!(problem(r#"{"type":"urn:x:new","status":403}"#).kind, FailureKind::Refused);
        assert_eq!(
            problem(r#"{"type":"urn:ietf:params:acme:error:serverInternal","status":500}"#).kind,
            FailureKind::Unavailable
        );
        let malformed =
            serde_json::from_str(r#"{"type":"urn:ietf:params:acme:error:malformed","status":400}"#).unwrap();
        assert_eq!(Failure::of_challenge(&malformed).kind, FailureKind::Validation);
        let nonce = r#"{"type":"urn:ietf:params:acme:error:badNonce","status":400}"#;
        assert_eq!(problem(nonce).kind, FailureKind::NotReady);
        assert_eq!(problem("{}").text, "the CA gives no reason");
    }
}
