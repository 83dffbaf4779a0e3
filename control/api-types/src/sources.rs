//! The source of an app: the repository or the image from which control deploys it.

use atoll_model::AppName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// A database that is added as by `atoll add`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SourceDatabase {
    Postgres,
    Mysql,
    Redis,
}

/// The source of an app. It has either `url` or `image`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SourceSpec {
    /// A git repository, such as `https://github.com/acme/shop.git` or `git@github.com:acme/shop.git`.
    pub url: Option<String>,
    /// With `url`; the repository's default branch if absent.
    pub branch: Option<String>,
    /// A container image.
    pub image: Option<String>,
    /// With `image`: the port on which it serves HTTP, unless it listens on `$PORT`.
    pub port: Option<u16>,
    /// The databases that it gets besides those of its manifest or its drivers.
    pub databases: BTreeSet<SourceDatabase>,
}

/// An app's source.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SourceView {
    #[schema(required)]
    pub app: String,
    #[schema(required)]
    pub spec: SourceSpec,
    /// The name of the token or the person that has set it.
    #[schema(required)]
    pub by: String,
    /// For an SSH URL: the public key that needs read access to the repository.
    pub deploy_key: Option<String>,
    /// For a repository: where its webhook is sent. Only a path if control has no `public_name`.
    pub webhook_url: Option<String>,
    /// The webhook's secret. Absent for the role `read`.
    pub webhook_secret: Option<String>,
    /// Whether a sync waits for its start.
    #[schema(required)]
    pub is_queued: bool,
    /// The running or the last sync.
    pub sync: Option<SourceSync>,
}

/// What a person confirms for one sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SyncOptions {
    /// A generated manifest may replace one that was written by hand, with all of its settings.
    pub overwrite: bool,
    /// The app may go on without data that it has now, in a volume or outside of one.
    pub leave_data: bool,
}

/// One attempt to deploy an app from its source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SourceSync {
    #[schema(required)]
    pub started_ms: u64,
    /// Null while it runs.
    pub ended_ms: Option<u64>,
    #[schema(required)]
    pub has_succeeded: bool,
    /// Null for an image, and if the repository could not be read.
    pub commit: Option<String>,
    /// Its last lines.
    #[schema(required)]
    pub output: Vec<String>,
    /// How many lines came before `output`.
    #[schema(required)]
    pub omitted_lines: usize,
}

impl SourceSync {
    /// The error message of a failed sync.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        let line = self.output.iter().rev().find_map(|line| line.strip_prefix("error: "));
        (self.ended_ms.is_some() && !self.has_succeeded).then(|| line.unwrap_or("the cause is unknown"))
    }
}

/// What control gives the process that deploys a source, on its standard input.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SyncTask {
    pub app: AppName,
    pub spec: SourceSpec,
    pub options: SyncOptions,
    /// The commit, in the repository that is the process's working directory.
    pub commit: Option<String>,
    /// The platform's zone.
    pub zone: String,
}
