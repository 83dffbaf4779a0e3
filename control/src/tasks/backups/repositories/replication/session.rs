//! The leader's stream to one follower: compares their versions, and commands one transfer at a time.

use super::Replication;
use super::state::{Follower, FollowerFolder, Transfer, Versions};
use crate::state::store::Store;
use crate::state::store::objects::{Backups, VolumeSet};
use crate::tasks::backups::Repositories;
use crate::tasks::backups::repositories::sharing::unshared_folder;
use atoll_model::NodeName;
use atoll_wire::node::{ReplicaCommand, ReplicaReport, RepositoryVersion};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// How often both folders are scanned, and failed transfers repeated.
const SCAN_INTERVAL: Duration = Duration::from_secs(120);

/// Starts a session. `file_folder` is the folder that the leader's file names.
pub(crate) fn serve_replica(
    (repositories, store): (&Repositories, &Store),
    file_folder: Option<&Path>,
    node: NodeName,
    reports: Streaming<ReplicaReport>,
) -> Option<ReceiverStream<Result<ReplicaCommand, Status>>> {
    let folder = unshared_folder(repositories.place.folder(), store)?;
    let (sender, commands) = mpsc::channel(1);
    let mut session = Session {
        id: rand::random(),
        node,
        folder: if file_folder == Some(folder) { String::new() } else { folder.display().to_string() },
        replication: repositories.replication.clone()?,
        repositories: repositories.clone(),
        store: store.clone(),
        commands: sender.clone(),
        reports,
    };
    tokio::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = session.run() => {}
        }
        session.replication.state.send_modify(|state| drop(state.followers.remove(&session.id)));
    });
    Some(ReceiverStream::new(commands))
}

struct Session {
    id: u64,
    node: NodeName,
    /// See [`ReplicaCommand::folder`].
    folder: String,
    replication: Replication,
    repositories: Repositories,
    store: Store,
    commands: mpsc::Sender<Result<ReplicaCommand, Status>>,
    reports: Streaming<ReplicaReport>,
}

impl Session {
    async fn run(&mut self) {
        let mut states = self.replication.state.subscribe();
        loop {
            let mut versions = Versions::default();
            let folder = self.scan(&mut versions).await.unwrap_or_else(FollowerFolder::Unusable);
            let follower = Follower { node: self.node.clone(), folder, versions, failures: BTreeMap::new() };
            self.replication.state.send_modify(|state| drop(state.followers.insert(self.id, follower)));
            let next_scan = Instant::now() + SCAN_INTERVAL;
            loop {
                let transfer = states.borrow_and_update().next_transfer(self.id);
                match transfer {
                    Some(transfer) => self.transfer(transfer).await,
                    None if timeout_at(next_scan, states.changed()).await.is_err() => break,
                    None => {}
                }
            }
        }
    }

    async fn scan(&mut self, versions: &mut Versions) -> Result<FollowerFolder, String> {
        let (folder_id, before) =
            (self.replication.folder_id.clone(), self.replication.state.borrow().own.snapshot());
        let command = ReplicaCommand {
            folder_id: folder_id.clone(),
            folder: self.folder.clone(),
            ..ReplicaCommand::default()
        };
        let own = self
            .replication
            .on_disk(move |replica| replica.set_id(&folder_id).and_then(|()| replica.versions()))
            .await?;
        self.replication.state.send_modify(|state| state.own.refresh(&before, own));
        let report = self.call(command).await?;
        for version in report.versions {
            let name = &version.repository;
            // COMPAT(3a0bc0ae): it removed backups only from the leader's folder. They must not return.
            let is_known = self.replication.state.borrow().own.number(name) > 0
                || self.store.get_raw::<Backups>(name).is_some()
                || self.store.get_raw::<VolumeSet>(name).is_some();
            if is_known || version.config_id.is_empty() {
                versions.set(version);
            }
        }
        Ok(if report.is_shared { FollowerFolder::Shared } else { FollowerFolder::Own })
    }

    async fn transfer(&mut self, transfer: Transfer) {
        let (result, version) = match transfer {
            Transfer::Upload(version) => (self.upload(&version).await, version),
            Transfer::Download(version) => (self.copy(&version, ReplicaCommand::default()).await, version),
        };
        if let Err(cause) = &result {
            tracing::warn!(node = %self.node, repository = version.repository, cause, "backups were not copied");
        }
        self.replication.state.send_modify(|state| {
            let Some(follower) = state.followers.get_mut(&self.id) else { return };
            match result {
                Ok(()) => follower.versions.set(version),
                Err(cause) => drop(follower.failures.insert(version.repository, cause)),
            }
        });
    }

    async fn upload(&mut self, version: &RepositoryVersion) -> Result<(), String> {
        let (replication, name) = (self.replication.clone(), &version.repository);
        // A backup or another follower may have been faster.
        let Some(_lock) = replication.try_lock(name, |state| state.own.number(name) < version.number) else {
            return Ok(());
        };
        if !version.config_id.is_empty() {
            let next = version.clone();
            let room =
                replication.on_disk(move |replica| replica.begin(&next).and_then(|_| replica.room())).await?;
            self.copy(version, ReplicaCommand { is_upload: true, room, ..ReplicaCommand::default() }).await?;
        }
        let next = version.clone();
        replication.on_disk(move |replica| replica.commit(&next)).await?;
        replication.state.send_modify(|state| {
            state.own.set(version.clone());
            state.uploads.insert(name.clone());
        });
        Ok(())
    }

    async fn copy(&mut self, version: &RepositoryVersion, command: ReplicaCommand) -> Result<(), String> {
        let permit = self.repositories.permit(&self.node, &version.repository);
        self.call(ReplicaCommand { version: Some(version.clone()), ticket: permit.ticket, ..command })
            .await
            .map(drop)
    }

    async fn call(&mut self, command: ReplicaCommand) -> Result<ReplicaReport, String> {
        const CLOSED: &str = "the connection has ended";
        self.commands.send(Ok(command)).await.map_err(|_| CLOSED)?;
        let mut versions = Vec::new();
        loop {
            let mut report = self.reports.message().await.ok().flatten().ok_or(CLOSED)?;
            versions.append(&mut report.versions);
            if !report.has_more {
                return if report.error.is_empty() {
                    Ok(ReplicaReport { versions, ..report })
                } else {
                    Err(report.error)
                };
            }
        }
    }
}
