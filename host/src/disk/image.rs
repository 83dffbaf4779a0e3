//! A folder with a hard limit: an ext4 file system in the file beside it, on a loop device. All functions block.

use super::DiskSpace;
use crate::system_tools::{run, run_unconfined};
use atoll_model::size::format_size;
use atoll_process::files::private_dir;
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, getxattr, major, minor, removexattr, setxattr};
use rustix::io::Errno;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const SUFFIX: &str = ".img";
/// The extended attribute of the file system's root with its [`Geometry`].
const ATTRIBUTE: &str = "user.atoll.size";
/// An attribute that no image has. Its removal is a write that changes nothing.
const ABSENT_ATTRIBUTE: &str = "user.atoll.absent";
const MIB: u64 = 1 << 20;

/// When an image takes its space from the host's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provisioning {
    /// At once. Data needs that: on a full disk, a thin image fails writes that its file system has accepted.
    Thick,
    /// As it is written to.
    Thin,
}

/// The size that was asked for, and the journal, which stays as it is when the image grows.
#[derive(Debug, Clone, Copy)]
struct Geometry {
    size_bytes: u64,
    journal_mebibytes: u64,
}

impl Geometry {
    fn new(size_bytes: u64) -> Self {
        Self { size_bytes, journal_mebibytes: (size_bytes / MIB / 64).clamp(4, 128) }
    }

    /// Adds room for inodes, for the reserves of root and of the kernel, and for a last block group that is too small
    /// to be used.
    fn file_bytes(self) -> u64 {
        let size = self.size_bytes;
        let overhead = size / 11 + (size / 16).min(24 * MIB) + self.journal_mebibytes * MIB;
        size.saturating_add(overhead).div_ceil(MIB).saturating_mul(MIB)
    }
}

/// A folder, and the image that it may have.
#[derive(Debug, Clone)]
pub(crate) struct DiskImage {
    pub folder: PathBuf,
    pub file: PathBuf,
}

impl DiskImage {
    pub(crate) fn at(folder: PathBuf) -> Self {
        let mut file = folder.clone().into_os_string();
        file.push(SUFFIX);
        Self { folder, file: file.into() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.file.exists()
    }

    /// The limit that is in force; `None` for a plain folder.
    pub(crate) fn size_bytes(&self) -> Option<u64> {
        self.geometry().map(|geometry| geometry.size_bytes)
    }

    /// Whether it was made for this size. Unlike its attribute, the length of its file is out of a tenant's reach.
    pub(crate) fn has_size(&self, size_bytes: u64) -> bool {
        self.file.metadata().is_ok_and(|file| file.len() == Geometry::new(size_bytes).file_bytes())
    }

    /// The space that it takes on the host's disk; `None` for a plain folder.
    pub(crate) fn allocated_bytes(&self) -> Option<u64> {
        self.file.metadata().ok().map(|file| file.blocks() * 512)
    }

    /// The bytes that its programs have written, and that take the host's space only when the kernel writes them back.
    pub(crate) fn pending_bytes(&self) -> u64 {
        let allocated = self.allocated_bytes().filter(|_| is_mount_point(&self.folder));
        let pending = allocated.zip(rustix::fs::statvfs(&self.folder).ok()).map(|(allocated, disk)| {
            disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize).saturating_sub(allocated)
        });
        pending.unwrap_or(0)
    }

    /// Whether the host could not add its own files. Unlike blocks, inodes have no reserve for root.
    pub(crate) fn lacks_inodes(&self) -> bool {
        self.exists() && rustix::fs::statvfs(&self.folder).is_ok_and(|disk| disk.f_ffree < 2)
    }

    /// Whether the kernel has made the file system read-only after an error. In recent kernels, its mount does not show that.
    pub(crate) fn has_failed(&self) -> bool {
        self.exists()
            && is_mount_point(&self.folder)
            && removexattr(&self.folder, ABSENT_ATTRIBUTE) == Err(Errno::ROFS)
    }

    /// Whether it can take more of the host's disk: it is thin, or has lost some of its space.
    pub(crate) fn has_holes(&self) -> bool {
        self.file.metadata().is_ok_and(|file| file.blocks() * 512 < file.len())
    }

    /// Whether a volume's image has less space than its size needs. Its file may be longer after a growth that failed.
    pub(crate) fn lacks_allocation(&self) -> bool {
        self.geometry()
            .zip(self.allocated_bytes())
            .is_some_and(|(geometry, bytes)| bytes < geometry.file_bytes())
    }

    /// Takes the space of a thick image again where it has holes: `fstrim` punches them through the loop device.
    pub(crate) fn reallocate(&self) -> io::Result<()> {
        self.geometry().map_or(Ok(()), |geometry| self.allocate(geometry))
    }

    /// Makes an empty image and mounts it. A failure leaves nothing behind.
    pub(crate) fn create(&self, size_bytes: u64, provisioning: Provisioning) -> io::Result<()> {
        let geometry = Geometry::new(size_bytes);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&self.file)?;
        let format = || {
            file.set_len(geometry.file_bytes())?;
            let mut mkfs = Command::new("mkfs.ext4");
            // Root's reserve lets the host write its own files into a full image.
            mkfs.args([
                "-q",
                "-b4096",
                "-I256",
                "-i4096",
                "-m1",
                "-Enodiscard,lazy_itable_init,lazy_journal_init",
            ]);
            run("mkfs.ext4", mkfs.arg(format!("-Jsize={}", geometry.journal_mebibytes)).arg(&self.file))?;
            if provisioning == Provisioning::Thick {
                self.allocate(geometry)?;
            }
            self.mount(provisioning)?;
            fs::remove_dir(self.folder.join("lost+found"))?;
            fs::set_permissions(&self.folder, Permissions::from_mode(0o700))?;
            self.set_geometry(geometry)
        };
        format().inspect_err(|_| drop(self.remove()))
    }

    /// Makes an image for files that a program may miss. It is thick unless that would take over half of the room that is
    /// left for apps.
    pub(crate) fn create_reserved(&self, size_bytes: u64) -> io::Result<()> {
        let space = DiskSpace::of(self.file.parent().unwrap_or(&self.file))?;
        let available = space.free_bytes.saturating_sub(space.reserve_bytes());
        let has_room = Geometry::new(size_bytes).file_bytes() <= available / 2;
        self.create(size_bytes, if has_room { Provisioning::Thick } else { Provisioning::Thin })
    }

    /// Mounts the image, unless it is mounted. `mount` reuses a loop device that still has the file.
    pub(crate) fn mount(&self, provisioning: Provisioning) -> io::Result<()> {
        if is_mount_point(&self.folder) {
            return Ok(());
        }
        private_dir(&self.folder)?;
        let discard = if provisioning == Provisioning::Thin { "discard" } else { "nodiscard" };
        // The kernel would zero the inode tables by punching holes into the file.
        let options = format!("-oloop,nosuid,nodev,noinit_itable,errors=remount-ro,{discard}");
        run_unconfined("mount", &[&"-text4", &options, &self.file, &self.folder])?;
        // Without it, each page is cached twice. Not every disk can do it.
        let _is_buffered = run_unconfined("losetup", &[&"--direct-io=on", &self.device()?]).is_err();
        Ok(())
    }

    /// Enlarges a thick image while it is in use. It can be repeated after a failure.
    pub(crate) fn grow(&self, size_bytes: u64) -> io::Result<()> {
        let geometry = Geometry { size_bytes, ..self.geometry().ok_or(io::ErrorKind::NotFound)? };
        let device = self.device()?;
        // The new part is sparse at first, so that it takes no space if the kernel refuses.
        let file = self.open_with_room(geometry)?;
        file.set_len(geometry.file_bytes().max(file.metadata()?.len())).and_then(|()| file.sync_all())?;
        run_unconfined("losetup", &[&"--set-capacity", &device])?;
        run_unconfined("resize2fs", &[&device, &format!("{}M", geometry.file_bytes() / MIB)])?;
        self.allocate(geometry).and_then(|()| self.set_geometry(geometry))
    }

    /// Removes the mount point too, which detaches the copies of the mount in other programs' sandboxes.
    pub(crate) fn unmount(&self) -> io::Result<()> {
        if is_mount_point(&self.folder) {
            // A measurement may be walking through it.
            run_unconfined("umount", &[&"--lazy", &self.folder])?;
        }
        let _has_other_files = fs::remove_dir(&self.folder).is_err();
        Ok(())
    }

    /// Removes the image with its data. A plain folder stays.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if self.exists() { self.unmount().and_then(|()| fs::remove_file(&self.file)) } else { Ok(()) }
    }

    fn allocate(&self, geometry: Geometry) -> io::Result<()> {
        let file = self.open_with_room(geometry)?;
        fallocate(&file, FallocateFlags::empty(), 0, geometry.file_bytes())?;
        file.sync_all()
    }

    fn open_with_room(&self, geometry: Geometry) -> io::Result<File> {
        let (file, space) = (File::options().write(true).open(&self.file)?, DiskSpace::of(&self.file)?);
        let needed = geometry.file_bytes().saturating_sub(file.metadata()?.blocks() * 512);
        let available = space.free_bytes.saturating_sub(space.reserve_bytes());
        if needed > available {
            let [needed, available] = [needed, available].map(format_size);
            let message =
                format!("that takes {needed} of the host's disk, which has {available} left for apps");
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        Ok(file)
    }

    fn geometry(&self) -> Option<Geometry> {
        let mut value = [0; 64];
        // A copy of the folder may have kept the attribute.
        let length = getxattr(&self.folder, ATTRIBUTE, &mut value).ok().filter(|_| self.exists())?;
        let (size, journal) = str::from_utf8(&value[..length]).ok()?.split_once(' ')?;
        Some(Geometry { size_bytes: size.parse().ok()?, journal_mebibytes: journal.parse().ok()? })
    }

    fn set_geometry(&self, geometry: Geometry) -> io::Result<()> {
        let value = format!("{} {}", geometry.size_bytes, geometry.journal_mebibytes);
        setxattr(&self.folder, ATTRIBUTE, value.as_bytes(), XattrFlags::empty())?;
        File::open(&self.folder)?.sync_all()
    }

    fn device(&self) -> io::Result<String> {
        let id = fs::metadata(&self.folder)?.dev();
        let (id, mounts) = (format!("{}:{}", major(id), minor(id)), fs::read("/proc/self/mountinfo")?);
        let mounts = String::from_utf8_lossy(&mounts);
        let line = mounts.lines().find(|line| line.split(' ').nth(2) == Some(&id));
        let source = line.and_then(|line| line.split_once(" - ")?.1.split(' ').nth(1));
        let device = source.filter(|source| source.starts_with("/dev/loop") && is_mount_point(&self.folder));
        device
            .map(str::to_owned)
            .ok_or_else(|| io::Error::other("the node does not see the machine's mounts"))
    }
}

/// The most that an image holds beyond its size.
pub(crate) const fn slack_bytes(size_bytes: u64) -> u64 {
    size_bytes / 8 + MIB
}

/// Whether a folder is on another file system than its parent.
pub(crate) fn is_mount_point(folder: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    device(folder).zip(folder.parent().and_then(device)).is_some_and(|(own, parent)| own != parent)
}

/// The folders in a node's data folder at which images are mounted.
#[must_use]
pub fn mounts_below(data_dir: &Path) -> Vec<PathBuf> {
    let children =
        |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let folders = children(data_dir.join("volumes")).chain(
        [crate::state::instances_dir(data_dir), data_dir.join("builds")]
            .into_iter()
            .flat_map(children)
            .flat_map(children),
    );
    folders.filter(|folder| is_mount_point(folder) && DiskImage::at(folder.clone()).exists()).collect()
}
