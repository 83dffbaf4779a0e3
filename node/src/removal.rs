//! Finds out whether an operator has removed this node, so that its host runs nothing beside the replacements.
//!
//! A removed node hears no gossip, and so has to ask: at its start, and while control refuses its connection.

use crate::context::NodeContext;
use crate::identity::without_certificate;
use crate::node_plane::ControlAddresses;
use atoll_host::RemovalState;
use atoll_model::Kind;
use atoll_wire::node::CheckRemovalRequest;
use atoll_wire::record::NodeFacts;
use futures_util::FutureExt as _;
use futures_util::future::select_ok;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tracing::{error, warn};

/// Keeps the answer for a boot at which control is away. It is part of the identity, which a new join replaces.
const MARKER_FILE: &str = "identity/removed";
/// How long a host that has booted waits for control before it starts its instances.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps [`NodeContext::removal`] current until the drain. `failed` signals a failed connection to control.
pub(crate) async fn follow(context: NodeContext, control: ControlAddresses, failed: Arc<Notify>) {
    let marker = context.config.data_dir.join(MARKER_FILE);
    let following = async {
        let mut is_removed = match first_answer(&context, &control).await {
            Some(is_removed) => is_removed,
            None => tokio::fs::try_exists(&marker).await.unwrap_or(false),
        };
        if !is_removed {
            context.removal.send_replace(RemovalState::Member);
            let _usually_absent = tokio::fs::remove_file(&marker).await;
        }
        while !is_removed {
            failed.notified().await;
            is_removed = ask(&context, &control).await == Some(true);
            if !is_removed {
                sleep(CHECK_INTERVAL).await;
            }
        }
        error!("this node was removed, and runs no instances; `atoll nodes add` joins it again");
        context.removal.send_replace(RemovalState::Removed);
        if let Err(cause) = atoll_process::files::write_atomic(&marker, b"", 0o600) {
            warn!(%cause, file = %marker.display(), "the removal can't be saved; the next start needs control to learn of it");
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = following => {}
        () = context.drain.draining() => {}
    }
}

async fn first_answer(context: &NodeContext, control: &ControlAddresses) -> Option<bool> {
    let asking = async {
        loop {
            match ask(context, control).await {
                Some(is_removed) => return is_removed,
                None => sleep(START_INTERVAL).await,
            }
        }
    };
    timeout(START_TIMEOUT, asking).await.ok()
}

/// Returns whether the node is removed; `None` if no control node answers.
async fn ask(context: &NodeContext, control: &ControlAddresses) -> Option<bool> {
    let own = context.identity.current();
    let request =
        CheckRemovalRequest { node: context.config.name.to_string(), epoch: own.check().ok()?.epoch? };
    let ask_at = |address| {
        let (mut client, request) = (without_certificate(vec![address], &own).ok()?, request.clone());
        let asking = async move {
            match client.check_removal(request).await {
                Ok(reply) => Ok(reply.into_inner().is_removed),
                // COMPAT(3a0bc0ae): control is of an earlier version.
                Err(status) if status.code() == Code::Unimplemented => Ok(false),
                Err(status) => Err(status),
            }
        };
        Some(asking.boxed())
    };
    let requests: Vec<_> = addresses(context, control).into_iter().filter_map(ask_at).collect();
    if requests.is_empty() {
        return None;
    }
    Some(timeout(REQUEST_TIMEOUT, select_ok(requests)).await.ok()?.ok()?.0)
}

/// A control node's own node plane can't reach the leader after a removal, so the others are asked too.
fn addresses(context: &NodeContext, control: &ControlAddresses) -> BTreeSet<SocketAddr> {
    let nodes = context.gossip.entries(Kind::NODE);
    let advertised = nodes
        .iter()
        .filter_map(|entry| entry.decode::<NodeFacts>().ok()?.control?.node_plane_address.parse().ok());
    advertised.chain(control.candidates()).collect()
}
