//! Moves the owners of a volume's files into the range of user ids that its container has.

use super::user_ranges::{POOL, RANGE_SIZE};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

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

/// Shifts all owners, unless the folder is in the range already. No program may be using it. Links are not followed.
/// Blocks.
pub(super) fn shift(folder: &Path, first_id: Option<u32>) -> io::Result<()> {
    let top = fs::metadata(folder)?;
    if top.uid() >= POOL.end {
        // A sandboxed program had it, and the image's user may be anybody.
        fs::set_permissions(folder, Permissions::from_mode(0o777))?;
    }
    if shifted(top.uid(), first_id) == top.uid() {
        return Ok(());
    }
    let give = |path: &Path, facts: &fs::Metadata| {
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

#[cfg(test)]
mod tests {
    use super::*;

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
