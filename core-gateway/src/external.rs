//! Clusters that the platform does not run: where they are, who may call them, and requests to them.

pub(crate) mod catalogs;
pub(crate) mod fault;
mod file;
pub(crate) mod names;
mod pools;
pub(crate) mod secrets;
mod services;
pub(crate) mod table;
mod trust;

pub(crate) use catalogs::{CatalogContext, OwnCluster};
pub(crate) use fault::FaultKind;
pub(crate) use names::Resolver;
pub(crate) use pools::Pools;
pub(crate) use services::Services;
pub(crate) use table::{EndpointTable, NotFound};
pub(crate) use trust::Trust;

use atoll_model::{Catalog, ClusterName, EndpointTls, ExternalEndpointUrl, Protocol, Reason, SecretName};
use atoll_proxy::http::headers;
use atoll_routing::authorize::{AuthorizationPolicy, Caller, Operation, authorize};
use atoll_routing::endpoint::EndpointState;
use atoll_routing::path::normalize;
use atoll_wire::record;
use http::request;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

/// Stands for the instance in responses: clients need not know where it is.
pub(crate) const INSTANCE: &str = "outside/outside";

/// Most addresses of a service. Each is connected to every few seconds.
pub(crate) const ADDRESSES_MAX: usize = 512;

/// What control says about such a cluster.
#[derive(Debug)]
pub(crate) struct ExternalCluster {
    pub(crate) endpoints: Vec<ExternalEndpointUrl>,
    pub(crate) catalogs: Vec<Catalog>,
    /// How all of them are reached over TLS; `None`: those are that say so.
    pub(crate) tls: Option<EndpointTls>,
    pub(crate) secrets_version: u64,
    pub(crate) fingerprint: u64,
    pub(crate) protocol: Protocol,
    /// `None` if the rules can't be read: then no service may call.
    policy: Option<AuthorizationPolicy>,
}

/// An address that an endpoint stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EndpointAddress {
    /// The endpoint, as the manifest names it.
    pub(crate) endpoint: Arc<str>,
    /// The name or address that led there.
    pub(crate) host: Arc<str>,
    pub(crate) address: SocketAddr,
    /// Its part of the requests, compared with the others.
    pub(crate) weight: u16,
    /// The name that its certificate must have; `None`: plain text.
    pub(crate) tls: Option<Arc<str>>,
    pub(crate) state: PointState,
    /// Since when its source has not confirmed it.
    pub(crate) stale_since: Option<SystemTime>,
}

/// Whether an address serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PointState {
    /// It accepts connections, and its certificate is trusted.
    Healthy,
    /// It does not, for this reason.
    Unhealthy(String),
    /// It must not be connected to, for this reason.
    Refused(String),
}

impl EndpointAddress {
    /// Its state for the balancer.
    const fn health(&self) -> EndpointState {
        match self.state {
            PointState::Healthy => EndpointState::Healthy,
            PointState::Unhealthy(_) => EndpointState::Unhealthy,
            PointState::Refused(_) => EndpointState::Absent,
        }
    }
}

impl ExternalCluster {
    pub(crate) fn new(cluster: &ClusterName, public: bool, protocol: &str, told: &record::Outside) -> Self {
        // A later version may know other forms.
        let endpoints = told.endpoints.iter().filter_map(|text| text.parse().ok()).collect();
        let catalogs = told.catalogs.iter().filter_map(|text| serde_json::from_str(text).ok()).collect();
        let rules = atoll_wire::allow_rules(&told.allow).ok();
        let policy = rules.map(|rules| AuthorizationPolicy::new(cluster.clone(), public, &rules));
        Self {
            endpoints,
            catalogs,
            // One that is not understood would trust the wrong servers: then the usual ones are trusted, and asked for
            // TLS.
            tls: (!told.tls.is_empty()).then(|| serde_json::from_str(&told.tls).unwrap_or_default()),
            secrets_version: told.secrets_version,
            fingerprint: told.fingerprint(),
            protocol: Protocol::from_name(protocol).unwrap_or_default(),
            policy,
        }
    }

    /// The names of its endpoints and catalogs, as operators see them.
    pub(crate) fn named(&self) -> impl Iterator<Item = String> {
        let endpoints = self.endpoints.iter().map(ToString::to_string);
        endpoints.chain(self.catalogs.iter().map(ToString::to_string))
    }

    /// The version alone does not say so: a deploy may name another secret that has the same one.
    pub(crate) fn has_same_secrets(&self, other: &Self) -> bool {
        self.secrets_version == other.secrets_version && self.secrets().eq(other.secrets())
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        let of_catalogs = self.catalogs.iter().flat_map(Catalog::secrets);
        of_catalogs.chain(self.tls.iter().flat_map(EndpointTls::secrets))
    }

    /// Decides what the sidecar of a called instance decides for others: whether the caller may do this.
    pub(crate) fn authorize(&self, caller: Caller<'_>, head: &request::Parts) -> Result<(), Reason> {
        let is_bytes = head.headers.get(headers::PROTOCOL).is_some_and(|name| name == "tcp");
        if is_bytes != (self.protocol == Protocol::Tcp) || head.headers.contains_key(headers::PORT) {
            return Err(Reason::NotAuthorized);
        }
        let normal = normalize(head.uri.path()).ok();
        let asked = match is_bytes {
            true => Operation::Bytes,
            false => Operation::Http { method: head.method.as_str(), path: normal.as_ref() },
        };

        authorize(self.policy.as_ref(), caller, asked).map(|_why| ()).map_err(|refused| refused.reason())
    }
}
