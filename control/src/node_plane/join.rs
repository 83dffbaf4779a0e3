//! Joins nodes: burns the token and records the node, both or neither.

use super::renewal::note_keys;
use super::renewal::{NodeCertificates, der, subject_of};
use crate::apps::records;
use crate::apps::regions::Regions;
use crate::state::audit::{NodeAuditEvent, record_node_event};
use crate::state::store::objects::{JoinToken, Node, NodeKeys};
use crate::state::store::{Change, StoreError};
use atoll_identity::SpiffeId;
use atoll_mesh_ca::token::{JoinWish, TokenUse, check};
use atoll_mesh_ca::{CaError, MeshCa, TokenRefusal, token};
use atoll_model::{NodeName, OrgName, RegionName, Role, Roles, SiteName};
use atoll_wire::node::JoinRequest;
use atoll_wire::record::Denial;
use std::sync::Mutex;
use std::sync::PoisonError;

/// Why a node can't join. The log has the details; the node gets one general sentence.
#[derive(Debug, thiserror::Error)]
pub(super) enum JoinError {
    #[error("{0}")]
    Token(#[from] TokenRefusal),
    #[error("a node of this name has joined already: remove it first, or bind the token to the name")]
    NameTaken,
    #[error("this name is reserved")]
    Reserved,
    #[error("the token is for the region {0}")]
    Region(RegionName),
    #[error("its key was certified before, for {0}: a key joins once, and that of a removed node stays out")]
    KnownKey(String),
    #[error("{0}")]
    Ca(#[from] CaError),
    #[error("{0}")]
    Store(#[from] StoreError),
    #[error("{0}")]
    Handover(#[from] crate::tasks::ca::KeysError),
    #[error("{0}")]
    OtherStore(&'static str),
    #[error("{0}")]
    Settings(std::io::Error),
}

/// The identity that a joining node claims.
#[derive(Debug)]
pub(super) struct NodeClaim {
    pub(super) node: NodeName,
    pub(super) site: SiteName,
    pub(super) region: RegionName,
    pub(super) roles: Roles,
}

impl NodeClaim {
    /// Parses the claim. Returns `None` if a name is malformed or no role is requested.
    pub(super) fn read(request: &JoinRequest) -> Option<Self> {
        let roles: Roles =
            request.roles.iter().map(|role| role.parse::<Role>().ok()).collect::<Option<_>>()?;
        let wish = Self {
            node: request.node.parse().ok()?,
            site: request.site.parse().ok()?,
            region: request.region.parse().ok()?,
            roles,
        };
        (!roles.is_empty()).then_some(wish)
    }
}

impl JoinError {
    /// The message for the node. Without a valid token it learns only that the join was refused.
    pub(super) const fn public(&self) -> &'static str {
        match self {
            Self::KnownKey(_) => {
                "this node's key was certified before, and joins only once: delete the folder `identity` of its data \
                 folder, so that it makes a new one"
            }
            Self::OtherStore(why) => why,
            Self::Settings(_) => "control can't read a file that its settings name; its log says which",
            _ => TokenRefusal::PUBLIC,
        }
    }
}

/// Burns the token and issues the identity, within one store change.
#[expect(clippy::too_many_arguments, reason = "one step, all of whose inputs are named")]
pub(super) fn join(
    change: &mut Change<'_>,
    ca: &MeshCa,
    presented: &token::JoinToken,
    wish: &NodeClaim,
    csr: &[u8],
    record_csr: &[u8],
    regions: &Regions,
    now_ms: u64,
) -> Result<NodeCertificates, JoinError> {
    let org = OrgName::default_org();
    let stored = change.get::<JoinToken>(&format!("{org}/{}", presented.id));
    let NodeClaim { node, site, region, roles } = wish;
    let wish = JoinWish { node, roles: Some(*roles), site: Some(site) };
    check(stored.as_ref().map(|stored| &stored.record), presented, &wish, now_ms)?;
    let mut stored = stored.ok_or(TokenRefusal::Unknown)?;
    if stored.record.region != *region {
        return Err(JoinError::Region(stored.record.region));
    }
    if atoll_gossip::authority::is_reserved(node.as_str()) {
        return Err(JoinError::Reserved);
    }
    let before = change.get::<Node>(&format!("{org}/{node}"));
    let bound = stored.record.node.is_some();
    if before.as_ref().is_some_and(|before| !before.removed) && !bound {
        return Err(JoinError::NameTaken);
    }
    // A known key whose node is not in the store belongs to a join that was not saved: the node may retry with it.
    if let Some(owner) = ca.known_key(csr, record_csr)? {
        let name = SpiffeId::parse(&owner).ok().and_then(|id| id.node_name());
        if name.is_some_and(|name| change.get::<Node>(&format!("{org}/{name}")).is_some()) {
            return Err(JoinError::KnownKey(owner));
        }
    }
    // The log has only what this control node has issued.
    let keys = MeshCa::requested_keys(csr, record_csr)?;
    let has_one = |known: &NodeKeys| known.tls.iter().chain(&known.record).any(|key| keys.contains(key));
    if let Some(known) = change.list::<NodeKeys>("").into_iter().find(has_one) {
        return Err(JoinError::KnownKey(known.node.to_string()));
    }
    // Must exceed every earlier epoch, even if the store was lost meanwhile.
    let epoch = before.as_ref().map_or(0, |before| before.epoch + 1).max(now_ms / 1000);
    let joined = Node {
        org,
        name: node.clone(),
        site: stored.record.site.clone(),
        region: stored.record.region.clone(),
        // Grants only the roles that the node requests, even if the token allows more.
        roles: *roles,
        epoch,
        joined_ms: now_ms,
        removed: false,
    };
    let subject = subject_of(&joined);
    let issued = NodeCertificates {
        chain: der(ca.issue_node(&subject, csr, now_ms)?),
        record_chain: der(ca.issue_record(&subject, record_csr, now_ms)?),
    };
    stored.record.used_by = Some(TokenUse { node: node.clone(), at_ms: now_ms });
    change.put(&stored)?;
    change.put(&joined)?;
    // Keys from before must not recover the new identity.
    change.remove::<NodeKeys>(node.as_str());
    note_keys(change, node, &issued)?;
    let detail = format!("roles {roles}, site {}, region {}", joined.site, joined.region);
    record_node_event(
        change,
        NodeAuditEvent { node: node.as_str(), call: "join", token: &presented.id, detail },
        now_ms,
    )?;
    if let Some(before) = before {
        // Denies the node's earlier keys, as while it was removed.
        let spiffe_id = SpiffeId::node(ca.trust_domain(), &before.site, node).to_string();
        let why = "it has joined again since".to_owned();
        records::deny(
            change,
            &regions.all(),
            node,
            &Denial { spiffe_id, why, before_epoch: epoch, ..Denial::default() },
        );
    }
    if Role::ALL.into_iter().any(|role| role != Role::Control && roles.has(role)) {
        regions.add(change, region, now_ms);
    }
    Ok(issued)
}

/// A token bucket: `burst` calls at once, then a fixed rate.
#[derive(Debug)]
pub(super) struct RateLimit {
    burst: u64,
    every_ms: u64,
    /// When the bucket will be full again.
    full_ms: Mutex<u64>,
}

impl RateLimit {
    pub(super) fn new(burst: u64, per_second: u64) -> Self {
        Self { burst, every_ms: 1000 / per_second.max(1), full_ms: Mutex::new(0) }
    }

    pub(super) fn admits(&self, now_ms: u64) -> bool {
        let mut full_ms = self.full_ms.lock().unwrap_or_else(PoisonError::into_inner);
        let start = (*full_ms).max(now_ms);
        if start - now_ms >= self.burst * self.every_ms {
            return false;
        }
        *full_ms = start + self.every_ms;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_then_a_rate() {
        let limit = RateLimit::new(3, 10);
        assert_eq!((0..10).filter(|_| limit.admits(1_000)).count(), 3);
        assert!(limit.admits(1_100));
        assert!(!limit.admits(1_100));
        assert_eq!((0..10).filter(|_| limit.admits(9_000)).count(), 3);
    }
}
