//! Lists and sends the archives of data that programs have left outside their volumes.

use super::HostView;
use crate::disk::retention::{RETENTION_MS, RetainedArchive};
use atoll_model::ObjectId;
use atoll_streams::DATA_BYTES_MAX;
use atoll_wire::node::RetainedData;
use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::task::spawn_blocking;

impl HostView {
    /// Lists the archives of the services whose names begin with `prefix`.
    pub async fn list_retained_data(&self, prefix: &str) -> Vec<RetainedData> {
        let retention = self.retention.clone();
        let all = spawn_blocking(move || retention.list()).await.unwrap_or_default();
        let chosen = all.into_iter().filter(|archive| archive.cluster.to_string().starts_with(prefix));
        let message =
            |RetainedArchive { id, instance, ended_ms, bytes, paths, adopted_paths, losses, .. }| {
                RetainedData {
                    id: id.to_string(),
                    instance: instance.to_string(),
                    ended_ms,
                    expires_ms: ended_ms.saturating_add(RETENTION_MS),
                    bytes,
                    paths,
                    adopted_paths,
                    losses,
                }
            };
        chosen.map(message).collect()
    }

    /// Calls control with a stream of an archive's bytes. Control knows its size, and so notices an early end.
    pub(super) async fn send_retained_data(&self, id: &str, ticket: u64) -> Result<(), String> {
        let id = id.parse::<ObjectId>().map_err(|error| error.to_string())?;
        let file = self.retention.open(&id).map_err(|cause| format!("its host can't read it: {cause}"))?;
        let (sender, receiver) = self.streams.call_back(ticket).await?;
        tokio::spawn(async move {
            let mut file = tokio::fs::File::from_std(file);
            loop {
                let mut chunk = BytesMut::zeroed(DATA_BYTES_MAX);
                let Ok(length @ 1..) = file.read(&mut chunk).await else { break };
                if sender.send(chunk.freeze().slice(..length)).await.is_err() {
                    break;
                }
            }
            receiver.finish(sender).await;
        });
        Ok(())
    }
}
