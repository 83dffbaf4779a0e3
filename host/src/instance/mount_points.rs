//! Puts volumes in the place of folders of a program's working directory.
//!
//! A sandbox mounts them. Other programs get a link, which they may replace by mistake: the data watch reports that.
//! A single database file is always a link.

use super::Instance;
use crate::runtime_class::RuntimeClass;
use crate::sandbox::VolumeMount;
use atoll_bundle::{
    code_files, database_place, fill_volume, is_database_file, link_database, mount_point, open_below,
    remove_tree,
};
use atoll_model::Volume;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub(super) struct MountPoints {
    root: PathBuf,
    mounts: Vec<VolumeMount>,
    /// Whether the volumes are its own. A shared one gets its first files from its owner.
    is_owner: bool,
    uses_links: bool,
}

impl Instance {
    /// The folders that a sandbox mounts.
    pub(super) fn volume_mounts(&self) -> Vec<VolumeMount> {
        self.volumes_in_app().into_iter().filter(|mount| !is_database_file(&mount.path)).collect()
    }

    fn volumes_in_app(&self) -> Vec<VolumeMount> {
        let mount = |volume: Volume| {
            Some(VolumeMount { path: volume.path_in_app()?.to_owned(), volume: self.volume_folder(&volume) })
        };
        self.saved.spec.mounted_volumes().filter_map(mount).collect()
    }

    pub(super) fn mount_points(&self) -> MountPoints {
        MountPoints {
            root: self.working_dir(),
            mounts: self.volumes_in_app(),
            is_owner: self.saved.shared_volumes.is_none(),
            uses_links: self.next_class() != RuntimeClass::Sandbox,
        }
    }
}

impl MountPoints {
    /// Finds a wrong path while the previous instance still serves.
    pub(super) fn check(&self) -> Result<(), String> {
        self.for_each(|mount| self.place_of(mount).map(drop))
    }

    fn place_of(&self, VolumeMount { path, .. }: &VolumeMount) -> io::Result<PathBuf> {
        if is_database_file(path) { database_place(&self.root, path) } else { mount_point(&self.root, path) }
    }

    /// Returns a warning if a volume hides code that has been deployed.
    pub(super) async fn prepare(self) -> Result<Option<String>, String> {
        if self.mounts.is_empty() {
            return Ok(None);
        }
        let prepare = move || {
            let mut warning = None;
            self.for_each(|mount| self.put(mount).map(|hidden| warning = warning.take().or(hidden)))?;
            Ok(warning)
        };
        tokio::task::spawn_blocking(prepare).await.map_err(|cause| cause.to_string())?
    }

    fn put(&self, mount: &VolumeMount) -> io::Result<Option<String>> {
        let (VolumeMount { volume, path }, place) = (mount, self.place_of(mount)?);
        let is_file = is_database_file(path);
        let is_filled = match is_file {
            true => link_database(&place, volume, self.is_owner)?,
            false => self.is_owner && fill_volume(&place, volume)?,
        };
        if is_filled {
            crate::sandbox::is_shared(volume);
        }
        if is_file {
            return Ok(None);
        }
        let hidden = code_files(&place).into_iter().find(|file| !has_same_content(&place, volume, file));
        remove_tree(&place)?;
        if self.uses_links { std::os::unix::fs::symlink(volume, place) } else { std::fs::create_dir(place) }?;
        Ok(hidden.map(|file| {
            format!(
                "the deployed `{path}/{:.100}` has no effect, since the volume at `{path}` hides it: keep code out of \
                 that folder",
                file.to_string_lossy()
            )
        }))
    }

    /// The path of a link that the program has replaced with a folder of its own.
    pub(super) fn replaced_link(&self) -> Option<&str> {
        let mut paths = self.mounts.iter().filter(|_| self.uses_links).map(|mount| mount.path.as_str());
        paths.find(|path| self.root.join(path).symlink_metadata().is_ok_and(|facts| facts.is_dir()))
    }

    fn for_each(&self, mut step: impl FnMut(&VolumeMount) -> io::Result<()>) -> Result<(), String> {
        self.mounts.iter().try_for_each(|mount| {
            step(mount).map_err(|cause| format!("its volume can't be put at `{}`: {cause}", mount.path))
        })
    }
}

/// Compares the beginnings of a file in two folders.
fn has_same_content(one: &Path, other: &Path, file: &Path) -> bool {
    const BYTES_MAX: u64 = 1 << 20;
    let read = |root: &Path| {
        let mut content = Vec::new();
        open_below(root, file.to_str()?).ok()?.take(BYTES_MAX).read_to_end(&mut content).ok().map(|_| content)
    };
    read(one) == read(other)
}
