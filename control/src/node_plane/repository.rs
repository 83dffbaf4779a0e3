//! Gives hosts access to the files of a repository with backups.

use crate::tasks::backups::{Repositories, RepositoryLocation};
use atoll_backup::{
    FileName, Folder, HttpError, NewFile, PresignedRequest, Range, Replica, RepositoryFileKind,
};
use atoll_model::NodeName;
use atoll_wire::node::{
    FileAction, FileList, Ready, RepositoryReply, RepositoryRequest, SignedRequest, StoredFile, file_action,
    repository_reply::What, repository_request,
};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Files in one message of a list.
const FILES: usize = 1_000;
const MD5_BYTES: usize = 16;
const PIECE: usize = 128 * 1024;
/// Queue capacity for replies, in pieces.
const PIECES: usize = 4;
/// A host that sends or takes nothing for this long is given up.
const STALLED: Duration = Duration::from_secs(60);

type Sender = mpsc::Sender<Result<RepositoryReply, Status>>;
pub(super) type Replies = ReceiverStream<Result<RepositoryReply, Status>>;

/// Carries out the action that the first message names.
pub(super) async fn serve(
    repositories: &Repositories,
    host: &NodeName,
    mut requests: Streaming<RepositoryRequest>,
) -> Result<Replies, Status> {
    let first = tokio::time::timeout(STALLED, requests.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no action came"))??;
    let Some(repository_request::What::Action(action)) = first.and_then(|first| first.what) else {
        return Err(Status::invalid_argument("the first message must be the action"));
    };
    let repository = repositories.permitted(host, action.ticket);
    let repository = repository
        .ok_or_else(|| Status::permission_denied("control waits for no backup with this ticket"))?;
    check_room(repositories, &repository, &action).await?;
    let place = repositories.place.clone();
    let (sender, replies) = mpsc::channel(PIECES);
    tokio::spawn(async move {
        let done = match place {
            RepositoryLocation::Folder(folder) => {
                in_folder(&folder.join(repository), action, requests, &sender).await
            }
            RepositoryLocation::Bucket(there) => {
                let prefix = there.prefix(&repository);
                in_bucket(&there, &prefix, &action, &sender).await
            }
        };
        if let Err(status) = done {
            let _gone = sender.send(Err(status)).await.is_err();
        }
    });
    Ok(ReceiverStream::new(replies))
}

/// Only packs and logs are refused: the removal of backups writes the other kinds of files too.
async fn check_room(
    repositories: &Repositories,
    repository: &str,
    action: &FileAction,
) -> Result<(), Status> {
    let is_pack = action.kind() == file_action::Kind::Write
        && matches!(named(action)?.0, RepositoryFileKind::Data | RepositoryFileKind::Log);
    let Some(folder) =
        repositories.place.folder().filter(|_| is_pack).map(|folder| Replica(folder.to_owned()))
    else {
        return Ok(());
    };
    let (reserve, repository, bytes) =
        (repositories.reserve.clone(), repository.to_owned(), action.length.into());
    on_disk(move || reserve.admit(&repository, bytes, folder.room()?)).await
}

/// The kind of files, and the file, of an action.
fn named(action: &FileAction) -> Result<(RepositoryFileKind, Option<FileName>), Status> {
    let kind = RepositoryFileKind::from_name(&action.folder);
    let kind = kind.ok_or_else(|| Status::invalid_argument("a repository has no such folder"))?;
    Ok((kind, FileName::new(kind, &action.id)))
}

fn file(name: Option<FileName>) -> Result<FileName, Status> {
    name.ok_or_else(|| Status::invalid_argument("that is no name of a file"))
}

async fn reply(sender: &Sender, what: What) -> Result<(), Status> {
    let sent = tokio::time::timeout(STALLED, sender.send(Ok(RepositoryReply { what: Some(what) }))).await;
    sent.map_err(|_| Status::deadline_exceeded("the host reads nothing"))?
        .map_err(|_| Status::cancelled("the host has left"))
}

async fn list(sender: &Sender, files: Vec<(String, u64)>) -> Result<(), Status> {
    for some in files.chunks(FILES) {
        let files = some.iter().map(|(id, size)| StoredFile { id: id.clone(), size: *size }).collect();
        reply(sender, What::Files(FileList { files })).await?;
    }
    Ok(())
}

async fn in_bucket(
    there: &crate::tasks::backups::InBucket,
    prefix: &str,
    action: &FileAction,
    sender: &Sender,
) -> Result<(), Status> {
    let (kind, name) = named(action)?;
    let failed = |error: HttpError| match error.is_passing() {
        true => Status::unavailable(error.to_string()),
        false => Status::failed_precondition(error.to_string()),
    };
    let elsewhere = |signed: PresignedRequest| {
        let ca = there.ca.clone().unwrap_or_default();
        What::Elsewhere(SignedRequest {
            method: signed.method.to_string(),
            url: signed.url,
            ca,
            content_md5: signed.content_md5.unwrap_or_default(),
        })
    };
    match action.kind() {
        file_action::Kind::List => {
            list(sender, there.bucket.list(&there.http, prefix, kind).await.map_err(failed)?).await
        }
        file_action::Kind::Read => {
            reply(sender, elsewhere(there.bucket.read(prefix, &file(name)?).map_err(failed)?)).await
        }
        file_action::Kind::Write => {
            let content_md5 =
                (action.md5.len() == MD5_BYTES).then(|| data_encoding::BASE64.encode(&action.md5));
            reply(sender, elsewhere(there.bucket.write(prefix, &file(name)?, content_md5).map_err(failed)?))
                .await
        }
        file_action::Kind::Remove => {
            there.bucket.remove(&there.http, prefix, &file(name)?).await.map_err(failed)
        }
    }
}

async fn in_folder(
    folder: &Path,
    action: FileAction,
    requests: Streaming<RepositoryRequest>,
    sender: &Sender,
) -> Result<(), Status> {
    let (kind, name) = named(&action)?;
    let folder = Folder::new(folder);
    match action.kind() {
        file_action::Kind::List => list(sender, on_disk(move || folder.list(kind)).await?).await,
        file_action::Kind::Read => {
            let name = file(name)?;
            let range = Range { offset: action.offset, length: action.length };
            let range = Some(range).filter(|range| range.length > 0);
            let mut opened = on_disk(move || folder.open(&name, range)).await?;
            loop {
                let (piece, rest) = on_disk(move || {
                    let mut piece = Vec::with_capacity(PIECE);
                    opened.by_ref().take(PIECE as u64).read_to_end(&mut piece).map(|_| (piece, opened))
                })
                .await?;
                if piece.is_empty() {
                    return Ok(());
                }
                opened = rest;
                reply(sender, What::Data(piece)).await?;
            }
        }
        file_action::Kind::Write => {
            let name = file(name)?;
            let new = on_disk(move || folder.create(&name)).await?;
            reply(sender, What::Ready(Ready {})).await?;
            write(new, action.length.into(), requests).await
        }
        file_action::Kind::Remove => {
            let name = file(name)?;
            on_disk(move || folder.remove(&name)).await
        }
    }
}

/// Writes what the host sends. The file appears when it is whole: a host that breaks off may seem to have ended its messages.
async fn write(
    mut new: NewFile,
    length: u64,
    mut requests: Streaming<RepositoryRequest>,
) -> Result<(), Status> {
    let mut written = 0;
    loop {
        let next = tokio::time::timeout(STALLED, requests.message()).await;
        match next.map_err(|_| Status::deadline_exceeded("the host sends nothing"))??.map(|next| next.what) {
            None if written != length => return Err(Status::unavailable("the host sent too little")),
            None => return on_disk(move || new.finish()).await,
            Some(Some(repository_request::What::Data(piece))) => {
                written += piece.len() as u64;
                new = on_disk(move || new.write(&piece).map(|()| new)).await?;
            }
            Some(_) => return Err(Status::invalid_argument("only data can follow")),
        }
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let done =
        tokio::task::spawn_blocking(work).await.map_err(|cause| Status::internal(cause.to_string()))?;
    done.map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => Status::not_found("there is no such file"),
        _ => Status::failed_precondition(format!("the folder for backups: {cause}")),
    })
}
