//! Runs an OCI image in a microVM. Podman prepares a container as for any other service, and never starts it. QEMU
//! shares that container's files from within its user namespace, so they have the owners that the container would see.

use crate::container::oci_process::OciUser;
use crate::process::SavedProcess;
use nix::sched::{CloneFlags, setns};
use rustix::fs::CWD;
use rustix::mount::{OpenTreeFlags, open_tree};
use rustix::process::{chroot, fchdir};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

/// The capabilities with which QEMU acts for all users of the guest.
const FILE_CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID);

/// The container whose files are a guest's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GuestImage {
    /// The OCI runtime's process, which waits for the start.
    pub container: SavedProcess,
    /// The host's id of the container's root.
    pub root_id: u32,
    pub user: OciUser,
    pub working_dir: PathBuf,
    /// The paths of the volumes, within the image.
    pub volumes: Vec<String>,
    pub shm_bytes: Option<u64>,
}

impl GuestImage {
    /// Makes a detached copy of the container's mounts. The process must have a single thread.
    pub(super) fn clone_mounts(&self) -> io::Result<OwnedFd> {
        let (own, root) = (File::open("/proc/self/ns/mnt")?, File::open("/")?);
        setns(self.namespace("mnt")?, CloneFlags::CLONE_NEWNS)?;
        let flags =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
        let mounts = open_tree(CWD, "/", flags);
        setns(own, CloneFlags::CLONE_NEWNS)?;
        // `setns` has undone a chroot in which the node may run.
        fchdir(root).and_then(|()| chroot("."))?;
        Ok(mounts?)
    }

    /// Gives up all privileges on the host. The caller must then take the namespace's ids.
    pub(crate) fn enter_user_namespace(&self) -> io::Result<()> {
        setns(self.namespace("user")?, CloneFlags::CLONE_NEWUSER)?;
        for (_, capability) in CapabilitySet::all().difference(FILE_CAPABILITIES).iter_names() {
            match remove_capability_from_bounding_set(capability) {
                // An older kernel does not know it.
                Ok(()) | Err(rustix::io::Errno::INVAL) => {}
                Err(cause) => return Err(cause.into()),
            }
        }
        Ok(())
    }

    fn namespace(&self, kind: &str) -> io::Result<File> {
        let SavedProcess { pid, start_time } = self.container;
        let file = File::open(format!("/proc/{pid}/ns/{kind}"));
        // The pid may have been reused before the file was opened.
        if crate::procfs::is_alive(pid, start_time) {
            file
        } else {
            Err(io::Error::other("its container is gone"))
        }
    }
}
