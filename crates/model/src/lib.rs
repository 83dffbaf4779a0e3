//! The objects that all parts of Atoll share: names, ids, roles, clusters, service specifications and reason codes.
//! `atoll-manifest` reads them from `atoll.toml`.
//!
//! This crate does no I/O (callers pass texts) and does not depend on a runtime.

/// Lets serde read and write a type as its text.
macro_rules! as_text {
    ($type:ty) => {
        impl TryFrom<String> for $type {
            type Error = <Self as std::str::FromStr>::Err;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(value: $type) -> Self {
                value.to_string()
            }
        }
    };
}

/// Describes a type that serde writes as text as a string in the OpenAPI document.
macro_rules! string_schema {
    ($type:ident) => {
        impl utoipa::PartialSchema for $type {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                <String as utoipa::PartialSchema>::schema()
            }
        }

        impl utoipa::ToSchema for $type {}
    };
}

pub mod aliases;
pub mod app;
pub mod backup;
pub mod balance;
pub mod build;
pub mod cache;
pub mod catalog;
pub mod cluster;
pub mod condition;
pub mod dockerfile;
pub mod domain;
pub mod duration;
pub mod egress;
pub mod explanation;
pub mod external;
pub mod feature;
pub mod files;
pub mod ids;
pub mod image;
pub mod kind;
pub mod limits;
pub mod listener;
pub mod mesh;
pub mod names;
pub mod network;
pub mod pattern;
pub mod placed;
pub mod protection;
pub mod protocol;
pub mod reason;
pub mod release;
pub mod roles;
pub mod route;
pub mod runtime;
pub mod scaling;
pub mod schedule;
pub mod secret;
pub mod selector;
pub mod share;
pub mod site;
pub mod size;
pub mod spec;
pub mod spelling;
pub mod tag;
pub mod telemetry;
pub mod template;
pub mod tls;
pub mod traffic;
pub mod variable;

pub use backup::BackupSpec;
pub use cache::{CacheRule, CacheRuleError, HostSpec, QueryKey, Tier};
pub use catalog::{Catalog, EndpointTls};
pub use cluster::ClusterName;
pub use condition::{Condition, ConditionError};
pub use external::ExternalEndpointUrl;
pub use feature::Feature;
pub use ids::{InstanceId, ObjectId, RevisionId};
pub use image::{Image, Resources, Volume};
pub use kind::{Kind, ScopeClass, Writer};
pub use limits::{Concurrency, RequestLimits};
pub use listener::Listener;
pub use mesh::{AllowFrom, AllowRule, CallTarget, GrpcPermit, HttpPermit, InstanceSelector};
pub use names::{
    AppName, ListName, NameError, NodeName, OrgName, PortName, RegionName, SecretName, ServiceName, SiteName,
    VolumeName,
};
pub use pattern::{PathPattern, PatternError};
pub use protection::Protection;
pub use protocol::{AppProtocol, Protocol};
pub use reason::{Hop, Reason};
pub use release::ReleaseSpec;
pub use roles::{Role, Roles};
pub use route::RouteSpec;
pub use scaling::{Queue, Scaling};
pub use schedule::{Schedule, ScheduleError};
pub use secret::SecretUse;
pub use selector::Selector;
pub use share::Share;
pub use spec::container::{self, ContainerSpec};
pub use spec::port::NamedPort;
pub use spec::restart::RestartPolicy;
pub use spec::shared_volume::SharedVolume;
pub use spec::{Bundle, Check, CheckKind, HttpCheck, Scale, ServiceSpec};
pub use tag::ClientTag;
pub use telemetry::{OtlpProtocol, Signal, TelemetrySpec};
pub use template::VariableTemplate;
pub use tls::{AcmeChallenge, ClientAuth, ClientAuthMode, HostTls, TlsVersion};
pub use traffic::TrafficSpec;
