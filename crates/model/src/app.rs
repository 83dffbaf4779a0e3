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
    /// See [`host_labels`].
    #[must_use]
    pub fn host_labels(&self) -> BTreeMap<ServiceName, String> {
        host_labels(&self.app, &self.services)
    }
}

/// The public service that has the app's own host name: the one marked `primary`, or else `web`, or else the only one.
#[must_use]
pub fn primary_service(services: &BTreeMap<ServiceName, ServiceSpec>) -> Option<&ServiceName> {
    let public = || services.iter().filter(|(_, spec)| spec.public);
    let marked = public().find(|(_, spec)| spec.primary);
    let named = || public().find(|(name, _)| name.as_str() == "web");
    let only = || public().next().filter(|_| public().count() == 1);
    marked.or_else(named).or_else(only).map(|(name, _)| name)
}

/// The first label of each public service's host name in the platform's zone: the app's name for the
/// [primary service](primary_service), `<service>--<app>` for others.
#[must_use]
pub fn host_labels(
    app: &AppName,
    services: &BTreeMap<ServiceName, ServiceSpec>,
) -> BTreeMap<ServiceName, String> {
    let primary = primary_service(services);
    let label = |name| if Some(name) == primary { app.to_string() } else { joined_label(app, name) };
    services.iter().filter(|(_, spec)| spec.public).map(|(name, _)| (name.clone(), label(name))).collect()
}

/// The host name's label for a public service that does not get the app's own name.
#[must_use]
pub fn joined_label(app: &AppName, service: &ServiceName) -> String {
    format!("{service}--{app}")
}
