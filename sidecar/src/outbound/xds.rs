//! The instance's xDS server (ADS, state of the world). Each service has one endpoint, a port of this sidecar, so mTLS
//! and authorization apply as to any call (decision 92).

use super::http::{Caller, not_internal};
use super::names::{CallTarget, MeshName};
use atoll_model::{ClusterName, Protocol};
use atoll_protocols::xds::{Catalog, Service, Session};
use atoll_proxy::net::admission::Admissions;
use atoll_proxy::{Body, Exchange, Handler};
use atoll_wire::sidecar::SidecarState;
use bytes::Bytes;
use futures_util::{future, stream};
use http::Response;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::warn;

const ADS_PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
/// gRPC opens one for each target in each process.
const STREAMS_MAX: usize = 256;
/// Only gateways know the health of other regions, and they have to be asked.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The gRPC status codes that end a stream.
mod status {
    pub(super) const OK: u16 = 0;
    pub(super) const INVALID_ARGUMENT: u16 = 3;
    pub(super) const RESOURCE_EXHAUSTED: u16 = 8;
    pub(super) const UNIMPLEMENTED: u16 = 12;
}

#[derive(Debug)]
pub(super) struct XdsServer {
    caller: Rc<Caller>,
    port: Cell<u32>,
    /// The services in `calls`, each with a listener of its own.
    declared: RefCell<Vec<(ClusterName, Service)>>,
    streams: Admissions,
}

/// Serves ADS. Any other request is a call to the service that its authority names.
#[derive(Debug)]
pub(super) struct XdsHandler(pub(super) Rc<XdsServer>);

impl Handler for XdsHandler {
    async fn handle(&self, exchange: Exchange) -> Response<Body> {
        if let Some(name) = self.0.mesh_name(exchange.host()).filter(|_| !is_discovery(&exchange)) {
            return self.0.caller.call(&CallTarget { name, port: None, number: None }, exchange).await;
        }
        if !is_discovery(&exchange) {
            return not_internal(exchange.request.headers());
        }
        let (mut fields, body) = match self.0.streams.take() {
            _ if exchange.request.uri().path() != ADS_PATH => {
                (trailers(status::UNIMPLEMENTED, "only ADS with api_type GRPC is served"), Body::empty())
            }
            None => {
                (trailers(status::RESOURCE_EXHAUSTED, "the instance has too many xDS streams"), Body::empty())
            }
            Some(admission) => {
                (HeaderMap::new(), AdsStream::serve(&self.0, exchange.request.into_body()).holding(admission))
            }
        };
        fields.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        let mut response = Response::new(body);
        *response.headers_mut() = fields;
        response
    }
}

fn is_discovery(exchange: &Exchange) -> bool {
    let path = exchange.request.uri().path();
    path.starts_with("/envoy.service.") && path.contains("DiscoveryService/")
}

fn trailers(status: u16, message: &str) -> HeaderMap {
    let mut fields = HeaderMap::new();
    fields.insert("grpc-status", status.into());
    if let Ok(message) = message.try_into() {
        fields.insert("grpc-message", message);
    }
    fields
}

impl XdsServer {
    pub(super) fn new(caller: Rc<Caller>) -> Rc<Self> {
        Rc::new(Self {
            caller,
            port: Cell::new(0),
            declared: RefCell::default(),
            streams: Admissions::new(STREAMS_MAX),
        })
    }

    /// Applies the host's state.
    pub(super) fn update(&self, state: &SidecarState) {
        self.port.set(state.xds_port);
        let calls = state.calls.iter().filter(|call| call.port != 0 && state.xds_port != 0);
        let declared = calls.filter_map(|call| {
            let protocol = Protocol::from_name(&call.protocol)?;
            Some((call.cluster.parse().ok()?, Service { protocol, port: call.port, is_healthy: true }))
        });
        self.declared.replace(declared.collect());
    }

    /// Reads `api` or `api.shop.internal`, perhaps with a port. Both are of the instance's own organization.
    fn mesh_name(&self, name: &str) -> Option<MeshName> {
        let (host, own) = (name.split(':').next()?, &self.caller.own);
        let name = self.caller.alias_target(host).or_else(|| MeshName::parse(host, own));
        name.or_else(|| MeshName::sibling(host, own))
    }

    /// The names that a wildcard subscription gets.
    fn declared_names(&self) -> Vec<String> {
        let name = |(cluster, _): &(ClusterName, Service)| match cluster.app == self.caller.own.app {
            true => cluster.service.to_string(),
            false => MeshName::from(cluster.clone()).to_string(),
        };
        self.declared.borrow().iter().map(name).collect()
    }

    /// While no gateway answers, what was `known` holds: clients must not drop a service for that.
    async fn find(&self, name: &str, known: Option<Service>) -> Option<Service> {
        let name = self.mesh_name(name)?;
        let is_it =
            |(cluster, _): &&(ClusterName, Service)| *cluster == name.cluster && name.selector.is_none();
        let declared = self.declared.borrow().iter().find(is_it).map(|(_, service)| *service);
        let by_authority = |protocol, is_healthy| Service { protocol, port: self.port.get(), is_healthy };
        match (self.caller.mesh.lookup(&name).await, declared) {
            (Ok(found), Some(declared)) => {
                Some(Service { is_healthy: found.is_some_and(|found| found.is_healthy), ..declared })
            }
            (Ok(found), None) => found
                .filter(|found| found.protocol().is_http())
                .map(|found| by_authority(found.protocol(), found.is_healthy)),
            (Err(_), _) => Some(known.or(declared).unwrap_or_else(|| by_authority(Protocol::Grpc, true))),
        }
    }
}

/// One client's stream. It runs as its response is read, so a client that reads nothing makes nothing queue up.
struct AdsStream {
    server: Rc<XdsServer>,
    requests: Body,
    session: Session,
    catalog: Catalog,
}

impl AdsStream {
    fn serve(server: &Rc<XdsServer>, requests: Body) -> Body {
        let stream = Self {
            server: Rc::clone(server),
            requests,
            session: Session::default(),
            catalog: Catalog::default(),
        };
        Body::boxed(StreamBody::new(stream::unfold(Some(stream), |stream| async {
            let mut stream = stream?;
            Some(match stream.next().await {
                Ok(responses) => (Ok(Frame::data(responses)), Some(stream)),
                Err(trailers) => (Ok(Frame::trailers(trailers)), None),
            })
        })))
    }

    /// Waits for something to send. The error has the trailers that end the stream.
    async fn next(&mut self) -> Result<Bytes, HeaderMap> {
        loop {
            if let Ok(frame) = tokio::time::timeout(REFRESH_INTERVAL, self.requests.frame()).await {
                let data = frame.and_then(|frame| frame.ok()?.into_data().ok());
                let rejections = self.session.receive(&data.ok_or_else(|| trailers(status::OK, ""))?);
                for why in
                    rejections.map_err(|error| trailers(status::INVALID_ARGUMENT, &error.to_string()))?
                {
                    if let Some(left_out) = self.server.caller.failures.take(Instant::now()) {
                        warn!(why, left_out, "an xDS client has rejected a response");
                    }
                }
            }
            self.refresh().await;
            let responses = self.session.responses(&self.catalog);
            if !responses.is_empty() {
                return Ok(responses.into());
            }
        }
    }

    async fn refresh(&mut self) {
        let declared = self.server.declared_names();
        let find = async |name: String| {
            let service = self.server.find(&name, self.catalog.services.get(&name).copied()).await?;
            Some((name, service))
        };
        let services = future::join_all(self.session.services(&declared).into_iter().map(find)).await;
        self.catalog = Catalog { declared, services: services.into_iter().flatten().collect() };
    }
}
