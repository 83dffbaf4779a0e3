//! People, their invitations and their sessions. A person's keys all begin with `<organization>/<member>`.

use super::TokenRole;
use atoll_model::{ObjectId, OrgName};
use serde::{Deserialize, Serialize};

/// A person in an organization.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub org: OrgName,
    /// Derived from the source, so that the same person has the same one again.
    pub id: String,
    /// The name that logs show.
    pub name: String,
    pub role: TokenRole,
    pub source: MemberSource,
    pub created_ms: u64,
    /// When the person last got a token.
    pub seen_ms: u64,
    /// Whether an admin has removed the person, whom the provider would let in again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_blocked: bool,
}

/// Who says that a person is a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MemberSource {
    Invitation { by: String },
    Provider { issuer: String, subject: String },
}

impl Member {
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.org, self.id)
    }

    #[must_use]
    pub(crate) const fn is_of_provider(&self) -> bool {
        matches!(self.source, MemberSource::Provider { .. })
    }
}

/// Lets one person sign in once. A newer one for the same name replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub org: OrgName,
    /// The id that the member gets.
    pub member: String,
    pub name: String,
    pub role: TokenRole,
    /// SHA-256 of the code, in hex.
    pub hash: String,
    /// The name of who made it.
    pub by: String,
    #[serde(flatten)]
    pub creator: Creator,
    pub created_ms: u64,
    pub expires_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<InvitationUse>,
}

/// The member or API token that has created an invitation or a join token, and with which that ends.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Creator {
    /// The member's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_member: Option<String>,
    /// The API token's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_token: Option<String>,
}

/// When an invitation was used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InvitationUse {
    pub at_ms: u64,
    /// SHA-256 of the client's name for the attempt, by which a repetition is told from a second person.
    pub attempt: String,
}

impl Invitation {
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.org, self.member)
    }

    #[must_use]
    pub(crate) const fn is_open(&self, now_ms: u64) -> bool {
        self.used.is_none() && now_ms < self.expires_ms
    }
}

/// Names a session within its organization.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionKey {
    pub member: String,
    pub id: ObjectId,
}

impl SessionKey {
    #[must_use]
    pub(crate) fn tail(&self, org: &OrgName) -> String {
        format!("{org}/{}/{}", self.member, self.id)
    }

    #[must_use]
    pub(crate) fn member_tail(&self, org: &OrgName) -> String {
        format!("{org}/{}", self.member)
    }
}

/// What holds a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientKind {
    /// The CLI, or any other program.
    #[default]
    Program,
    /// The dashboard. Its tokens may only do what the page offers.
    Browser,
}

impl ClientKind {
    pub(super) fn is_program(&self) -> bool {
        *self == Self::Program
    }
}

/// A person's sign-in on one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub org: OrgName,
    pub key: SessionKey,
    #[serde(default)]
    pub client: ClientKind,
    pub rotation: RefreshRotation,
    /// The hashes of its API tokens, oldest first.
    pub tokens: Vec<String>,
    /// When the newest of them expires.
    pub token_expires_ms: u64,
    /// When it ends unless it is refreshed.
    pub idle_ms: u64,
    /// When it ends anyway, because the provider can't be asked again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
    /// The provider's refresh token, sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_grant: Option<String>,
}

/// Which refresh tokens of a session count. They are numbered, and derived from their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefreshRotation {
    /// The newest.
    pub current: u64,
    /// The one that was last exchanged. Its holder may not have received the answer.
    pub previous: Option<u64>,
    pub rotated_ms: u64,
}

impl Session {
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        self.key.tail(&self.org)
    }

    #[must_use]
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.ends_ms.map_or(self.idle_ms, |ends_ms| ends_ms.min(self.idle_ms))
    }
}
