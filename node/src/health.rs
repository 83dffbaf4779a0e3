//! Answers control's question about the node's machine and tunnels.

use crate::config::NodeConfig;
use crate::machine;
use crate::roles::Roles;
use atoll_process::clock::unix_ms;
use atoll_wire::node::{Health, Machine};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const GATEWAYS_MAX: usize = 64;
/// Shorter than control waits for the answer.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct HealthReader {
    data_dir: PathBuf,
    instances_max: u64,
    roles: Roles,
    /// One measurement at a time: a disk that hangs then holds one thread, not one for each question.
    turn: Arc<Semaphore>,
}

impl HealthReader {
    pub(crate) fn new(config: &NodeConfig, roles: &Roles) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            instances_max: config.host.instances_max as u64,
            roles: roles.clone(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) async fn read(&self) -> Health {
        let machine = tokio::time::timeout(DISK_TIMEOUT, self.measure()).await.unwrap_or_else(|_elapsed| {
            let write_error = format!("the disk has not responded for {} s", DISK_TIMEOUT.as_secs());
            Some(Machine { folder: self.data_dir.display().to_string(), write_error, ..Machine::default() })
        });
        let mut unreachable = BTreeSet::new();
        unreachable.extend(self.roles.edge().iter().flat_map(|edge| edge.unreachable_gateways()));
        unreachable.extend(self.roles.gateway().iter().flat_map(|gateway| gateway.unreachable_gateways()));
        let images = self.roles.host().map(|host| host.image_support()).unwrap_or_default();
        Health {
            image_build_error: images.builds.error().unwrap_or_default().to_owned(),
            container_error: images.containers.error().unwrap_or_default().to_owned(),
            clock_ms: unix_ms(),
            machine,
            unreachable_gateways: unreachable.into_iter().take(GATEWAYS_MAX).collect(),
            instances_max: self.instances_max,
            host_network: self.roles.host().map(|host| host.network()),
        }
    }

    async fn measure(&self) -> Option<Machine> {
        let (turn, folder) = (Arc::clone(&self.turn).acquire_owned().await.ok()?, self.data_dir.clone());
        let measured = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            machine::measure(&folder)
        });
        let users = self.roles.host().map(|host| host.disk_users()).unwrap_or_default();
        Some(Machine { disk_users: users.into_iter().collect(), ..measured.await.ok()? })
    }
}
