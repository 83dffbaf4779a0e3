//! Reads or replaces the store in etcd from outside of the control node that leads, for backups.

use super::client::Etcd;
use super::engine::read_about;
use super::{EtcdEngine, Leader, reader};
use crate::state::store::engine::Counters;
use crate::state::store::image::Image;
use crate::state::store::snapshot::Snapshot;
use crate::state::store::{EtcdConfig, StoreError};
use atoll_process::clock::unix_ms;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long the lease of a control node that was stopped may last, and an answer of etcd take.
const STOPPED_WITHIN: Duration = Duration::from_secs(15);

const READS_MAX: usize = 3;

/// A store in etcd, for a command that runs beside stopped control nodes.
pub(crate) struct EtcdPlace<'a> {
    pub(crate) store: &'a str,
    pub(crate) config: &'a EtcdConfig,
    /// Fingerprint of the mesh CA's root.
    pub(crate) platform: &'a str,
}

impl EtcdPlace<'_> {
    async fn open(&self) -> Result<(EtcdEngine, Image, Counters), StoreError> {
        let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
        let own = Leader {
            name: "atoll control".to_owned(),
            api: nowhere,
            node_plane: nowhere,
            advertised_ip: None,
        };
        let leader = watch::Sender::new(None);
        let opened = EtcdEngine::open(self.store, self.config, &own, self.platform, unix_ms(), &leader);
        match timeout(STOPPED_WITHIN, opened).await {
            Ok(opened) => opened.map(|(engine, image, counters, _)| (engine, image, counters)),
            Err(_) => {
                let other =
                    leader.borrow().as_ref().map_or_else(String::new, |leader| format!(" `{}`", leader.name));
                Err(StoreError::Led(other))
            }
        }
    }
}

impl Snapshot {
    /// Reads the store in etcd, which no control node must use. `None`: it is empty.
    pub(crate) async fn of_etcd(place: &EtcdPlace<'_>) -> Result<Option<Self>, StoreError> {
        let (engine, image, counters) = place.open().await?;
        engine.leave().await?;
        let objects = image.range("", None).map(|(key, value)| (key.clone(), Arc::clone(value))).collect();
        Ok((counters.revision > 0).then_some(Self {
            epoch: counters.epoch,
            revision: counters.revision,
            objects,
        }))
    }

    /// Reads the store in etcd beside the control node that leads. `None`: it is empty.
    pub(crate) async fn beside_leader(place: &EtcdPlace<'_>) -> Result<Option<Self>, StoreError> {
        let (mut etcd, prefix) = (Etcd::new(place.store, place.config)?, place.config.key_prefix());
        for _ in 0..READS_MAX {
            let Some(about) = read_about(&mut etcd, prefix, place.platform).await? else { return Ok(None) };
            let (before, _) = reader::read_head(&mut etcd, prefix).await?;
            let contents = reader::read(&mut etcd, prefix).await;
            // A new snapshot removes what was being read.
            if reader::read_head(&mut etcd, prefix).await?.0.snapshot == before.snapshot {
                let reader::Contents { head, objects, .. } = contents?;
                return Ok(Some(Self { epoch: about.epoch, revision: head.revision, objects }));
            }
        }
        Err(StoreError::Busy)
    }

    /// Replaces the store in etcd.
    pub(crate) async fn create_in_etcd(&self, place: &EtcdPlace<'_>, now_ms: u64) -> Result<(), StoreError> {
        let (mut engine, ..) = place.open().await?;
        engine.replace(self, place.platform, now_ms).await?;
        engine.leave().await
    }
}
