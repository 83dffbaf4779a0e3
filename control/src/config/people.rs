//! How people sign in: `[control.oidc]`, `[control.sessions]` and `control.public_name`.

use atoll_api_types::tokens::TokenRole;
use atoll_model::OrgName;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const DAY_MS: u64 = 24 * 3_600_000;

/// `[control.oidc]`: the operator's OpenID provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcConfig {
    /// The issuer in its tokens, and where its configuration is found: `https://…`.
    pub issuer: String,
    pub client_id: String,
    /// The file with the client's secret. A public client has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret_file: Option<PathBuf>,
    /// A second client for the device flow, where the provider needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client_id: Option<String>,
    /// The file with that client's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device_client_secret_file: Option<PathBuf>,
    /// Whether each sign-in has `prompt=consent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prompt_consent: Option<bool>,
    /// PEM file with the CA of its server's certificate; the machine's by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// Scopes besides `openid`; by default those of `email`, `profile`, `groups` and `offline_access` that it supports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// The claim that lists a person's groups, or a path such as `realm_access.roles`.
    #[serde(default = "usual_groups_claim")]
    pub groups_claim: String,
    /// The port in the CLI's redirect URI; 0 if the provider allows any.
    #[serde(default = "usual_redirect_port")]
    pub redirect_port: u16,
    /// Who gets which role in which organization.
    #[serde(default)]
    pub roles: Vec<RoleMapping>,
}

fn usual_groups_claim() -> String {
    "groups".to_owned()
}

const fn usual_redirect_port() -> u16 {
    7419
}

/// `[[control.oidc.roles]]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleMapping {
    /// A group that the person must be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// A verified address that the person must have, or `*@` and its domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    #[serde(default = "OrgName::default_org")]
    pub org: OrgName,
    pub role: TokenRole,
}

impl OidcConfig {
    /// Whether sign-ins ask for consent. Google gives no refresh token without, and Entra ID may admit only
    /// administrators with it.
    pub(crate) fn prompts_consent(&self, platform_default: bool) -> bool {
        self.prompt_consent.unwrap_or_else(|| match self.issuer.split('/').nth(2) {
            Some("accounts.google.com") => true,
            Some("login.microsoftonline.com" | "sts.windows.net") => false,
            _ => platform_default,
        })
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !self.issuer.starts_with("https://") {
            return Err("`control.oidc.issuer` must begin with `https://`".to_owned());
        }
        if self.client_id.is_empty() {
            return Err("`control.oidc.client_id` is empty: register a client at the provider".to_owned());
        }
        if self.device_client_secret_file.is_some() && self.device_client_id.is_none() {
            return Err("`control.oidc.device_client_secret_file` needs `device_client_id`".to_owned());
        }
        if self.roles.is_empty() {
            return Err("`control.oidc` lets nobody in: add `[[control.oidc.roles]]`".to_owned());
        }
        self.roles.iter().zip(1..).try_for_each(|(mapping, number)| {
            mapping.check().map_err(|why| format!("entry {number} of `control.oidc.roles`: {why}"))
        })
    }
}

impl RoleMapping {
    fn check(&self) -> Result<(), &'static str> {
        let is_address = |email: &str| {
            email.split_once('@').is_some_and(|(local, domain)| {
                (local == "*" || !local.is_empty() && !local.contains('*'))
                    && !domain.is_empty()
                    && !domain.contains('*')
            })
        };
        match (&self.group, &self.email) {
            (None, None) => Err("it would let everybody in: set `group` or `email`"),
            (_, Some(email)) if !is_address(email) => {
                Err("write `email` as `ann@example.com` or `*@example.com`")
            }
            _ if self.role == TokenRole::Operator && self.org != OrgName::default_org() => {
                Err("operators are of the organization `default`: leave out `org`, or give the role `admin`")
            }
            _ => Ok(()),
        }
    }
}

/// `[control.sessions]`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SessionsConfig {
    /// The lifetime of a person's token. The provider is asked for each new one.
    pub token_ms: u64,
    /// A session ends when it was not used for this long.
    pub idle_ms: u64,
}

impl Default for SessionsConfig {
    fn default() -> Self {
        Self { token_ms: 15 * 60_000, idle_ms: 30 * DAY_MS }
    }
}

impl SessionsConfig {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(1_000..=DAY_MS).contains(&self.token_ms) {
            return Err("`control.sessions.token_ms` must be between a second and a day".to_owned());
        }
        if !(self.token_ms..=366 * DAY_MS).contains(&self.idle_ms) {
            return Err("`control.sessions.idle_ms` must be between `token_ms` and a year".to_owned());
        }
        Ok(())
    }
}

/// Checks `control.public_name`.
pub(super) fn check_public_name(name: &str, zone: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        (1..=63).contains(&label.len()) && label.bytes().all(is_allowed) && label.trim_matches('-') == label
    };
    let zone = zone.trim_end_matches('.');
    let is_address = name.parse::<std::net::IpAddr>().is_ok();
    if name.len() > 253 || !name.contains('.') || !name.split('.').all(is_label) || is_address {
        return Err(format!(
            "`control.public_name` must be a host name in lower case, such as `atoll.{zone}`"
        ));
    }
    // Services have names with two dashes, and the platform's own records have several labels.
    match name.strip_suffix(zone).map(|rest| rest.strip_suffix('.').unwrap_or(rest)) {
        Some(label)
            if name == zone
                || name.ends_with(&format!(".{zone}")) && (label.contains('.') || label.contains("--")) =>
        {
            Err(format!("within the zone, `control.public_name` must be a name such as `atoll.{zone}`"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_public_name_is_none_that_a_service_could_get() {
        for name in ["atoll.apps.example", "a.b.example", "my--apps.example"] {
            assert_eq!(check_public_name(name, "apps.example."), Ok(()), "{name}");
        }
        for name in [
            "web--shop.apps.example",
            "a.ns.apps.example",
            "apps.example",
            "https://a.example",
            "A.example",
            "192.0.2.1",
        ] {
            assert!(check_public_name(name, "apps.example").is_err(), "{name}");
        }
    }

    #[test]
    fn a_mapping_that_lets_strangers_in_is_refused() {
        let check = |mapping: Value| serde_json::from_value::<RoleMapping>(mapping).unwrap().check();
        assert!(check(json!({ "email": "*@example.com", "role": "operator" })).is_ok());
        assert!(check(json!({ "role": "read" })).is_err());
        for email in ["*", "*@*", "*example.com", "a*@example.com", "*@"] {
            assert!(check(json!({ "email": email, "role": "read" })).is_err(), "{email}");
        }
        assert!(check(json!({ "group": "ops", "org": "acme", "role": "operator" })).is_err());
    }
}
