//! The source of an app.

use atoll_api_types::sources::{SourceSpec, SourceSync, SyncOptions};
use atoll_model::{AppName, ObjectId, OrgName};
use serde::{Deserialize, Serialize};

/// The repository or the image from which control deploys an app. The app need not exist yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppSource {
    /// Its deploy key and its webhook's secret are derived from this.
    pub id: ObjectId,
    pub org: OrgName,
    pub app: AppName,
    pub spec: SourceSpec,
    pub by: String,
    /// The SSH server's key, as `known_hosts` has it. The first connection sets it.
    #[serde(default)]
    pub host_key: String,
    /// The last commit that a sync has tried to deploy.
    #[serde(default)]
    pub commit: Option<String>,
    /// The sync that waits for its start.
    #[serde(default)]
    pub queued: Option<SyncTrigger>,
    /// The sync that has begun. The next leader repeats it.
    #[serde(default)]
    pub running: Option<SyncTrigger>,
    /// The last sync that has ended.
    #[serde(default)]
    pub last: Option<SourceSync>,
}

/// Why a source is synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SyncTrigger {
    /// It deploys only a commit other than the last one.
    Webhook,
    User(SyncOptions),
}

impl SyncTrigger {
    /// The trigger of one sync that stands for two. A person's consent does not cover what is pushed later.
    #[must_use]
    pub(crate) fn after(self, earlier: Option<Self>) -> Self {
        match (self, earlier) {
            (Self::Webhook, Some(Self::User(_))) => Self::User(SyncOptions::default()),
            _ => self,
        }
    }
}

impl AppSource {
    #[must_use]
    pub(crate) fn tail(org: &OrgName, app: &AppName) -> String {
        format!("{org}/{app}")
    }

    /// The name of the token with which it deploys.
    #[must_use]
    pub(crate) fn token_name(&self) -> String {
        format!("source:{}", self.app)
    }
}
