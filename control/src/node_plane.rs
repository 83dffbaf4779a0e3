//! Serves nodes: joining, identities, certificates, and the connection over which control asks them.

mod admission;
mod build;
mod bundle;
mod challenge;
mod join;
mod news;
mod placed;
mod public_api;
mod renewal;
mod repository;
mod secrets;
mod service;
mod stats;
mod tls;

#[cfg(test)]
mod tests;

pub(crate) use admission::Admission;
pub(crate) use service::NodePlaneService;

use atoll_identity::{ClientAuth, Identity, PeerPolicy};
use atoll_process::Drain;
use atoll_wire::node::node_plane_server::NodePlaneServer;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum size of a received message.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// Connections that may wait to be served after their handshake.
const ACCEPTED_MAX: usize = 16;

/// Serves until the drain starts, then closes the open connections.
pub(crate) async fn serve(
    listener: impl crate::direct::Accept,
    identity: Identity,
    service: NodePlaneService,
    drain: Drain,
) {
    // The chain includes the root: a joining node knows only the root's fingerprint.
    let tls = identity.server_config_with_roots(&[b"h2"], PeerPolicy::AnyNode, ClientAuth::Optional);
    let (sender, accepted) = tokio::sync::mpsc::channel(ACCEPTED_MAX);
    let accept = tls::accept(listener, tls, identity, sender, drain.clone());
    let ended = drain.clone();
    let serving = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(10)))
        .concurrency_limit_per_connection(256)
        .max_concurrent_streams(256)
        .max_frame_size(atoll_streams::BULK_FRAME)
        .initial_stream_window_size(atoll_streams::BULK_WINDOW)
        .initial_connection_window_size(2 * atoll_streams::BULK_WINDOW)
        .add_service(NodePlaneServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .serve_with_incoming_shutdown(ReceiverStream::new(accepted), async move { ended.draining().await });
    let serving = async {
        tokio::select! {
            served = serving => if let Err(error) = served {
                tracing::error!(%error, "the node plane ended");
            },
            () = tls::closing(drain.clone()) => {}
        }
    };
    tokio::join!(accept, serving);
}
