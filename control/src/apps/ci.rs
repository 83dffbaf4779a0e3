//! CI jobs deploy without a stored token: their provider signs who they are (OpenID Connect), and control gives them a
//! token of its own for what the organization trusts their repository with.

mod claims;

pub(crate) use claims::{Grant, Job, grant};

use crate::config::{CiIssuer, CiKind, Config};
use atoll_auth::{Client, Provider, TokenError, issuer_of};
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;
use std::sync::Arc;

/// The providers whose tokens are accepted.
#[derive(Debug)]
pub(crate) struct Providers {
    issuers: Vec<(CiIssuer, Arc<Provider>)>,
    /// The names of the platform's API, for one of which a token must be made.
    audiences: Vec<String>,
    pub(crate) exchanged: Counter,
    pub(crate) refused: Counter,
}

/// Why a provider's token is refused. The text is for the CI job's log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(
        "its issuer `{0}` is not known here: `control.ci_issuers` lists those besides GitHub and gitlab.com"
    )]
    Issuer(String),
    #[error("it is not valid: {0}")]
    Invalid(String),
}

impl Providers {
    pub(crate) fn new(config: &Config, metrics: &Metrics) -> Arc<Self> {
        let listen = config.api_listen.ip();
        let own = (!listen.is_unspecified()).then(|| listen.to_string());
        let issuers = built_in().into_iter().chain(config.ci_issuers.iter().cloned());
        Arc::new(Self {
            issuers: issuers.map(|issuer| (issuer.clone(), provider_of(issuer))).collect(),
            audiences: config.api_names.iter().chain(&config.public_name).cloned().chain(own).collect(),
            exchanged: metrics.counter("atoll_control_ci_tokens", "Tokens given to CI jobs"),
            refused: metrics.counter("atoll_control_ci_refused", "Tokens of CI providers refused"),
        })
    }

    /// The names of the providers.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.issuers.iter().map(|(issuer, _)| issuer.name.as_str())
    }

    /// Verifies a token. Returns the provider's name, and the job for which the token was made.
    pub(crate) async fn verify(&self, token: &str) -> Result<(String, Job), Refusal> {
        let url = issuer_of(token)?;
        let known = self
            .issuers
            .iter()
            .find(|(issuer, _)| issuer.url.trim_end_matches('/') == url.trim_end_matches('/'));
        let (issuer, provider) = known.ok_or_else(|| Refusal::Issuer(url.chars().take(200).collect()))?;
        let claims =
            Value::Object(provider.verify(token, &self.audiences, unix_ms()).await?.claims().clone());
        let job = Job::of(issuer.kind, &claims).map_err(Refusal::Invalid)?;
        Ok((issuer.name.clone(), job))
    }
}

fn built_in() -> [CiIssuer; 2] {
    let issuer =
        |name: &str, kind, url: &str| CiIssuer { name: name.to_owned(), kind, url: url.to_owned(), ca: None };
    [
        issuer("github", CiKind::Github, "https://token.actions.githubusercontent.com"),
        issuer("gitlab", CiKind::Gitlab, "https://gitlab.com"),
    ]
}

fn provider_of(issuer: CiIssuer) -> Arc<Provider> {
    atoll_auth::Providers::new(Client::of_operator(issuer.ca)).of(&issuer.url, None)
}
