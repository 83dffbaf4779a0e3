//! Takes the connections that clients have opened to the API's public name at an edge. Their TLS ends in the API.

use atoll_wire::node::ApiBytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

const BUFFER_BYTES: usize = 32 * 1024;

pub(super) type Outbound = BoxStream<'static, Result<ApiBytes, Status>>;

/// Hands the connection to the API, and returns what that sends.
pub(super) fn forward(
    api: &mpsc::Sender<DuplexStream>,
    mut inbound: Streaming<ApiBytes>,
) -> Result<Outbound, Status> {
    let (own, other) = tokio::io::duplex(BUFFER_BYTES);
    api.try_send(other).map_err(|_| Status::resource_exhausted("the API takes no more connections"))?;
    let (read, mut write) = tokio::io::split(own);
    tokio::spawn(async move {
        while let Ok(Some(ApiBytes { data })) = inbound.message().await {
            if write.write_all(&data).await.is_err() {
                return;
            }
        }
        let _has_ended = write.shutdown().await;
    });
    let outbound = stream::unfold(read, |mut read| async move {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        read.read_buf(&mut data).await.ok().filter(|count| *count > 0)?;
        Some((Ok(ApiBytes { data }), read))
    });
    Ok(outbound.boxed())
}
