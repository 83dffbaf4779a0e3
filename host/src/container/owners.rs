//! Moves the owners of a volume's files into the range of user ids that its container has.

use super::user_ranges::{POOL, RANGE_SIZE};
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use rustix::io::Errno;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

/// The tags of a POSIX ACL's entries for a named user and a named group.
const NAMED_TAGS: [u16; 2] = [2, 8];
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The id that stands for the same user of a container, in the range from `first_id`; `None`: ids are not mapped.
fn shifted(id: u32, first_id: Option<u32>) -> u32 {
    match first_id {
        _ if POOL.contains(&id) => first_id.unwrap_or(0) + id % RANGE_SIZE,
        Some(first) if id < RANGE_SIZE => first + id,
        // A sandbox's user, whom no container knows.
        Some(first) => first,
        None => id,
    }
}

/// The id by which a container knows one of the host's.
pub(crate) fn id_in_container(id: u32) -> u32 {
    shifted(id, None)
}

/// Shifts all owners and ACLs, unless the folder is in the range already. No program may be using it. Links are not
/// followed. Blocks.
pub(super) fn shift(folder: &Path, first_id: Option<u32>) -> io::Result<()> {
    let top = fs::metadata(folder)?;
    if top.uid() >= POOL.end {
        // A sandboxed program had it, and the image's user may be anybody.
        fs::set_permissions(folder, Permissions::from_mode(0o777))?;
    }
    if shifted(top.uid(), first_id) == top.uid() {
        return Ok(());
    }
    let mut buffer = vec![0; ATTRIBUTE_BYTES_MAX];
    let mut give = |path: &Path, facts: &fs::Metadata| {
        for name in ["system.posix_acl_access", "system.posix_acl_default"] {
            let length = match lgetxattr(path, name, &mut buffer[..]) {
                Err(Errno::NODATA | Errno::NOTSUP) => continue,
                length => length?,
            };
            shift_acl(&mut buffer[..length], first_id);
            lsetxattr(path, name, &buffer[..length], XattrFlags::empty())?;
        }
        lchown(path, Some(shifted(facts.uid(), first_id)), Some(shifted(facts.gid(), first_id)))
    };
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next)? {
            let (path, facts) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
            give(&path, &facts)?;
            folders.extend(facts.is_dir().then_some(path));
        }
    }
    // Last, so that the next start finishes what an interrupted one began.
    give(folder, &top)
}

/// After its version, an ACL has entries of a tag, permissions and an id, all little-endian.
fn shift_acl(acl: &mut [u8], first_id: Option<u32>) {
    for [low, high, _, _, id @ ..] in acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
        if NAMED_TAGS.contains(&u16::from_le_bytes([*low, *high])) {
            *id = shifted(u32::from_le_bytes(*id), first_id).to_le_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_names_the_same_users_and_groups_afterwards() {
        let acl = |first: u32| {
            let entry = |tag: u32, id: u32| [tag | 6 << 16, id];
            let entries =
                [entry(1, u32::MAX), entry(2, first + 1_000), entry(4, u32::MAX), entry(8, first + 33)];
            Vec::from_iter([2].into_iter().chain(entries.concat()).flat_map(u32::to_le_bytes))
        };
        let mut restored = acl(POOL.start);
        shift_acl(&mut restored, Some(POOL.start + RANGE_SIZE));
        assert_eq!(restored, acl(POOL.start + RANGE_SIZE));
    }

    #[test]
    fn a_user_stays_the_same_in_every_range() {
        let (here, there) = (Some(POOL.start), Some(POOL.start + 7 * RANGE_SIZE));
        for id in [0, 999, RANGE_SIZE - 1] {
            let restored = shifted(shifted(id, here), there);
            assert_eq!((restored, shifted(restored, there)), (there.unwrap() + id, restored));
            assert_eq!(shifted(restored, None), id, "after a rollback, or on a host with Docker");
        }
        assert_eq!(shifted(100_999, None), 100_999, "an engine with a mapping of its own keeps it");
    }
}
