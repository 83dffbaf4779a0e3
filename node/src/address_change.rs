//! With `public_address = "auto"`: restarts the node when the machine's address has changed.

use crate::config::PublicAddress;
use crate::context::NodeContext;
use crate::node_plane::ControlAddresses;
use atoll_gossip::Scope;
use atoll_identity::PeerPolicy;
use atoll_model::{Kind, Role, Roles};
use atoll_process::address::{self, is_private};
use atoll_wire::record::NodeFacts;
use futures_util::future::join_all;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tracing::warn;

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Behind NAT each look costs a handshake with each control node.
const ASK_EVERY: Duration = Duration::from_secs(10);
const ASKED_MAX: usize = 3;

/// Runs until the drain starts.
pub(crate) async fn follow(context: NodeContext, control: ControlAddresses) {
    let config = &context.config;
    let watching = async {
        let mut before = config.public_ip;
        loop {
            let is_behind_nat = config.public_ip.and_then(address::of_same_family).is_some_and(is_private);
            tokio::time::sleep(if is_behind_nat && before == config.public_ip {
                ASK_EVERY
            } else {
                LOOK_EVERY
            })
            .await;
            let seen =
                if is_behind_nat { seen_by_control(&context, control.candidates()).await } else { None };
            let now = seen.or_else(|| PublicAddress::detect(&config.data_dir));
            // Twice, because routes change for a moment while an interface is configured.
            if let Some(new) = now.filter(|_| now != config.public_ip && now == before) {
                warn!(old = ?config.public_ip, %new, "this machine's address has changed");
                match PublicAddress::save(&config.data_dir, new) {
                    Err(error) if seen.is_some() => warn!(%error, "cannot save the new address"),
                    _ => return context.restart.request("the machine's address has changed"),
                }
            }
            before = now;
        }
    };
    tokio::select! {
        () = context.drain.draining() => {}
        () = watching => context.drain.draining().await,
    }
}

/// The public address on which all control nodes that respond agree.
async fn seen_by_control(context: &NodeContext, mut addresses: Vec<SocketAddr>) -> Option<IpAddr> {
    if context.config.roles.has(Role::Control) {
        let members = context.gossip.members().borrow().clone();
        let mut others = context.gossip.published(Kind::NODE);
        others.retain(|entry| {
            entry.signer.roles.has(Role::Control) && entry.signer.node != context.config.name
        });
        // A node with a new address loses its members, so those that seem gone are asked too.
        others.sort_by_key(|entry| {
            !members.alive(&Scope::Global).iter().any(|one| one.name == entry.signer.node)
        });
        let facts = others.iter().filter_map(|entry| entry.decode::<NodeFacts>().ok()?.control);
        addresses = facts.filter_map(|control| control.node_plane_address.parse().ok()).collect();
    }
    let tls = context.identity.client_config(&[], PeerPolicy::NodeWithAny(Roles::NONE.with(Role::Control)));
    let asked =
        addresses.into_iter().take(ASKED_MAX).map(|address| atoll_control::reflect(address, tls.clone()));
    let mut seen = join_all(asked)
        .await
        .into_iter()
        .flatten()
        .map(|reflection| reflection.address)
        .filter(|ip| !is_private(*ip));
    let first = seen.next()?;
    seen.all(|ip| ip == first).then_some(first)
}
