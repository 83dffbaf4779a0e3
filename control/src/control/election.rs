//! With the store in etcd: stands by until this control node leads.

use super::{BindError, Handles, reachable};
use crate::artifacts::bundles::Bundles;
use crate::config::Config;
use crate::direct::Listener;
use crate::etcd;
use crate::history::{Archive, replication};
use crate::standby::{addresses, copy_backups, copy_bundles, follow_ca, pass_on, with_each_leader};
use crate::state::store::{CaReader, DesiredFeed, EtcdConfig, Leader, Store, StoreError};
use crate::tasks::ca::CaKeys;
use atoll_process::clock::unix_ms;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::watch;

const OPEN_AGAIN_AFTER: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Listeners {
    pub api: tokio::net::TcpListener,
    pub node_plane: Listener,
    pub api_addr: SocketAddr,
    pub node_plane_addr: SocketAddr,
}

impl Listeners {
    /// What other control nodes are told while this one leads.
    pub(super) fn advertised(&self, handles: &Handles) -> Leader {
        let ip = handles.gossip.advertised_addr().ip();
        let told = |address| reachable("", address, ip).unwrap_or(address);
        let (api, node_plane) = (told(self.api_addr), told(self.node_plane_addr));
        Leader { name: handles.name.to_string(), api, node_plane, advertised_ip: Some(ip) }
    }
}

/// Returns the store, its feed, and whether another node leads by now.
pub(super) async fn wait_to_lead(
    config: &Config,
    handles: &Handles,
    listeners: &mut Listeners,
    bundles: &Bundles,
    history: &Archive,
    keys: &CaKeys,
) -> Result<(Store, DesiredFeed, Option<watch::Receiver<bool>>), BindError> {
    let (ip, node_plane_addr) = (handles.gossip.advertised_addr().ip(), listeners.node_plane_addr);
    reachable("control.api_listen", listeners.api_addr, ip)?;
    reachable("control.node_plane_listen", node_plane_addr, ip)?;
    let is_own = config.store.is_empty();
    let (url, credentials) = match is_own {
        true => (etcd::store_url(&handles.data_dir), EtcdConfig::default()),
        false => (config.store.clone(), config.etcd.clone()),
    };
    let (own, platform) = (listeners.advertised(handles), handles.mesh_ca.state().platform());
    let (reader, leader) = (CaReader::new(&url, &credentials)?, watch::Sender::new(None));
    let opened = async {
        loop {
            match Store::open_in_etcd(&url, &credentials, &own, &platform, unix_ms(), &leader).await {
                // The quorum may need this very node, so it must not exit.
                Err(error @ StoreError::Broken(_)) if is_own => {
                    tracing::warn!(%error, "waiting for a quorum of etcd")
                }
                opened => return opened,
            }
            tokio::time::sleep(OPEN_AGAIN_AFTER).await;
        }
    };
    let reach = |leader: &Leader| {
        (handles.reach)(addresses(leader, leader.node_plane, node_plane_addr), &handles.identity)
    };
    let has_tls = !listeners.api_addr.ip().is_loopback();
    let folder = config.backups.as_ref().and_then(|backups| backups.folder.as_deref());
    tokio::select! {
        opened = opened => Ok(opened.map(|(store, feed, replaced)| (store, feed, Some(replaced)))?),
        never = pass_on(&mut listeners.api, leader.subscribe(), |leader| leader.api, has_tls) => match never {},
        never = pass_on(&mut listeners.node_plane, leader.subscribe(), |leader| leader.node_plane, false) => match never {},
        never = with_each_leader(leader.subscribe(), |to| copy_bundles(bundles, reach(to))) => match never {},
        never = with_each_leader(leader.subscribe(), |to| replication::follow(history, reach(to))) => match never {},
        never = with_each_leader(leader.subscribe(), |to| copy_backups(folder, reach(to))) => match never {},
        never = follow_ca(reader, keys, leader.subscribe()) => match never {},
        never = tell_standby(leader.subscribe(), &handles.standby, node_plane_addr) => match never {},
    }
}

/// Tells the node once another control node leads.
async fn tell_standby(
    mut leader: watch::Receiver<Option<Leader>>,
    standby: &watch::Sender<Option<SocketAddr>>,
    node_plane: SocketAddr,
) -> ! {
    if leader.wait_for(Option::is_some).await.is_ok() {
        standby.send_replace(Some(node_plane));
    }
    std::future::pending().await
}
