//! Uploads the result of a build to control: its list, and then the contents that control lacks.
//!
//! They are read from the build's folder, not from the host's store, which has the files of all organizations.

use super::{BuildError, BuildJob};
use atoll_bundle::{Digest, Entry, List, batch_head, open_below};
use atoll_bundle_replica::FetchBackoff;
use atoll_model::Check;
use atoll_wire::node::BuildPiece;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use std::collections::HashMap;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

const PIECE: usize = 256 * 1024;
/// Pieces that may wait between disk and connection.
const PIECES: usize = 4;
/// Maximum time for an upload, including the wait for a control that is away.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A content, and where it is.
type Content = (Digest, u64, String);

pub(super) struct BuildUpload {
    client: NodePlaneClient<Channel>,
    /// Names the build. Each call begins with it.
    first: BuildPiece,
}

impl BuildUpload {
    pub(super) fn new(node_plane: Channel, job: &BuildJob, healthcheck: Option<&Check>) -> Self {
        let healthcheck_json =
            healthcheck.and_then(|check| serde_json::to_string(check).ok()).unwrap_or_default();
        let first = BuildPiece {
            cluster: job.cluster.to_string(),
            job: job.id.to_string(),
            healthcheck_json,
            data: Vec::new(),
        };
        Self { client: NodePlaneClient::new(node_plane), first }
    }

    /// Returns once control has all of the result. Retries while control is away.
    pub(super) async fn run(mut self, list: &List, folder: &Path) -> Result<(), BuildError> {
        let upload = async {
            let mut pauses = FetchBackoff::default();
            loop {
                match self.offer_and_upload(list, folder).await? {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(status)
                        if matches!(
                            status.code(),
                            Code::InvalidArgument | Code::PermissionDenied | Code::Unimplemented
                        ) =>
                    {
                        return Err(BuildError::Upload(status.message().to_owned()));
                    }
                    Err(status) => {
                        tracing::warn!(
                            job = self.first.job,
                            why = status.message(),
                            "the result of a build was not uploaded; trying again"
                        );
                        pauses.wait().await;
                    }
                }
            }
        };
        let late =
            |_| BuildError::Upload(format!("the upload took more than {} minutes", TIMEOUT.as_secs() / 60));
        tokio::time::timeout(TIMEOUT, upload).await.map_err(late)?
    }

    /// Returns whether control had all contents already.
    async fn offer_and_upload(&mut self, list: &List, folder: &Path) -> io::Result<Result<bool, Status>> {
        let text = list
            .text()
            .as_bytes()
            .chunks(PIECE)
            .map(|data| BuildPiece { data: data.to_vec(), ..BuildPiece::default() });
        let pieces: Vec<BuildPiece> = [self.first.clone()].into_iter().chain(text).collect();
        let missing = match self.client.offer_build(tokio_stream::iter(pieces)).await {
            Ok(reply) if reply.get_ref().missing.is_empty() => return Ok(Ok(true)),
            Ok(reply) => locate(list, &reply.get_ref().missing),
            Err(status) => return Ok(Err(status)),
        };
        let (pieces, sent) = mpsc::channel(PIECES);
        let (first, folder) = (self.first.clone(), folder.to_owned());
        let reading = tokio::task::spawn_blocking(move || {
            pieces.blocking_send(first).map_err(|_| io::ErrorKind::BrokenPipe)?;
            write_batch(&folder, &missing, BufWriter::with_capacity(PIECE, PieceWriter(pieces)))
        });
        let uploaded = self.client.upload_build(ReceiverStream::new(sent)).await;
        if uploaded.is_err() && !reading.is_finished() {
            return Ok(uploaded.map(|_| false));
        }
        match reading.await? {
            Err(cause) if cause.kind() != io::ErrorKind::BrokenPipe => Err(cause),
            _ => Ok(uploaded.map(|_| false)),
        }
    }
}

/// Finds the contents at these positions.
fn locate(list: &List, positions: &[u32]) -> Vec<Content> {
    let files = list.entries().iter().filter_map(|entry| match entry {
        Entry::File { path, sha256, .. } => Some((*sha256, path)),
        Entry::Link { .. } | Entry::Folder { .. } => None,
    });
    let (paths, contents): (HashMap<Digest, &String>, _) = (files.collect(), list.contents());
    let content = |position: &u32| {
        let (digest, size) = contents.get(*position as usize)?;
        Some((*digest, *size, (*paths.get(digest)?).clone()))
    };
    positions.iter().filter_map(content).collect()
}

fn write_batch(folder: &Path, contents: &[Content], mut batch: impl Write) -> io::Result<()> {
    for (digest, size, path) in contents {
        let unreadable =
            |cause: &dyn std::fmt::Display| io::Error::other(format!("`{}`: {cause}", path.escape_debug()));
        let file = open_below(folder, path).map_err(|cause| unreadable(&cause))?;
        batch.write_all(batch_head(digest, *size).as_bytes())?;
        if io::copy(&mut file.take(*size), &mut batch)? != *size {
            return Err(unreadable(&"it has changed after the build"));
        }
    }
    batch.flush()
}

struct PieceWriter(mpsc::Sender<BuildPiece>);

impl Write for PieceWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PIECE);
        let piece = BuildPiece { data: bytes[..count].to_vec(), ..BuildPiece::default() };
        self.0.blocking_send(piece).map(|()| count).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
