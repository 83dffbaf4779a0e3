//! The site at which the edge runs.

use super::places::EdgeLabels;
use crate::config::Config;
use atoll_model::{RegionName, SiteName};
use http::HeaderValue;
use std::sync::Arc;

/// The edge's site, in the forms that requests need.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) name: SiteName,
    /// The name as a header value.
    pub(crate) header_value: HeaderValue,
    pub(crate) labels: Arc<EdgeLabels>,
}

impl Site {
    pub(crate) fn new(config: &Config, region: &RegionName, name: SiteName) -> Self {
        Self {
            header_value: HeaderValue::try_from(name.as_str()).unwrap_or(HeaderValue::from_static("-")),
            labels: Arc::new(EdgeLabels::new(region, &name, &config.labels, &config.networks)),
            name,
        }
    }
}
