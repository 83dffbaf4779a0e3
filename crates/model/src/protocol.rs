//! The protocols that a service can speak.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The protocol that instances speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// HTTP/1.1 in plain text.
    #[default]
    Http,
    /// HTTP/2 in plain text, with prior knowledge.
    Http2,
    /// gRPC: HTTP/2 in plain text.
    Grpc,
    /// Any protocol over TCP.
    Tcp,
    /// Datagrams of any protocol over UDP. Hosts of earlier versions reject this value.
    Udp,
    /// No protocol: the instance listens on no port and can't be reached. Hosts of earlier versions reject this value,
    /// instead of waiting for a port.
    None,
}

impl Protocol {
    /// The name in manifests and records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Http2 => "http2",
            Self::Grpc => "grpc",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::None => "none",
        }
    }

    /// Finds a protocol by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Http, Self::Http2, Self::Grpc, Self::Tcp, Self::Udp, Self::None]
            .into_iter()
            .find(|protocol| protocol.as_str() == name)
    }

    /// The URL scheme in the addresses of services with this protocol.
    #[must_use]
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::Http | Self::Http2 | Self::Grpc | Self::None => "http",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    /// Whether instances speak HTTP of any version.
    #[must_use]
    pub const fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Http2 | Self::Grpc)
    }

    /// Whether instances accept connections.
    #[must_use]
    pub const fn accepts_connections(self) -> bool {
        !matches!(self, Self::Udp | Self::None)
    }
}

/// What a TCP service speaks. Its sidecar counts the commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum AppProtocol {
    /// RESP2 or RESP3.
    Redis,
    /// Version 3 of PostgreSQL's frontend/backend protocol.
    Postgres,
}

impl AppProtocol {
    const ALL: [Self; 2] = [Self::Redis, Self::Postgres];

    /// The name in manifests and records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Postgres => "postgres",
        }
    }

    /// Finds a protocol by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.as_str() == name)
    }

    /// The method of its commands among a service's endpoints. Their path is `/COMMAND`.
    #[must_use]
    pub const fn method(self) -> &'static str {
        match self {
            Self::Redis => "REDIS",
            Self::Postgres => "POSTGRES",
        }
    }

    /// Finds a protocol by [`Self::method`].
    #[must_use]
    pub fn from_method(method: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.method() == method)
    }
}
