//! Sends a bundle to the leader: its list, and then the contents that the leader lacks.

use atoll_bundle::{Digest, Entry, List, batch_head};
use atoll_wire::node::BuildPiece;
use atoll_wire::node::node_plane_client::NodePlaneClient;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

const PIECE: usize = 256 * 1024;
/// Pieces that may wait between disk and connection.
const PIECES: usize = 4;

/// A content, and where it is.
type Content = (Digest, u64, String);

/// The upload of one bundle.
#[derive(Debug)]
pub struct BundleUpload {
    pub client: NodePlaneClient<Channel>,
    /// Names the bundle's owner. Each call begins with it.
    pub first: BuildPiece,
}

impl BundleUpload {
    /// Offers the list, and sends the missing contents, which `open` finds by digest or path. Returns whether none was
    /// missing: only then does the bundle exist. The outer error is that of a file.
    pub async fn offer_and_upload(
        &mut self,
        list: &List,
        open: impl Fn(&Digest, &str) -> io::Result<File> + Send + 'static,
    ) -> io::Result<Result<bool, Status>> {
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
        let first = self.first.clone();
        let reading = tokio::task::spawn_blocking(move || {
            pieces.blocking_send(first).map_err(|_| io::ErrorKind::BrokenPipe)?;
            write_batch(open, &missing, BufWriter::with_capacity(PIECE, PieceWriter(pieces)))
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

fn write_batch(
    open: impl Fn(&Digest, &str) -> io::Result<File>,
    contents: &[Content],
    mut batch: impl Write,
) -> io::Result<()> {
    for (digest, size, path) in contents {
        let unreadable =
            |cause: &dyn std::fmt::Display| io::Error::other(format!("`{}`: {cause}", path.escape_debug()));
        let file = open(digest, path).map_err(|cause| unreadable(&cause))?;
        batch.write_all(batch_head(digest, *size).as_bytes())?;
        if io::copy(&mut file.take(*size), &mut batch)? != *size {
            return Err(unreadable(&"it has changed since it was listed"));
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
