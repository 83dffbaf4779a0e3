//! Volumes that a service mounts from another one of its app, their owner (decision 116).

use super::ServiceSpec;
use crate::release::Strategy;
use crate::{BackupSpec, ClusterName, ServiceName, Volume, VolumeName};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A mount of another service's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SharedVolume {
    /// The service that has the volume.
    pub from: ServiceName,
    /// The volume's name there.
    pub name: VolumeName,
    /// Where a container sees it, absolute; or for another program, the folder of its files that it replaces, relative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Whether a container can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Whether a single instance and its successor may write it at once. Otherwise the strategy must be `immediate`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub concurrent_writes: bool,
}

impl SharedVolume {
    /// The volume as this service sees it.
    #[must_use]
    pub fn volume(&self) -> Volume {
        Volume { path: self.path.clone(), ..Volume::named(self.name.clone()) }
    }
}

impl ServiceSpec {
    /// The service whose volumes this one mounts: the owner of its shared volumes, or else `cluster`, its own name.
    #[must_use]
    pub fn volume_owner(&self, cluster: &ClusterName) -> ClusterName {
        let service = self.shared_volumes.first().map_or(&cluster.service, |shared| &shared.from);
        ClusterName { service: service.clone(), ..cluster.clone() }
    }

    /// Its own volumes, and the shared ones.
    pub fn mounted_volumes(&self) -> impl Iterator<Item = Volume> {
        self.volumes.iter().cloned().chain(self.shared_volumes.iter().map(SharedVolume::volume))
    }

    /// The shared volumes that it writes, if it never has two instances. Its program may then rely on being alone.
    pub fn sole_writes(&self) -> impl Iterator<Item = &SharedVolume> {
        let is_single = self.is_single();
        self.shared_volumes.iter().filter(move |shared| is_single && !shared.read_only)
    }

    /// The first validation error of its shared volumes that does not depend on their owner.
    pub(super) fn shared_volume_fault(&self) -> Option<&'static str> {
        let (first, all) = (self.shared_volumes.first()?, || self.shared_volumes.iter());
        let rules = [
            (self.shared_volumes.len() > Volume::COUNT_MAX, "it mounts too many volumes"),
            (
                !self.volumes.is_empty() || all().any(|shared| shared.from != first.from),
                "all of its volumes must have the same `from`: let one service own them all",
            ),
            (self.is_external() || self.site.is_some(), "no host runs an external service or a static site"),
            (
                self.host_selector.is_some(),
                "it runs on the host of these volumes: give `host_selector` to their owner",
            ),
            (
                self.backup != BackupSpec::default(),
                "their owner backs these volumes up: give `backup` to that service",
            ),
            (
                self.image.is_none() && all().any(|shared| shared.read_only),
                "only a container can have `read_only`",
            ),
            (
                self.release.strategy != Strategy::Immediate
                    && self.sole_writes().any(|shared| !shared.concurrent_writes),
                "its instance and the next would write at once: set `release.strategy` to `immediate`, or allow it \
                 with `concurrent_writes`",
            ),
        ];
        let of_path =
            || all().find_map(|shared| Volume::path_fault_for(shared.path.as_deref()?, self.image.is_some()));
        rules.into_iter().find_map(|(applies, fault)| applies.then_some(fault)).or_else(of_path)
    }

    /// Why it can't mount the volumes of `owner`.
    #[must_use]
    pub fn volume_owner_fault(&self, owner: &Self) -> Option<&'static str> {
        let has = |shared: &SharedVolume| owner.volumes.iter().any(|volume| volume.name == shared.name);
        let counts = owner.regions.values().map(|scale| (scale.min, scale.max));
        let rules = [
            (
                !self.shared_volumes.iter().all(has),
                "that service must have a volume of each of these names, without `from`",
            ),
            (
                !counts.eq([(1, 1)]) || owner.sleep_after_ms.is_some(),
                "that service must have one instance in one region (`min = 1, max = 1`), and not sleep",
            ),
            (!owner.restart.is_always(), "that service must keep running: remove its `restart`"),
            (!self.regions.keys().eq(owner.regions.keys()), "both must have the same single region"),
            (
                self.microvm || owner.microvm,
                "only one kernel may write a volume, so neither can have a microVM",
            ),
            (self.image.is_some() != owner.image.is_some(), "both must be programs, or both containers"),
            (
                [self, owner]
                    .iter()
                    .any(|spec| spec.container.read_only == Some(true) && !spec.network_identity),
                "a container with `read_only` shares volumes only with `manifest = 2`: run `atoll convert`",
            ),
        ];
        rules.into_iter().find_map(|(applies, fault)| applies.then_some(fault))
    }
}
