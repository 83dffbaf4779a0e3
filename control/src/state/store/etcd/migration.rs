//! Moves a running store from its file into an empty etcd.

use super::offline::EtcdPlace;
use super::{EtcdEngine, Leader};
use crate::state::store::engine::{Counters, Engine};
use crate::state::store::snapshot::Snapshot;
use crate::state::store::writer::Migration;
use crate::state::store::{Shared, Store, StoreError};
use atoll_process::clock::unix_ms;
use std::io;
use std::sync::{Arc, PoisonError};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

impl Store {
    /// Changes wait while the store is copied and read back. `switch` then records on disk that etcd has it. After any
    /// failure the file goes on. Returns whether another control node takes the store later.
    pub(crate) async fn move_to_etcd(
        &self,
        place: &EtcdPlace<'_>,
        own: &Leader,
        switch: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> Result<watch::Receiver<bool>, StoreError> {
        let nobody = watch::Sender::new(None);
        let (mut etcd, _, found, replaced) =
            EtcdEngine::open(place.store, place.config, own, place.platform, unix_ms(), &nobody).await?;
        if found.revision > 0 {
            return Err(StoreError::Broken("etcd has a store already".to_owned()));
        }
        let (platform, runtime, (done, result)) =
            (place.platform.to_owned(), Handle::current(), oneshot::channel());
        let migrate = move |engine: &mut Box<dyn Engine>, shared: &Shared| {
            let copied = match engine.is_broken() {
                true => Err(StoreError::Broken("its file can't be read".to_owned())),
                false => runtime.block_on(copy(shared, &mut etcd, &platform)),
            };
            let switched =
                copied.and_then(|()| switch().map_err(|error| StoreError::Broken(error.to_string())));
            if switched.is_ok() {
                *engine = Box::new(etcd);
            }
            let _nobody_waits = done.send(switched);
        };
        *self.shared.migration.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Migration(Box::new(migrate)));
        // Wakes the writer. It is awake already if its queue is full.
        if let Err(StoreError::Closed) = self.change(|_| Ok::<_, StoreError>(())).await {
            return Err(StoreError::Closed);
        }
        result.await.map_err(|_| StoreError::Closed)?.map(|()| replaced)
    }
}

/// Keeps epoch and revision, so that nodes notice nothing.
async fn copy(shared: &Shared, etcd: &mut EtcdEngine, platform: &str) -> Result<(), StoreError> {
    let snapshot = {
        let image = shared.image.read().unwrap_or_else(PoisonError::into_inner);
        let objects = image.range("", None).map(|(key, value)| (key.clone(), Arc::clone(value))).collect();
        Snapshot { epoch: shared.epoch, revision: image.revision(), objects }
    };
    etcd.fill(&snapshot, Counters { epoch: snapshot.epoch, revision: snapshot.revision }, platform).await?;
    let read = etcd.load().await?;
    match read.revision() == snapshot.revision && read.range("", None).eq(snapshot.objects()) {
        true => Ok(()),
        false => Err(StoreError::Damaged("its copy in etcd differs".to_owned())),
    }
}
