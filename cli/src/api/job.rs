//! The token of a CI job. The job's provider signs who it is, and control gives a token for that, so that no token has to
//! be stored at the provider.

use super::{Api, bearer, read};
use crate::failure::{Exit, Failure, Outcome};
use atoll_http_client::{Client, Plaintext};
use atoll_os::clock::unix_ms;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use serde_json::json;
use std::fmt;
use std::time::Duration;
use tokio::sync::Mutex;

/// A token is replaced this long before its end.
const REPLACED_BEFORE_MS: u64 = 60_000;
const ANSWER_WAIT: Duration = Duration::from_secs(15);
const FIX: &str = "`atoll help ci` shows what the job and the platform need; or set ATOLL_TOKEN";

/// Where the provider's token comes from.
enum Source {
    /// GitLab puts it into a variable.
    Variable(String),
    /// GitHub makes one for each request.
    Github { url: String, token: String },
}

/// The token of this CI job.
pub(super) struct JobToken {
    source: Source,
    org: Option<String>,
    /// The token's header, and when it ends, ms since 1970.
    given: Mutex<Option<(HeaderValue, u64)>>,
}

impl fmt::Debug for JobToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobToken").field("org", &self.org).finish_non_exhaustive()
    }
}

impl JobToken {
    /// `None` if this is no CI job that can show who it is.
    pub(super) fn of(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let named =
            |name: &str| variable(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        let github = || {
            let (url, token) =
                (named("ACTIONS_ID_TOKEN_REQUEST_URL")?, named("ACTIONS_ID_TOKEN_REQUEST_TOKEN")?);
            Some(Source::Github { url, token })
        };
        let source = named("ATOLL_ID_TOKEN").map(Source::Variable).or_else(github)?;
        Some(Self { source, org: named("ATOLL_ORG"), given: Mutex::default() })
    }

    /// Returns the provider's token for this audience.
    async fn id_token(&self, audience: &str) -> Outcome<String> {
        match &self.source {
            Source::Variable(token) => Ok(token.clone()),
            Source::Github { url, token } => from_github(url, token, audience).await,
        }
    }
}

impl Api {
    /// Adds the token of the session or of this CI job to a request, if there is no other. Gets one first if there is
    /// none, or if it ends soon.
    pub(super) async fn authorize(&self, headers: &mut HeaderMap) -> Outcome {
        if let Some(token) = self.session_token().await? {
            headers.insert(header::AUTHORIZATION, bearer(&token)?);
        }
        let Some(job) = &self.job else { return Ok(()) };
        let mut given = job.given.lock().await;
        let value = match &*given {
            Some((value, expires_ms)) if unix_ms() + REPLACED_BEFORE_MS < *expires_ms => value.clone(),
            _ => {
                let new = self.exchange(job).await?;
                given.insert(new).0.clone()
            }
        };
        headers.insert(header::AUTHORIZATION, value);
        Ok(())
    }

    async fn exchange(&self, job: &JobToken) -> Outcome<(HeaderValue, u64)> {
        let audience = self.base.host().unwrap_or_default().trim_matches(['[', ']']);
        let body = json!({ "id_token": job.id_token(audience).await?, "org": job.org });
        let path = "/v1/ci/tokens";
        let request = self.request(Method::POST, path, Some(&body), None)?;
        let given = read(path, self.transmit(request).await?).await.map_err(|failure| match failure.fix {
            None => failure.fix(FIX),
            Some(_) => failure,
        })?;
        let value = bearer(given["token"].as_str().unwrap_or_default())?;
        Ok((value, given["expires_ms"].as_u64().unwrap_or_default()))
    }
}

/// Asks GitHub for a token of this job.
async fn from_github(url: &str, token: &str, audience: &str) -> Outcome<String> {
    let failed = |why: String| {
        Failure::new(Exit::NotAuthorized, format!("GitHub gives this job no ID token: {why}"))
            .fix("the job needs `permissions: id-token: write`")
    };
    let separator = if url.contains('?') { '&' } else { '?' };
    let url = format!("{url}{separator}audience={}", super::encode(audience));
    let uri: Uri = url.parse().map_err(|error| failed(format!("its address is not valid: {error}")))?;
    let request = Request::get(uri)
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .header(header::ACCEPT, "application/json")
        .body(Bytes::new())
        .map_err(|error| failed(error.to_string()))?;
    let client = Client::builder().plaintext(Plaintext::Loopback).build();
    let answer = client.send(request, ANSWER_WAIT).await.map_err(|error| failed(error.to_string()))?;
    let answer = read("GitHub's token service", answer).await.map_err(|failure| failed(failure.what))?;
    answer["value"].as_str().map(str::to_owned).ok_or_else(|| failed("the answer has no token".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(variables: &'static [(&str, &str)]) -> Option<JobToken> {
        JobToken::of(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn a_job_is_known_by_its_variables() {
        assert!(with(&[]).is_none() && with(&[("ATOLL_ID_TOKEN", " ")]).is_none());
        assert!(with(&[("ACTIONS_ID_TOKEN_REQUEST_URL", "https://a")]).is_none());
        let gitlab = with(&[("ATOLL_ID_TOKEN", "a.b.c\n"), ("ATOLL_ORG", "acme")]);
        assert!(gitlab.is_some_and(|job| {
            matches!(job.source, Source::Variable(token) if token == "a.b.c")
                && job.org.as_deref() == Some("acme")
        }));
        let github =
            &[("ACTIONS_ID_TOKEN_REQUEST_URL", "https://a"), ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "t")];
        assert!(with(github).is_some_and(|job| matches!(job.source, Source::Github { .. })));
    }
}
