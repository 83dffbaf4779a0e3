//! Builds on the platform.

use atoll_model::build::{BuildRecipe, BuildResult};
use atoll_model::{Bundle, RegionName, ServiceName};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What to build.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BuildRequest {
    /// The service that it is for, as `/v1/jobs` shows it.
    #[schema(value_type = String)]
    pub service: ServiceName,
    /// A bundle with the context in the folder `source`, and for an image the file `Dockerfile` beside it.
    pub source: Bundle,
    pub recipe: BuildRecipe,
    /// The regions where it may run; any by default.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub regions: Vec<RegionName>,
    /// Build again, without the results, installed dependencies and layers of earlier builds.
    #[serde(default)]
    pub rebuild: bool,
    /// Only look for an earlier build. The source need not be uploaded.
    #[serde(default)]
    pub dry_run: bool,
}

/// The build of a source and a recipe.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct BuildView {
    /// The id of the job that builds it, or has built it. Null if none was started.
    pub job: Option<String>,
    /// Null until the job is done.
    pub result: Option<BuildResult>,
    /// Why no host can run it; empty if one can.
    pub unsupported: String,
    /// The secrets that a preview's build shares with the real app.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
