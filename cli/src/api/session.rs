//! The token of a person who has signed in. It is short-lived, and commands refresh it as they run.

use super::Api;
use crate::contexts::{ContextsFile, SelectedContext, SessionFile, StoredSession};
use crate::failure::{Exit, Failure, Outcome};
use atoll_api_types::decode;
use atoll_os::clock::unix_ms;
use http::Method;
use serde_json::json;
use std::sync::Once;
use std::time::Duration;
use tokio::sync::Mutex;

/// The pause between two checks while a command runs.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The pause after a refresh has failed, while the token is still valid.
const RETRY_MS: u64 = 5_000;

/// A context's session, as this process knows it.
#[derive(Debug)]
pub(super) struct Session {
    file: SessionFile,
    /// The context's addresses.
    api: String,
    known: Mutex<StoredSession>,
    keeps_fresh: Once,
}

impl Session {
    pub(super) fn of(chosen: &SelectedContext) -> Outcome<Option<Self>> {
        let Ok(contexts) = ContextsFile::of_user() else { return Ok(None) };
        let (file, api) = (contexts.session(&chosen.name), chosen.context.api.clone());
        let known = file.read(&api)?;
        Ok(known.map(|known| Self { file, api, known: Mutex::new(known), keeps_fresh: Once::new() }))
    }
}

impl Api {
    /// The session's token; `None` without a session.
    pub(super) async fn session_token(&self) -> Outcome<Option<String>> {
        let Some(session) = &self.session else { return Ok(None) };
        // Control ends the streams of a session that gets no new tokens.
        session.keeps_fresh.call_once(|| drop(tokio::spawn(self.clone().keep_fresh())));
        self.token_of(session, None).await.map(Some)
    }

    /// A token for another program, with all of its lifetime ahead; `None` without a session.
    pub(crate) async fn new_session_token(&self) -> Outcome<Option<String>> {
        let Some(session) = &self.session else { return Ok(None) };
        let present = session.known.lock().await.access_token.clone();
        self.token_of(session, Some(&present)).await.map(Some)
    }

    async fn keep_fresh(self) {
        let Some(session) = &self.session else { return };
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            match self.token_of(session, None).await {
                Ok(_) => {}
                Err(failure) if failure.exit == Exit::NotAuthorized => return,
                Err(_) => tokio::time::sleep(Duration::from_millis(RETRY_MS)).await,
            }
        }
    }

    /// Refreshes the session if it is time, or if its token is `unwanted`.
    pub(super) async fn token_of(&self, session: &Session, unwanted: Option<&str>) -> Outcome<String> {
        let is_wanted = |known: &StoredSession| unwanted != Some(&known.access_token);
        let is_fresh = |known: &StoredSession| is_wanted(known) && unix_ms() < known.refresh_at_ms;
        let mut known = session.known.lock().await;
        if is_fresh(&known) {
            return Ok(known.access_token.clone());
        }
        // Another command may have refreshed it, and its former refresh token would end the session.
        let _lock = session.file.lock().await?;
        *known = session.file.read(&session.api)?.ok_or_else(|| self.signed_out("you have signed out"))?;
        if !is_fresh(&known) {
            match self.refresh(session, &known).await {
                Ok(next) => *known = next,
                Err(failure) if failure.exit == Exit::NotAuthorized => {
                    return Err(self.signed_out(&failure.what));
                }
                Err(_) if is_wanted(&known) && unix_ms() < known.expires_ms => {
                    known.refresh_at_ms = known.expires_ms.min(unix_ms() + RETRY_MS);
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(known.access_token.clone())
    }

    async fn refresh(&self, session: &Session, known: &StoredSession) -> Outcome<StoredSession> {
        let (body, asked_ms) = (json!({ "refresh_token": known.refresh_token }), unix_ms());
        let anonymous = self.anonymous();
        let request = anonymous.request(Method::POST, "/v1/sessions/refresh", Some(&body), None)?;
        let answer = anonymous.while_there(anonymous.transmit(request)).await??;
        let next =
            StoredSession::new(&session.api, decode(&super::read("a refresh", answer).await?)?, asked_ms)?;
        session.file.write(&next)?;
        Ok(next)
    }

    fn signed_out(&self, why: &str) -> Failure {
        Failure::new(Exit::NotAuthorized, why)
            .place(format!("context {}", self.name))
            .fix("sign in again with `atoll login`, or with the link of a new invitation")
    }
}
