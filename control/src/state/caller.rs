//! The caller of the API and its request: handlers take the organization from here, and the audit log the rest.

use crate::state::store::objects::{ApiToken, Creator, SessionKey, TokenRole};
use atoll_model::{AppName, OrgName};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// Maximum length of all notes of a request, in bytes.
const NOTE_BYTES_MAX: usize = 1024;

/// The identified caller.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    /// The organization. Handlers read and change only its objects.
    pub org: OrgName,
    /// The token's name.
    pub name: String,
    /// The token's id.
    pub token: String,
    /// The token's hash, under which the store keeps it.
    pub(crate) hash: String,
    /// The token's role.
    pub role: TokenRole,
    /// The only apps that the token may touch; empty: all of the organization.
    pub apps: Vec<AppName>,
    /// The session, if the token is of a person who has signed in.
    pub session: Option<SessionKey>,
    pub asked: Arc<AuditedRequest>,
}

impl Caller {
    /// The owner of a token.
    #[must_use]
    pub(crate) fn of(token: &ApiToken, asked: Arc<AuditedRequest>) -> Self {
        Self {
            org: token.org.clone(),
            name: token.name.clone(),
            token: token.id().to_owned(),
            hash: token.hash.clone(),
            role: token.role,
            apps: token.apps.clone(),
            session: token.session.clone(),
            asked,
        }
    }

    /// The caller as the creator of a credential.
    #[must_use]
    pub(crate) fn creator(&self) -> Creator {
        let by_member = self.session.as_ref().map(|session| session.member_tail(&self.org));
        Creator { by_token: by_member.is_none().then(|| self.token.clone()), by_member }
    }

    /// The platform itself, acting for an organization. `name` says why.
    #[must_use]
    pub(crate) fn platform(org: OrgName, name: &str) -> Self {
        let (token, hash) = (String::new(), String::new());
        let (role, apps, asked) = (TokenRole::Deploy, Vec::new(), Arc::default());
        Self { org, name: name.to_owned(), token, hash, role, apps, session: None, asked }
    }
}

/// A request, as the audit log describes it.
#[derive(Debug, Default)]
pub(crate) struct AuditedRequest {
    /// The request's id: the client's, or a generated one.
    pub request_id: String,
    pub method: String,
    /// The path with parameters in braces: `/v1/apps/{app}`.
    pub template: String,
    /// The values of the path's parameters, in order, joined by `/`.
    pub object: String,
    /// The app among the parameters, if there is one.
    pub app: Option<String>,
    notes: Mutex<String>,
    concerned: OnceLock<OrgName>,
    settled: AtomicBool,
}

impl AuditedRequest {
    /// Describes a request that has not been answered yet.
    #[must_use]
    pub(crate) fn new(
        request_id: String,
        method: String,
        template: String,
        object: String,
        app: Option<String>,
    ) -> Self {
        Self { request_id, method, template, object, app, ..Self::default() }
    }

    /// Adds a note to the audit log's entry, such as the values before and after. Must not contain a secret.
    pub(crate) fn note(&self, text: &str) {
        let mut notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        if !notes.is_empty() && notes.len() < NOTE_BYTES_MAX {
            notes.push_str("; ");
        }
        let room = NOTE_BYTES_MAX.saturating_sub(notes.len());
        notes.extend(text.chars().take(room));
    }

    /// Names another organization that the change concerns. The entry then appears in that organization's log too.
    pub(crate) fn concern(&self, org: &OrgName) {
        let _first = self.concerned.set(org.clone()).is_ok();
    }

    pub(crate) fn concerned(&self) -> Option<OrgName> {
        self.concerned.get().cloned()
    }

    pub(crate) fn notes(&self) -> String {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Marks the request as logged, or as one that needs no entry: a dry run or a repetition.
    pub(crate) fn settle(&self) {
        self.settled.store(true, Ordering::Release);
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.settled.load(Ordering::Acquire)
    }
}
