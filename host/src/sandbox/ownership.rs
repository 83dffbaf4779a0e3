//! Gives files to the user of a service.

use rustix::fs::{FileType, fchown, fstat, major};
use rustix::process::{Gid, Uid};
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

/// The major number of `/dev/null` and its like.
const MEMORY_DEVICES: u32 = 1;

/// The file beside a folder that says to whom all of it belongs.
fn note_of(folder: &Path) -> PathBuf {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    folder.with_file_name(format!(".{name}.user"))
}

/// Gives a folder and all below it to `user`, unless all of it is theirs already. Links are not followed.
pub(crate) fn give(folder: &Path, user: u32) -> io::Result<()> {
    let note = note_of(folder);
    let noted = fs::read_to_string(&note).ok().and_then(|text| text.trim().parse::<u32>().ok());
    if noted == Some(user) && fs::symlink_metadata(folder)?.uid() == user {
        return Ok(());
    }
    give_all(folder, user)?;
    // The note only saves time, and a full volume has no room for it.
    let _is_repeated = fs::write(note, user.to_string()).is_err();
    Ok(())
}

/// Notes that others write into a folder, so that the next sandbox looks at all of it.
pub(crate) fn is_shared(folder: &Path) {
    let _was_none = fs::remove_file(note_of(folder)).is_err();
}

/// Gives a file or a tree to `user`, and leaves no note. Links below it are not followed.
pub(crate) fn give_all(path: &Path, user: u32) -> io::Result<()> {
    if path.is_dir() {
        give_below(path, user)?;
    }
    lchown(path, Some(user), Some(user))
}

fn give_below(folder: &Path, user: u32) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            give_below(&entry.path(), user)?;
        }
        lchown(entry.path(), Some(user), Some(user))?;
    }
    Ok(())
}

/// Lets a user read the files in a folder, which stays root's: they can't exchange a file for something else there.
pub(super) fn let_read(folder: &Path, user: u32) -> io::Result<()> {
    // QEMU opens each folder of a path for reading.
    lchown(folder, None, Some(user))?;
    fs::set_permissions(folder, Permissions::from_mode(0o750))?;
    fs::read_dir(folder)?.try_for_each(|entry| lchown(entry?.path(), Some(user), Some(user)))
}

/// Gives this process's output to a user, so that programs can open `/dev/stdout`, too.
pub(super) fn give_output(user: u32) {
    let give = |fd: &dyn AsFd| {
        let Ok(stat) = fstat(fd.as_fd()) else { return };
        let is_null = FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice
            && major(stat.st_rdev) == MEMORY_DEVICES;
        if !is_null {
            let (user, group) = (Uid::from_raw(user), Gid::from_raw(user));
            // Without it, writing still works.
            let _is_others = fchown(fd.as_fd(), Some(user), Some(group)).is_err();
        }
    };
    give(&io::stdin());
    give(&io::stdout());
    give(&io::stderr());
}
