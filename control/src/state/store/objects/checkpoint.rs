//! What the store keeps for rollbacks.

use atoll_model::{AppName, HostSpec, ObjectId, OrgName, PortName, RevisionId, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An app as it was when a deploy began to change it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub id: ObjectId,
    pub org: OrgName,
    pub app: AppName,
    /// When that deploy was accepted, ms since 1970.
    pub replaced_ms: u64,
    /// The revision of each service.
    pub services: BTreeMap<ServiceName, RevisionId>,
    /// Revisions that ran beside these, because routes selected them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<RevisionId>,
    /// Routes, cache rules, protections and the other settings of its domains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostSpec>,
    /// The revisions under release whose deploy has made this state. Unless these take over, no rollback returns here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<(ServiceName, RevisionId)>,
}

impl Checkpoint {
    /// The tail of a checkpoint's key.
    #[must_use]
    pub(crate) fn tail(org: &OrgName, app: &AppName, id: &ObjectId) -> String {
        format!("{org}/{app}/{id}")
    }

    /// Every revision that a rollback to it needs.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = &RevisionId> {
        self.services.values().chain(&self.kept)
    }
}

/// How a deploy of earlier revisions has changed [`super::Revision::reverted`], so that this can be undone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Rollback {
    /// The revisions that it takes back.
    pub reverted: Vec<(ServiceName, RevisionId)>,
    /// The revisions that were taken back before, and run again.
    pub restored: Vec<(ServiceName, RevisionId)>,
    /// Whether it belongs to the abort of a release. That code is gone, so its rules must never come back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// The ports that lose their routes at once, because they were private then. `None` is a service's main port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn_ports: Vec<(ServiceName, Option<PortName>)>,
}
