//! The messages that nodes exchange, generated from `proto/` (`tests/generated.rs` does that), and their conversions to
//! [`atoll_model`].

#![allow(
    clippy::all,
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]

// Nested as the .proto packages are, because the generated code refers to its neighbours by path.
mod atoll {
    pub mod record {
        pub mod v1 {
            include!("generated/atoll.record.v1.rs");
        }
    }
    pub mod gossip {
        pub mod v1 {
            include!("generated/atoll.gossip.v1.rs");
        }
    }
    pub mod node {
        pub mod v1 {
            include!("generated/atoll.node.v1.rs");
        }
    }
    pub mod tunnel {
        pub mod v1 {
            include!("generated/atoll.tunnel.v1.rs");
        }
    }
    pub mod stats {
        pub mod v1 {
            include!("generated/atoll.stats.v1.rs");
        }
    }
    pub mod sidecar {
        pub mod v1 {
            include!("generated/atoll.sidecar.v1.rs");
        }
    }
}

/// The part of etcd's API that control uses.
pub mod etcd {
    include!("generated/etcdserverpb.rs");
}

/// The part of the OpenTelemetry protocol that nodes send.
pub mod otlp {
    include!("generated/otlp.rs");
}

/// The part of Envoy's discovery API that sidecars serve.
pub mod xds {
    include!("generated/xds.rs");
}

/// What gossip peers exchange.
pub use atoll::gossip::v1 as gossip;
/// The node plane.
pub use atoll::node::v1 as node;
/// Records and their bodies.
pub use atoll::record::v1 as record;
/// Between host and sidecar.
pub use atoll::sidecar::v1 as sidecar;
/// Counts of requests, on their way from sidecars and edges to control.
pub use atoll::stats::v1 as stats;
/// The control stream of a tunnel.
pub use atoll::tunnel::v1 as tunnel;

/// Before a domain's name, in requests for certificates: its RSA certificate. No domain has a slash.
pub const RSA_PREFIX: &str = "rsa/";

/// The same for the certificate that replaces the usual one at the edge's site.
pub const SITE_PREFIX: &str = "site/";

mod convert;

pub use convert::{
    CacheRuleError, RecordError, SpecError, allow_rules, balance_of, named_ports, request_limits, shares_of,
};
/// Re-exported so that users encode and decode with the version that generated the types.
pub use prost::{DecodeError, Message};
