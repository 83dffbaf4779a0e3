//! The files of a repository, which control has or knows where to find.

use crate::{FileName, HttpError, Range, RepositoryFileKind, Storage, StorageClient};
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{
    FileAction, RepositoryRequest, SignedRequest, file_action, repository_reply::What, repository_request,
};
use bytes::{Bytes, BytesMut};
use http::Method;
use md5::{Digest, Md5};
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

const PIECE: usize = 128 * 1024;
const RESERVED_BYTES_MAX: u32 = 64 << 20;
const PIECES_MAX: usize = 4;
/// How often an action is tried. The waits between grow from one second to half a minute.
const TRIES: u32 = 6;
/// Maximum time for one attempt.
const WITHIN: Duration = Duration::from_secs(600);

/// Reaches a repository for as long as its ticket is valid. Blocks; not for threads of a runtime.
pub struct RemoteRepository {
    node_plane: Channel,
    ticket: u64,
    runtime: Handle,
    stop: CancellationToken,
    /// The client for an object store, made when control first points there.
    http: OnceLock<Result<StorageClient, String>>,
    /// Whether control has taken a file itself. Only a bucket needs the MD5 of what is written.
    is_folder: AtomicBool,
}

impl fmt::Debug for RemoteRepository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

/// Why an attempt failed, and whether another one may succeed.
struct Fault {
    why: String,
    is_passing: bool,
}

impl From<Status> for Fault {
    fn from(status: Status) -> Self {
        let is_passing = !matches!(
            status.code(),
            Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument | Code::PermissionDenied
        );
        Self { why: status.message().to_owned(), is_passing }
    }
}

impl From<HttpError> for Fault {
    fn from(error: HttpError) -> Self {
        Self { is_passing: error.is_passing(), why: error.to_string() }
    }
}

/// What an action has returned.
#[derive(Default)]
struct ActionResult {
    files: Vec<(String, u64)>,
    data: BytesMut,
}

impl RemoteRepository {
    /// Its requests run on `runtime`, and fail once `stop` is cancelled.
    #[must_use]
    pub fn new(node_plane: Channel, ticket: u64, runtime: Handle, stop: CancellationToken) -> Self {
        Self { node_plane, ticket, runtime, stop, http: OnceLock::new(), is_folder: AtomicBool::new(false) }
    }

    fn run(&self, action: FileAction, content: Bytes) -> Result<ActionResult, String> {
        let action = FileAction { ticket: self.ticket, ..action };
        let tries = async {
            let mut tried = 0;
            loop {
                let attempt =
                    tokio::time::timeout(WITHIN, self.attempt(action.clone(), content.clone())).await;
                let late = |_| {
                    Err(Fault { why: "the place for backups does not answer".to_owned(), is_passing: true })
                };
                tried += 1;
                match attempt.unwrap_or_else(late) {
                    Ok(returned) => return Ok(returned),
                    Err(fault) if fault.is_passing && tried < TRIES => {
                        tokio::time::sleep(Duration::from_secs(1 << tried.min(5)) / 2).await;
                    }
                    Err(fault) => return Err(fault.why),
                }
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                done = tries => done,
                () = self.stop.cancelled() => Err("control no longer waits for it".to_owned()),
            }
        })
    }

    async fn attempt(&self, action: FileAction, content: Bytes) -> Result<ActionResult, Fault> {
        let (sender, requests) = mpsc::channel(PIECES_MAX);
        let is_part = action.kind() == file_action::Kind::Read && action.length > 0;
        let range = is_part.then(|| {
            format!("bytes={}-{}", action.offset, u64::from(action.offset) + u64::from(action.length) - 1)
        });
        let expected_bytes = if is_part { action.length.min(RESERVED_BYTES_MAX) as usize } else { 0 };
        let first = RepositoryRequest { what: Some(repository_request::What::Action(action)) };
        let ended = || Status::unavailable("the connection to control has ended");
        sender.send(first).await.map_err(|_| ended())?;
        let mut sender = Some(sender);
        let mut client = NodePlaneClient::new(self.node_plane.clone());
        let mut replies = client.use_repository(ReceiverStream::new(requests)).await?.into_inner();
        let mut returned = ActionResult::default();
        while let Some(reply) = replies.message().await? {
            match reply.what {
                Some(What::Files(list)) => {
                    returned.files.extend(list.files.into_iter().map(|file| (file.id, file.size)));
                }
                Some(What::Data(data)) => {
                    // A buffer that grows is copied each time.
                    returned.data.reserve(expected_bytes.saturating_sub(returned.data.len()));
                    returned.data.extend_from_slice(&data);
                }
                Some(What::Elsewhere(signed)) => {
                    let data = self.elsewhere(signed, range, content).await?;
                    return Ok(ActionResult { data: data.into(), ..returned });
                }
                // The end of the messages is the end of the file.
                Some(What::Ready(_)) => {
                    self.is_folder.store(true, Ordering::Relaxed);
                    let Some(sender) = sender.take() else { continue };
                    for start in (0..content.len()).step_by(PIECE) {
                        let piece = content.slice(start..content.len().min(start + PIECE)).to_vec();
                        let what = Some(repository_request::What::Data(piece));
                        if sender.send(RepositoryRequest { what }).await.is_err() {
                            // The reply says why.
                            break;
                        }
                    }
                }
                None => {
                    let why = "this host is older than control: update it".to_owned();
                    return Err(Fault { why, is_passing: false });
                }
            }
        }
        Ok(returned)
    }

    /// Sends a request that control has signed.
    async fn elsewhere(
        &self,
        signed: SignedRequest,
        range: Option<String>,
        content: Bytes,
    ) -> Result<Bytes, Fault> {
        let refuse = |why: String| Fault { why, is_passing: false };
        let ca = Some(signed.ca).filter(|ca| !ca.is_empty());
        let http = self.http.get_or_init(|| StorageClient::new(ca.as_deref())).clone().map_err(refuse)?;
        let method = signed.method.parse::<Method>().map_err(|error| refuse(error.to_string()))?;
        let content_md5 = Some(signed.content_md5).filter(|digest| !digest.is_empty());
        let fields = [range.map(|range| ("range", range)), content_md5.map(|digest| ("content-md5", digest))];
        let fields: Vec<_> = fields.into_iter().flatten().collect();
        Ok(http.send(method, &signed.url, &fields, content).await?)
    }
}

fn action(kind: file_action::Kind, folder: RepositoryFileKind, id: &str) -> FileAction {
    let (folder, id) = (folder.as_str().to_owned(), id.to_owned());
    FileAction { kind: kind.into(), folder, id, ..FileAction::default() }
}

impl Storage for RemoteRepository {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        self.run(action(file_action::Kind::List, kind, ""), Bytes::new()).map(|returned| returned.files)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        let whole = action(file_action::Kind::Read, file.kind(), file.id());
        let action = match range {
            Some(Range { offset, length }) => FileAction { offset, length, ..whole },
            None => whole,
        };
        self.run(action, Bytes::new()).map(|returned| returned.data.freeze())
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        let length =
            u32::try_from(content.len()).map_err(|_| "a file of the repository is too long".to_owned())?;
        let action = FileAction {
            length,
            md5: if self.is_folder.load(Ordering::Relaxed) {
                Vec::new()
            } else {
                Md5::digest(&content).to_vec()
            },
            ..action(file_action::Kind::Write, file.kind(), file.id())
        };
        self.run(action, content).map(drop)
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        self.run(action(file_action::Kind::Remove, file.kind(), file.id()), Bytes::new()).map(drop)
    }
}
