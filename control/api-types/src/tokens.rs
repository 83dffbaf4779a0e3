//! API tokens, and trust in the OIDC tokens of CI jobs.

use atoll_model::{AppName, OrgName};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The permissions of a token. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum TokenRole {
    /// Reads what the organization has.
    Read,
    /// Changes what runs.
    Deploy,
    /// Creates and revokes the organization's tokens, and reads its audit log.
    Admin,
    /// Manages the platform: nodes, certificates, organizations. Only for tokens of the organization `default`. Tokens
    /// from before there were roles have this one.
    #[default]
    Operator,
}

impl TokenRole {
    /// The role's name in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
            Self::Operator => "operator",
        }
    }
}

/// A request for a new token.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ApiTokenWish)]
pub struct ApiTokenRequest {
    /// The token's name, as it appears in logs; unique in the organization. Letters, digits, `.`, `_`, `-` and `@`.
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._@-]+$")]
    pub name: String,
    /// What the token may do; `operator` only in the organization `default`.
    pub role: TokenRole,
    /// How long the token is valid, ms. Without it, the token is valid until it is revoked.
    pub ttl_ms: Option<u64>,
    /// The organization, if not the caller's own; only an operator can name another.
    #[schema(value_type = Option<String>)]
    pub org: Option<OrgName>,
    /// The only apps that the token may touch; all of the organization by default.
    #[serde(default)]
    #[schema(value_type = Vec<String>, max_items = 32)]
    pub apps: Vec<AppName>,
}

/// A new token. Its text is shown only this once.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NewApiToken {
    pub id: String,
    pub name: String,
    pub org: String,
    #[schema(value_type = TokenRole)]
    pub role: String,
    pub token: String,
    pub expires_ms: Option<u64>,
    pub apps: Vec<String>,
}

/// A token, without its text.
#[derive(Debug, Serialize, ToSchema)]
pub struct ApiTokenView {
    pub id: String,
    pub name: String,
    pub org: String,
    pub role: TokenRole,
    pub created_ms: u64,
    /// The name of the token that created it; empty for the first one.
    pub by: String,
    pub expires_ms: Option<u64>,
    /// When the token was last used, to the hour.
    pub used_ms: Option<u64>,
    /// The only apps that it may touch; empty: all of the organization.
    pub apps: Vec<String>,
    /// `valid` or `expired`.
    pub state: String,
}

/// A token that was revoked.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ApiTokenRevoked {
    pub id: String,
    pub name: String,
    pub revoked: bool,
    /// The people whose unused invitations it had created. These are withdrawn.
    pub invitations: Vec<String>,
    /// The ids of the unused join tokens that it had created. These are withdrawn.
    pub join_tokens: Vec<String>,
    /// The names of the API tokens that it had created. These stay valid.
    pub tokens: Vec<String>,
}

/// A repository's branch to trust.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TrustWish)]
pub struct TrustRequest {
    /// `github`, `gitlab`, or a name from `control.ci_issuers`.
    pub provider: String,
    /// `owner/name`; at GitLab also with subgroups.
    pub repository: String,
    pub branch: String,
    /// What its jobs may do; `deploy` by default, at most the caller's role, and never `operator`.
    pub role: Option<TokenRole>,
    /// The only app that they may touch.
    pub app: Option<String>,
    /// Whether jobs get in whose event a stranger can cause, such as GitHub's `workflow_run`. Those of pull requests never
    /// do.
    #[serde(default)]
    pub any_event: bool,
}

/// A trusted branch.
#[derive(Debug, Serialize, ToSchema)]
pub struct TrustView {
    pub id: String,
    pub provider: String,
    pub repository: String,
    pub branch: String,
    pub role: TokenRole,
    pub app: Option<String>,
    /// Whether jobs get in whose event a stranger can cause.
    pub any_event: bool,
    pub created_ms: u64,
    /// The name of the token that added it.
    pub by: String,
}

/// A provider's token, to exchange.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IdToken {
    /// The ID token (a JWT), made for the name of this API as its audience.
    pub id_token: String,
    /// The organization; `default` if there is none.
    #[schema(value_type = Option<String>)]
    pub org: Option<OrgName>,
}

/// A job's token.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobToken {
    pub token: String,
    pub org: String,
    pub role: TokenRole,
    /// The apps that it is limited to; empty: all of the organization.
    pub apps: Vec<String>,
    pub expires_ms: u64,
}
