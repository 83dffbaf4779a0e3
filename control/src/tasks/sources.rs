//! Syncs the sources of apps: fetches a repository, and deploys it with the program that takes pushes.
//!
//! The queue is in the store, so that an accepted webhook is deployed also after a change of the leader.

mod output;
mod sync;

use crate::apps::{sources, suspension};
use crate::artifacts::git::Repositories;
use crate::config::Config;
use crate::state::attach::{AttachedNodes, RequestPool};
use crate::state::store::keys::AppKey;
use crate::state::store::objects::{App, AppSource, Event, EventKind, EventLevel};
use crate::state::store::seal::Sealer;
use crate::state::store::{Change, Store, StoreError};
use crate::state::timeline;
use atoll_api_types::sources::SourceSync;
use atoll_model::ObjectId;
use atoll_process::Drain;
use atoll_process::clock::unix_ms;
use output::SyncOutput;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// How often the queue is read without a request: pushes free their permits without a notification.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The syncs that run in this process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Syncs {
    outputs: Arc<Mutex<BTreeMap<ObjectId, SyncOutput>>>,
    queued: Arc<Notify>,
}

impl Syncs {
    /// Has the queue read now.
    pub(crate) fn notify(&self) {
        self.queued.notify_one();
    }

    /// The state of a source's sync, if one runs.
    pub(crate) fn progress(&self, source: &ObjectId) -> Option<SourceSync> {
        self.outputs().get(source).map(SyncOutput::snapshot)
    }

    fn outputs(&self) -> MutexGuard<'_, BTreeMap<ObjectId, SyncOutput>> {
        self.outputs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct SourceSyncer {
    pub store: Store,
    pub sealer: Sealer,
    pub config: Arc<Config>,
    pub attached: AttachedNodes,
    pub repositories: Repositories,
    pub syncs: Syncs,
}

impl SourceSyncer {
    pub(crate) async fn run(self, drain: Drain) {
        let mut running = JoinSet::new();
        loop {
            let is_due = |source: &AppSource| source.queued.or(source.running).is_some();
            for source in self.store.select(is_due).await {
                let is_suspended = self.store.read(|store| suspension::is_suspended(store, &source.org));
                if is_suspended || self.syncs.outputs().contains_key(&source.id) {
                    continue;
                }
                let Ok(permit) = self.attached.admit(RequestPool::Pushes, &source.org) else { continue };
                let (syncer, output) = (self.clone(), SyncOutput::start());
                self.syncs.outputs().insert(source.id.clone(), output.clone());
                running.spawn(async move {
                    if let Err(error) = syncer.sync(&source, &output).await {
                        tracing::warn!(org = %source.org, app = %source.app, %error, "a sync could not be stored");
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    syncer.syncs.outputs().remove(&source.id);
                    drop(permit);
                });
            }
            tokio::select! {
                () = drain.draining() => return,
                () = self.syncs.queued.notified() => {}
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
                Some(_) = running.join_next() => {}
            }
        }
    }

    /// Takes a source's sync from the queue, runs it, and stores its result.
    async fn sync(&self, queued: &AppSource, output: &SyncOutput) -> Result<(), StoreError> {
        let started = self.update(queued, |_, source| {
            source.running =
                source.queued.take().map(|queued| queued.after(source.running)).or(source.running);
            Ok(())
        });
        let Some(source) = started.await? else { return Ok(()) };
        let sync::Report { result, host_key } = sync::run(self, &source, output).await;
        if let Some(result) = &result {
            let (org, app, commit) = (&source.org, &source.app, &result.commit);
            tracing::info!(%org, %app, ?commit, has_succeeded = result.has_succeeded, "a sync has ended");
        }
        let url = source.spec.url.clone();
        let ended = self.update(&source, move |change, stored| {
            stored.running = None;
            if let Some(result) = result {
                if let Some(error) =
                    result.error().filter(|_| change.get::<App>(AppKey(&stored.org, &stored.app)).is_some())
                {
                    let timeline = format!("{}/{}", stored.org, stored.app);
                    let message = format!("a deploy from the source has failed: {error}");
                    let event =
                        Event::new(timeline, unix_ms(), EventKind::DeployFailed, EventLevel::Error, &message);
                    timeline::append(change, &event)?;
                }
                stored.commit = result.commit.clone().or_else(|| stored.commit.take());
                stored.last = Some(result);
            }
            if stored.spec.url == url && stored.host_key.is_empty() {
                stored.host_key = host_key;
            }
            Ok(())
        });
        ended.await.map(drop)
    }

    /// Changes a source unless it was removed, and revokes the token of its last sync.
    async fn update(
        &self,
        source: &AppSource,
        edit: impl FnOnce(&mut Change<'_>, &mut AppSource) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<Option<AppSource>, StoreError> {
        let (tail, id) = (AppSource::tail(&source.org, &source.app), source.id.clone());
        let changed = self.store.change(move |change| {
            let Some(mut stored) = change.get::<AppSource>(&tail).filter(|stored| stored.id == id) else {
                return Ok(None);
            };
            sources::revoke_tokens(change, &stored);
            edit(change, &mut stored)?;
            change.put(&stored).map(|()| Some(stored))
        });
        changed.await.map(|(source, _revision)| source)
    }
}
