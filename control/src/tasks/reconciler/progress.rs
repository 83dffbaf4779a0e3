//! The status of deploys, for clients that watch them.

use super::verdict::Regions;
use crate::state::store::objects::{Cause, Deploy, DeployState};
use atoll_api_types::deploys::DeploySource;
pub(crate) use atoll_api_types::deploys::EdgeStatus;
use atoll_model::{AppName, NodeName, ObjectId, RevisionId, ServiceName};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The status of a deploy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeployStatus {
    /// The deploy's id.
    pub id: ObjectId,
    /// The app that it changes.
    pub app: AppName,
    /// `running`, `serving`, `done`, `rolled-back` or `failed`.
    pub state: DeployState,
    /// Whether the deploy removes the app.
    pub delete: bool,
    /// When it was accepted, ms since 1970.
    pub started_ms: u64,
    /// When it ended, ms since 1970; null while it runs.
    pub ended_ms: Option<u64>,
    /// The version of the desired state that edges must have before the deploy is done.
    pub version: u64,
    /// The new revision of each service; null if the service is removed.
    pub services: BTreeMap<ServiceName, Option<RevisionId>>,
    /// Instance counts by region and service.
    pub regions: Regions,
    /// Whether each live edge serves the deploy, but for those that `advertise` leaves out.
    pub edges: BTreeMap<NodeName, EdgeStatus>,
    /// URLs of the public services.
    pub urls: Vec<String>,
    /// Why the deploy failed.
    pub cause: Option<Cause>,
    pub warnings: Vec<String>,
    pub by: String,
    pub source: Option<DeploySource>,
}

impl DeployStatus {
    /// The stored status of a deploy, without instance counts.
    #[must_use]
    pub(crate) fn of(deploy: &Deploy, urls: Vec<String>) -> Self {
        Self {
            id: deploy.id.clone(),
            app: deploy.app.clone(),
            state: deploy.state,
            delete: deploy.delete,
            started_ms: deploy.started_ms,
            ended_ms: deploy.state.is_final().then_some(deploy.state_ms),
            version: deploy.version,
            services: deploy
                .services
                .iter()
                .map(|(name, change)| (name.clone(), change.to.clone()))
                .collect(),
            regions: Regions::new(),
            edges: BTreeMap::new(),
            urls,
            cause: deploy.cause.clone(),
            warnings: deploy.warnings.clone(),
            by: deploy.by.clone(),
            source: deploy.source.clone(),
        }
    }
}

/// The status of every running deploy. Clones share it; bounded by the number of apps.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeployStatuses(Arc<Mutex<BTreeMap<ObjectId, watch::Sender<DeployStatus>>>>);

impl DeployStatuses {
    /// Subscribes to a running deploy. Starts from `initial` if no status was reported yet.
    #[must_use]
    pub(crate) fn watch(&self, initial: DeployStatus) -> watch::Receiver<DeployStatus> {
        let mut all = self.lock();
        all.entry(initial.id.clone()).or_insert_with(|| watch::Sender::new(initial)).subscribe()
    }

    /// The newest status of a running deploy.
    #[must_use]
    pub(crate) fn latest(&self, id: &ObjectId) -> Option<DeployStatus> {
        self.lock().get(id).map(|sender| sender.borrow().clone())
    }

    /// Publishes a deploy's status. Watchers wake only if it changed.
    pub(crate) fn report(&self, status: DeployStatus) {
        let mut all = self.lock();
        let sender = all.entry(status.id.clone()).or_insert_with(|| watch::Sender::new(status.clone()));
        sender.send_if_modified(|current| {
            let changed = *current != status;
            *current = status;
            changed
        });
    }

    /// Deploys that are being reported on.
    #[must_use]
    pub(crate) fn ids(&self) -> Vec<ObjectId> {
        self.lock().keys().cloned().collect()
    }

    /// Ends the reports on a deploy that has ended or was removed. Its watchers get the last status, then the channel
    /// closes.
    pub(crate) fn end(&self, id: &ObjectId, last: Option<&Deploy>) {
        let Some(sender) = self.lock().remove(id) else { return };
        if let Some(deploy) = last {
            sender.send_modify(|status| {
                let ended = DeployStatus::of(deploy, std::mem::take(&mut status.urls));
                *status = DeployStatus {
                    regions: std::mem::take(&mut status.regions),
                    edges: std::mem::take(&mut status.edges),
                    ..ended
                };
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ObjectId, watch::Sender<DeployStatus>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
