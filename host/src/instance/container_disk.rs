//! Gives a container with `resources.disk` a disk image for all that it writes outside its volumes.

use crate::container::Mount;
use crate::disk::ephemeral;
use crate::state::InstanceRecord;
use atoll_model::ServiceSpec;
use atoll_process::files::private_dir;
use std::io;
use std::path::{Component, Path, PathBuf};

/// Maximum `VOLUME`s of an image with a hard limit. Each takes the engine a further container at every start.
const IMAGE_VOLUMES_MAX: usize = 16;

/// The disk image of a container.
#[derive(Debug, Default)]
pub(super) struct ContainerDisk {
    /// Where the image is mounted; `None` without one.
    pub folder: Option<PathBuf>,
    /// The folders in the image that take the place of the engine's anonymous volumes.
    pub volumes: Vec<Mount>,
    /// Why the container has no image, although it has a limit.
    failure: Option<io::Error>,
}

impl ContainerDisk {
    /// Makes an empty image in the instance's folder. `declared` has the container image's `VOLUME`s. Blocks.
    pub(super) fn create(
        folder: &Path,
        spec: &ServiceSpec,
        is_job: bool,
        declared: &[String],
        mounts: &[Mount],
    ) -> Result<Self, String> {
        let Some(limit_bytes) = spec.container.disk_bytes else { return Ok(Self::default()) };
        let targets = unmounted_paths(spec, declared, mounts);
        if targets.len() > IMAGE_VOLUMES_MAX {
            return Err(format!(
                "with `resources.disk`, its image may have at most {IMAGE_VOLUMES_MAX} `VOLUME`s"
            ));
        }
        let image = ephemeral::image(folder);
        if let Err(cause) = ephemeral::create_image(folder, limit_bytes, is_job) {
            return Ok(Self { failure: Some(cause), ..Self::default() });
        }
        let volume = |(index, target)| {
            let source = image.folder.join(format!("volume-{index}"));
            private_dir(&source).map(|()| Mount { source, target, is_writable: true })
        };
        let volumes = targets.into_iter().enumerate().map(volume).collect::<io::Result<_>>();
        let volumes = volumes.map_err(|cause| format!("its folder can't be made: {cause}"))?;
        Ok(Self { folder: Some(image.folder), volumes, failure: None })
    }

    /// Says why the limit is only measured. `writable` has the folders to which the container writes.
    pub(super) fn warning(&self, writable: &[PathBuf]) -> Option<String> {
        let is_outside = self.folder.as_ref().is_some_and(|folder| !are_inside(writable, folder));
        let of_engine =
            is_outside.then(|| "the engine does not keep its files in an overlay layer".to_owned());
        self.failure.as_ref().map(ToString::to_string).or(of_engine).map(ephemeral::measured_warning)
    }
}

/// Whether the kernel enforces the limit of an instance's container. `folder` is the instance's.
pub(super) fn has_hard_limit(folder: &Path, instance: &InstanceRecord) -> bool {
    are_inside(&instance.container_folders, &ephemeral::image(folder).folder)
}

fn are_inside(writable: &[PathBuf], image: &Path) -> bool {
    let has_layer = writable.iter().any(|folder| folder.ends_with("diff"));
    has_layer && writable.iter().all(|folder| folder.starts_with(image))
}

/// The declared paths for which the engine would make anonymous volumes.
fn unmounted_paths(spec: &ServiceSpec, declared: &[String], mounts: &[Mount]) -> Vec<String> {
    let of_read_only = (!spec.container.is_writable()).then_some("/tmp");
    let taken = mounts.iter().map(|mount| &mount.target).chain(&spec.container.tmpfs);
    let mut taken = Vec::from_iter(taken.map(String::as_str).chain(of_read_only).map(normalize));
    let first = taken.len();
    for path in declared.iter().map(|path| normalize(path)) {
        if !taken.contains(&path) && taken.len() - first <= IMAGE_VOLUMES_MAX {
            taken.push(path);
        }
    }
    taken[first..].iter().map(|path| path.display().to_string()).collect()
}

fn normalize(path: &str) -> PathBuf {
    Path::new(path).components().fold(PathBuf::from("/"), |mut normal, part| {
        match part {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => drop(normal.pop()),
            _ => {}
        }
        normal
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_declared_path_without_a_mount_gets_one_folder() {
        let mount = Mount { source: "/a".into(), target: "/data".to_owned(), is_writable: true };
        let declared = ["/data/", "cache", "/cache", "/tmp", "/data/../logs"].map(String::from);
        assert_eq!(unmounted_paths(&ServiceSpec::default(), &declared, &[mount]), ["/cache", "/logs"]);
    }
}
