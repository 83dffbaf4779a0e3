//! What the store keeps of the secrets of organizations and apps.

use atoll_model::{AppName, ClusterName, ObjectId, OrgName, RevisionId, SecretName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A value that services get, and that nobody reads back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Secret {
    pub org: OrgName,
    /// The app that it belongs to; `None`: all apps of the organization.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppName>,
    pub name: SecretName,
    /// Counts up from 1 with each new value.
    pub version: u64,
    /// The value, sealed.
    pub sealed: String,
    /// Whether it can be the value of an environment variable: text without NUL.
    pub is_text: bool,
    /// Whether control has generated this value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_generated: bool,
    /// Whether it was kept for the data of a deleted app. No preview of that name gets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outlived_app: bool,
    /// Set if it is a variable of its app: the services that get it. Empty: all but the databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variable_for: Option<BTreeSet<ServiceName>>,
    /// When it was set, ms since 1970.
    pub set_ms: u64,
    /// The name of the token that set it.
    pub by: String,
}

impl Secret {
    /// The tail of a secret's key.
    #[must_use]
    pub(crate) fn tail(org: &OrgName, app: Option<&AppName>, name: &SecretName) -> String {
        app.map_or_else(|| format!("{org}/{name}"), |app| format!("{org}/{app}/{name}"))
    }

    /// The secret that an app gets by this name: its own, or else the organization's. `get` reads one by its tail.
    pub(crate) fn of_app(
        org: &OrgName,
        app: &AppName,
        name: &SecretName,
        get: impl Fn(&str) -> Option<Self>,
    ) -> Option<Self> {
        get(&Self::tail(org, Some(app), name)).or_else(|| get(&Self::tail(org, None, name)))
    }
}

/// A replaced value, for the services that don't run with the new one yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviousSecret {
    pub id: ObjectId,
    pub secret: Secret,
    pub uses: Vec<PreviousSecretUse>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviousSecretUse {
    pub user: InstanceGeneration,
    /// When the secret was changed without a restart, ms since 1970. Later instances get the new value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged_ms: Option<u64>,
}

impl PreviousSecret {
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.secret.org, self.id)
    }
}

/// The instances of one revision between two restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceGeneration {
    pub cluster: ClusterName,
    pub revision: RevisionId,
    /// See [`super::Service::restart`].
    pub restart: Option<ObjectId>,
}
