//! Features that nodes announce, so that control refuses a setting which an older node would ignore.

/// A capability that older versions of a node lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A route's `region`.
    RouteRegion,
    /// WebAssembly filters.
    Filters,
    /// Redis and PostgreSQL as a service's protocol.
    AppProtocols,
    /// The sidecar's xDS server.
    Xds,
    /// Settings of control that are in the store.
    PlatformSettings,
}

impl Feature {
    /// The features of this version.
    pub const ALL: [Self; 5] =
        [Self::RouteRegion, Self::Filters, Self::AppProtocols, Self::Xds, Self::PlatformSettings];

    /// The name in a node's facts.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::RouteRegion => "route-region",
            Self::Filters => "filters",
            Self::AppProtocols => "app-protocols",
            Self::Xds => "xds",
            Self::PlatformSettings => "platform-settings",
        }
    }
}
