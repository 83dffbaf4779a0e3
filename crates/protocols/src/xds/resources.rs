//! Describes services as xDS resources. A service's listener, cluster and endpoints all have its name.

use atoll_model::Protocol;
use atoll_wire::Message;
use atoll_wire::xds::{self, Any, Empty};
use std::collections::BTreeMap;

const URL_PREFIX: &str = "type.googleapis.com/envoy.";
/// The route configuration with a virtual host for each declared service.
const ROUTES_NAME: &str = "atoll";

/// In the order in which updates are sent, so that nothing refers to what the client lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceType {
    Cluster,
    Endpoints,
    Listener,
    Routes,
}

impl ResourceType {
    const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "config.cluster.v3.Cluster",
            Self::Endpoints => "config.endpoint.v3.ClusterLoadAssignment",
            Self::Listener => "config.listener.v3.Listener",
            Self::Routes => "config.route.v3.RouteConfiguration",
        }
    }

    pub(super) fn url(self) -> String {
        [URL_PREFIX, self.name()].concat()
    }

    pub(super) fn from_url(url: &str) -> Option<Self> {
        let name = url.strip_prefix(URL_PREFIX)?;
        [Self::Cluster, Self::Endpoints, Self::Listener, Self::Routes]
            .into_iter()
            .find(|kind| kind.name() == name)
    }
}

/// A service as its caller reaches it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Service {
    /// What it speaks.
    pub protocol: Protocol,
    /// The sidecar's port on loopback that leads to it.
    pub port: u32,
    /// Whether any region has a healthy instance.
    pub is_healthy: bool,
}

/// The services that one client asks about.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The names that a wildcard stands for.
    pub declared: Vec<String>,
    /// Those that exist, by the name that the client uses.
    pub services: BTreeMap<String, Service>,
}

impl Catalog {
    pub(super) fn resource(&self, kind: ResourceType, name: &str) -> Option<Any> {
        let service = self.services.get(name);
        match kind {
            ResourceType::Cluster => Some(any(kind.name(), &cluster(name, service?))),
            // Clients keep endpoints that a response leaves out.
            ResourceType::Endpoints => Some(any(kind.name(), &endpoints(name, service))),
            ResourceType::Listener => {
                service?.protocol.is_http().then(|| any(kind.name(), &api_listener(name)))
            }
            ResourceType::Routes => (name == ROUTES_NAME).then(|| any(kind.name(), &self.routes())),
        }
    }

    fn routes(&self) -> xds::RouteConfiguration {
        let services = self
            .services
            .iter()
            .filter(|(name, service)| service.protocol.is_http() && self.declared.contains(name));
        let hosts = services.map(|(name, _)| virtual_host(name, vec![name.clone(), format!("{name}:*")]));
        xds::RouteConfiguration { name: ROUTES_NAME.to_owned(), virtual_hosts: hosts.collect() }
    }
}

fn any(name: &str, message: &impl Message) -> Any {
    Any { type_url: [URL_PREFIX, name].concat(), value: message.encode_to_vec() }
}

fn virtual_host(name: &str, domains: Vec<String>) -> xds::VirtualHost {
    let route = xds::Route {
        r#match: Some(xds::RouteMatch { prefix: "/".to_owned() }),
        route: Some(xds::RouteAction { cluster: name.to_owned(), timeout: Some(Empty {}) }),
    };
    xds::VirtualHost { name: name.to_owned(), domains, routes: vec![route] }
}

fn api_listener(name: &str) -> xds::Listener {
    let router = any("extensions.filters.http.router.v3.Router", &Empty {});
    let virtual_hosts = vec![virtual_host(name, vec!["*".to_owned()])];
    let manager = xds::HttpConnectionManager {
        route_config: Some(xds::RouteConfiguration { name: name.to_owned(), virtual_hosts }),
        http_filters: vec![xds::HttpFilter { name: "router".to_owned(), typed_config: Some(router) }],
    };
    let manager =
        any("extensions.filters.network.http_connection_manager.v3.HttpConnectionManager", &manager);
    xds::Listener {
        name: name.to_owned(),
        api_listener: Some(xds::ApiListener { api_listener: Some(manager) }),
    }
}

fn cluster(name: &str, service: &Service) -> xds::Cluster {
    const OPTIONS: &str = "extensions.upstreams.http.v3.HttpProtocolOptions";
    let source = xds::ConfigSource {
        ads: Some(Empty {}),
        resource_api_version: xds::config_source::ApiVersion::V3.into(),
    };
    let http2 = matches!(service.protocol, Protocol::Http2 | Protocol::Grpc).then(|| {
        let explicit_http_config = Some(xds::ExplicitHttpConfig { http2_protocol_options: Some(Empty {}) });
        (format!("envoy.{OPTIONS}"), any(OPTIONS, &xds::HttpProtocolOptions { explicit_http_config }))
    });
    xds::Cluster {
        name: name.to_owned(),
        r#type: xds::cluster::DiscoveryType::Eds.into(),
        eds_cluster_config: Some(xds::EdsClusterConfig { eds_config: Some(source) }),
        typed_extension_protocol_options: http2.into_iter().collect(),
    }
}

fn endpoints(name: &str, service: Option<&Service>) -> xds::ClusterLoadAssignment {
    use xds::lb_endpoint::HealthStatus::{Healthy, Unhealthy};
    let locality = |service: &Service| {
        let socket_address =
            Some(xds::SocketAddress { address: "127.0.0.1".to_owned(), port_value: service.port });
        let endpoint = xds::LbEndpoint {
            endpoint: Some(xds::Endpoint { address: Some(xds::Address { socket_address }) }),
            health_status: if service.is_healthy { Healthy } else { Unhealthy }.into(),
        };
        // gRPC ignores a locality without a weight.
        let load_balancing_weight = Some(xds::UInt32Value { value: 1 });
        xds::LocalityLbEndpoints {
            locality: Some(Empty {}),
            lb_endpoints: vec![endpoint],
            load_balancing_weight,
        }
    };
    xds::ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints: service.map(locality).into_iter().collect(),
    }
}
