//! etcd's own membership.

use super::client::{Etcd, EtcdConfig};
use crate::state::store::StoreError;
pub(crate) use atoll_wire::etcd::Member;
use atoll_wire::etcd::{MemberAddRequest, MemberListRequest, MemberListResponse, MemberRemoveRequest};

const LIST: &str = "/etcdserverpb.Cluster/MemberList";
const ADD: &str = "/etcdserverpb.Cluster/MemberAdd";
const PROMOTE: &str = "/etcdserverpb.Cluster/MemberPromote";
const REMOVE: &str = "/etcdserverpb.Cluster/MemberRemove";

/// A change that fails may have been made all the same: list the members again.
#[derive(Debug)]
pub(crate) struct Members(Etcd);

impl Members {
    pub(crate) fn new(store: &str) -> Result<Self, StoreError> {
        Etcd::new(store, &EtcdConfig::default()).map(Self)
    }

    pub(crate) async fn list(&mut self) -> Result<Vec<Member>, StoreError> {
        let list: MemberListResponse = self.0.ask("list members", LIST, MemberListRequest {}).await?;
        Ok(list.members)
    }

    pub(crate) async fn add_learner(&mut self, peer_url: String) -> Result<(), StoreError> {
        self.0
            .ask("add a learner", ADD, MemberAddRequest { peer_urls: vec![peer_url], is_learner: true })
            .await
    }

    /// etcd refuses it until the learner has caught up.
    pub(crate) async fn promote(&mut self, id: u64) -> Result<(), StoreError> {
        self.0.ask("promote a learner", PROMOTE, MemberRemoveRequest { id }).await
    }

    pub(crate) async fn remove(&mut self, id: u64) -> Result<(), StoreError> {
        self.0.ask("remove a member", REMOVE, MemberRemoveRequest { id }).await
    }
}
