//! What has happened to apps.

use super::Placement;
use atoll_api_types::deploys::DeploySource;
use atoll_bundle::Digest;
use atoll_model::{ClusterName, InstanceId, NodeName, ObjectId, RegionName, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const MESSAGE_CHARS_MAX: usize = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum EventKind {
    Deploy,
    Rollback,
    Restart,
    Scale,
    Delete,
    DeployDone,
    DeployFailed,
    Release,
    Crash,
    OomKill,
    /// SIGKILL after `stop_timeout`.
    Kill,
    Health,
    Failover,
    Certificate,
    Job,
    /// A backup of volumes was restored, or not; or a service was switched to other volumes.
    Restore,
    /// A move of volumes has ended.
    Move,
    /// A control node has begun to lead.
    Control,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EventLevel {
    Info,
    Warning,
    Error,
}

/// An entry of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// `org/app`, or [`Self::PLATFORM`].
    pub timeline: String,
    /// The first and the last occurrence, ms since 1970.
    pub at_ms: u64,
    pub last_ms: u64,
    pub count: u64,
    pub kind: EventKind,
    pub level: EventLevel,
    pub message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy: Option<ObjectId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<DeploySource>,
}

impl Event {
    /// The timeline that is part of every app's. No organization has such a name.
    pub(crate) const PLATFORM: &'static str = "_/_";

    pub(crate) fn new(
        timeline: String,
        at_ms: u64,
        kind: EventKind,
        level: EventLevel,
        message: &str,
    ) -> Self {
        Self {
            timeline,
            at_ms,
            last_ms: at_ms,
            count: 1,
            kind,
            level,
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
            service: None,
            region: None,
            instance: None,
            deploy: None,
            by: None,
            source: None,
        }
    }

    pub(crate) fn of_service(
        cluster: &ClusterName,
        at_ms: u64,
        kind: EventKind,
        level: EventLevel,
        message: &str,
    ) -> Self {
        let timeline = format!("{}/{}", cluster.org, cluster.app);
        Self { service: Some(cluster.service.clone()), ..Self::new(timeline, at_ms, kind, level, message) }
    }

    /// The end of its key, which all occurrences of the same thing share: `KIND.HASH`.
    pub(crate) fn identity(&self) -> String {
        // The message about a deploy also depends on objects that change later.
        let subject = self.deploy.as_ref().map_or(self.message.as_str(), ObjectId::as_str);
        let fields = serde_json::json!([subject, self.service, self.region, self.instance]);
        let hash = Digest::of(fields.to_string().as_bytes()).to_string();
        format!("{}.{}", serde_json::json!(self.kind).as_str().unwrap_or_default(), &hash[..12])
    }

    /// `TIMELINE/TIME.KIND.HASH`
    pub(crate) fn tail(&self) -> String {
        format!("{}/{:013}.{}", self.timeline, self.at_ms, self.identity())
    }
}

/// A part of the platform that serves nothing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outage {
    Region(RegionName),
    Host(NodeName),
}

/// The outages whose beginning is in the timelines, so that the next leader neither repeats them nor misses their end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outages {
    pub open: BTreeSet<Outage>,
}

impl Outages {
    /// The tail of its key. There is one.
    pub(crate) const TAIL: &'static str = "current";
}

/// An instance that was removed. Its host keeps its output for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetiredInstance {
    pub placement: Placement,
    /// ms since 1970.
    pub ended_ms: u64,
}

impl RetiredInstance {
    /// `org/app/TIME.SERVICE.INSTANCE`
    pub(crate) fn tail(&self) -> String {
        let ClusterName { org, app, service } = &self.placement.cluster;
        format!("{org}/{app}/{:013}.{service}.{}", self.ended_ms, self.placement.instance)
    }
}
