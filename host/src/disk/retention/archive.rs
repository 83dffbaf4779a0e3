//! Packs a program's files into a tar archive, and unpacks a folder of that into a volume. All functions block.

use crate::container::id_in_container;
use crate::disk::writable::{Entry, WritableFolder, walk};
use atoll_bundle::remove_tree;
use rustix::fs::{FileType, fgetxattr, syncfs};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Component, Path, PathBuf};
use tar::{Archive, Builder, EntryType, Header};

/// Marks a file of an overlay whose content is still the image's, and not in this layer.
const METADATA_ONLY: &str = "trusted.overlay.metacopy";

/// Why an archive was not written.
#[derive(Debug)]
pub(super) struct PackError {
    /// The path that can't be read, unless the disk is full.
    pub path: Option<PathBuf>,
    pub cause: io::Error,
}

impl From<io::Error> for PackError {
    fn from(cause: io::Error) -> Self {
        Self { path: None, cause }
    }
}

/// Entries have their owners and paths as the program sees them, without a leading slash.
pub(super) fn pack(
    folders: &[WritableFolder],
    paths: &[&Path],
    omitted: &BTreeSet<PathBuf>,
    file: &File,
) -> Result<(), PackError> {
    let mut builder = Builder::new(BufWriter::new(file));
    for path in paths {
        walk(folders, path, &mut |entry| {
            if omitted.contains(entry.path) { Ok(()) } else { append(&mut builder, entry) }
        })
        .map_err(|cause| PackError {
            path: (cause.kind() != io::ErrorKind::StorageFull).then(|| path.to_path_buf()),
            cause,
        })?;
    }
    Ok(builder.into_inner()?.flush()?)
}

/// The most that an entry takes in an archive: its header, its content, and a long name or a link's target.
pub(super) fn entry_bytes(entry: &Entry<'_>) -> u64 {
    const BLOCK: u64 = 512;
    const NAME_BYTES_MAX: u64 = 99;
    const PATH_BYTES_MAX: u64 = 4096;
    let member = |bytes: u64| bytes.div_ceil(BLOCK).saturating_add(1).saturating_mul(BLOCK);
    let name_bytes = entry.path.as_os_str().len() as u64;
    let own = match entry.file_type() {
        FileType::RegularFile => member(entry.stat.st_size.unsigned_abs()),
        FileType::Symlink => member(PATH_BYTES_MAX) + BLOCK,
        _ => BLOCK,
    };
    own.saturating_add(if name_bytes > NAME_BYTES_MAX { member(name_bytes + 1) } else { 0 })
}

fn append(builder: &mut Builder<impl Write>, entry: &Entry<'_>) -> io::Result<()> {
    let (mut header, stat, path) = (Header::new_gnu(), entry.stat, relative(entry.path));
    header.set_uid(id_in_container(stat.st_uid).into());
    header.set_gid(id_in_container(stat.st_gid).into());
    header.set_mtime(stat.st_mtime.try_into().unwrap_or(0));
    header.set_mode(stat.st_mode & 0o777);
    header.set_size(0);
    match entry.file_type() {
        FileType::Directory => {
            header.set_entry_type(EntryType::Directory);
            // A user other than root could not unpack into a read-only folder.
            header.set_mode(stat.st_mode & 0o777 | 0o700);
            builder.append_data(&mut header, path, io::empty())
        }
        FileType::Symlink => {
            header.set_entry_type(EntryType::Symlink);
            builder.append_link(&mut header, path, entry.link_target()?)
        }
        FileType::RegularFile => {
            let (file, size) = (entry.open()?, stat.st_size.unsigned_abs());
            if fgetxattr(&file, METADATA_ONLY, &mut [0; 128]).is_ok() {
                return Ok(());
            }
            header.set_size(size);
            let mut content = file.take(size);
            builder.append_data(&mut header, path, &mut content)?;
            if content.limit() == 0 { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        }
        // Sockets and pipes have no data, and a device is the whiteout of an overlay.
        _ => Ok(()),
    }
}

/// Writes the entries at `paths` over those of a volume that no program uses, and that stands for the folder `top`. It
/// can be repeated after a failure.
pub(super) fn unpack(file: File, paths: &[&Path], top: &Path, volume: &Path) -> io::Result<()> {
    let mut archive = Archive::new(BufReader::new(file));
    archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let is_wanted = paths.iter().any(|wanted| path.starts_with(relative(wanted)));
        let Some(below) = path.strip_prefix(relative(top)).ok().filter(|_| is_wanted) else { continue };
        match (entry.header().entry_type().is_dir(), below.parent()) {
            (true, _) => make_folders(volume, below)?,
            (false, Some(parent)) => {
                make_folders(volume, parent).and_then(|()| remove(&volume.join(below)))?
            }
            (false, None) => continue,
        }
        entry.unpack(volume.join(below))?;
    }
    Ok(syncfs(File::open(volume)?)?)
}

/// Replaces whatever is no folder on the way: an image's link could lead out of the volume.
fn make_folders(volume: &Path, path: &Path) -> io::Result<()> {
    let mut place = volume.to_owned();
    for component in path.components() {
        let Component::Normal(name) = component else { return Err(io::ErrorKind::InvalidData.into()) };
        place.push(name);
        if !place.symlink_metadata().is_ok_and(|facts| facts.is_dir()) {
            remove(&place).and_then(|()| fs::create_dir(&place))?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(facts) if facts.is_dir() => remove_tree(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn no_link_is_followed_on_the_way_in_or_out() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for folder in ["layer/app/data/a", "anonymous", "volume", "outside"] {
            fs::create_dir_all(at(folder)).unwrap();
        }
        for file in ["layer/app/data/a/one", "layer/app/other", "anonymous/two", "outside/secret"] {
            fs::write(at(file), file).unwrap();
        }
        for link in ["layer/app/data/link", "layer/escape", "volume/a"] {
            symlink(at("outside"), at(link)).unwrap();
        }
        let folders = [("layer", "/"), ("anonymous", "/app/data/b")]
            .map(|(source, target)| WritableFolder { source: at(source), target: target.into() });
        let paths = ["/app/data", "/escape/secret", "/absent"].map(Path::new);
        pack(&folders, &paths, &BTreeSet::new(), &File::create(at("tar")).unwrap()).unwrap();
        assert!(!String::from_utf8_lossy(&fs::read(at("tar")).unwrap()).contains("secret"));
        for _ in 0..2 {
            unpack(File::open(at("tar")).unwrap(), &paths[..1], paths[0], &at("volume")).unwrap();
        }
        assert_eq!(fs::read_to_string(at("volume/a/one")).unwrap(), "layer/app/data/a/one");
        assert_eq!(fs::read_to_string(at("volume/b/two")).unwrap(), "anonymous/two");
        assert_eq!(fs::read_link(at("volume/link")).unwrap(), at("outside"));
        assert_eq!([at("outside"), at("volume")].map(|folder| folder.read_dir().unwrap().count()), [1, 3]);
    }
}
