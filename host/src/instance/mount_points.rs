//! Puts volumes in the place of folders of a program's working directory.
//!
//! A sandbox mounts them. Other programs get a link, which they may replace by mistake: the data watch reports that.

use super::Instance;
use crate::runtime_class::RuntimeClass;
use crate::sandbox::VolumeMount;
use atoll_bundle::{fill_volume, mount_point, remove_tree};
use atoll_model::Volume;
use std::io;
use std::path::PathBuf;

pub(super) struct MountPoints {
    root: PathBuf,
    mounts: Vec<VolumeMount>,
    /// Whether the volumes are its own. A shared one gets its first files from its owner.
    is_owner: bool,
    uses_links: bool,
}

impl Instance {
    pub(super) fn volume_mounts(&self) -> Vec<VolumeMount> {
        let mount = |volume: Volume| {
            Some(VolumeMount { path: volume.path_in_app()?.to_owned(), volume: self.volume_folder(&volume) })
        };
        self.saved.spec.mounted_volumes().filter_map(mount).collect()
    }

    pub(super) fn mount_points(&self) -> MountPoints {
        MountPoints {
            root: self.working_dir(),
            mounts: self.volume_mounts(),
            is_owner: self.saved.shared_volumes.is_none(),
            uses_links: self.next_class() != RuntimeClass::Sandbox,
        }
    }
}

impl MountPoints {
    /// Finds a wrong path while the previous instance still serves.
    pub(super) fn check(&self) -> Result<(), String> {
        self.for_each(|mount| mount_point(&self.root, &mount.path).map(drop))
    }

    pub(super) async fn prepare(self) -> Result<(), String> {
        if self.mounts.is_empty() {
            return Ok(());
        }
        let prepare = move || {
            self.for_each(|VolumeMount { volume, path }| {
                let place = mount_point(&self.root, path)?;
                if self.is_owner && fill_volume(&place, volume)? {
                    crate::sandbox::is_shared(volume);
                }
                remove_tree(&place)?;
                if self.uses_links {
                    std::os::unix::fs::symlink(volume, place)
                } else {
                    std::fs::create_dir(place)
                }
            })
        };
        tokio::task::spawn_blocking(prepare).await.map_err(|cause| cause.to_string())?
    }

    /// The path of a link that the program has replaced with a folder of its own.
    pub(super) fn replaced_link(&self) -> Option<&str> {
        let mut paths = self.mounts.iter().filter(|_| self.uses_links).map(|mount| mount.path.as_str());
        paths.find(|path| self.root.join(path).symlink_metadata().is_ok_and(|facts| facts.is_dir()))
    }

    fn for_each(&self, step: impl Fn(&VolumeMount) -> io::Result<()>) -> Result<(), String> {
        self.mounts.iter().try_for_each(|mount| {
            step(mount).map_err(|cause| format!("its volume can't be put at `{}`: {cause}", mount.path))
        })
    }
}
