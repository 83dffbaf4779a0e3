//! Names within the mesh: `[[HOSTNAME.]REGION.]SERVICE.APP.internal`.

use atoll_model::{ClusterName, InstanceSelector};
use atoll_proxy::http::headers::{self, set};
use atoll_routing::instance_address::{instance_address, service_address};
use http::HeaderMap;
use std::fmt;
use std::net::Ipv4Addr;

/// A service, its instances in one region, or one of those.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct MeshName {
    pub(crate) cluster: ClusterName,
    pub(crate) selector: Option<InstanceSelector>,
}

/// Where a call goes.
#[derive(Debug, Clone)]
pub(crate) struct CallTarget {
    pub(crate) name: MeshName,
    /// The name of a port, or the number of an undeclared one; `None`: the main port.
    pub(crate) port: Option<String>,
    /// The number that was called: see [`headers::CALLER_ADDRESS`].
    pub(crate) number: Option<u16>,
}

impl MeshName {
    /// Reads a full name in the organization of `own`; `None` for any other name.
    pub(crate) fn parse(host: &str, own: &ClusterName) -> Option<Self> {
        let host = host.to_ascii_lowercase();
        let mut labels = host.strip_suffix('.').unwrap_or(&host).strip_suffix(".internal")?.rsplitn(3, '.');
        let (app, service) = (labels.next()?.parse().ok()?, labels.next()?.parse().ok()?);
        let selector = labels.next().map(str::parse).transpose().ok()?;
        Some(Self { cluster: ClusterName { org: own.org.clone(), app, service }, selector })
    }

    /// Reads the bare name of a service in the app of `own`.
    pub(crate) fn sibling(host: &str, own: &ClusterName) -> Option<Self> {
        Some(ClusterName { service: host.to_ascii_lowercase().parse().ok()?, ..own.clone() }.into())
    }

    /// The same service with another selector.
    pub(crate) fn with(&self, selector: InstanceSelector) -> Self {
        Self { cluster: self.cluster.clone(), selector: Some(selector) }
    }

    /// The address on which all nodes agree. The name of a region has none.
    pub(crate) fn mesh_address(&self) -> Option<Ipv4Addr> {
        let cluster = self.cluster.to_string();
        let Some(InstanceSelector { region, hostname }) = &self.selector else {
            return Some(service_address(&cluster));
        };
        Some(instance_address(&cluster, region.as_str(), hostname.as_ref()?))
    }

    /// Tells the gateway about the selector.
    pub(crate) fn announce(&self, fields: &mut HeaderMap) {
        if let Some(selector) = &self.selector {
            set(fields, headers::SELECTOR, &selector.to_string());
        }
    }
}

impl From<ClusterName> for MeshName {
    fn from(cluster: ClusterName) -> Self {
        Self { cluster, selector: None }
    }
}

impl fmt::Display for MeshName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(selector) = &self.selector {
            write!(f, "{selector}.")?;
        }
        write!(f, "{}.{}.internal", self.cluster.service, self.cluster.app)
    }
}

impl CallTarget {
    /// Tells the next hops where a request goes.
    pub(crate) fn announce(&self, fields: &mut HeaderMap) {
        // Formatting it would take a hundredth of a call's instructions.
        let ClusterName { org, app, service } = &self.name.cluster;
        set(fields, headers::CLUSTER, &[org.as_str(), app.as_str(), service.as_str()].join("/"));
        self.name.announce(fields);
        if let Some(port) = &self.port {
            set(fields, headers::PORT, port.as_str());
        }
    }
}

impl From<ClusterName> for CallTarget {
    fn from(cluster: ClusterName) -> Self {
        Self { name: cluster.into(), port: None, number: None }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn only_names_of_the_mesh_name_services() {
        let own: ClusterName = "acme/shop/web".parse().unwrap();
        let of = |host: &str| MeshName::parse(host, &own).map(|name| name.cluster.to_string());
        assert_eq!(of("api.shop.internal").as_deref(), Some("acme/shop/api"));
        assert_eq!(of("API.Billing.INTERNAL.").as_deref(), Some("acme/billing/api"));
        for host in ["api.shop.internal", "fra.api.shop.internal", "vol-1.fra.api.shop.internal"] {
            assert_eq!(of(host).as_deref(), Some("acme/shop/api"));
            assert_eq!(MeshName::parse(host, &own).unwrap().to_string(), host);
        }
        for host in [
            "example.com",
            "internal",
            "shop.internal",
            "a.b.c.d.e.internal",
            ".api.shop.internal",
            "api.shop.internal.evil",
            "..internal",
            "a..internal",
        ] {
            assert_eq!(of(host), None, "{host}");
        }
    }
}
