//! Verifies the backups of some volumes: their host checks every file, and a database starts on the newest one.

use super::{BackupLoop, repository};
use crate::apps::node_support::shares_network;
use crate::apps::{Context, restore_test, seeding};
use crate::scheduler::Load;
use crate::state::attach::AskError;
use crate::state::store::StoreError;
use crate::state::store::keys::{AppKey, DeployKey};
use crate::state::store::objects::{
    App, Backup, Backups, Cause, Deploy, DeployState, PlatformDefaults, VolumeSet,
};
use atoll_api_types::deploys::FailureCode;
use atoll_api_types::volumes::RestoreTest;
use atoll_model::app::CompiledApp;
use atoll_model::{AppName, AppProtocol, ClusterName, NodeName, ServiceSpec};
use atoll_process::clock::unix_ms;
use atoll_wire::node::{Machine, Resource, RestoreVolumes};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(90);
/// The disk space and the memory that a test needs besides those for its data.
const MARGIN_BYTES: u64 = 512 << 20;

impl BackupLoop {
    /// Returns whether it has a result.
    pub(super) async fn verify(&self, set: VolumeSet, newest: Backup) -> Result<bool, StoreError> {
        let (tried_ms, backup) = (unix_ms(), newest.id.clone());
        let backups = self.store.get::<Backups>(&Backups::tail(&set.cluster, &set.id));
        let has_archive =
            backups.is_some_and(|backups| self.store.read(|store| super::has_archive(store, &backups)));
        let question = RestoreVolumes { backup, verify_only: true, has_archive, ..RestoreVolumes::default() };
        let mut result = match self.read_back(&set.host, &repository(&set.cluster, &set.id), question).await {
            // A restart of the host says nothing about the backup.
            Err(AskError::Gone) => return Ok(false),
            result => result.map(|()| newest.at_ms).map_err(|error| error.to_string()),
        };
        let test = if result.is_ok() { self.test_restore(&set, newest).await } else { None };
        if let Some(RestoreTest { healthy: Some(false), cause, .. }) = &test {
            result = Err(format!("the database does not start on its newest backup: {cause}"));
        }
        let update = self.store.change(move |change| {
            let Some(mut backups) = change.get::<Backups>(&Backups::tail(&set.cluster, &set.id)) else {
                return Ok(());
            };
            backups.verification.note(tried_ms, result);
            backups.verification.restore_test = test;
            change.put(&backups)
        });
        update.await.map(|_| true)
    }

    async fn test_restore(&self, set: &VolumeSet, backup: Backup) -> Option<RestoreTest> {
        let preview = self.store.read(|store| restore_test::preview_of(store, set))?;
        let name = preview.app.clone();
        self.remove_preview(&set.cluster, &name).await;
        let result = self.deploy_preview(set, backup, preview).await;
        self.remove_preview(&set.cluster, &name).await;
        Some(result.unwrap_or_else(|cause| RestoreTest { healthy: None, cause, output: Vec::new() }))
    }

    /// The error is the reason to skip the test.
    async fn deploy_preview(
        &self,
        set: &VolumeSet,
        backup: Backup,
        preview: CompiledApp,
    ) -> Result<RestoreTest, String> {
        let (spec, bytes, world) =
            (&preview.services[&set.cluster.service], backup.bytes, self.world.borrow().clone());
        let backups = Backups { kept: vec![backup], ..Backups::of(set.clone()) };
        let load = self.store.read(|store| Load::read(store, |_| true));
        let scratch = seeding::volumes_for(
            &backups,
            (&preview.app, &backups.region),
            spec,
            (&world, &load),
            unix_ms(),
        )?;
        self.check_host(&scratch.host, spec, bytes)
            .await
            .map_err(|cause| format!("host {} {cause}", scratch.host))?;
        let (context, source) = (Context { now_ms: unix_ms(), ..self.context.clone() }, set.cluster.clone());
        let start =
            self.store.change(move |change| restore_test::start(change, &context, &source, preview, scratch));
        let (id, _) = start.await.map_err(|rejection| rejection.to_string())?;
        // The preview's expiry ends its deploy at the latest.
        loop {
            let deploy = self
                .store
                .get::<Deploy>(DeployKey(&set.cluster.org, &id))
                .ok_or("its preview was deleted")?;
            match deploy.state {
                DeployState::Running => sleep(POLL_INTERVAL).await,
                DeployState::Serving | DeployState::Done => {
                    return Ok(RestoreTest { healthy: Some(true), ..RestoreTest::default() });
                }
                DeployState::RolledBack | DeployState::Failed => {
                    let Cause { code, message, output, .. } = deploy.cause.unwrap_or_default();
                    let is_about_data = matches!(
                        code,
                        FailureCode::Exited | FailureCode::Unhealthy | FailureCode::OutOfMemory
                    );
                    return Ok(RestoreTest {
                        healthy: is_about_data.then_some(false),
                        cause: message,
                        output,
                    });
                }
            }
        }
    }

    async fn check_host(&self, host: &NodeName, spec: &ServiceSpec, data_bytes: u64) -> Result<(), String> {
        let defaults: PlatformDefaults = self.store.get(PlatformDefaults::TAIL).unwrap_or_default();
        let egress = self.world.borrow().nodes.get(host).and_then(|seen| seen.facts.host_egress);
        if egress.is_none_or(|egress| shares_network(&egress, &defaults)) {
            return Err("has no private networks, so the egress of a copy can't be closed".to_owned());
        }
        let health = self.attached.read_health(host, HEALTH_TIMEOUT).await.map_err(|_| "does not answer")?;
        check_room(&health.machine.unwrap_or_default(), spec, data_bytes)
    }

    async fn remove_preview(&self, source: &ClusterName, name: &AppName) {
        let (context, cluster, app) =
            (Context { now_ms: unix_ms(), ..self.context.clone() }, source.clone(), name.clone());
        if let Err(error) =
            self.store.change(move |change| restore_test::remove(change, &context, &cluster, &app)).await
        {
            tracing::warn!(preview = %name, %error, "the preview of a restore test stays until it expires");
        }
        let removal = async {
            while self.store.get::<App>(AppKey(&source.org, name)).is_some()
                || !self.store.tails::<VolumeSet>(&format!("{}/{name}/", source.org)).is_empty()
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _goes_on = timeout(REMOVAL_TIMEOUT, removal).await.is_err();
    }
}

/// A test must not take the disk or the memory of the real database. A dump grows when it is loaded.
fn check_room(machine: &Machine, spec: &ServiceSpec, data_bytes: u64) -> Result<(), String> {
    let loaded_bytes = data_bytes.saturating_mul(3);
    let in_memory = if spec.app_protocol == Some(AppProtocol::Redis) { loaded_bytes } else { 0 };
    let memory_bytes = spec.resources.memory_bytes.unwrap_or(in_memory);
    for (name, resource, bytes) in
        [("disk space", machine.disk_bytes, loaded_bytes), ("memory", machine.memory_bytes, memory_bytes)]
    {
        let Resource { used, limit } = resource.unwrap_or_default();
        let (free, needed) = (limit.saturating_sub(used), bytes.saturating_add(MARGIN_BYTES));
        if free < needed {
            return Err(format!(
                "has {} MiB of free {name}, and a copy needs {} MiB",
                free >> 20,
                needed >> 20
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_leaves_room_for_the_real_database() {
        let free = |gib: u64| Some(Resource { used: 0, limit: gib << 30 });
        let redis = Some(AppProtocol::Redis);
        for (disk, memory, app_protocol, expected) in
            [(4, 1, None, true), (3, 1, None, false), (4, 1, redis, false), (4, 4, redis, true)]
        {
            let machine =
                Machine { disk_bytes: free(disk), memory_bytes: free(memory), ..Machine::default() };
            let spec = ServiceSpec { app_protocol, ..ServiceSpec::default() };
            assert_eq!(check_room(&machine, &spec, 1 << 30).is_ok(), expected, "{disk} {memory}");
        }
    }
}
