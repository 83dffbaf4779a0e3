//! WebAssembly filters (`[[host.filter]]`).

use crate::names::SecretName;
use crate::route::RouteMatch;
use crate::spec::Bundle;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A Proxy-Wasm plugin that edges run for some requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FilterRule {
    /// The module's path, from the manifest's folder.
    pub wasm: String,
    /// A bundle whose only file is the module. The deploying client uploads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<Bundle>,
    /// The requests that it gets.
    #[serde(default, rename = "match", skip_serializing_if = "RouteMatch::is_default")]
    pub matched: RouteMatch,
    /// The plugin's configuration.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub config: String,
    /// The secrets that it can read, by the names that it knows them by.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, SecretName>,
    /// It gets the bodies of requests, which may have so many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_body_bytes: Option<u64>,
    /// The same for responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_body_bytes: Option<u64>,
    /// The media types of the responses whose bodies it gets; empty: all but streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub response_types: Vec<String>,
    /// Whether a message goes on unchanged if the filter fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fail_open: bool,
}

impl FilterRule {
    /// Maximum size of a module.
    pub const MODULE_BYTES_MAX: u64 = 3 << 20;
    /// Maximum size of a body that a filter gets.
    pub const BODY_BYTES_MAX: u64 = 1 << 20;
    /// Maximum filters of an app.
    pub const COUNT_MAX: usize = 8;

    /// What logs and metrics call it: its file's name without the extension.
    #[must_use]
    pub fn name(&self) -> &str {
        self.wasm.rsplit('/').next().unwrap_or_default().trim_end_matches(".wasm")
    }

    /// Says why a module of this size is refused, if it is.
    #[must_use]
    pub fn size_fault(&self, bytes: u64) -> Option<String> {
        (bytes > Self::MODULE_BYTES_MAX).then(|| {
            format!(
                "`{}` has {} KiB, and a module at most 3 MiB: build it with `--release`, and strip it",
                self.wasm,
                bytes.div_ceil(1024)
            )
        })
    }
}
