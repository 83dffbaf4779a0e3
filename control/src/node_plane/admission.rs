//! What a joining node learns beyond its certificates: what its token permits, and what a control node shares.

use super::join::JoinError;
use crate::apps::nodes::free_name;
use crate::config::{Config, shared};
use crate::etcd;
use crate::state::store::Store;
use crate::state::store::objects::{JoinToken, Node};
use crate::state::world::World;
use crate::tasks::ca::CaKeys;
use atoll_mesh_ca::TokenRefusal;
use atoll_mesh_ca::token::{self, JoinWish};
use atoll_model::{OrgName, Role};
use atoll_wire::node::{InspectTokenReply, InspectTokenRequest, JoinRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug, Clone)]
pub(crate) struct Admission {
    pub keys: CaKeys,
    pub config: Arc<Config>,
    pub world: watch::Receiver<Arc<World>>,
}

impl Admission {
    /// The files for a control node that joins, by their path in its data folder.
    pub(super) fn control_files(
        &self,
        request: &JoinRequest,
    ) -> Result<BTreeMap<String, Vec<u8>>, JoinError> {
        let runs_etcd = self.config.store.is_empty();
        if runs_etcd && !request.runs_etcd {
            return Err(JoinError::OtherStore(
                "this platform's control nodes run etcd themselves: remove `control.store`, and use the leader's version",
            ));
        }
        if !runs_etcd && request.runs_etcd && !request.wants_settings {
            return Err(JoinError::OtherStore(
                "this platform's store is in etcd: set `control.store` as the leader has it",
            ));
        }
        let mut files = self.keys.hand_over()?;
        if runs_etcd {
            files.insert(etcd::ROSTER_FILE.to_owned(), etcd::Roster::default().to_json());
        }
        if request.wants_settings {
            let settings = shared::SharedSettings::of(&self.config).map_err(JoinError::Settings)?;
            files.insert(shared::SETTINGS_FILE.to_owned(), serde_json::to_vec(&settings).unwrap_or_default());
        }
        Ok(files)
    }

    /// Describes a token to whoever has its secret.
    pub(super) async fn inspect(
        &self,
        store: &Store,
        request: &InspectTokenRequest,
        now_ms: u64,
    ) -> Result<InspectTokenReply, TokenRefusal> {
        let org = OrgName::default_org();
        let presented: token::JoinToken = request.token.parse().map_err(|_| TokenRefusal::Unknown)?;
        let record = store.get::<JoinToken>(&format!("{org}/{}", presented.id)).map(|stored| stored.record);
        let record = record.ok_or(TokenRefusal::Unknown)?;
        let nodes = store.list::<Node>("");
        let taken = nodes.iter().map(|node| node.name.as_str()).collect();
        let name = record.node.clone().or_else(|| free_name(record.site.as_str(), &taken));
        let name = name.ok_or(TokenRefusal::Unknown)?;
        let is_member = nodes
            .iter()
            .any(|node| !node.removed && node.name.as_str() == request.node && node.epoch == request.epoch);
        match token::check(
            Some(&record),
            &presented,
            &JoinWish { node: &name, roles: None, site: None },
            now_ms,
        ) {
            // It continues a run that was interrupted.
            Err(TokenRefusal::Used(node)) if is_member && node.as_str() == request.node => {}
            checked => checked?,
        }
        let runs_etcd = record.roles.has(Role::Control) && self.config.store.is_empty();
        let etcd_version = if runs_etcd { etcd::check_program().await.ok() } else { None };
        let world = Arc::clone(&self.world.borrow());
        Ok(InspectTokenReply {
            is_member,
            etcd_version: etcd_version.unwrap_or_default(),
            roles: record.roles.iter().map(|role| role.to_string()).collect(),
            site: record.site.to_string(),
            region: record.region.to_string(),
            node: record.node.as_ref().map(ToString::to_string).unwrap_or_default(),
            free_name: name.to_string(),
            zone: self.config.zone.clone(),
            serves_dns: world.serves_dns(),
            trust_domain: self.keys.ca.trust_domain().to_string(),
            seeds: world
                .alive_with(Role::Control)
                .map(|(_, seen)| seen.facts.gossip_address.clone())
                .collect(),
            external_etcd: !self.config.store.is_empty(),
        })
    }
}
