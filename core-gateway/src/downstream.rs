//! Identifies the caller of a request and checks its permission. Callers are clients, through edges; services of this
//! region; and services of other regions, through their gateways.

use crate::views::Cluster;
use atoll_identity::{PeerIdentity, SpiffeId, SpiffeKind, TrustDomain};
use atoll_model::{ClusterName, NodeName, Reason, Role};
use atoll_proxy::http::headers;
use atoll_routing::authorize::Caller;
use http::HeaderValue;
use http::header::HeaderMap;
use std::sync::Arc;

/// The peer of a connection, as its certificate names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Peer {
    /// An edge or a gateway.
    Node { name: NodeName, is_edge: bool, is_gateway: bool },
    /// An instance of a service, through its sidecar.
    Service { name: ClusterName, id: HeaderValue },
}

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Downstream {
    /// A client.
    Client,
    /// A service.
    Service {
        caller: ClusterName,
        /// SPIFFE id of the calling service.
        id: HeaderValue,
        /// Whether another region's gateway has forwarded the call. Such a call goes to no further gateway.
        from_gateway: bool,
    },
}

impl Peer {
    /// Returns `None` for a peer that has no business here. The TLS policy refuses such peers earlier.
    pub(crate) fn of(peer: &PeerIdentity) -> Option<Self> {
        match peer.id.kind() {
            SpiffeKind::Node { node, .. } => Some(Self::Node {
                name: node,
                is_edge: peer.roles.has(Role::Edge),
                is_gateway: peer.roles.has(Role::Gateway),
            }),
            SpiffeKind::Workload(name) => {
                let id = HeaderValue::try_from(peer.id.as_str()).ok()?;
                Some(Self::Service { name, id })
            }
            SpiffeKind::Other => None,
        }
    }

    /// Name of the peer's node; `None` for a service.
    pub(crate) fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Node { name, .. } => Some(name),
            Self::Service { .. } => None,
        }
    }

    /// Identifies the caller. Only gateways may name a caller, and they must: exactly one, which is a service of our
    /// trust domain. A node that is both edge and gateway acts as a gateway when it names a caller, because its edge
    /// lets no client do so.
    pub(crate) fn identify_caller(
        &self,
        ours: &TrustDomain,
        fields: &HeaderMap,
    ) -> Result<Downstream, Reason> {
        let (is_edge, is_gateway) = match self {
            Self::Service { name, id } => {
                return Ok(Downstream::Service { caller: name.clone(), id: id.clone(), from_gateway: false });
            }
            Self::Node { is_edge, is_gateway, .. } => (*is_edge, *is_gateway),
        };
        let mut named = fields.get_all(headers::CALLER).iter();
        match (named.next(), named.next()) {
            (Some(id), None) if is_gateway => {
                let caller = service_of(id, ours).ok_or(Reason::NotAuthorized)?;
                Ok(Downstream::Service { caller, id: id.clone(), from_gateway: true })
            }
            (Some(_), _) if is_gateway => Err(Reason::NotAuthorized),
            _ if is_edge => Ok(Downstream::Client),
            _ => Err(Reason::NotAuthorized),
        }
    }
}

/// Returns the service that an id of our trust domain names.
fn service_of(id: &HeaderValue, ours: &TrustDomain) -> Option<ClusterName> {
    let id = SpiffeId::parse(id.to_str().ok()?).ok()?;
    match id.kind() {
        SpiffeKind::Workload(name) if id.trust_domain() == ours.as_str() => Some(name),
        _ => None,
    }
}

impl Downstream {
    /// The caller, as authorization rules see it.
    pub(crate) const fn as_caller(&self) -> Caller<'_> {
        match self {
            Self::Client => Caller::Public,
            Self::Service { caller, .. } => Caller::Service(caller),
        }
    }

    /// Returns the cluster named `asked` if this caller may request it: clients may request public clusters, services
    /// those of their own organization. Whether *this* service may call *that* one is decided at the called side.
    pub(crate) fn authorize(
        &self,
        asked: &str,
        known: Option<&Arc<Cluster>>,
    ) -> Result<Arc<Cluster>, Reason> {
        match self {
            Self::Client => known.filter(|cluster| cluster.public).cloned().ok_or(Reason::NotPublic),
            Self::Service { caller, .. } => {
                let same_org = asked.parse::<ClusterName>().is_ok_and(|asked| asked.org == caller.org);
                if !same_org {
                    return Err(Reason::NotAuthorized);
                }
                known.cloned().ok_or(Reason::NoRegion)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use atoll_model::Roles;
    use atoll_proxy::Destination;

    const WEB: &str = "spiffe://atoll.test/org/default/app/shop/service/web";

    fn peer(path: &str, roles: &[Role]) -> Peer {
        let identity = PeerIdentity {
            id: SpiffeId::parse(&format!("spiffe://atoll.test/{path}")).unwrap(),
            roles: roles.iter().fold(Roles::NONE, |all, role| all.with(*role)),
            region: None,
            epoch: None,
            serial: Vec::new(),
            not_before_ms: 0,
            not_after_ms: 0,
        };
        Peer::of(&identity).unwrap()
    }

    fn ask_as(peer: &Peer, callers: &[&str]) -> Result<Downstream, Reason> {
        let mut fields = HeaderMap::new();
        for caller in callers {
            fields.append(headers::CALLER, caller.parse().unwrap());
        }
        peer.identify_caller(&TrustDomain::new("atoll.test").unwrap(), &fields)
    }

    fn call(from_gateway: bool) -> Result<Downstream, Reason> {
        Ok(Downstream::Service {
            caller: "default/shop/web".parse().unwrap(),
            id: HeaderValue::from_static(WEB),
            from_gateway,
        })
    }

    #[test]
    fn a_caller_is_believed_from_gateways_alone_and_only_in_one_form() {
        let admin = "spiffe://atoll.test/org/default/app/shop/service/admin";
        let web = peer("org/default/app/shop/service/web", &[]);
        let edge = peer("node/fra1/fra1-edge", &[Role::Edge]);
        let gateway = peer("node/was1/was1-gateway", &[Role::Gateway]);
        let both = peer("node/fra1/fra1", &[Role::Edge, Role::Gateway]);
        let host = peer("node/fra1/fra1-host", &[Role::Host]);
        for forged in [&[][..], &[admin], &[WEB, admin]] {
            assert_eq!(ask_as(&web, forged), call(false), "its certificate says who it is");
            assert_eq!(ask_as(&edge, forged), Ok(Downstream::Client), "edges bring clients");
            assert_eq!(ask_as(&host, forged), Err(Reason::NotAuthorized));
        }
        assert_eq!(ask_as(&gateway, &[WEB]), call(true));
        assert_eq!(ask_as(&both, &[WEB]), call(true));
        assert_eq!(ask_as(&both, &[]), Ok(Downstream::Client));
        for bad in [
            &[][..],
            &[WEB, WEB],
            &["spiffe://other.test/org/default/app/shop/service/web"],
            &["spiffe://atoll.test/node/fra1/fra1-edge"],
            &["spiffe://atoll.test/org/default/app/shop"],
            &["default/shop/web"],
            &[""],
        ] {
            assert_eq!(ask_as(&gateway, bad), Err(Reason::NotAuthorized), "{bad:?}");
            assert!(bad.is_empty() || ask_as(&both, bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn clients_get_public_clusters_and_services_those_of_their_organization() {
        let cluster = |name: &str, public| {
            let to = Arc::new(Destination::new(name.parse().unwrap(), Default::default()));
            let (in_flight, counts) = (Arc::default(), Arc::default());
            Arc::new(Cluster {
                public,
                to,
                regions: Vec::new(),
                in_flight,
                counts,
                outside: None,
                egress: Vec::new(),
                leaves_as: None,
                protocol: atoll_model::Protocol::Http,
                ports: Vec::new(),
                port: 0,
            })
        };
        let (open, closed) = (cluster("default/shop/web", true), cluster("default/shop/api", false));
        let foreign = cluster("acme/shop/api", true);
        let may =
            |downstream: &Downstream, asked: &str, known| downstream.authorize(asked, known).map(|_| ());
        assert_eq!(may(&Downstream::Client, "default/shop/web", Some(&open)), Ok(()));
        assert_eq!(may(&Downstream::Client, "default/shop/api", Some(&closed)), Err(Reason::NotPublic));
        assert_eq!(may(&Downstream::Client, "x", None), Err(Reason::NotPublic));
        let web = call(false).unwrap();
        assert_eq!(may(&web, "default/shop/api", Some(&closed)), Ok(()));
        assert_eq!(may(&web, "default/none/such", None), Err(Reason::NoRegion));
        assert_eq!(may(&web, "acme/shop/api", Some(&foreign)), Err(Reason::NotAuthorized));
        assert_eq!(may(&web, "acme/none/such", None), Err(Reason::NotAuthorized), "says nothing of others");
        assert_eq!(may(&web, "%%", None), Err(Reason::NotAuthorized));
    }
}
