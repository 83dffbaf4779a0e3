//! Gives an instance's volumes the disk image that their `size` asks for, while the previous instance still serves.

use super::{HostContext, Instance};
use crate::volumes::images::ImageCopy;
use crate::volumes::{VolumeLock, size};
use atoll_bundle_replica::ProgressReporter;
use atoll_model::ObjectId;
use atoll_model::size::format_size;
use atoll_process::files::blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Control takes a new status for progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The change of a set's hard limit, in one start of its program.
pub(super) struct VolumeResize {
    context: Arc<HostContext>,
    set: ObjectId,
    limits: Vec<size::SizeLimit>,
    size_bytes: Option<u64>,
    /// A copy must not delay a program that comes back after a reboot.
    is_first_start: bool,
    /// The guard keeps backups and moves away from the folder that is replaced.
    copy: Option<(ImageCopy, OwnedMutexGuard<()>)>,
    failure: Option<io::Error>,
}

impl Instance {
    /// `None` if it has no volumes that outlive it, or has them from an earlier start.
    pub(super) fn volume_resize(&self) -> Option<VolumeResize> {
        Some(VolumeResize {
            context: Arc::clone(&self.context),
            set: self.saved.volumes.clone().filter(|_| self.inputs.volumes.is_none())?,
            limits: self.volume_limits(),
            size_bytes: size::image_bytes(&self.volume_limits()),
            is_first_start: self.saved.started_ms == 0
                && self.saved.last_exit.as_ref().is_none_or(|exit| !exit.start_error.is_empty()),
            copy: None,
            failure: None,
        })
    }
}

impl VolumeResize {
    /// Does all that is possible beside the previous instance. Volumes that can't grow fail the start only while that
    /// one serves.
    pub(super) async fn begin(
        &mut self,
        say: &ProgressReporter,
        stop: CancellationToken,
    ) -> Result<(), String> {
        let (volumes, current) = (Arc::clone(&self.context.storage.volumes), self.current_bytes());
        self.size_bytes = blocking(|| size::wanted_image_bytes(&self.limits, current));
        let Some(wanted) = self.size_bytes.filter(|_| self.is_first_start && self.differs()) else {
            return Ok(());
        };
        let result = self.resize(wanted, say, stop).await;
        match (result, volumes.try_hold(&self.set)) {
            (Err(cause), None) if current.is_some_and(|current| current < wanted) => {
                return Err(format!("its volumes can't grow to {}: {cause}", format_size(wanted)));
            }
            (Err(cause), _) => self.failure = Some(cause),
            (Ok(copy), lock) => {
                self.copy = copy;
                self.finish(lock).await?;
            }
        }
        Ok(())
    }

    async fn resize(
        &mut self,
        size_bytes: u64,
        say: &ProgressReporter,
        stop: CancellationToken,
    ) -> io::Result<Option<(ImageCopy, OwnedMutexGuard<()>)>> {
        let (storage, set) = (&self.context.storage, self.set.clone());
        // A move waits for the end of this start.
        if storage.volume_streams.has_stream(&set) {
            return Err(io::Error::other(
                "they are being moved; deploy again once `atoll volumes` shows the end of that",
            ));
        }
        let turn = storage.volume_streams.exclude_moves(&set);
        let turn = with_progress(say, "waiting for a backup of its volumes", turn).await;
        let volumes = Arc::clone(&storage.volumes);
        let resize = spawn_blocking(move || Ok(volumes.resize(&set, size_bytes, stop)?.zip(Some(turn))));
        with_progress(say, "copying its volumes to their new size", resize).await?
    }

    /// Switches to the new image, if there is one. The thread owns the lock meanwhile, since this may be cancelled.
    pub(super) async fn finish(&mut self, lock: Option<VolumeLock>) -> Result<Option<VolumeLock>, String> {
        let Some(lock) = lock else { return Ok(None) };
        let Some((copy, turn)) = self.copy.take() else { return Ok(Some(lock)) };
        let (volumes, set) = (Arc::clone(&self.context.storage.volumes), self.set.clone());
        volumes.sharing.recall(&set).await;
        let switch = spawn_blocking(move || {
            let failure = volumes.finish_copy(copy, &lock).err();
            // After a failed mount, the program would start on an empty folder.
            let result = volumes.describe(&set).map(|_| (failure, lock));
            drop(turn);
            spawn_blocking(move || volumes.remove_replaced(&set));
            result
        });
        let (failure, lock) =
            switch.await.map_err(|cause| cause.to_string())?.map_err(|error| error.to_string())?;
        self.failure = failure;
        Ok(Some(lock))
    }

    /// Says how the limit in force differs from the manifest's.
    pub(super) fn warning(&self) -> Option<String> {
        let cause = self
            .failure
            .as_ref()
            .map_or_else(|| "the next deploy changes that".to_owned(), ToString::to_string);
        self.differs().then(|| match (self.current_bytes().map(format_size), self.size_bytes) {
            (Some(current), None) => {
                format!("its volumes stay limited to {current} together: give each a `size` to change that")
            }
            (Some(current), Some(_)) => {
                format!("its volumes still have their earlier size of {current}: {cause}")
            }
            (None, _) => format!("its volumes' `size` is not reserved, and it is killed beyond it: {cause}"),
        })
    }

    fn differs(&self) -> bool {
        let current = self.current_bytes();
        current != self.size_bytes && (current.is_some() || self.context.storage.volumes.uses_images)
    }

    fn current_bytes(&self) -> Option<u64> {
        self.context.storage.volumes.image_of(&self.set).size_bytes()
    }
}

async fn with_progress<T>(say: &ProgressReporter, activity: &str, work: impl Future<Output = T>) -> T {
    let (mut work, start) = (std::pin::pin!(work), Instant::now());
    loop {
        if let Ok(output) = timeout(PROGRESS_INTERVAL, &mut work).await {
            say.send_if_modified(|status| !std::mem::take(status).is_empty());
            return output;
        }
        say.send_replace(format!("{activity} ({} s)", start.elapsed().as_secs()));
    }
}
