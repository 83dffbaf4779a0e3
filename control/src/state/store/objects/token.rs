//! API tokens, join tokens, and the branches whose CI jobs get tokens.

use super::people::{ClientKind, Creator, SessionKey};
use atoll_api_types::tokens::TokenRole;
use atoll_mesh_ca::TokenRecord;
use atoll_model::{AppName, ObjectId, OrgName};
use serde::{Deserialize, Serialize};

/// An API token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApiToken {
    /// The organization for which it acts.
    pub org: OrgName,
    /// SHA-256 of the token in hex. Its first characters are the token's id.
    pub hash: String,
    /// The name that logs show.
    pub name: String,
    #[serde(default)]
    pub role: TokenRole,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// The name of the token that created it; empty for the first one.
    #[serde(default)]
    pub by: String,
    /// When it expires, ms since 1970; `None`: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// When it was last used, to the hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_ms: Option<u64>,
    /// The only apps that it may touch; empty: all of the organization.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<AppName>,
    /// Whether a CI job has it. It is gone soon after its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_job: bool,
    /// The session of the person who has it. It is gone soon after its end, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionKey>,
    #[serde(default, skip_serializing_if = "ClientKind::is_program")]
    pub client: ClientKind,
}

/// The current and the revoked admin tokens, by which a new leader updates its file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AdminTokenHistory {
    /// The current token's text, sealed; empty until a token is replaced.
    pub sealed: String,
    /// The hashes of earlier tokens, oldest first.
    pub revoked: Vec<String>,
}

impl AdminTokenHistory {
    /// The tail of its key: there is only one.
    pub(crate) const TAIL: &'static str = "platform";
}

/// A branch of a repository whose CI jobs get tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CiTrust {
    pub id: ObjectId,
    pub org: OrgName,
    /// The name of the CI provider.
    pub provider: String,
    /// `owner/name`.
    pub repository: String,
    /// The provider's id of the repository, from the first job that got a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository_id: Option<String>,
    pub branch: String,
    pub role: TokenRole,
    /// Whether jobs get in whose event a stranger can cause, such as `workflow_run`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_event: bool,
    /// The only app that its jobs may touch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppName>,
    pub created_ms: u64,
    /// The name of the token that added it.
    pub by: String,
}

impl ApiToken {
    /// The token's public id.
    #[must_use]
    pub(crate) fn id(&self) -> &str {
        self.hash.get(..TOKEN_ID_CHARS).unwrap_or(&self.hash)
    }
}

/// Characters in a token's id: enough to be unique, too few to find the token by.
const TOKEN_ID_CHARS: usize = 16;

/// A single-use token with which a node can join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinToken {
    pub org: OrgName,
    /// The token's grant, and its use.
    #[serde(flatten)]
    pub record: TokenRecord,
    #[serde(flatten)]
    pub creator: Creator,
}
