//! Ends a program whose volume is full, before it fills the disk that others use too. It does not start again until the
//! volume has room.

use super::container_disk::has_hard_limit;
use super::{Instance, saved_process};
use crate::disk::{DiskPressure, ephemeral, preallocation};
use crate::state::InstanceRecord;
use crate::supervisor::Event;
use crate::volumes::size::{self, SizeLimit, VolumeFull};
use atoll_model::ContainerSpec;
use atoll_model::size::format_size;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Gets the volume that was full. Dropping it ends the watch.
pub(super) type SizeWatch = oneshot::Receiver<VolumeFull>;

impl Instance {
    /// The limits of all its volumes.
    pub(super) fn volume_limits(&self) -> Vec<SizeLimit> {
        let limits = self.saved.spec.volumes.iter().map(|volume| SizeLimit {
            name: Some(volume.name.clone()),
            folder: self.volume_folder(volume),
            size_bytes: volume.size_bytes,
            host_bytes: self.context.config.volume_bytes_max,
            has_slack: self.context.config.hard_disk_limits,
            includes_dump: false,
        });
        limits.collect()
    }

    /// The limits that no disk image enforces.
    fn measured_limits(&self) -> Vec<SizeLimit> {
        let image = self.saved.volumes.as_ref().map(|set| self.context.storage.volumes.image_of(set));
        let storage = self.ephemeral_storage();
        let own = SizeLimit {
            name: None,
            folder: storage.root(),
            size_bytes: storage.limit_bytes,
            host_bytes: None,
            has_slack: false,
            includes_dump: false,
        };
        let mut limits = size::unenforced(self.volume_limits(), image.and_then(|image| image.size_bytes()));
        if self.saved.spec.microvm && self.has_image() && !has_hard_limit(&self.folder, &self.saved) {
            // No shim measures this container.
            let size_bytes =
                self.saved.spec.container.disk_limit_bytes().or(Some(ContainerSpec::DISK_BYTES_DEFAULT));
            let folders = self.saved.container_folders.iter().cloned();
            limits.extend(folders.map(|folder| SizeLimit { folder, size_bytes, ..own.clone() }));
        }
        limits.extend(size::unenforced(vec![own], ephemeral::image(&self.folder).size_bytes()));
        limits
    }

    /// Frees the unwritten space of volumes on a disk that is nearly full, once the program has ended.
    pub(super) async fn release_preallocation(&mut self) {
        let applies = self.driver().is_quiescent(self)
            && self.inputs.volumes.is_some()
            && self.context.config.hard_disk_limits;
        let Some(set) = self.saved.volumes.as_ref().filter(|_| applies) else { return };
        let image = self.context.storage.volumes.image_of(set);
        let release = tokio::task::spawn_blocking(move || {
            let is_needed = !image.exists() && DiskPressure::at(&image.folder) == DiskPressure::Hard;
            is_needed.then(|| preallocation::release(&image.folder))
        });
        if let Ok(Some(bytes @ 1..)) = release.await {
            let size = format_size(bytes);
            self.append_output(format!(
                "atoll: the host has freed {size} that the volumes had allocated and not written. A `size` reserves space\n"
            )).await;
        }
    }

    pub(super) fn watch_volume_sizes(&mut self) {
        self.inputs.resource_check = Some(tokio::time::Instant::now());
        let limits = atoll_process::files::blocking(|| self.measured_limits());
        let Some(process) = self.program.process.as_ref().filter(|_| !limits.is_empty()) else { return };
        let record = InstanceRecord { program: saved_process(Some(process)), ..self.saved.clone() };
        let context = Arc::clone(&self.context);
        let (cluster, (mut report, watch)) = (self.saved.cluster.clone(), oneshot::channel());
        self.program.size_watch = Some(watch);
        self.tasks.spawn(async move {
            let full = tokio::select! {
                full = size::exceeded(&limits) => full,
                () = report.closed() => return Event::Tick,
            };
            tracing::warn!(%cluster, %full, "a program is killed");
            if report.send(full).is_ok() {
                context.reporting.metrics.volumes_full.inc();
                context.kill_program(&record).await;
            }
            Event::Tick
        });
    }
}
