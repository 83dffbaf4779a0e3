//! Sends the files of a backup to the app's owner.

use super::backups::{find, no_storage};
use crate::api::{Api, Problem, audit_calls, auth};
use crate::apps::restores::verify_soon;
use crate::state::caller::Caller;
use crate::state::store::objects::Backups;
use crate::tasks::backups::repository;
use atoll_backup::DamagePolicy;
use atoll_model::OrgName;
use atoll_process::clock::unix_ms;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{StatusCode, header};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum concurrent downloads. Each takes scrypt's 128 MiB for a moment, and the repository's index.
const DOWNLOADS_MAX: usize = 4;
const CHUNK_BYTES: usize = 256 << 10;
/// How long the status waits for an early failure. A large list of files takes longer to read than a request may.
const STATUS_DELAY_MAX: Duration = Duration::from_secs(20);
/// A client that reads nothing for this long loses its turn.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The organizations with a download. Each has one at a time.
#[derive(Debug, Default)]
pub(in crate::api) struct Downloads(Mutex<BTreeSet<OrgName>>);

/// Passes the archive to the response, for as long as the caller's token is valid.
struct BodyWriter {
    api: Api,
    caller: Caller,
    chunks: mpsc::Sender<Bytes>,
    runtime: Handle,
}

impl BodyWriter {
    fn admit(api: &Api, caller: &Caller, chunks: mpsc::Sender<Bytes>) -> Result<Self, Problem> {
        let mut orgs = api.downloads.0.lock().unwrap_or_else(PoisonError::into_inner);
        if orgs.len() >= DOWNLOADS_MAX || !orgs.insert(caller.org.clone()) {
            let text = format!(
                "control sends {DOWNLOADS_MAX} backups at a time, and one to each organization: wait for the other download"
            );
            return Err(Problem::conflict("downloading", "Another download is running", text));
        }
        Ok(Self { api: api.clone(), caller: caller.clone(), chunks, runtime: Handle::current() })
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        self.api.downloads.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.caller.org);
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !auth::is_good(&self.api.store, &self.caller) {
            return Err(io::Error::other("the token is no longer valid"));
        }
        let sending = self.chunks.send_timeout(Bytes::copy_from_slice(bytes), IDLE_TIMEOUT);
        self.runtime
            .block_on(sending)
            .map(|()| bytes.len())
            .map_err(|_| io::Error::other("the client has left"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Deserialize)]
pub(in crate::api) struct DownloadParams {
    #[serde(default)]
    salvage: bool,
}

/// Downloads the files of a backup
#[utoipa::path(get, path = "/v1/backups/{id}/archive",
    params(("id" = String, Path, description = "the backup's id, or the beginning of it"),
        ("salvage" = Option<bool>, Query, description = "goes on after a damaged file, which gets the ending `.atoll-damaged`")),
    responses((status = 200, body = Vec<u8>, content_type = "application/x-tar", description =
        "a tar archive with a folder for each volume; after a later error, the response breaks off"),
        (status = 404, body = Problem), (status = 409, body = Problem)))]
pub(in crate::api) async fn download(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(params): Query<DownloadParams>,
) -> Result<Response, Problem> {
    let repositories = api.backups.clone().ok_or_else(no_storage)?;
    let (backups, id) = api.store.read(|store| find(store, &format!("{}/", caller.org), &id))?;
    if !auth::has_app(&api.store, &caller, backups.cluster.app.as_str()) {
        return Err(Problem::not_of_app(&caller.name, &caller.apps));
    }
    let (sender, chunks) = mpsc::channel(4);
    let (client, store) = (sender.clone(), api.store.clone());
    let mut writer = BufWriter::with_capacity(CHUNK_BYTES, BodyWriter::admit(&api, &caller, sender)?);
    caller.asked.note(&format!("download backup {id} of {}", backups.cluster));
    let export = tokio::spawn(async move {
        let name = repository(&backups.cluster, &backups.set);
        let work = repositories.work(&name, move |repository| {
            let policy = if params.salvage { DamagePolicy::Salvage } else { DamagePolicy::Fail };
            let result = repository.export(&id, policy, &mut writer);
            // Without the buffered rest, an early failure still gets its status.
            drop(writer.into_parts());
            result
        });
        let result =
            work.await.inspect_err(|cause| tracing::warn!(repository = name, cause, "a download has failed"));
        if result.is_err() && !client.is_closed() {
            let tail = Backups::tail(&backups.cluster, &backups.set);
            let _is_weekly = store.change(move |change| verify_soon(change, &tail, unix_ms())).await.is_err();
        }
        result
    });
    let end = async { export.await.unwrap_or_else(|cause| Err(cause.to_string())).map(|()| Bytes::new()) };
    let mut body = ReceiverStream::new(chunks).map(Ok).chain(stream::once(end)).boxed();
    let first = tokio::time::timeout(STATUS_DELAY_MAX, body.next()).await.ok().flatten().transpose();
    let first =
        first.map_err(|cause| Problem::conflict("unreadable-backup", "The backup can't be read", cause))?;
    audit_calls::unless_settled(&api, &caller, StatusCode::OK).await;
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(body));
    Ok(([(header::CONTENT_TYPE, "application/x-tar")], body).into_response())
}
