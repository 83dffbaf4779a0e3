//! People: how they sign in, their sessions, invitations, and the members of organizations.

use crate::tokens::TokenRole;
use atoll_model::OrgName;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How people sign in to this platform.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SignInMethods {
    /// The issuer of the OpenID provider; null if people only sign in by invitation.
    pub provider: Option<String>,
    /// The port on the CLI's machine to which the provider sends browsers back; 0: any.
    pub redirect_port: u16,
}

/// The start of a sign-in with a browser on the CLI's machine.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthorizationRequest {
    /// The browser comes back to `http://127.0.0.1:PORT/callback`.
    pub port: u16,
    /// The browser brings it back.
    #[schema(max_length = 128)]
    pub state: String,
    /// The PKCE challenge, by the method `S256`.
    #[schema(max_length = 128)]
    pub code_challenge: String,
}

/// Where a browser signs in.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct AuthorizationPage {
    pub url: String,
}

/// The start of a sign-in with a browser on another machine (RFC 8628).
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DeviceCode {
    /// The proof, once the person has confirmed.
    pub device_code: String,
    /// What the person enters or confirms at the page.
    pub user_code: String,
    pub url: String,
    pub expires_in_s: u64,
    /// The pause between two attempts to begin the session.
    pub interval_s: u64,
}

/// A request for a session.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionRequest {
    pub proof: SignInProof,
    /// The organization; by default, the one in which the person has the highest role.
    #[schema(value_type = Option<String>)]
    pub org: Option<OrgName>,
}

/// What shows who somebody is.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum SignInProof {
    /// The code of an invitation.
    Invitation {
        code: String,
        /// A random text. With the same one, the request can be repeated for a minute.
        attempt: String,
    },
    /// What the provider has sent the browser back with.
    AuthorizationCode {
        code: String,
        /// The parameter `iss`, if there was one.
        issuer: Option<String>,
        port: u16,
        code_verifier: String,
    },
    /// The `device_code` of a sign-in on another machine.
    DeviceCode(String),
}

/// The person has not confirmed the device's code yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SignInPending {
    /// Whether pauses must be five seconds longer from now on.
    pub slow_down: bool,
}

/// The tokens of a session.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SessionTokens {
    /// The bearer token for the API.
    pub access_token: String,
    /// How long that is valid.
    pub expires_in_ms: u64,
    /// Gets the next tokens, once.
    pub refresh_token: String,
    pub name: String,
    pub org: String,
    #[schema(value_type = TokenRole)]
    pub role: String,
    /// The other organizations in which the provider gives the person a role.
    pub other_orgs: Vec<String>,
    /// When the session ends even if it is used, ms since 1970: the provider has given no refresh token.
    pub ends_ms: Option<u64>,
}

/// Names a session.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RefreshRequest {
    pub refresh_token: String,
}

/// The result of signing out.
#[derive(Debug, Serialize, ToSchema)]
pub struct SessionRevoked {
    /// False if there was no such session any more.
    pub revoked: bool,
}

/// A request for an invitation.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InvitationRequest {
    /// The person's name in the audit log, such as an email address.
    #[schema(min_length = 1, max_length = 128, pattern = "^[A-Za-z0-9._@+-]+$")]
    pub name: String,
    /// At most the caller's role; `operator` only in the organization `default`.
    pub role: TokenRole,
    /// How long it can be used, ms; three days by default, and 30 at most.
    pub ttl_ms: Option<u64>,
    /// The organization, if not the caller's own; only an operator can name another.
    #[schema(value_type = Option<String>)]
    pub org: Option<OrgName>,
}

/// A new invitation. Its code is shown only this once.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct NewInvitation {
    /// The id that the member has.
    pub id: String,
    pub name: String,
    pub org: String,
    #[schema(value_type = TokenRole)]
    pub role: String,
    pub code: String,
    pub expires_ms: u64,
    /// The API's public URL, if it has one.
    pub public_url: Option<String>,
    /// The URLs of the control nodes; none if the API only listens on loopback.
    pub addresses: Vec<String>,
    /// SHA-256 of the root that has issued the certificate at those addresses, in hex.
    pub ca_fingerprint: String,
}

/// A person in an organization.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    pub id: String,
    pub name: String,
    pub org: String,
    #[schema(value_type = TokenRole)]
    pub role: String,
    /// `invitation` or `provider`.
    pub source: String,
    /// `invited`, `active` or `blocked`.
    pub state: String,
    /// Who has invited the person.
    pub by: Option<String>,
    pub sessions: usize,
    pub created_ms: u64,
    /// When the person last got a token.
    pub seen_ms: Option<u64>,
    /// When the person's unused invitation expires.
    pub expires_ms: Option<u64>,
}

/// A person who has lost access.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct MemberRemoved {
    pub id: String,
    pub name: String,
    /// The number of sessions that have ended.
    pub sessions: usize,
    /// Whether the person stays listed as `blocked`, so that the provider does not let them in again.
    pub blocked: bool,
    /// The names of the API tokens that the person has created. They stay valid.
    pub tokens: Vec<String>,
}
