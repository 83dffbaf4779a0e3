//! Organizations and their quotas.

use crate::tokens::TokenRole;
use atoll_model::OrgName;
use atoll_model::protection::Rate;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The caller's token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct Whoami {
    /// The organization.
    pub org: String,
    /// The token's id.
    pub token: String,
    /// The token's name.
    pub name: String,
    #[schema(value_type = TokenRole)]
    pub role: String,
    /// When the token expires, ms since 1970; null if it does not.
    pub expires_ms: Option<u64>,
    /// The only apps that it may touch; empty: all of the organization.
    pub apps: Vec<String>,
    /// The id of the member who has signed in; null for other tokens.
    pub member: Option<String>,
}

/// A request for a new organization.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = OrgWish)]
pub struct OrgRequest {
    /// Its name: a letter, then letters, digits and single dashes.
    #[schema(value_type = String)]
    pub name: OrgName,
}

/// An organization.
#[derive(Debug, Serialize, ToSchema)]
pub struct OrgView {
    /// Null for the first organization, which always exists.
    pub id: Option<String>,
    pub name: String,
    pub created_ms: Option<u64>,
    pub apps: usize,
    pub tokens: usize,
    /// What an operator has set.
    pub quotas: Quotas,
    /// `active`, `suspending` or `suspended`.
    pub state: String,
    /// While it is `suspending`: a sentence for each node that may still run or serve something of it.
    pub pending: Vec<String>,
}

/// An organization that was removed.
#[derive(Debug, Serialize, ToSchema)]
pub struct OrgRemoved {
    pub name: String,
    pub removed: bool,
    /// The number of tokens that were revoked with it.
    pub tokens: usize,
}

/// How much an organization may have. Null leaves the default, which is no limit unless it is said.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Quotas {
    /// Apps, previews included.
    pub apps: Option<u64>,
    /// The sum of `max` over all services and regions.
    pub instances: Option<u64>,
    /// Custom domains, over all apps.
    pub domains: Option<u64>,
    /// Uploaded files. `control.bundles.org_bytes_max` is the default and the maximum.
    pub bundle_bytes: Option<u64>,
    /// Entries in lists of addresses. Default: 100,000, and 2,000,000 for the first organization.
    pub addresses: Option<u64>,
    /// HTTP requests to all apps at all edges, such as `1000/s` or `5000000/d`.
    #[schema(value_type = Option<String>)]
    pub requests: Option<Rate>,
    /// The sum of `resources.memory` over the instances that count for `instances`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The same for `resources.cpu`, in thousandths of a processor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_millis: Option<u64>,
    /// The same for `resources.disk`. Each build may use as much again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// The `resources.memory` of services that are deployed without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_memory_bytes: Option<u64>,
    /// The same for `resources.cpu`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_cpu_millis: Option<u32>,
    /// The same for `resources.disk`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_disk_bytes: Option<u64>,
    /// The sum of the volumes' `size` over those instances, and over the volumes that no instance has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_bytes: Option<u64>,
    /// The `size` of new volumes that are deployed without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_volume_bytes: Option<u64>,
    /// The size of the oldest backup of all volumes, and what later ones have added. Beyond it, backups fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_bytes: Option<u64>,
    /// Whether each service that is deployed gets `microvm`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_microvms: bool,
}

impl Quotas {
    /// Flags of `atoll orgs quota` that give all of an organization's files a hard limit.
    pub const DISK_EXAMPLE: &str =
        "--volumes 10GiB --default-volume-size 1GiB --disk 4GiB --default-disk 1GiB --backups 20GiB";
    /// How the services of [`QuotaView::outside_disk_quotas`] get their limits.
    pub const DISK_LIMITS_ADVICE: &str =
        "deploy them again, with a `size` for each volume: the default size is only for new volumes";
}

/// An organization's quotas.
#[derive(Debug, Serialize, ToSchema)]
pub struct QuotaView {
    pub org: String,
    /// What an operator has set.
    pub set: Quotas,
    /// What holds, with the defaults.
    pub quotas: Quotas,
    pub used: QuotaUsage,
    /// With `require_microvms`, the services that were deployed before that, as `APP/SERVICE`.
    pub outside_microvms: Vec<String>,
    /// The services that lack `resources.disk` or a volume's `size`, although there is a quota of that.
    pub outside_disk_quotas: Vec<String>,
}

/// What counts against the quotas.
#[derive(Debug, Serialize, ToSchema)]
pub struct QuotaUsage {
    pub apps: usize,
    pub instances: u64,
    pub domains: usize,
    pub bundle_bytes: u64,
    pub addresses: u64,
    pub memory_bytes: u64,
    pub cpu_millis: u64,
    pub disk_bytes: u64,
    pub volume_bytes: u64,
    pub backup_bytes: u64,
}
