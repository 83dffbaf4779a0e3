//! Who may come in (`[[host.auth]]`).

use crate::names::{SecretName, ServiceName};
use crate::route::RouteMatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The values that claims must have: for each name one of its patterns, in which `*` at the start or the end stands for
/// any text.
pub type Claims = BTreeMap<String, Vec<String>>;

/// The ways in for some requests. A client needs one of them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthRule {
    /// The requests to which the rule applies.
    #[serde(default, rename = "match", skip_serializing_if = "RouteMatch::is_default")]
    pub matched: RouteMatch,
    /// Lets everybody in: an exception from the rules after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// Patterns for the subjects of client certificates; empty: no certificate lets anybody in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_cert: Vec<String>,
    /// A key in a header field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key: Option<ApiKeyAuth>,
    /// A name and a password (RFC 7617).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basic: Option<BasicAuth>,
    /// A signed token (RFC 7519).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtAuth>,
    /// A sign-in with OpenID Connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcAuth>,
    /// A service of the app decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward: Option<ForwardAuth>,
}

/// What a secret must hold for a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretFormat {
    /// Lines with a name and a password.
    Passwords,
    /// Lines with a key, perhaps after a name.
    ApiKeys,
    /// What an OpenID provider has given the app.
    ClientSecret,
    /// Any text, for a filter.
    Text,
}

impl AuthRule {
    /// The secrets that edges need for the rule.
    pub fn secrets(&self) -> impl Iterator<Item = (&SecretName, SecretFormat)> {
        (self.basic.iter().map(|basic| (&basic.secret, SecretFormat::Passwords)))
            .chain(self.api_key.iter().map(|key| (&key.secret, SecretFormat::ApiKeys)))
            .chain(self.oidc.iter().map(|oidc| (&oidc.secret, SecretFormat::ClientSecret)))
    }

    /// The names of [`Self::secrets`], to change them.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut SecretName> {
        (self.basic.iter_mut().map(|basic| &mut basic.secret))
            .chain(self.api_key.iter_mut().map(|key| &mut key.secret))
            .chain(self.oidc.iter_mut().map(|oidc| &mut oidc.secret))
    }

    /// The keys of the ways in, in the order in which edges try them.
    #[must_use]
    pub fn methods(&self) -> Vec<&'static str> {
        let all = [
            ("client_cert", !self.client_cert.is_empty()),
            ("api_key", self.api_key.is_some()),
            ("basic", self.basic.is_some()),
            ("jwt", self.jwt.is_some()),
            ("oidc", self.oidc.is_some()),
            ("forward", self.forward.is_some()),
        ];
        all.into_iter().filter_map(|(name, is_there)| is_there.then_some(name)).collect()
    }
}

/// Names and passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BasicAuth {
    /// Has them, in the format of `htpasswd -B`.
    pub secret: SecretName,
    /// Browsers keep one password for each realm. Default: the app's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub realm: Option<String>,
}

/// Lets in clients that send one of the keys of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyAuth {
    /// Has them, one in each line.
    pub secret: SecretName,
    /// The field with the key, in lower case. Default: `x-api-key`, or else a bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
}

/// Tokens of one issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JwtAuth {
    /// The claim `iss`.
    pub issuer: String,
    /// The claim `aud` must have one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audience: Vec<String>,
    /// The URL of the issuer's keys. Default: as its OpenID configuration says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks: Option<String>,
    /// A cookie that may have the token, in place of `Authorization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cookie: Option<String>,
    /// Further claims that a token needs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<String>>)]
    pub claims: Claims,
}

/// An OpenID provider, and the app as its client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcAuth {
    /// The provider's URL.
    pub issuer: String,
    /// The app's id there.
    pub client_id: String,
    /// Has the client secret.
    pub secret: SecretName,
    /// The scopes beside `openid`; empty: `email` and `profile`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// How long a sign-in lasts, ms. Default: 8 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_ms: Option<u64>,
    /// The claims that a user needs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, Vec<String>>)]
    pub claims: Claims,
}

/// A service that is asked about each request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForwardAuth {
    /// The service of this app that decides; it need not be public.
    pub to: ServiceName,
    /// The path that is asked. Default: `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Fields of its response that the instance gets, in lower case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}
