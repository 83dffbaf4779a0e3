//! Ends a program whose volume is full, before it fills the disk that others use too. It does not start again until the
//! volume has room.

use super::Instance;
use crate::container;
use crate::process::Process;
use crate::supervisor::Event;
use crate::volumes::size::{self, SizeLimit, VolumeFull};
use rustix::process::Signal;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Gets the volume that was full. Dropping it ends the watch.
pub(super) type SizeWatch = oneshot::Receiver<VolumeFull>;

impl Instance {
    /// The limits of those volumes that have one.
    pub(super) fn size_limits(&self) -> Vec<SizeLimit> {
        let limits = self.saved.spec.volumes.iter().map(|volume| SizeLimit {
            name: volume.name.clone(),
            folder: self.volume_folder(volume),
            size_bytes: volume.size_bytes,
            host_bytes: self.context.config.volume_bytes_max,
        });
        limits.filter(|limit| limit.bytes().is_some()).collect()
    }

    pub(super) fn watch_volume_sizes(&mut self) {
        let limits = self.size_limits();
        let Some(process) = self.program.process.as_ref().filter(|_| !limits.is_empty()) else { return };
        let (pid, start_time, context) = (process.pid(), process.start_time(), Arc::clone(&self.context));
        let container = self.has_container().then(|| container::name(&self.saved.instance));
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
                // With time to stop, it would go on writing.
                match container {
                    Some(name) => context.runtime.containers.remove(&name).await,
                    None => Process::adopt(pid, start_time)
                        .iter()
                        .for_each(|process| process.signal(Signal::KILL)),
                }
            }
            Event::Tick
        });
    }
}
