//! Keeps a copy of a server from starting beside its original. In gossip the later process wins, so the copy would take
//! the node's place with older volumes, or an older store.

use crate::config::NodeConfig;
use anyhow::bail;
use atoll_identity::Identity;
use atoll_model::Role;
use atoll_process::{files, network};
use std::net::{SocketAddr, UdpSocket};

/// The address at which the node ran last, in the data folder.
const ADDRESS_FILE: &str = "gossip-address";
/// Marks a data folder as a copy, so that it stays off while the original restarts.
const MARKER_FILE: &str = "clone-of";

/// Fails if this node still runs where this data folder was used last.
pub(crate) async fn check(config: &NodeConfig, identity: &Identity) -> anyhow::Result<()> {
    if !config.roles.has(Role::Host) && !config.roles.has(Role::Control) {
        return Ok(());
    }
    let read =
        |name| std::fs::read_to_string(config.data_dir.join(name)).ok()?.trim().parse::<SocketAddr>().ok();
    let is_free = |address| UdpSocket::bind(address).is_ok();
    // If this process's own port is taken, the answer could come from this machine.
    let last = read(ADDRESS_FILE)
        .filter(|last| is_free(config.gossip.listen) && !(network::is_local(last.ip()) && is_free(*last)));
    let original = match (read(MARKER_FILE), last) {
        (Some(original), _) => original,
        (None, Some(last)) if atoll_gossip::node_at(identity, last).await.as_ref() == Some(&config.name) => {
            last
        }
        (None, _) => return Ok(()),
    };
    let marker = config.data_dir.join(MARKER_FILE);
    files::keep(&marker, format!("{original}\n").as_bytes(), 0o600)?;
    bail!(
        "this machine is a clone: {} was running at {original} when it started, with newer data. Empty {} to join it as \
         another node. If the original is lost for good, remove {} to go on with this copy's data",
        config.name,
        config.data_dir.display(),
        marker.display()
    )
}

/// Saves the address at which a copy of this data folder can find its original.
pub(crate) fn save_address(config: &NodeConfig, advertised: SocketAddr) {
    if let Err(error) =
        files::keep(&config.data_dir.join(ADDRESS_FILE), format!("{advertised}\n").as_bytes(), 0o600)
    {
        tracing::warn!(%error, "cannot save the node's address; a clone of this machine would take its place");
    }
}
