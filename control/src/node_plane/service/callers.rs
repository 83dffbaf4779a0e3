//! Identifies the node that calls, and checks its roles.

use super::{NodePlaneService, unavailable};
use crate::history::Archive;
use crate::node_plane::build::BuildCall;
use crate::node_plane::tls::Peer;
use crate::state::store::Store;
use crate::state::store::objects::Node;
use atoll_identity::{PeerIdentity, SpiffeKind};
use atoll_model::{NodeName, OrgName, Role};
use atoll_process::clock::unix_ms;
use atoll_wire::node::BuildPiece;
use std::sync::Arc;
use tonic::{Request, Status, Streaming};

impl NodePlaneService {
    /// The calling node, as stored. Fails if it was removed or never joined.
    pub(super) fn node<T>(&self, request: &Request<T>) -> Result<(Arc<PeerIdentity>, Node), Status> {
        let identity = peer(request)?;
        let node = known(&self.store, &identity).ok_or_else(|| {
            self.metrics.refused.inc();
            tracing::warn!(peer = %identity.id, "refused a node that was removed or never joined");
            Status::permission_denied("this node was removed, or never joined")
        })?;
        Ok((identity, node))
    }

    /// The history's segments, for a control node.
    pub(super) fn archive<T>(&self, request: &Request<T>) -> Result<&Archive, Status> {
        self.control(request)?;
        self.history
            .as_ref()
            .map(|history| &history.archive)
            .ok_or_else(|| Status::unimplemented("no history is kept"))
    }

    /// Lets only control nodes pass. One that has never led is not stored: it has its certificate from its own copy of
    /// the CA.
    pub(super) fn control<T>(&self, request: &Request<T>) -> Result<NodeName, Status> {
        let identity = peer(request)?;
        let name = identity.id.node_name().filter(|name| {
            let stored = self.store.get::<Node>(&format!("{}/{name}", OrgName::default_org()));
            identity.roles.has(Role::Control) && (stored.is_none() || known(&self.store, &identity).is_some())
        });
        name.ok_or_else(|| {
            self.metrics.refused.inc();
            tracing::warn!(peer = %identity.id, "refused a call that only control nodes may make");
            Status::permission_denied("only control nodes get all bundles and the history")
        })
    }

    /// Stores a control node that has never led, so that it is served in its other roles.
    pub(super) async fn register(&self, name: &NodeName, identity: &PeerIdentity) -> Result<(), Status> {
        let org = OrgName::default_org();
        let SpiffeKind::Node { site, .. } = identity.id.kind() else { return Ok(()) };
        let (Some(region), Some(epoch)) = (identity.region.clone(), identity.epoch) else { return Ok(()) };
        if self.store.get::<Node>(&format!("{org}/{name}")).is_some() {
            return Ok(());
        }
        let (name, roles) = (name.clone(), identity.roles);
        let node = Node { org, name, site, region, roles, epoch, joined_ms: unix_ms(), removed: false };
        let stored = self.store.change(move |change| change.put(&node)).await;
        stored.map(|_| ()).map_err(|error| unavailable(&error))
    }

    /// Lets only the host of a running build, or a control node, pass.
    pub(super) async fn build_call(
        &self,
        request: Request<Streaming<BuildPiece>>,
    ) -> Result<BuildCall, Status> {
        let (_, node) = self.node(&request)?;
        BuildCall::accept(&self.store, &self.bundles, &node, request.into_inner()).await.inspect_err(|_| {
            self.metrics.refused.inc();
        })
    }

    /// Lets only edges pass: nobody else may have the keys of public TLS.
    pub(super) fn edge<T>(&self, request: &Request<T>) -> Result<Node, Status> {
        let (identity, node) = self.node(request)?;
        if node.roles.has(Role::Edge) && identity.roles.has(Role::Edge) {
            return Ok(node);
        }
        self.metrics.refused.inc();
        tracing::warn!(node = %node.name, "refused TLS keys to a node without the role edge");
        Err(Status::permission_denied("only edges get public certificates and their keys"))
    }
}

/// The caller, by its certificate.
pub(super) fn peer<T>(request: &Request<T>) -> Result<Arc<PeerIdentity>, Status> {
    let identity = request.extensions().get::<Peer>().and_then(|peer| peer.identity.clone());
    identity.ok_or_else(|| Status::unauthenticated("this call needs the node's certificate"))
}

/// Finds the stored node of an identity. The epoch must match, so certificates from before a removal and a new join are
/// invalid.
pub(super) fn known(store: &Store, identity: &PeerIdentity) -> Option<Node> {
    let (org, name) = (OrgName::default_org(), identity.id.node_name()?);
    let node = store.get::<Node>(&format!("{org}/{name}"))?;
    (!node.removed && identity.epoch == Some(node.epoch)).then_some(node)
}
