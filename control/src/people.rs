//! People sign in, by an invitation or at the operator's OpenID provider, and get a session: a short-lived API token,
//! and a refresh token for the next one (decision 80).
//!
//! All state is in the store, so another control node goes on with it. This module asks the provider; those below it
//! change the store or only decide.

mod audit;
pub(crate) mod invitations;
pub(crate) mod members;
mod provider;
mod refresh_token;
mod refusal;
mod roles;
pub(crate) mod sessions;

pub(crate) use crate::state::store::objects::ClientKind;
pub(crate) use provider::IdentityProvider;
pub(crate) use refusal::Refusal;

use crate::config::Config;
use crate::state::store::objects::{Member, MemberSource, Session};
use crate::state::store::seal::Sealer;
use crate::state::store::{Change, Store};
use atoll_api_types::people::SessionTokens;
use atoll_auth::{OAuthError, ProviderTokens, User};
use atoll_model::OrgName;
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use prometheus_client::metrics::counter::Counter;
use refresh_token::RefreshToken;
use roles::Person;
use sessions::Issuer;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Begins, refreshes and ends sessions. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct People {
    store: Store,
    issuer: Issuer,
    provider: Option<Arc<IdentityProvider>>,
    /// The sessions that are being refreshed. A provider takes a second use of its refresh token for a theft.
    refreshing: Arc<Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>>,
    metrics: PeopleMetrics,
}

#[derive(Debug, Clone)]
struct PeopleMetrics {
    sign_ins: Counter,
    refused: Counter,
    unavailable: Counter,
    reused: Counter,
}

impl People {
    pub(crate) fn new(
        config: &Config,
        store: Store,
        sealer: Sealer,
        provider: Option<IdentityProvider>,
        metrics: &Metrics,
    ) -> Self {
        let metrics = PeopleMetrics {
            sign_ins: metrics.counter("atoll_control_sign_ins", "Sessions that people have begun"),
            refused: metrics.counter("atoll_control_sign_ins_refused", "Sign-ins and refreshes that were refused"),
            unavailable: metrics.counter(
                "atoll_control_sign_ins_unavailable",
                "Sign-ins and refreshes that failed because the OpenID provider did, or too many waited for it",
            ),
            reused: metrics.counter(
                "atoll_control_refresh_tokens_reused",
                "Sessions that were ended because a copy of their refresh token was used",
            ),
        };
        let issuer = Issuer::new(config.sessions, sealer);
        Self { store, issuer, provider: provider.map(Arc::new), refreshing: Arc::default(), metrics }
    }

    pub(crate) fn provider(&self) -> Result<&IdentityProvider, Refusal> {
        self.provider.as_deref().ok_or(Refusal::NoProvider)
    }

    /// Begins a session with an invitation's code.
    pub(crate) async fn accept_invitation(
        &self,
        code: String,
        attempt: String,
        org: Option<OrgName>,
        client: ClientKind,
    ) -> Result<SessionTokens, Refusal> {
        let issuer = self.issuer.clone();
        let begun = self.change(move |change| {
            let now_ms = unix_ms();
            let member = invitations::redeem(change, &code, &attempt, now_ms)?;
            if let Some(org) = org.filter(|org| *org != member.org) {
                return Err(Refusal::Denied(format!(
                    "the invitation is to `{}`, not to `{org}`",
                    member.org
                )));
            }
            issuer.begin(change, member, None, client, now_ms)
        });
        self.count_sign_in(begun.await)
    }

    /// Begins a session for the person whom the provider has named.
    pub(crate) async fn accept_person(
        &self,
        answer: Result<(User, ProviderTokens), Refusal>,
        org: Option<OrgName>,
        client: ClientKind,
    ) -> Result<SessionTokens, Refusal> {
        let begun = async {
            let (user, tokens) = answer?;
            let (person, issuer) = (Person::of(&user, &self.provider()?.config), self.issuer.clone());
            let begin = move |change: &mut Change<'_>| {
                let now_ms = unix_ms();
                let (member, other_orgs) = members::admit(change, &person, org, now_ms)?;
                let tokens = issuer.begin(change, member, tokens.refresh_token.as_deref(), client, now_ms)?;
                Ok(SessionTokens { other_orgs, ..tokens })
            };
            self.change(begin).await
        };
        self.count_sign_in(begun.await)
    }

    /// Exchanges a refresh token for the next tokens, if the provider still vouches for the person.
    pub(crate) async fn refresh(&self, text: &str) -> Result<SessionTokens, Refusal> {
        let token = self.count(self.issuer.read(text).ok_or_else(Refusal::ended))?;
        let this = self.clone();
        // A client that leaves must not stop it between the provider's new refresh token and the store.
        let task = tokio::spawn(async move {
            let turn = this.turn_of(token.tail());
            let _turn = turn.lock().await;
            this.count(this.refresh_in_turn(token).await)
        });
        task.await.map_err(|error| Refusal::Unavailable(error.to_string()))?
    }

    /// Ends the session of a refresh token. Returns whether there was one.
    pub(crate) async fn sign_out(&self, text: &str) -> Result<bool, Refusal> {
        match self.issuer.read(text) {
            Some(token) => self.end(token.tail(), "signed out".to_owned()).await,
            None => Ok(false),
        }
    }

    async fn refresh_in_turn(&self, token: RefreshToken) -> Result<SessionTokens, Refusal> {
        let session =
            self.store.get::<Session>(&token.tail()).filter(|session| !session.has_expired(unix_ms()));
        let session = session.ok_or_else(Refusal::ended)?;
        let Some(rotation) = refresh_token::rotate(session.rotation, token.number, unix_ms()) else {
            self.metrics.reused.inc();
            return self.refuse(&session, "a copy of its refresh token was used".to_owned()).await;
        };
        let person = match self.ask_provider(&session).await {
            Err(Refusal::Denied(why)) => return self.refuse(&session, why).await,
            answer => answer?,
        };
        let issuer = self.issuer.clone();
        let refreshed = self.change(move |change| {
            // The member may have been removed while the provider was asked.
            let member =
                change.get::<Member>(&token.key.member_tail(&token.org)).ok_or_else(Refusal::ended)?;
            let other_orgs = person.as_ref().map(|person| members::other_orgs(change, person, &member.org));
            let member = match &person {
                Some(person) => members::follow(change, member, person)?,
                None => Some(member),
            };
            let Some(member) = member else { return Ok(None) };
            let session = change.get::<Session>(&token.tail()).ok_or_else(Refusal::ended)?;
            let tokens = issuer.issue(change, member, Session { rotation, ..session }, unix_ms())?;
            Ok(Some(SessionTokens { other_orgs: other_orgs.unwrap_or_default(), ..tokens }))
        });
        let why = format!("the provider no longer gives you a role in `{}`", session.org);
        refreshed.await?.ok_or(Refusal::Ended(why))
    }

    /// What the provider says about a session's person now; `None` if it has nothing to say.
    async fn ask_provider(&self, session: &Session) -> Result<Option<Person>, Refusal> {
        let member = self.store.get::<Member>(&session.key.member_tail(&session.org));
        let MemberSource::Provider { issuer, subject } = member.ok_or_else(Refusal::ended)?.source else {
            return Ok(None);
        };
        let provider =
            self.provider.as_deref().filter(|provider| roles::issuer_of(&provider.config) == issuer);
        let provider =
            provider.ok_or_else(|| Refusal::Denied("the platform has another provider now".to_owned()))?;
        let Some(grant) = self.issuer.grant_of(session)? else { return Ok(None) };
        let tokens = provider.client.refresh(&grant).await.map_err(|error| match error {
            OAuthError::Denied(why) => Refusal::Denied(format!("the provider has ended it: {why}")),
            error => Refusal::Unavailable(error.to_string()),
        })?;
        if let Some(next) = tokens.refresh_token.clone().filter(|next| *next != grant) {
            let (issuer, tail) = (self.issuer.clone(), session.tail());
            self.change(move |change| issuer.replace_grant(change, &tail, &next)).await?;
        }
        let user = provider.client.user(&tokens, &subject, unix_ms()).await?;
        Ok(user.map(|user| Person::of(&user, &provider.config)))
    }

    async fn refuse(&self, session: &Session, why: String) -> Result<SessionTokens, Refusal> {
        self.end(session.tail(), format!("ended: {why}")).await?;
        Err(Refusal::Ended(why))
    }

    async fn end(&self, tail: String, why: String) -> Result<bool, Refusal> {
        self.change(move |change| {
            let Some(session) = change.get::<Session>(&tail) else { return Ok(false) };
            sessions::forget(change, &session);
            if let Some(member) = change.get::<Member>(&session.key.member_tail(&session.org)) {
                audit::record(change, &member, "sign-out", format!("session {}: {why}", session.key.id))?;
            }
            Ok(true)
        })
        .await
    }

    fn turn_of(&self, tail: String) -> Arc<tokio::sync::Mutex<()>> {
        let mut refreshing = self.refreshing.lock().unwrap_or_else(PoisonError::into_inner);
        refreshing.retain(|_, turn| turn.strong_count() > 0);
        let turn = refreshing.get(&tail).and_then(Weak::upgrade).unwrap_or_default();
        refreshing.insert(tail, Arc::downgrade(&turn));
        turn
    }

    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Change<'_>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        Ok(self.store.change(change).await?.0)
    }

    fn count_sign_in(&self, begun: Result<SessionTokens, Refusal>) -> Result<SessionTokens, Refusal> {
        self.metrics.sign_ins.inc_by(begun.is_ok().into());
        self.count(begun)
    }

    /// Logs and counts a failure.
    pub(crate) fn count<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        match &result {
            Err(why @ (Refusal::Unavailable(_) | Refusal::Busy)) => {
                self.metrics.unavailable.inc();
                tracing::warn!(%why, "a person can't sign in");
            }
            Err(why @ (Refusal::Denied(_) | Refusal::Ended(_) | Refusal::Full(_))) => {
                self.metrics.refused.inc();
                tracing::info!(%why, "a person got no token");
            }
            _ => {}
        }
        result
    }
}

/// Removes what has expired.
pub(crate) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    sessions::sweep(change, now_ms);
    invitations::sweep(change, now_ms);
    members::sweep(change, now_ms);
}
