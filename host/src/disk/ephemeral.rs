//! The files of an instance that don't outlive its program: its working directory and its `/tmp`. All functions block.

use super::image::{DiskImage, Provisioning};
use crate::folder_usage::{changed_since, disk_usage};
use crate::state::InstanceRecord;
use atoll_bundle::remove_tree;
use atoll_process::files::private_dir;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const FILES: &str = "files";
const TEMPORARY: &str = "tmp";
/// The folder with both, if the program has `resources.disk`.
const LIMITED: &str = "disk";
/// The folder with a job's own volumes.
pub(crate) const JOB_VOLUMES: &str = "volumes";

/// Where an instance has such files.
#[derive(Debug, Clone)]
pub(crate) struct EphemeralStorage {
    folder: PathBuf,
    pub limit_bytes: Option<u64>,
    is_job: bool,
}

impl EphemeralStorage {
    /// `folder` is the instance's.
    pub(crate) fn new(folder: &Path, instance: &InstanceRecord) -> Self {
        Self {
            folder: folder.to_owned(),
            limit_bytes: instance.spec.program_disk_bytes(),
            is_job: instance.is_job,
        }
    }

    /// The parent of [`FILES`].
    pub(crate) fn root(&self) -> PathBuf {
        if self.limit_bytes.is_some() { self.folder.join(LIMITED) } else { self.folder.clone() }
    }

    pub(crate) fn temporary(&self) -> PathBuf {
        self.root().join(TEMPORARY)
    }

    /// Empties a folder with a limit for the next start. Returns a warning if the limit can only be measured.
    pub(crate) fn reset(&self, uses_images: bool) -> io::Result<Option<String>> {
        let Some(limit_bytes) = self.limit_bytes else { return Ok(None) };
        self.remove_files()?;
        let failure =
            uses_images.then(|| create_image(&self.folder, limit_bytes, self.is_job).err()).flatten();
        private_dir(&self.root())?;
        Ok(failure.map(measured_warning))
    }

    /// Frees the space, after the program has ended.
    pub(crate) fn discard(&self) -> io::Result<()> {
        job_volumes_image(&self.folder)
            .remove()
            .and_then(|()| remove_tree(&self.folder.join(JOB_VOLUMES)))?;
        self.remove_files()
    }

    fn remove_files(&self) -> io::Result<()> {
        image(&self.folder).remove()?;
        [LIMITED, FILES, TEMPORARY].iter().try_for_each(|name| remove_tree(&self.folder.join(name)))
    }

    /// The space of its image, if that is allocated in full and so can't fill the disk any further.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        let image = image(&self.folder);
        image.allocated_bytes().filter(|_| !image.has_holes()).unwrap_or(0)
    }

    /// The space that a restart would free: the deployed files don't count.
    pub(crate) fn written_bytes(&self, instance: &InstanceRecord) -> u64 {
        let deployed = instance.spec.bundle.as_ref().filter(|_| instance.spec.image.is_none());
        let own_bytes = match image(&self.folder).allocated_bytes() {
            Some(_) if self.reserved_bytes() > 0 => 0,
            Some(bytes) => bytes.saturating_sub(deployed.map_or(0, |bundle| bundle.size)),
            None => changed_since(&self.root().join(FILES), instance.started_ms)
                .saturating_add(disk_usage(&self.temporary())),
        };
        own_bytes.saturating_add(disk_usage(&self.folder.join(JOB_VOLUMES)))
    }
}

/// Says that a limit is not enforced by an image.
pub(crate) fn measured_warning(cause: impl Display) -> String {
    format!("it is killed beyond its `resources.disk`, instead of getting an error: {cause}")
}

/// Makes an instance's empty image. A thin one would turn read-only on a full disk, which costs a job only its run.
pub(crate) fn create_image(folder: &Path, limit_bytes: u64, is_job: bool) -> io::Result<()> {
    let image = image(folder);
    image.remove()?;
    if is_job { image.create(limit_bytes, Provisioning::Thin) } else { image.create_reserved(limit_bytes) }
}

/// The image that the volumes in a job's folder may have.
pub(crate) fn job_volumes_image(folder: &Path) -> DiskImage {
    DiskImage::at(folder.join(JOB_VOLUMES))
}

/// The image that an instance's folder may have.
pub(crate) fn image(folder: &Path) -> DiskImage {
    DiskImage::at(folder.join(LIMITED))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_volumes_of_a_job_outlive_its_preparation_and_not_its_eviction() {
        let folder = tempfile::tempdir().unwrap();
        let storage =
            EphemeralStorage { folder: folder.path().to_owned(), limit_bytes: Some(1 << 20), is_job: true };
        let volume = folder.path().join(JOB_VOLUMES).join("data");
        private_dir(&volume).and_then(|()| storage.reset(false)).unwrap();
        assert!(volume.exists());
        storage.discard().unwrap();
        assert!(!volume.exists());
    }
}
