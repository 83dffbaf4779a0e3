//! The browser's side of a sign-in with OpenID Connect: redirects and cookies.

use super::auth::{Attempt, Tried};
use super::check::{Check, Checked, Refusal};
use super::rules::HostRules;
use crate::request::route::target_of;
use arc_swap::ArcSwapOption;
use atoll_auth::{
    CALLBACK_PATH, LOGIN_COOKIE, Provider, Providers, RelyingParty, SIGN_OUT_PATH, SignInError,
};
use atoll_model::Reason;
use atoll_model::protection::OidcAuth;
use atoll_process::clock::unix_ms;
use atoll_proxy::{Body, Exchange};
use atoll_routing::condition::{Facts, cookie};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION, SET_COOKIE};
use http::{Response, StatusCode};
use std::sync::Arc;

/// A rule's `oidc`.
#[derive(Debug)]
pub(super) struct SignIn {
    spec: OidcAuth,
    provider: Arc<Provider>,
    /// Made anew when the secret changes.
    party: ArcSwapOption<RelyingParty>,
}

impl SignIn {
    pub(super) fn new(spec: &OidcAuth, providers: &Providers) -> Self {
        Self { spec: spec.clone(), provider: providers.of(&spec.issuer, None), party: ArcSwapOption::empty() }
    }

    fn party(&self, attempt: &Attempt<'_>) -> Checked<Arc<RelyingParty>> {
        let secret = attempt.secret(&self.spec.secret, |opened| Ok(&opened.plain))?;
        Ok(self.party.load_full().filter(|party| party.has_secret(secret)).unwrap_or_else(|| {
            let party = Arc::new(RelyingParty::new(&self.spec, Arc::clone(&self.provider), secret.clone()));
            self.party.store(Some(Arc::clone(&party)));
            party
        }))
    }

    /// Sends the browser to the provider.
    pub(super) async fn begin(&self, attempt: &Attempt<'_>) -> Checked<Box<Refusal>> {
        let (exchange, facts, party) =
            (attempt.exchange, attempt.check.facts(attempt.exchange), self.party(attempt)?);
        let browser = cookie(LOGIN_COOKIE, &facts);
        let begun = party
            .begin(exchange.authority(), target_of(exchange), browser.as_deref(), rand::random(), unix_ms())
            .await;
        let (url, cookie) = begun.map_err(|error| failure(attempt, error))?;
        Ok(answer(Some(url), [cookie]))
    }
}

fn failure(attempt: &Attempt<'_>, error: SignInError) -> Box<Refusal> {
    match error {
        SignInError::Unavailable(why) => attempt.refusal(Reason::CheckUnavailable, why),
        SignInError::Failed(why) => attempt.refusal(Reason::SignInFailed, why),
    }
}

/// Sets cookies, and sends the browser on. Without a place to go, it has signed out.
fn answer(location: Option<String>, cookies: impl IntoIterator<Item = String>) -> Box<Refusal> {
    let (status, body, (name, value)) = match location {
        Some(url) => (StatusCode::SEE_OTHER, Body::empty(), (LOCATION, url)),
        None => {
            (StatusCode::OK, Body::full("You are signed out.\n"), (CONTENT_TYPE, "text/plain".to_owned()))
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let step = Box::new(Refusal { response: Some(response), ..Refusal::default() });
    cookies.into_iter().fold(step.with(name, value).with(CACHE_CONTROL, "no-store"), |step, cookie| {
        step.with(SET_COOKIE, cookie)
    })
}

/// The sealed session that a request has for a party; empty if there is none.
fn session_of(party: &RelyingParty, facts: &impl Facts) -> Vec<u8> {
    party.cookies().each_ref().map(|name| cookie(name, facts).unwrap_or_default()).concat()
}

pub(super) fn by_session(attempt: &Attempt<'_>) -> Tried {
    let Some(sign_in) = &attempt.rule.does.sign_in else { return Ok(None) };
    let party = sign_in.party(attempt)?;
    let sealed = session_of(&party, &attempt.check.facts(attempt.exchange));
    let user = party.session(attempt.exchange.authority(), &sealed, unix_ms());
    user.map_or(Ok(None), |user| attempt.with_claims("oidc", Arc::new(user), &sign_in.spec.claims))
}

/// Whether the edge answers a path itself.
pub(super) fn is_step(rules: &HostRules, domain: &str, path: &str) -> bool {
    matches!(path, CALLBACK_PATH | SIGN_OUT_PATH)
        && rules.auth.of(domain).any(|rule| rule.does.sign_in.is_some())
}

/// Answers such a path.
pub(super) async fn take_step(check: &Check<'_>, rules: &HostRules, exchange: &Exchange) -> Box<Refusal> {
    let attempts = rules.auth.of(&check.domain).map(|rule| Attempt { check, rules, rule, exchange });
    let parties = attempts.filter_map(|attempt| {
        Some(attempt.rule.does.sign_in.as_ref()?.party(&attempt).map(|party| (attempt, party)))
    });
    let facts = check.facts(exchange);
    match parties.collect::<Checked<Vec<_>>>() {
        Ok(parties) if facts.path() == CALLBACK_PATH => {
            Box::pin(call_back(&parties, exchange.authority(), &facts)).await
        }
        Ok(parties) => Box::pin(sign_out(&parties, &facts)).await,
        Err(refusal) => refusal,
    }
}

type Parties<'a> = [(Attempt<'a>, Arc<RelyingParty>)];

async fn call_back(parties: &Parties<'_>, authority: &str, facts: &impl Facts) -> Box<Refusal> {
    let begun = parties
        .iter()
        .find_map(|(attempt, party)| Some((attempt, party, party.login(authority, facts.query())?)));
    let Some((attempt, party, login)) = begun else {
        return Refusal::new(Reason::SignInFailed, "auth", "no rule of this domain has begun the sign-in");
    };
    // With the host, because `//other.example` alone would lead there.
    let back = Some(format!("https://{authority}{}", login.target));
    match party
        .finish(authority, (&login, facts.query()), cookie(LOGIN_COOKIE, facts).as_deref(), unix_ms())
        .await
    {
        Ok(cookies) => answer(back, cookies),
        // The back button, or another tab has signed in meanwhile.
        Err(_) if party.session(authority, &session_of(party, facts), unix_ms()).is_some() => {
            answer(back, [])
        }
        Err(error) => failure(attempt, error),
    }
}

async fn sign_out(parties: &Parties<'_>, facts: &impl Facts) -> Box<Refusal> {
    let mut used = parties
        .iter()
        .map(|(_, party)| party)
        .filter(|party| !session_of(party, facts).is_empty())
        .peekable();
    let page = match used.peek() {
        Some(party) => party.sign_out_page().await,
        None => None,
    };
    answer(page, used.flat_map(|party| party.forget()))
}
