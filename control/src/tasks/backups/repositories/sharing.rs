//! Finds out whether other control nodes can see the folder for backups.

use crate::state::store::Store;
use crate::state::store::objects::Node;
use atoll_model::Role;
use std::path::Path;

/// The types of filesystems that several machines can mount, besides those of FUSE. `autofs` stands for a share that
/// is mounted at its first use.
const SHARED: [&str; 11] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "virtiofs", "gfs2", "ocfs2", "lustre", "autofs"];

/// The number of control nodes besides the leader.
pub(super) fn follower_count(store: &Store) -> usize {
    store
        .list::<Node>("")
        .iter()
        .filter(|node| !node.removed && node.roles.has(Role::Control))
        .skip(1)
        .count()
}

/// Returns the folder for backups if there are several control nodes, and the others need copies of it.
pub(super) fn unshared_folder<'a>(folder: Option<&'a Path>, store: &Store) -> Option<&'a Path> {
    let folder = folder.filter(|_| follower_count(store) > 0)?;
    // Unlike a look at the folder itself, this does not hang while a share's server is away.
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    (!is_shared(&mounts, folder)).then_some(folder)
}

/// `mounts` has the format of fstab(5). Of mounts at the same place, the last one counts.
fn is_shared(mounts: &str, folder: &Path) -> bool {
    let above = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (place, kind) = (fields.next()?.replace("\\040", " "), fields.next()?);
        folder.starts_with(&place).then_some((place.len(), kind))
    });
    above
        .max_by_key(|(length, _)| *length)
        .is_some_and(|(_, kind)| SHARED.contains(&kind) || kind.starts_with("fuse."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides() {
        let mounts = "/dev/vda / ext4 rw 0 0\nnas:/a /mnt/my\\040share nfs4 rw 0 0\n\
                      tmpfs /mnt/my\\040share/own tmpfs rw 0 0\nnas: /srv fuse.sshfs rw 0 0\n";
        for (folder, expected) in
            [("/mnt/my share/atoll", true), ("/srv", true), ("/srv2", false), ("/mnt/my share/own/a", false)]
        {
            assert_eq!(is_shared(mounts, Path::new(folder)), expected, "{folder}");
        }
    }
}
