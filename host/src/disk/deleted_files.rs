//! Finds the files that have no name and are still open, such as a rotated log or a temporary file. All functions block.

use crate::state::InstanceRecord;
use atoll_process::stat::{self, Stat};
use std::collections::BTreeMap;
use std::fs;
use std::iter::successors;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// From `linux/magic.h`.
const OVERLAYFS_SUPER_MAGIC: rustix::fs::FsWord = 0x794c_7630;
/// Maximum parents of a process that are followed.
const DEPTH_MAX: usize = 64;

/// The processes that have such files.
#[derive(Debug, Default)]
pub(crate) struct DeletedFiles(Vec<FileHolder>);

#[derive(Debug)]
struct FileHolder {
    /// Its own id, and those of its parents.
    lineage: Vec<u32>,
    cgroups: String,
    mount_namespace: Option<PathBuf>,
    files: Vec<fs::Metadata>,
}

impl DeletedFiles {
    /// Finds the deleted files on a device, and in containers' layers, which have a device number of their own.
    pub(crate) fn find(device: u64) -> Self {
        let holders = stat::pids().into_iter().filter_map(|pid| {
            let descriptors =
                fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().map(|entry| entry.path());
            let files = Vec::from_iter(descriptors.filter_map(|path| {
                let is_in_layer =
                    || rustix::fs::statfs(&path).is_ok_and(|disk| disk.f_type == OVERLAYFS_SUPER_MAGIC);
                fs::metadata(&path)
                    .ok()
                    .filter(|file| file.nlink() == 0 && (file.dev() == device || is_in_layer()))
            }));
            (!files.is_empty()).then(|| FileHolder {
                lineage: successors(Some(pid), |pid| Some(Stat::of(*pid)?.parent)).take(DEPTH_MAX).collect(),
                cgroups: fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default(),
                mount_namespace: mount_namespace(pid),
                files,
            })
        });
        Self(holders.collect())
    }

    /// The bytes that an instance has on the device. A container's control group is not named after it, and a host may
    /// have none at all.
    pub(crate) fn bytes_of(&self, record: &InstanceRecord, device: u64, has_layer_there: bool) -> u64 {
        let container =
            record.container.as_ref().filter(|_| record.spec.image.is_some() && !self.0.is_empty());
        let namespace = container.and_then(|first| mount_namespace(first.pid));
        let holders = self.0.iter().filter(|holder| {
            holder.cgroups.contains(record.instance.as_str())
                || record.program.as_ref().is_some_and(|program| holder.lineage.contains(&program.pid))
                || (namespace.is_some() && holder.mount_namespace == namespace)
        });
        let files =
            holders.flat_map(|holder| &holder.files).filter(|file| has_layer_there || file.dev() == device);
        BTreeMap::from_iter(files.map(|file| ((file.dev(), file.ino()), file.blocks() * 512))).values().sum()
    }
}

fn mount_namespace(pid: u32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()
}
