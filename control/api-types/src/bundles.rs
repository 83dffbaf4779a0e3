//! Uploads of an app's files.

use atoll_bundle::Entry;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The contents of a bundle.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BundleRequest {
    /// Files `{kind: "file", path, executable, size, sha256}`, links `{kind: "link", path, target}` and folders
    /// without content `{kind: "folder", path}`; at most 250,000, and 4 GiB together.
    #[schema(value_type = Vec<Object>)]
    pub entries: Vec<Entry>,
}

/// A bundle, and the files that are missing.
#[derive(Debug, Serialize, ToSchema)]
pub struct BundleView {
    /// The bundle's name: what a service's `bundle.digest` says.
    pub digest: String,
    /// The size of all files together, in bytes: what `bundle.size` says.
    pub size: u64,
    /// SHA-256 of the files to upload with `PUT /v1/blobs/{sha256}` before this request is repeated.
    pub missing: Vec<String>,
    /// Whether `POST /v1/blobs` takes many of them at once. Earlier versions lack it.
    pub takes_batches: bool,
}

/// A file that was uploaded.
#[derive(Debug, Serialize, ToSchema)]
pub struct ContentView {
    pub sha256: String,
    pub size: u64,
}

/// A batch of files that was uploaded.
#[derive(Debug, Serialize, ToSchema)]
pub struct BatchView {
    /// The number of files that control did not have.
    pub files: u64,
    /// Their size together, in bytes.
    pub size: u64,
}
