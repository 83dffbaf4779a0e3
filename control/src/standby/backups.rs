//! Keeps a copy of the leader's folder for backups, as the leader commands.

use atoll_backup::{BackupError, RemoteRepository, Replica, Storage, in_background, mirror};
use atoll_wire::node::node_plane_client::NodePlaneClient;
use atoll_wire::node::{ReplicaCommand, ReplicaReport};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

const RETRY_INTERVAL: Duration = Duration::from_secs(3);
const VERSIONS_PER_REPORT: usize = 1_000;

/// Runs until it is dropped. `folder` is that of this node's file.
pub(crate) async fn copy_backups(folder: Option<&Path>, leader: Channel) -> ! {
    loop {
        // The leader reports failures. One with a bucket, or of an earlier version, refuses the call.
        if let Err(status) = follow(folder.map(Path::to_owned), &leader).await {
            tracing::debug!(cause = status.message(), "the leader's backups are not copied");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn follow(mut folder: Option<PathBuf>, leader: &Channel) -> Result<(), Status> {
    let (sender, reports) = mpsc::channel(1);
    let mut client = NodePlaneClient::new(leader.clone());
    let mut commands = client.replicate_backups(ReceiverStream::new(reports)).await?.into_inner();
    while let Some(command) = commands.message().await? {
        if !command.folder.is_empty() {
            folder = Some(PathBuf::from(&command.folder));
        }
        let (replica, leader) = (folder.clone().map(Replica), leader.clone());
        let work = in_background(move |runtime, stop| {
            let remote = RemoteRepository::new(leader, command.ticket, runtime, stop);
            let replica = replica.ok_or_else(|| io::Error::other("it has no `control.backups.folder`"));
            let result = replica.and_then(|replica| execute(&replica, &remote, &command));
            result.map_err(|cause| BackupError::Failed(cause.to_string()))
        });
        let mut last = work.await.unwrap_or_else(|error| ReplicaReport { error, ..ReplicaReport::default() });
        let page = |versions: &[_]| ReplicaReport {
            versions: versions.to_vec(),
            has_more: true,
            ..ReplicaReport::default()
        };
        let pages = Vec::from_iter(std::mem::take(&mut last.versions).chunks(VERSIONS_PER_REPORT).map(page));
        for report in pages.into_iter().chain([last]) {
            sender.send(report).await.map_err(|_| Status::cancelled("the leader has left"))?;
        }
    }
    Ok(())
}

fn execute(replica: &Replica, leader: &dyn Storage, command: &ReplicaCommand) -> io::Result<ReplicaReport> {
    let mut report = ReplicaReport::default();
    match &command.version {
        None if replica.has_id(&command.folder_id) => report.is_shared = true,
        None => {
            atoll_process::files::check_writable_dir(&replica.0)?;
            report.versions = replica.versions()?;
        }
        Some(version) if version.config_id.is_empty() => replica.commit(version)?,
        Some(version) if command.is_upload => {
            mirror(&replica.folder(&version.repository)?, leader, command.room).map_err(io::Error::other)?;
        }
        Some(version) => {
            mirror(leader, &replica.begin(version)?, replica.room()?).map_err(io::Error::other)?;
            replica.commit(version)?;
        }
    }
    Ok(report)
}
