//! Keeps a set of volumes in a [disk image](DiskImage), so that their `size` is a hard limit. All functions block.
//!
//! The image is mounted at the set's folder, and has the identity inside. So while it is not mounted, a host of any
//! version reports the data as missing. Data gets into an image as it gets to another host: in passes, of which only the
//! last needs the volumes' lock.

use super::{Identity, VolumeAccess, VolumeLock, Volumes, create, identity};
use crate::disk::image::{DiskImage, Provisioning, SUFFIX, is_mount_point};
use atoll_bundle::remove_tree;
use atoll_model::ObjectId;
use atoll_process::files::private_dir;
use atoll_transfer::{Receiver, Sender, TransferError};
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// The prefix of images that have no valid data yet.
const STAGING: &str = ".staging-";
/// The suffix of a plain folder whose place an image takes. Its data is valid until the image has its name.
const REPLACED: &str = ".replaced";

/// An image that is removed unless it was installed.
#[derive(Debug)]
struct StagingImage(DiskImage);

impl Drop for StagingImage {
    fn drop(&mut self) {
        let image = self.0.clone();
        // The owner may be a cancelled future. The next start removes what is left.
        let _removes_it = std::thread::Builder::new().spawn(move || image.remove());
    }
}

/// A copy of a set's data that is on its way into a new image.
pub(crate) struct ImageCopy {
    set: ObjectId,
    names: Vec<String>,
    source: Option<FolderId>,
    sender: Sender,
    receiver: Receiver,
    staging: StagingImage,
    stop: CancellationToken,
}

/// The device and the inode of a folder. They change when its data gets a new image.
pub(crate) type FolderId = (u64, u64);

impl Volumes {
    pub(crate) fn image_of(&self, set: &ObjectId) -> DiskImage {
        DiskImage::at(self.folder_of(set))
    }

    pub(crate) fn folder_id(&self, set: &ObjectId) -> Option<FolderId> {
        fs::metadata(self.folder_of(set)).ok().map(|metadata| (metadata.dev(), metadata.ino()))
    }

    /// Mounts all images, and removes what an interrupted copy has left. For the host's start.
    pub(crate) fn attach_all(&self) {
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(stem) = name.strip_suffix(SUFFIX).or_else(|| name.strip_suffix(REPLACED)) else {
                continue;
            };
            let result = match stem.parse() {
                Ok(set) => self.attach(&set).and_then(|()| self.remove_replaced(&set)),
                Err(_) if stem.starts_with(STAGING) => {
                    self.lock_images().and_then(|_lock| DiskImage::at(self.folder.join(stem)).remove())
                }
                Err(_) => Ok(()),
            };
            if let Err(cause) = result {
                tracing::warn!(file = %entry.path().display(), %cause, "a disk image can't be used");
            }
        }
    }

    /// Mounts a set's image if it has one, or undoes a switch to one that was interrupted.
    pub(super) fn attach(&self, set: &ObjectId) -> io::Result<()> {
        let (image, replaced) = (self.image_of(set), self.replaced_folder(set));
        if !image.exists() && !replaced.exists() {
            return Ok(());
        }
        let _lock = self.lock_images()?;
        if !image.exists() {
            return fs::rename(replaced, &image.folder);
        }
        if !is_mount_point(&image.folder) && image.folder.join(identity::FILE).exists() {
            let [folder, file] = [&image.folder, &image.file].map(|path| path.display());
            return Err(io::Error::other(format!(
                "{folder} and {file} both have data: move one of them away"
            )));
        }
        image.mount(Provisioning::Thick).map_err(|cause| {
            let file = image.file.display();
            io::Error::other(format!(
                "{file} has it, but can't be mounted: check the host's loop devices, or run e2fsck. {cause}"
            ))
        })
    }

    /// Gives a set's image the space that it has lost.
    pub(crate) fn reallocate(&self, set: &ObjectId) -> io::Result<()> {
        let image = self.image_of(set);
        if image.lacks_allocation() {
            self.lock_images().and_then(|_lock| image.reallocate())
        } else {
            Ok(())
        }
    }

    /// Mounts an image anew, which replays its journal as after a reboot. The caller must hold the set's lock.
    pub(crate) fn remount(&self, set: &ObjectId) -> io::Result<()> {
        let _alone = self.alone();
        let image = self.image_of(set);
        self.lock_images().and_then(|_lock| image.unmount()).and_then(|()| self.attach(set))?;
        // The kernel keeps the failed file system for as long as anything has it open.
        match image.has_failed() {
            true => Err(io::Error::other(format!(
                "the operator has to end the host's processes that use {}, as `fuser -m` lists them",
                image.folder.display()
            ))),
            false => Ok(()),
        }
    }

    /// Makes the empty folder of a set that is about to be restored or received. Without room for an image, it is a
    /// plain one: the data matters more than its limit, and its instance warns.
    pub(crate) fn create_empty(&self, set: &ObjectId, size_bytes: Option<u64>) -> io::Result<()> {
        self.clear(set)?;
        let image = size_bytes.filter(|_| self.uses_images).map(|size_bytes| self.stage(size_bytes));
        match image {
            Some(Ok(staging)) => return self.install(set, &staging, &CancellationToken::new()),
            Some(Err(cause)) => tracing::warn!(volumes = %set, %cause, "volumes get no disk image"),
            None => {}
        }
        private_dir(&self.folder_of(set))
    }

    /// Removes whatever is in the place of a set that has no valid data.
    pub(crate) fn clear(&self, set: &ObjectId) -> io::Result<()> {
        self.remove_image(set).and_then(|()| remove_tree(&self.folder_of(set)))
    }

    pub(super) fn remove_image(&self, set: &ObjectId) -> io::Result<()> {
        // Without the image, the earlier folder would count again.
        remove_tree(&self.replaced_folder(set)).and_then(|()| self.image_of(set).remove())
    }

    /// Gives a set's data the id `new`.
    pub(super) fn rename(&self, set: &ObjectId, new: &ObjectId) -> io::Result<()> {
        let (from, to) = (self.image_of(set), self.image_of(new));
        match from.exists() {
            true => self
                .remove_replaced(set)
                .and_then(|()| from.unmount())
                .and_then(|()| fs::rename(from.file, to.file))?,
            false => fs::rename(from.folder, to.folder)?,
        }
        File::open(&self.folder)?.sync_all().and_then(|()| self.attach(new))
    }

    /// Gives a set that may be in use this hard limit. If that takes a new image, it returns a copy to [finish](Self::finish_copy).
    pub(crate) fn resize(
        &self,
        set: &ObjectId,
        size_bytes: u64,
        stop: CancellationToken,
    ) -> io::Result<Option<ImageCopy>> {
        let image = self.image_of(set);
        if image.size_bytes().is_some_and(|current| current < size_bytes) {
            match self.lock_images().and_then(|_lock| image.grow(size_bytes)) {
                // The kernel refuses it to a container without CAP_SYS_RESOURCE.
                Err(cause) if cause.kind() != io::ErrorKind::StorageFull => {
                    tracing::info!(volumes = %set, %cause, "a disk image can't grow in place, and is copied");
                }
                result => return result.map(|()| None),
            }
        }
        let names = self.names_to_copy(set)?;
        let staging = self.stage(size_bytes)?;
        for name in &names {
            create(&staging.0.folder.join(name), VolumeAccess::Owner).map_err(io::Error::other)?;
        }
        let sender = Sender::new(&image.folder, &names, true).map_err(io::Error::other)?;
        let receiver = Receiver::new(&staging.0.folder, &names, true, 0).map_err(io::Error::other)?;
        let source = self.folder_id(set);
        let mut copy = ImageCopy { set: set.clone(), names, source, sender, receiver, staging, stop };
        // The second pass is short, and so leaves little for the last.
        (0..2).try_for_each(|_| copy.pass(false)).map(|()| Some(copy))
    }

    /// Copies the last changes, and puts the image in the set's place. After a failure, the set is as it was.
    pub(crate) fn finish_copy(&self, mut copy: ImageCopy, _lock: &VolumeLock) -> io::Result<()> {
        copy.pass(true)?;
        let ImageCopy { set, names, source, sender, receiver, staging, stop } = copy;
        drop((sender, receiver));
        let _alone = self.alone();
        if self.names_to_copy(&set)? != names || self.folder_id(&set) != source {
            return Err(io::Error::other("another deploy has changed the volumes meanwhile"));
        }
        copy_top_files(&self.folder_of(&set), &staging.0.folder)?;
        self.install(&set, &staging, &stop)
    }

    /// Frees the space of the folder that an image has replaced.
    pub(crate) fn remove_replaced(&self, set: &ObjectId) -> io::Result<()> {
        self.image_of(set).size_bytes().map_or(Ok(()), |_| remove_tree(&self.replaced_folder(set)))
    }

    /// Refuses what the operator has put elsewhere: a copy would take it from there.
    fn names_to_copy(&self, set: &ObjectId) -> io::Result<Vec<String>> {
        let image = self.image_of(set);
        let names =
            Vec::from_iter(Identity::of_folder(set, &image.folder)?.names.iter().map(ToString::to_string));
        let top = (!image.exists()).then(|| image.folder.clone());
        let mut folders = names.iter().map(|name| image.folder.join(name)).chain(top);
        match folders.find(|folder| folder.is_symlink() || is_mount_point(folder)) {
            Some(folder) => Err(io::Error::other(format!("{} is a link or a mount", folder.display()))),
            None => Ok(names),
        }
    }

    fn stage(&self, size_bytes: u64) -> io::Result<StagingImage> {
        private_dir(&self.folder)?;
        let image = DiskImage::at(self.folder.join(format!("{STAGING}{:016x}", rand::random::<u64>())));
        // Two images must not both count on the same free space.
        let _lock = self.lock_images()?;
        image.create(size_bytes, Provisioning::Thick).map(|()| StagingImage(image))
    }

    /// The rename of the image's file is the commit.
    fn install(&self, set: &ObjectId, staging: &StagingImage, stop: &CancellationToken) -> io::Result<()> {
        let (image, staging) = (self.image_of(set), &staging.0);
        let switch = || {
            let parent = self.lock_images()?;
            if stop.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            rustix::fs::syncfs(File::open(&staging.folder)?)?;
            staging.unmount()?;
            File::open(&staging.file)?.sync_all()?;
            if image.exists() {
                image.unmount()?;
            } else if image.folder.exists() {
                fs::rename(&image.folder, self.replaced_folder(set)).and_then(|()| parent.sync_all())?;
            }
            fs::rename(&staging.file, &image.file).and_then(|()| parent.sync_all())
        };
        let result = switch();
        self.attach(set).and(result)
    }

    /// A file lock, because two processes run the host during a hot restart.
    fn lock_images(&self) -> io::Result<File> {
        let folder = File::open(&self.folder)?;
        folder.lock().map(|()| folder)
    }

    fn replaced_folder(&self, set: &ObjectId) -> PathBuf {
        self.folder.join(format!("{set}{REPLACED}"))
    }
}

impl ImageCopy {
    fn pass(&mut self, is_last: bool) -> io::Result<()> {
        let (input, output) = io::pipe()?;
        let is_cancelled = || self.stop.is_cancelled();
        let results = std::thread::scope(|scope| {
            let sender =
                scope.spawn(|| self.sender.pass(&mut BufWriter::new(output), is_last, &is_cancelled));
            let received = self.receiver.pass(&mut BufReader::new(input), &is_cancelled);
            (sender.join(), received)
        });
        match results {
            // The pipe has ended because of the sender's error.
            (Ok(Err(error)), Err(TransferError::Connection(_))) | (_, Err(error)) => {
                Err(io::Error::other(error))
            }
            (_, Ok(())) => Ok(()),
        }
    }
}

/// Copies the identity and the host's other files beside the volumes. The identity's time is that of the last use.
fn copy_top_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (metadata, target) = (entry.metadata()?, to.join(entry.file_name()));
        if metadata.is_file() {
            fs::copy(entry.path(), &target)?;
            File::open(target)?.set_modified(metadata.modified()?)?;
        }
    }
    Ok(())
}
