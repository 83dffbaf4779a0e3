//! A service whose files the edges serve, without an instance.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A static site. Its files are the service's bundle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StaticSite {
    /// Whether a page that has no file gets `index.html`, for the router of a single-page app.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spa: bool,
    /// How long the assets of a replaced revision are still served, ms. Default: a day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_assets_ms: Option<u64>,
}

impl StaticSite {
    /// The default of [`Self::keep_assets_ms`].
    pub const KEEP_ASSETS_MS_DEFAULT: u64 = 86_400_000;
    /// The maximum of [`Self::keep_assets_ms`].
    pub const KEEP_ASSETS_MS_MAX: u64 = 30 * 86_400_000;
}
