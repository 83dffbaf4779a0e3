//! Sessions in the store, and the API tokens that they get.

use super::audit;
use super::refresh_token::RefreshToken;
use super::refusal::Refusal;
use crate::config::SessionsConfig;
use crate::state::store::objects::{
    ApiToken, ClientKind, Member, MemberSource, RefreshRotation, Session, SessionKey, TokenRole,
};
use crate::state::store::seal::Sealer;
use crate::state::store::{Change, Store, StoreError};
use crate::state::tokens::{hash, new_token};
use atoll_api_types::people::SessionTokens;
use atoll_model::{ObjectId, OrgName};
use aws_lc_rs::hmac;

/// Maximum sessions of a member. A further one ends that which was unused for longest.
const SESSIONS_MAX: usize = 20;
/// Maximum valid tokens of a session: commands and tabs that are still running use earlier ones.
const TOKENS_MAX: usize = 16;
/// The lifetime of a session about which the provider can't be asked again.
const WITHOUT_GRANT_MS: u64 = 8 * 3_600_000;

/// Makes the tokens of sessions.
#[derive(Debug, Clone)]
pub(super) struct Issuer {
    config: SessionsConfig,
    sealer: Sealer,
    key: hmac::Key,
}

impl Issuer {
    pub(super) fn new(config: SessionsConfig, sealer: Sealer) -> Self {
        Self { config, key: hmac::Key::new(hmac::HMAC_SHA256, &sealer.derive("refresh tokens")), sealer }
    }

    pub(super) fn read(&self, text: &str) -> Option<RefreshToken> {
        RefreshToken::read(text, &self.key)
    }

    /// Begins a session. `grant` is the provider's refresh token.
    pub(super) fn begin(
        &self,
        change: &mut Change<'_>,
        member: Member,
        grant: Option<&str>,
        client: ClientKind,
        now_ms: u64,
    ) -> Result<SessionTokens, Refusal> {
        let mut others = of_member(change, &member.tail());
        others.sort_by_key(|session| std::cmp::Reverse(session.idle_ms));
        others.iter().skip(SESSIONS_MAX - 1).for_each(|session| forget(change, session));
        let key = SessionKey { member: member.id.clone(), id: ObjectId::from_parts(now_ms, rand::random()) };
        let how = match &member.source {
            MemberSource::Invitation { by } => format!("invited by {by}"),
            MemberSource::Provider { issuer, .. } => format!("at {issuer}"),
        };
        audit::record(change, &member, "sign-in", format!("session {}: {how}", key.id))?;
        let session = Session {
            sealed_grant: grant.map(|grant| self.seal(&key.tail(&member.org), grant)).transpose()?,
            ends_ms: (member.is_of_provider() && grant.is_none()).then_some(now_ms + WITHOUT_GRANT_MS),
            org: member.org.clone(),
            key,
            client,
            rotation: RefreshRotation { current: 0, previous: None, rotated_ms: now_ms },
            tokens: Vec::new(),
            token_expires_ms: 0,
            idle_ms: 0,
        };
        self.issue(change, member, session, now_ms)
    }

    /// Gives a session another API token, and stores it and its member.
    pub(super) fn issue(
        &self,
        change: &mut Change<'_>,
        member: Member,
        mut session: Session,
        now_ms: u64,
    ) -> Result<SessionTokens, Refusal> {
        let access_token = new_token(&member.org)?;
        let expires_ms = (now_ms + self.config.token_ms).min(session.ends_ms.unwrap_or(u64::MAX));
        let token = ApiToken {
            org: member.org.clone(),
            hash: hash(access_token.as_bytes()),
            name: member.name.clone(),
            role: member.role,
            created_ms: now_ms,
            by: String::new(),
            expires_ms: Some(expires_ms),
            // Saves the write at its first use.
            used_ms: Some(now_ms),
            apps: Vec::new(),
            is_of_job: false,
            session: Some(session.key.clone()),
            client: session.client,
        };
        change.put(&token)?;
        session.tokens.push(token.hash);
        let surplus = session.tokens.len().saturating_sub(TOKENS_MAX);
        for old in session.tokens.drain(..surplus) {
            change.remove::<ApiToken>(&format!("{}/{old}", member.org));
        }
        let session =
            Session { token_expires_ms: expires_ms, idle_ms: now_ms + self.config.idle_ms, ..session };
        change.put(&session)?;
        let member = Member { seen_ms: now_ms, ..member };
        change.put(&member)?;
        let refresh_token =
            RefreshToken { org: session.org, key: session.key, number: session.rotation.current };
        Ok(SessionTokens {
            access_token,
            expires_in_ms: expires_ms.saturating_sub(now_ms),
            refresh_token: refresh_token.write(&self.key),
            name: member.name,
            org: member.org.to_string(),
            role: member.role.as_str().to_owned(),
            other_orgs: Vec::new(),
            ends_ms: session.ends_ms,
        })
    }

    /// The provider's refresh token.
    pub(super) fn grant_of(&self, session: &Session) -> Result<Option<String>, Refusal> {
        let open = |sealed: &str| {
            let grant = self.sealer.unseal(&purpose(&session.tail()), sealed);
            let grant = grant.map_err(|error| StoreError::Damaged(error.to_string()))?;
            Ok(String::from_utf8_lossy(&grant).into_owned())
        };
        session.sealed_grant.as_deref().map(open).transpose()
    }

    pub(super) fn replace_grant(
        &self,
        change: &mut Change<'_>,
        tail: &str,
        grant: &str,
    ) -> Result<(), Refusal> {
        let session = change.get::<Session>(tail).ok_or_else(Refusal::ended)?;
        Ok(change.put(&Session { sealed_grant: Some(self.seal(tail, grant)?), ..session })?)
    }

    fn seal(&self, tail: &str, grant: &str) -> std::io::Result<String> {
        self.sealer.seal(&purpose(tail), grant.as_bytes())
    }
}

fn purpose(tail: &str) -> String {
    format!("provider grant {tail}")
}

/// Whether a stream that a session has opened with this role may go on. It outlives its own token for as long as the
/// session gets new ones.
pub(crate) fn is_live(store: &Store, org: &OrgName, key: &SessionKey, role: TokenRole, now_ms: u64) -> bool {
    store.get::<Session>(&key.tail(org)).is_some_and(|session| now_ms < session.token_expires_ms)
        && store.get::<Member>(&key.member_tail(org)).is_some_and(|member| member.role >= role)
}

pub(super) fn of_member(change: &Change<'_>, member_tail: &str) -> Vec<Session> {
    change.list(&format!("{member_tail}/"))
}

pub(super) fn revoke_tokens(change: &mut Change<'_>, session: &Session) {
    for hash in &session.tokens {
        change.remove::<ApiToken>(&format!("{}/{hash}", session.org));
    }
}

pub(super) fn forget(change: &mut Change<'_>, session: &Session) {
    revoke_tokens(change, session);
    change.remove::<Session>(&session.tail());
}

pub(super) fn sweep(change: &mut Change<'_>, now_ms: u64) {
    for session in change.list::<Session>("").iter().filter(|session| session.has_expired(now_ms)) {
        forget(change, session);
    }
}
