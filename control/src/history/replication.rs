//! Copies segments between the leader and another control node. They go both ways: the leader may have been away while
//! the other one led.

use super::archive::Archive;
use super::segment::{SEGMENT_BYTES_MAX, SegmentId};
use atoll_process::clock::unix_ms;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::stats::{HistoryChunk, HistoryDifference, HistoryInventory, HistorySegmentName};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

const CHUNK_BYTES: usize = 256 * 1024;
/// How long the leader holds a comparison while it has nothing new.
const HOLD: Duration = Duration::from_secs(90);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Segments that are copied each way before the next sweep and comparison.
const BATCH_SEGMENTS: usize = 64;

/// Keeps this node's archive and the leader's the same, until it is dropped.
pub(crate) async fn follow(archive: &Archive, leader: Channel) -> ! {
    let (mut leader, mut generation, mut has_failed) = (NodePlaneClient::new(leader), 0, false);
    loop {
        match exchange(archive, &mut leader, generation).await {
            Ok(next) => (generation, has_failed) = (next, false),
            Err(status) => {
                // COMPAT(bc98f79): a leader of an earlier version keeps no history.
                if status.code() != Code::Unimplemented && !std::mem::replace(&mut has_failed, true) {
                    archive
                        .note_error("cannot copy the history of the leading control node", &status.message());
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}

/// Returns the generation to wait with; 0 if there is more to copy.
async fn exchange(
    archive: &Archive,
    leader: &mut NodePlaneClient<Channel>,
    generation: u64,
) -> Result<u64, Status> {
    let own =
        on_disk(archive, |archive| archive.sweep(archive.clock.earliest_ms()).and_then(|()| archive.list()))
            .await?;
    let inventory = HistoryInventory { segments: own.into_iter().map(u64::from).collect(), generation };
    let HistoryDifference { offered, wanted, generation } =
        leader.compare_history(inventory).await?.into_inner();
    let missing = on_disk(archive, move |archive| archive.wanted(&offered, unix_ms())).await?;
    for id in missing.iter().take(BATCH_SEGMENTS) {
        let chunks = leader.fetch_history(HistorySegmentName { segment: (*id).into() }).await?;
        receive(archive, chunks.into_inner()).await?;
    }
    for segment in wanted.iter().take(BATCH_SEGMENTS) {
        leader.upload_history(futures_util::stream::iter(chunks(archive, *segment).await?)).await?;
    }
    Ok(if missing.len().max(wanted.len()) > BATCH_SEGMENTS { 0 } else { generation })
}

/// The leader's side of a comparison.
pub(crate) async fn compare(archive: &Archive, other: HistoryInventory) -> Result<HistoryDifference, Status> {
    let mut generations = archive.generation.subscribe();
    let _is_new =
        tokio::time::timeout(HOLD, generations.wait_for(|own| *own != other.generation)).await.is_ok();
    let generation = *generations.borrow();
    on_disk(archive, move |archive| {
        let wanted = archive.wanted(&other.segments, unix_ms())?.into_iter().map(u64::from).collect();
        let others: BTreeSet<SegmentId> = other.segments.into_iter().map(SegmentId::from).collect();
        let offered = archive.list()?.difference(&others).copied().map(u64::from).collect();
        Ok(HistoryDifference { offered, wanted, generation })
    })
    .await
}

pub(crate) async fn chunks(archive: &Archive, segment: u64) -> Result<Vec<HistoryChunk>, Status> {
    let bytes = on_disk(archive, move |archive| archive.read(segment.into())).await?;
    let bytes = bytes.ok_or_else(|| Status::not_found("the segment was removed"))?;
    Ok(bytes.chunks(CHUNK_BYTES).map(|data| HistoryChunk { segment, data: data.to_vec() }).collect())
}

/// Stores one segment, if all of it arrives.
pub(crate) async fn receive(
    archive: &Archive,
    mut chunks: Streaming<HistoryChunk>,
) -> Result<HistorySegmentName, Status> {
    let (mut segment, mut bytes) = (0, Vec::new());
    while let Some(chunk) = chunks.message().await? {
        segment = chunk.segment;
        bytes.extend_from_slice(&chunk.data);
        if bytes.len() > SEGMENT_BYTES_MAX {
            return Err(Status::invalid_argument("the segment is too large"));
        }
    }
    on_disk(archive, move |archive| archive.write(segment.into(), &bytes)).await?;
    Ok(HistorySegmentName { segment })
}

async fn on_disk<T: Send + 'static>(
    archive: &Archive,
    work: impl FnOnce(&Archive) -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let archive = archive.clone();
    Ok(tokio::task::spawn_blocking(move || work(&archive)).await.map_err(io::Error::other)??)
}
