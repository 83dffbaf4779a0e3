//! Features that nodes announce, so that control refuses a setting which an older node would ignore.

/// A capability that older versions of a node lack, by its name in a node's facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature(pub &'static str);

impl Feature {
    /// A route's `region`.
    pub const ROUTE_REGION: Self = Self("route-region");
    /// WebAssembly filters.
    pub const FILTERS: Self = Self("filters");
    /// Access rules, rate limits and the other protections of domains.
    pub const PROTECTIONS: Self = Self("protections");
    /// Settings of control that are in the store.
    pub const PLATFORM_SETTINGS: Self = Self("platform-settings");
    /// Redis and PostgreSQL as a service's protocol.
    pub const APP_PROTOCOLS: Self = Self("app-protocols");
    /// The sidecar's xDS server.
    pub const XDS: Self = Self("xds");
    /// A service's `ports`. Without it, a node would lead their traffic to the main port.
    pub const NAMED_PORTS: Self = Self("named-ports");
    /// A service's `static`.
    pub const STATIC_SITES: Self = Self("static-sites");
    /// `http` and `inspect` in a service's `egress`.
    pub const EGRESS_INSPECTION: Self = Self("egress-inspection");
    /// A backup's `exclude`.
    pub const BACKUP_EXCLUDE: Self = Self("backup-exclude");
    /// A backup's `archive`.
    pub const BACKUP_ARCHIVE: Self = Self("backup-archive");
    /// A volume's `size`.
    pub const VOLUME_SIZES: Self = Self("volume-sizes");
    /// A host reads backups back when control asks.
    pub const BACKUP_VERIFICATION: Self = Self("backup-verification");
    /// A control node confirms its copies of bundles.
    pub const BUNDLE_CONFIRMATION: Self = Self("bundle-confirmation");

    /// The features that no key of a service names.
    pub const OTHERS: [Self; 6] = [
        Self::ROUTE_REGION,
        Self::FILTERS,
        Self::PROTECTIONS,
        Self::PLATFORM_SETTINGS,
        Self::BACKUP_VERIFICATION,
        Self::BUNDLE_CONFIRMATION,
    ];
}
