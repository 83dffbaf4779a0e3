//! What a file has besides its content.

use rustix::fs::{self, Gid, Mode, Stat, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;

/// The kernel's limit for a value, and for the list of names.
const EXTENDED_BYTES_MAX: usize = 64 * 1024;
/// A change of the owner clears these bits of a file anyway, and a host must not hand them to another.
const SET_ID_BITS: u32 = 0o6000;

/// The attributes that a copy keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    /// User and group; zeros if owners are not kept.
    pub(crate) owner: (u32, u32),
    /// Seconds since 1970, and nanoseconds.
    pub(crate) modified: (i64, u32),
    /// The user's own extended attributes, and access control lists.
    pub(crate) extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Attributes {
    /// Those that need no open file.
    pub(crate) fn of(stat: &Stat, keeps_owners: bool) -> Self {
        let is_folder = fs::FileType::from_raw_mode(stat.st_mode).is_dir();
        Self {
            mode: stat.st_mode & 0o7777 & if is_folder { !0 } else { !SET_ID_BITS },
            owner: if keeps_owners { (stat.st_uid, stat.st_gid) } else { (0, 0) },
            modified: (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0)),
            extended: BTreeMap::new(),
        }
    }

    /// Adds the extended attributes of an open file.
    pub(crate) fn with_extended(mut self, file: BorrowedFd<'_>) -> io::Result<Self> {
        for name in extended_names(file)? {
            let mut value = vec![0; EXTENDED_BYTES_MAX];
            match fs::fgetxattr(file, &name[..], &mut value[..]) {
                Err(Errno::NODATA) => {}
                length => drop(self.extended.insert(name, value[..length?].to_vec())),
            }
        }
        Ok(self)
    }

    /// Gives them to an open file, which this process may write.
    pub(crate) fn apply(&self, file: BorrowedFd<'_>, keeps_owners: bool) -> io::Result<()> {
        if keeps_owners {
            let (user, group) = self.owner_ids();
            fs::fchown(file, user, group)?;
        }
        for name in extended_names(file)?.iter().filter(|name| !self.extended.contains_key(*name)) {
            fs::fremovexattr(file, &name[..])?;
        }
        for (name, value) in self.extended.iter().rev().filter(|(name, _)| is_kept(name)) {
            fs::fsetxattr(file, &name[..], value, XattrFlags::empty())?;
        }
        let is_folder = fs::FileType::from_raw_mode(fs::fstat(file)?.st_mode).is_dir();
        fs::fchmod(file, Mode::from_raw_mode(self.mode & if is_folder { !0 } else { !SET_ID_BITS }))?;
        Ok(fs::futimens(file, &self.times())?)
    }

    /// Gives them to a symbolic link, which has no mode.
    pub(crate) fn apply_to_link(
        &self,
        folder: BorrowedFd<'_>,
        name: &[u8],
        keeps_owners: bool,
    ) -> io::Result<()> {
        if keeps_owners {
            let (user, group) = self.owner_ids();
            fs::chownat(folder, name, user, group, fs::AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(fs::utimensat(folder, name, &self.times(), fs::AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// The highest id stands for no change.
    fn owner_ids(&self) -> (Option<Uid>, Option<Gid>) {
        let valid = |id: u32| Some(id).filter(|id| *id != u32::MAX);
        (valid(self.owner.0).map(Uid::from_raw), valid(self.owner.1).map(Gid::from_raw))
    }

    fn times(&self) -> Timestamps {
        Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1.into() },
        }
    }
}

fn is_kept(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_")
}

fn extended_names(file: BorrowedFd<'_>) -> io::Result<Vec<Vec<u8>>> {
    // Most files have none, and need no buffer.
    if let Ok(0) | Err(Errno::NOTSUP) = fs::flistxattr(file, &mut [0_u8; 1][..]) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; EXTENDED_BYTES_MAX];
    let length = fs::flistxattr(file, &mut list[..])?;
    Ok(list[..length].split(|byte| *byte == 0).filter(|name| is_kept(name)).map(<[u8]>::to_vec).collect())
}
