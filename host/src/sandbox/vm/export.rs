//! The tree of files that QEMU exports to its guest: the sandbox's, without the host kernel's own file systems. Through
//! `/proc`, the guest's root could write to QEMU's memory.

use super::image::GuestImage;
use rustix::fs::CWD;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, mount, mount_bind_recursive, mount_change, move_mount,
};
use std::path::Path;
use std::{fs, io};

/// The tree's place in the sandbox, whose `/dev/shm` is new and empty.
pub(super) const ROOT: &str = "/dev/shm/guest";
/// An image's place within the tree.
pub(crate) const IMAGE: &str = "/sys/image";

/// Makes the tree in the sandbox's mount namespace. Needs root.
pub(crate) fn create(image: Option<&GuestImage>) -> io::Result<()> {
    fs::create_dir(ROOT)?;
    mount_bind_recursive("/", ROOT)?;
    hide_kernel(ROOT.as_ref())?;
    let Some(image) = image else { return Ok(()) };
    let place = format!("{ROOT}{IMAGE}");
    fs::create_dir(&place)?;
    move_mount(image.clone_mounts()?, "", CWD, &place, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    mount_change(&place, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    hide_kernel(place.as_ref())
}

fn hide_kernel(root: &Path) -> io::Result<()> {
    for name in ["proc", "sys", "dev"] {
        // A link in an image would lead out of it. None of its code has run yet, so the result stays true.
        if !root.join(name).symlink_metadata()?.is_dir() {
            return Err(io::Error::other(format!("/{name} is no folder")));
        }
        mount(
            "tmpfs",
            root.join(name),
            "tmpfs",
            MountFlags::NOSUID | MountFlags::NODEV,
            c"mode=0755,size=1m",
        )?;
    }
    Ok(())
}
