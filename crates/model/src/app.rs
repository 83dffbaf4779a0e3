//! An app as the API takes it, and its bounds.

use crate::cache::HostSpec;
use crate::names::{AppName, SecretName, ServiceName};
use crate::secret::GeneratedSecret;
use crate::spec::ServiceSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Maximum size of a service's program, arguments, environment and labels together, in bytes. Every placement of the
/// service carries them in one record of at most 64 KiB.
pub const SPEC_BYTES_MAX: usize = 48 * 1024;
/// Maximum services of an app.
pub const SERVICES_MAX: usize = 64;
/// Maximum regions that an app can name.
pub const REGIONS_MAX: usize = 64;
/// Maximum instances of a service in a region.
pub const INSTANCES_MAX: u32 = 1000;
/// Maximum length of a host name's label, in bytes (RFC 1035).
pub const LABEL_BYTES_MAX: usize = 63;

/// An app in the form that the API accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AppSpec)]
pub struct CompiledApp {
    /// The app's name.
    pub app: AppName,
    /// The app's services.
    pub services: BTreeMap<ServiceName, ServiceSpec>,
    /// The settings of the app's domains. Their order decides which cache rule matches first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostSpec>,
    /// Secrets that are generated for the app when a variable first uses them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generated_secrets: BTreeMap<SecretName, GeneratedSecret>,
}

impl CompiledApp {
    /// The first label of each public service's host name in the platform's zone: the app's name for `web` or the only
    /// public service, `<service>--<app>` for others.
    #[must_use]
    pub fn host_labels(&self) -> BTreeMap<ServiceName, String> {
        let public: Vec<&ServiceName> =
            self.services.iter().filter(|(_, spec)| spec.public).map(|(name, _)| name).collect();
        let label = |name: &ServiceName| {
            if name.as_str() == "web" || public.len() == 1 {
                self.app.to_string()
            } else {
                joined_label(&self.app, name)
            }
        };
        public.iter().map(|name| ((*name).clone(), label(name))).collect()
    }
}

/// The host name's label for a public service that does not get the app's own name.
#[must_use]
pub fn joined_label(app: &AppName, service: &ServiceName) -> String {
    format!("{service}--{app}")
}
