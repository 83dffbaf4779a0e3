//! Secrets. No response contains a value.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A secret, without its value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    pub name: String,
    /// The app that it belongs to. Absent: the organization.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// Counts up from 1 with each new value.
    pub version: u64,
    /// When it was set, ms since 1970.
    pub set_ms: u64,
    /// The name of the token that set it.
    pub by: String,
    /// The services that use it: `app/service`.
    pub used_by: Vec<String>,
    /// The apps that get new instances when it changes.
    #[serde(default)]
    #[schema(required = true)]
    pub apps_to_restart: Vec<String>,
    /// The variable of its app whose value it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variable: Option<String>,
    /// With `variable`: the services that get it. Empty: all but the databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variable_for: Option<Vec<String>>,
}

/// A secret that was set or removed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = SecretAnswer)]
pub struct SecretResponse {
    #[serde(flatten, deserialize_with = "crate::decode::flattened")]
    pub secret: SecretView,
    /// The deploys that give its users new instances, by app. Empty if they all have this value.
    #[serde(default)]
    #[schema(required = true)]
    pub restarts: BTreeMap<String, String>,
}

/// A secret's value: `value` for text, `base64` for anything else.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    pub value: Option<String>,
    pub base64: Option<String>,
    /// Whether the services that use it get new instances. Without that, it applies to those that start later.
    #[serde(default = "yes")]
    #[schema(default = true)]
    pub restart: bool,
}

/// Keeps the value out of logs.
impl std::fmt::Debug for NewSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewSecret").finish_non_exhaustive()
    }
}

/// Several secrets that are set together, or not at all. Others stay as they are.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecrets {
    /// The values by the secrets' names.
    pub values: BTreeMap<String, String>,
    /// Whether the services that use them get new instances, once.
    #[serde(default = "yes")]
    #[schema(default = true)]
    pub restart: bool,
    /// Names of secrets that may be created, but not changed. If one exists with another value, none is set.
    #[serde(default)]
    pub create_only: Vec<String>,
}

/// Keeps the values out of logs.
impl std::fmt::Debug for NewSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewSecrets").finish_non_exhaustive()
    }
}

/// Secrets that were set together.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct SecretsResponse {
    pub secrets: Vec<SecretView>,
    /// The deploys that give their users new instances, by app.
    pub restarts: BTreeMap<String, String>,
}

/// Changes to the variables of an app, which are made together or not at all.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VariablesRequest {
    /// The values by the variables' names.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The text of a dotenv file with further ones. Empty values and the platform's own variables are skipped.
    pub dotenv: Option<String>,
    /// The names of the variables to remove.
    #[serde(default)]
    pub unset: Vec<String>,
    /// The services that get those of `set`. Empty: all but the databases. Absent: as before.
    pub services: Option<Vec<String>>,
    /// Whether the app is deployed with them now. Without that, its next deploy applies them.
    #[serde(default = "yes")]
    #[schema(default = true)]
    pub deploy: bool,
}

/// Keeps the values out of logs.
impl std::fmt::Debug for VariablesRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VariablesRequest").finish_non_exhaustive()
    }
}

/// The variables of an app after a change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct VariablesResponse {
    pub variables: Vec<SecretView>,
    /// The deploy that applies them. Absent if none was asked for, or if the app does not exist yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<crate::deploys::AcceptedDeploy>,
}

const fn yes() -> bool {
    true
}
