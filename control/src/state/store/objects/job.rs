//! What the store keeps of jobs: commands that run to their end.

use super::{KeptLine, Placement, PlacementState, Scrub, SeededVolumes};
use atoll_api_types::deploys::FailureCode;
use atoll_model::build::{BuildOrder, BuildResult};
use atoll_model::{
    Bundle, ClusterName, InstanceId, NodeName, ObjectId, RegionName, RevisionId, ServiceName, ServiceSpec,
};
use serde::{Deserialize, Serialize};

/// A command that runs once, with the files and the environment of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub id: InstanceId,
    pub cluster: ClusterName,
    pub revision: RevisionId,
    /// The program and its arguments, as they are; empty for those of the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub run: Vec<String>,
    /// The regions where it may run. It runs in one of them.
    pub regions: Vec<RegionName>,
    /// The deploy that waits for it, if it is a release command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<ObjectId>,
    /// The time of its schedule, ms since 1970; `None` if somebody started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_ms: Option<u64>,
    /// The name of the token that started it; empty for the schedule.
    pub by: String,
    /// When it was created, ms since 1970.
    pub created_ms: u64,
    /// Whether it is a release command that waits for the services that it calls.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Set if its deploy waits for the scrub command, not the release command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<Scrub>,
    /// Where it runs or ran; `None` until a host is chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<JobPlace>,
    /// How it ended; `None` until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<JobEnd>,
    /// Whether its host has it. It keeps the output for some time after the end, for those who read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_host: bool,
    /// Whether it was ended from outside, and its host has not confirmed yet that the program has stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopping: bool,
    /// Set if it is a build. No revision is stored for it then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<Box<JobBuild>>,
}

/// What a job builds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobBuild {
    /// The service for which it was started.
    pub service: ServiceName,
    /// SHA-256 of all that decides about the result, in hex.
    pub key: String,
    pub source: Bundle,
    pub order: BuildOrder,
    /// Whether its organization must use microVMs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub microvm: bool,
    /// The limit of its folder, and of its cache: each has half of its organization's quota of disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// Set once its host has uploaded all of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<BuildResult>,
}

/// The host of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobPlace {
    pub region: RegionName,
    pub host: NodeName,
    /// When it was placed, ms since 1970.
    pub at_ms: u64,
}

/// How a job ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct JobEnd {
    /// When it ended, ms since 1970.
    pub at_ms: u64,
    /// The exit status; -1 if there is none.
    pub status: i32,
    /// The signal that ended it, or 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub signal: i32,
    /// Why there is no exit status.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The kind of its failure. Earlier versions stored none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<FailureCode>,
}

/// The last lines of a job that has ended. They are by themselves, so that lists of jobs stay small.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobOutput {
    /// The tail of the job's key.
    pub job: String,
    pub lines: Vec<KeptLine>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(signal: &i32) -> bool {
    *signal == 0
}

impl Job {
    /// The tail of a job's key.
    #[must_use]
    pub(crate) fn tail(&self) -> String {
        format!("{}/{}", self.cluster, self.id)
    }

    /// Whether its program runs, will run, or is not known to have stopped.
    #[must_use]
    pub(crate) const fn may_run(&self) -> bool {
        self.end.is_none() || self.is_stopping
    }

    /// Whether it runs what `run` of its service names.
    #[must_use]
    pub(crate) const fn runs_service_command(&self) -> bool {
        self.run.is_empty() && self.deploy.is_none() && self.build.is_none()
    }

    /// What it has made, if it is a build that has succeeded.
    #[must_use]
    pub(crate) fn result(&self) -> Option<&BuildResult> {
        self.end.as_ref().filter(|end| end.status == 0 && end.signal == 0)?;
        self.build.as_ref()?.result.as_ref()
    }

    /// The volumes that it gets in place of empty ones. It runs on their host.
    #[must_use]
    pub(crate) fn volumes(&self) -> Option<&SeededVolumes> {
        self.scrub.as_ref()?.volumes.as_ref()
    }

    /// The command of its revision that it runs if it has none of its own.
    #[must_use]
    pub(crate) fn command_in<'a>(&self, spec: &'a ServiceSpec) -> &'a [String] {
        match (&self.deploy, &self.scrub) {
            (_, Some(_)) => &spec.scrub_command,
            (Some(_), None) => &spec.release_command,
            (None, None) => &spec.run,
        }
    }

    /// The job as an instance on its host, which it is to the host; `None` if no host has it.
    #[must_use]
    pub(crate) fn as_placement(&self) -> Option<Placement> {
        let place = self.place.as_ref().filter(|_| self.is_on_host)?;
        Some(Placement {
            instance: self.id.clone(),
            cluster: self.cluster.clone(),
            revision: self.revision.clone(),
            region: place.region.clone(),
            host: place.host.clone(),
            state: PlacementState::Run,
            placed_ms: place.at_ms,
            state_ms: place.at_ms,
            restart: None,
            volumes: self.volumes().map(|volumes| volumes.id.clone()),
        })
    }
}
