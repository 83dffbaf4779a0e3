//! Requests bundles from control, over the node plane.

use crate::download::{Fetch, FetchError};
use atoll_wire::node::node_plane_client::NodePlaneClient;
use futures_util::{FutureExt, StreamExt};
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Maximum wait for an answer. The request is retried later.
pub const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// Requests parts of a bundle from control.
pub fn fetch_from(channel: Channel) -> Fetch {
    Arc::new(move |request| {
        let mut client = NodePlaneClient::new(channel.clone());
        async move {
            match tokio::time::timeout(ANSWER_WAIT, client.fetch_bundle(request)).await {
                Ok(Ok(pieces)) => {
                    Ok(pieces.into_inner().map(|piece| piece.map_err(|s| not_sent(FILES, &s))).boxed())
                }
                Ok(Err(status)) => Err(not_sent(FILES, &status)),
                Err(_) => Err(no_answer()),
            }
        }
        .boxed()
    })
}

/// The error after [`ANSWER_WAIT`].
#[must_use]
pub fn no_answer() -> FetchError {
    FetchError::Away(format!("control did not answer within {} s", ANSWER_WAIT.as_secs()))
}

const FILES: &str = "files";

/// Rejections by control are final; all other errors are temporary.
#[must_use]
pub fn not_sent(what: &str, status: &Status) -> FetchError {
    match status.code() {
        Code::NotFound
        | Code::PermissionDenied
        | Code::InvalidArgument
        | Code::Unimplemented
        | Code::DataLoss => {
            FetchError::Refused(format!("control does not send the service's {what}: {}", status.message()))
        }
        code => FetchError::Away(format!("{code:?}: {}", status.message())),
    }
}
