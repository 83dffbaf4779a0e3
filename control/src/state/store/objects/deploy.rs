//! Deploys: their state, and why they failed.

use super::{Rollback, Seeding, SeedingPhase};
use atoll_api_types::deploys::DeploySource;
use atoll_api_types::deploys::FailureCode;
use atoll_model::{
    AppName, HostSpec, InstanceId, ObjectId, OrgName, PortName, RegionName, RevisionId, ServiceName,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a deploy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DeployState {
    /// Instances are being replaced.
    Running,
    /// Instances are as wanted; edges are asked whether they serve the deploy.
    Serving,
    /// The deploy succeeded.
    Done,
    /// The deploy failed. The previous revisions still serve; without any, nothing is left.
    RolledBack,
    /// The deploy failed and was not undone.
    Failed,
}

impl DeployState {
    /// Whether the deploy has ended.
    #[must_use]
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::RolledBack | Self::Failed)
    }
}

/// The change of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServiceChange {
    /// The previous revision; `None` if the service is new.
    pub from: Option<RevisionId>,
    /// The new revision; `None` if the service is removed.
    pub to: Option<RevisionId>,
}

/// Why a deploy failed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Cause {
    #[serde(default)]
    pub code: FailureCode,
    /// The reason, in one sentence.
    pub message: String,
    /// The service that failed, if one did.
    pub service: Option<ServiceName>,
    /// The region in which it failed.
    pub region: Option<RegionName>,
    /// The instance that failed.
    pub instance: Option<InstanceId>,
    /// The exit status of its last process, if that was not ended by a signal.
    pub exit_status: Option<i32>,
    /// The signal that ended its last process.
    pub signal: Option<i32>,
    /// The last lines that it wrote.
    pub output: Vec<String>,
    /// Services whose previous instances had been stopped to make room. They are started again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<ServiceName>,
}

/// A line of an instance's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptLine {
    /// When it was written, ms since 1970.
    pub at_ms: u64,
    pub line: String,
}

/// The protections of a deploy that was undone. They stay in force while its code may get requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UndoneRules {
    /// Its hosts, each with only its protections and its TLS settings.
    pub hosts: Vec<HostSpec>,
    /// The revisions that it introduced.
    pub revisions: BTreeSet<RevisionId>,
}

/// One deploy of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deploy {
    pub id: ObjectId,
    pub org: OrgName,
    pub app: AppName,
    pub state: DeployState,
    /// Whether the app is being removed.
    pub delete: bool,
    /// Whether it only prepares the next deploy, so that its result is no state to roll back to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_intermediate: bool,
    /// The services that it changes.
    pub services: BTreeMap<ServiceName, ServiceChange>,
    /// When it was accepted, ms since 1970.
    pub started_ms: u64,
    /// When it entered its current state, ms since 1970.
    pub state_ms: u64,
    /// The version of the desired state that edges must have: a store revision.
    pub version: u64,
    /// The version of the desired state that the hosts of each region must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub region_versions: BTreeMap<RegionName, u64>,
    /// Why the deploy failed.
    pub cause: Option<Cause>,
    /// The warnings that came up while it ran.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The output of the instance that made the deploy fail. It outlasts the copy on its host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<KeptLine>,
    /// The name of the token that requested it.
    pub by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<DeploySource>,
    /// The previous [`super::Service::scale`] of services whose scale changes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scale_before: BTreeMap<ServiceName, BTreeMap<RegionName, u32>>,
    /// The previous [`super::App::hosts`], if the deploy changes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts_before: Option<Vec<HostSpec>>,
    /// The previous [`super::Service::restart`] of services that are restarted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restart_before: BTreeMap<ServiceName, Option<ObjectId>>,
    /// The jobs that must succeed before anything is placed: release commands, by service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waits_for: BTreeMap<ServiceName, InstanceId>,
    /// For each release command that has not started yet: the services that must serve first. A service that
    /// [starts first](Self::starts_first) has an entry too, while it waits for those of its `release_after`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needs: BTreeMap<ServiceName, BTreeSet<ServiceName>>,
    /// The services that don't wait for the release commands of others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub starts_first: BTreeSet<ServiceName>,
    /// The services whose instances the deploy before had begun to replace, when this one took its place.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub repairs: BTreeSet<ServiceName>,
    /// The previous [`super::App::history`], if the deploy changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_before: Option<Vec<ObjectId>>,
    /// Set if it deploys earlier revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<Rollback>,
    /// The release that takes over with it. Nobody waits for its end, so a newer deploy does not undo it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotes: Option<super::Release>,
    /// Set until a preview's data is restored and scrubbed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seeding: Option<Seeding>,
}

impl Deploy {
    /// Whether it is a rollback that closes this port of a service at once.
    pub(crate) fn withdraws(&self, service: &ServiceName, port: Option<&PortName>) -> bool {
        let mut ports = self.rollback.iter().flat_map(|rollback| &rollback.withdrawn_ports);
        ports.any(|(owner, one)| owner == service && one.as_ref() == port)
    }

    /// Whether release commands or a preview's data come before its instances.
    #[must_use]
    pub(crate) fn is_preparing(&self) -> bool {
        !self.state.is_final() && (!self.waits_for.is_empty() || self.seeding.is_some())
    }

    /// Whether its changes stay even if it fails, is cancelled or is replaced.
    #[must_use]
    pub(crate) fn is_irreversible(&self) -> bool {
        self.rollback.as_ref().is_some_and(|rollback| rollback.is_final)
    }

    /// Whether its seeding waits for nothing, and can take its next step.
    #[must_use]
    pub(crate) fn can_advance_seeding(&self) -> bool {
        self.seeding.as_ref().is_some_and(|seeding| match seeding.phase {
            SeedingPhase::Restore => seeding.restores.is_empty(),
            SeedingPhase::Release | SeedingPhase::Scrub => self.waits_for.is_empty(),
        })
    }

    /// Whether a service must stay as it is while the deploy [is preparing](Self::is_preparing).
    #[must_use]
    pub(crate) fn holds_back(&self, service: &ServiceName) -> bool {
        let may_go_first = match self.seeding.as_ref().map(|seeding| seeding.phase) {
            Some(SeedingPhase::Restore) => false,
            // A database's own scrub command is its client.
            Some(SeedingPhase::Scrub) => true,
            Some(SeedingPhase::Release) | None => {
                !self.waits_for.contains_key(service) && !self.needs.contains_key(service)
            }
        };
        self.is_preparing() && !(may_go_first && self.starts_first.contains(service))
    }

    /// Whether it leaves a service alone: same revision, same instances.
    #[must_use]
    pub(crate) fn leaves_alone(&self, service: &ServiceName) -> bool {
        let same = |change: &ServiceChange| change.to.is_some() && change.from == change.to;
        self.services.get(service).is_some_and(same)
            && !self.repairs.contains(service)
            && !self.scale_before.contains_key(service)
            && !self.restart_before.contains_key(service)
    }
}
