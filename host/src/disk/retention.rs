//! Keeps the data that a program has left outside its volumes, for its owner or for a new volume. All methods block.
//!
//! Each run has `ID.tar`, and `ID.json`, which is written last.

mod archive;
mod ballast;
mod expiry;
mod selection;
mod trimming;

pub(crate) use expiry::RETENTION_MS;

use super::ephemeral_data::{FINAL_ENTRIES_MAX, with_journals};
use super::writable::WritableFolder;
use super::{DiskPressure, DiskSpace};
use atoll_bundle::is_database_file;
use atoll_model::size::format_size;
use atoll_model::{ClusterName, InstanceId, ObjectId};
use atoll_process::Metrics;
use atoll_process::clock::unix_ms;
use atoll_process::files::{private_dir, write_atomic};
use ballast::Spare;
use prometheus_client::metrics::gauge::Gauge;
use selection::SMALL_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use trimming::Omissions;

const FOLDER: &str = "retained";
/// An archive may take half of the platform's reserve, as its original is then removed. Evictions begin beyond that.
const RESERVE_PARTS: u64 = 2;
/// The age from which an archive without a description counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The description of the files that one run of a program has left.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RetainedArchive {
    pub id: ObjectId,
    pub cluster: ClusterName,
    pub instance: InstanceId,
    pub ended_ms: u64,
    pub bytes: u64,
    /// As the program has seen them. Its other files are not listed.
    pub paths: Vec<String>,
    /// The paths that a volume has got.
    pub adopted_paths: Vec<String>,
    /// A sentence for each part of the data that the archive lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
}

/// A run of a program that has ended, and the paths to keep of it.
#[derive(Debug)]
pub(crate) struct RetentionRequest {
    pub cluster: ClusterName,
    pub instance: InstanceId,
    pub started_ms: u64,
    pub folders: Vec<WritableFolder>,
    /// The `/tmp` of a program. Nothing of it is retained.
    pub temporary: PathBuf,
    /// The paths of the volumes that its successor adds.
    pub claimed_paths: Vec<String>,
    pub data_paths: Vec<String>,
    /// Files that don't look like data. They are kept without a word, as far as they are small.
    pub other_files: Vec<String>,
    /// Whether it has more files than the search has seen.
    pub is_partial: bool,
    /// Whether the run's end frees much of the disk.
    pub is_eviction: bool,
}

/// What an archive is to have.
#[derive(Debug, Default)]
struct Contents {
    /// The data, with the most valuable first.
    paths: Vec<String>,
    others: Vec<PathBuf>,
    omitted: Omissions,
    losses: Vec<String>,
}

/// The archives of a host. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Retention {
    folder: PathBuf,
    bytes: Gauge,
    /// Guards the descriptions.
    changing: Arc<Mutex<()>>,
}

impl Retention {
    pub(crate) fn new(data_dir: &Path, metrics: &Metrics) -> Self {
        let help = "Archives of the data that programs have left outside their volumes";
        let bytes = metrics.gauge("atoll_host_retained_data_bytes", help);
        Self { folder: data_dir.join(FOLDER), bytes, changing: Arc::default() }
    }

    /// Archives the paths for which there is room. Returns the lines for the program's output.
    pub(crate) fn retain(&self, request: &RetentionRequest) -> Vec<String> {
        let hash = atoll_routing::hashing::key_of(request.instance.as_str());
        let id = ObjectId::from_parts(request.started_ms, hash.into());
        if self.file(&id, "json").exists() {
            return Vec::new();
        }
        let _fails_again_when_written = private_dir(&self.folder).is_err();
        let mut contents = Contents::default();
        self.choose(request, SMALL_BYTES_MAX, &mut contents);
        if contents.paths.is_empty() && contents.others.is_empty() && contents.losses.is_empty() {
            return Vec::new();
        }
        let (tar, mut spare) = (self.file(&id, "tar"), None);
        if self.check_room_in(SMALL_BYTES_MAX, 8).is_err() {
            ballast::release(&self.folder);
            spare = Spare::Archive.take(&tar);
        }
        let write = |contents: &Contents| self.write((&id, spare.as_ref()), request, contents);
        let mut result = write(&contents);
        if spare.is_some()
            && result.as_ref().is_err_and(|error| error.cause.kind() == io::ErrorKind::StorageFull)
        {
            // Another program has taken the ballast's room, so only the spare file is certain. Headers need some of it.
            self.choose(request, Spare::Archive.bytes() - (64 << 10), &mut contents);
            result = write(&contents);
        }
        while let Err(error) = result {
            let Contents { paths, others, losses, .. } = &mut contents;
            if !trimming::give_up(request, error, (paths, others), losses) {
                let _absent = fs::remove_file(&tar);
                break;
            }
            result = write(&contents);
        }
        let Contents { paths, mut losses, .. } = contents;
        let names = Some(paths.join("`, `")).filter(|names| !names.is_empty());
        losses.extend(
            names.map(|names| format!("`{names}` is retained for three days: `atoll volumes download {id}`")),
        );
        losses
    }

    /// Leaves out what does not fit.
    fn choose(&self, request: &RetentionRequest, assured_bytes: u64, contents: &mut Contents) {
        let Contents { paths, others, omitted, losses } = contents;
        let (files, lost) = trimming::trim(request, (&self.folder, assured_bytes), omitted);
        *losses = lost;
        losses.extend(request.is_partial.then(|| {
            format!("data may be lost: it has over {FINAL_ENTRIES_MAX} files, and the host has not looked at the rest")
        }));
        paths.clear();
        let (mut total, mut seen) = (0, BTreeSet::new());
        for path in request.claimed_paths.iter().chain(&request.data_paths) {
            let is_covered = paths.iter().any(|kept| Path::new(path).starts_with(kept));
            if is_covered || omitted.paths.contains(Path::new(path)) || !seen.insert(path) {
                continue;
            }
            match trimming::archived_bytes(request, path.as_ref(), &omitted.paths)
                .and_then(|bytes| self.admit(bytes, total))
            {
                Ok(0) => {}
                Ok(bytes) => {
                    total += bytes;
                    paths.push(path.clone());
                }
                Err(cause) => losses.push(trimming::loss(path, paths, cause)),
            }
        }
        *others = match self.admit(files.iter().map(|file| file.bytes).sum(), total) {
            Ok(_) => Vec::from_iter(files.into_iter().map(|file| file.path)),
            Err(cause) => {
                losses.extend((!paths.is_empty()).then(|| format!("its other new files are lost: {cause}")));
                Vec::new()
            }
        };
        paths.sort_by_key(|path| (!request.claimed_paths.contains(path), path.ends_with('/')));
    }

    /// Small data is always tried: the removal of its original frees as much.
    fn admit(&self, bytes: u64, total: u64) -> io::Result<u64> {
        match total.saturating_add(bytes) {
            next if bytes > 0 && next > SMALL_BYTES_MAX => {
                self.check_room_in(next, RESERVE_PARTS).map(|()| bytes)
            }
            _ => Ok(bytes),
        }
    }

    /// Allocates the ballast, unless the disk is all but full.
    pub(crate) fn allocate_ballast(&self) -> io::Result<()> {
        self.check_room_in(3 * SMALL_BYTES_MAX, 8)?;
        ballast::allocate(&self.folder)
    }

    /// Checks that so much can be written without touching the platform's reserve.
    pub(crate) fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.check_room_in(bytes, 1)
    }

    /// The same, for only the reserve's last part of so many.
    fn check_room_in(&self, bytes: u64, reserve_parts: u64) -> io::Result<()> {
        private_dir(&self.folder)?;
        let space = DiskSpace::of(&self.folder)?;
        if bytes > space.free_bytes.saturating_sub(space.reserve_bytes() / reserve_parts) {
            return Err(io::Error::other(format!("the host's disk has no room for {}", format_size(bytes))));
        }
        Ok(())
    }

    fn write(
        &self,
        (id, spare): (&ObjectId, Option<&File>),
        request: &RetentionRequest,
        Contents { paths, others, omitted, losses }: &Contents,
    ) -> Result<(), archive::PackError> {
        let mut file = spare.map_or_else(|| File::create(self.file(id, "tar")), File::try_clone)?;
        file.rewind()?;
        archive::pack(
            &request.folders,
            &Vec::from_iter(paths.iter().map(Path::new).chain(others.iter().map(PathBuf::as_path))),
            &omitted.paths,
            &file,
        )?;
        let bytes = ballast::finish(&file)?;
        self.describe(&RetainedArchive {
            id: id.clone(),
            cluster: request.cluster.clone(),
            instance: request.instance.clone(),
            ended_ms: unix_ms(),
            bytes,
            paths: paths.clone(),
            adopted_paths: Vec::new(),
            losses: losses.clone(),
        })?;
        self.sweep();
        Ok(())
    }

    /// Copies a path of an instance's last run into a volume. Returns false if that has not been retained.
    pub(crate) fn adopt(&self, instance: &InstanceId, path: &str, volume: &Path) -> io::Result<bool> {
        let last =
            self.list().into_iter().filter(|one| one.instance == *instance).max_by_key(|one| one.ended_ms);
        let Some(mut last) =
            last.filter(|last| last.paths.iter().any(|kept| Path::new(path).starts_with(kept)))
        else {
            return Ok(false);
        };
        let is_file = is_database_file(path);
        let mut paths = with_journals(path, is_file);
        paths.retain(|one| one == path || last.paths.contains(one));
        let top = Path::new(path).parent().filter(|_| is_file).unwrap_or_else(|| path.as_ref());
        archive::unpack(self.open(&last.id)?, &Vec::from_iter(paths.iter().map(Path::new)), top, volume)?;
        last.adopted_paths.extend(paths);
        self.describe(&last).map(|()| true)
    }

    pub(crate) fn open(&self, id: &ObjectId) -> io::Result<File> {
        File::open(self.file(id, "tar"))
    }

    pub(crate) fn list(&self) -> Vec<RetainedArchive> {
        self.files("json").filter_map(|file| serde_json::from_slice(&fs::read(file).ok()?).ok()).collect()
    }

    /// Removes what has expired, and what exceeds a tenth of the disk, or all that it can on a nearly full one.
    pub(crate) fn sweep(&self) {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(space) = DiskSpace::of(&self.folder) else { return };
        let bytes_max = if space.pressure() == DiskPressure::Hard { 0 } else { space.total_bytes / 10 };
        let expired = expiry::select(self.list(), bytes_max, unix_ms());
        let is_old = |file: &Path| {
            file.metadata().ok()?.modified().ok()?.elapsed().ok().filter(|age| *age > ABANDONED_AFTER)
        };
        let abandoned =
            self.files("tar").filter(|file| !file.with_extension("json").exists() && is_old(file).is_some());
        for file in
            expired.iter().flat_map(|id| ["json", "tar"].map(|ending| self.file(id, ending))).chain(abandoned)
        {
            if let Err(cause) = fs::remove_file(&file) {
                tracing::warn!(file = %file.display(), %cause, "retained data could not be removed");
            }
        }
        self.bytes.set(self.list().iter().map(|archive| archive.bytes.cast_signed()).sum());
    }

    fn describe(&self, archive: &RetainedArchive) -> io::Result<()> {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let (path, text) = (self.file(&archive.id, "json"), serde_json::to_vec(archive)?);
        write_atomic(&path, &text, 0o600).or_else(|error| {
            let draft = self.folder.join("draft");
            let mut file = Spare::Description.take(&draft).ok_or(error)?;
            file.write_all(&text)?;
            ballast::finish(&file)?;
            fs::rename(draft, path)
        })
    }

    fn file(&self, id: &ObjectId, ending: &str) -> PathBuf {
        self.folder.join(format!("{id}.{ending}"))
    }

    fn files(&self, ending: &'static str) -> impl Iterator<Item = PathBuf> {
        let all = self.folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        all.filter(move |file| file.extension().is_some_and(|own| own == ending))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn request(root: &Path) -> RetentionRequest {
        RetentionRequest {
            cluster: "acme/shop/web".parse().unwrap(),
            instance: InstanceId::from_parts(1, 1),
            started_ms: unix_ms(),
            folders: vec![WritableFolder { source: root.join("files"), target: PathBuf::new() }],
            temporary: root.join("tmp"),
            claimed_paths: Vec::new(),
            data_paths: ["a.db", "uploads/", "large.db"].map(str::to_owned).into(),
            other_files: vec!["notes.txt".to_owned()],
            is_partial: false,
            is_eviction: true,
        }
    }

    #[test]
    fn what_has_filled_the_disk_goes_before_the_data_is_copied() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            ("files/a.db", 10),
            ("files/notes.txt", 10),
            ("files/uploads/small", 10),
            ("files/uploads/large", 2 << 30),
            ("files/large.db", 2 << 30),
            ("files/debug.log", 10),
            ("tmp/large", 2 << 30),
        ];
        for (name, bytes) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            File::create(path).unwrap().set_len(bytes).unwrap();
        }
        let retention = Retention::new(root.path(), &Metrics::default());
        let notes = retention.retain(&request(root.path()));
        let exists = files.map(|(name, _)| root.path().join(name).exists());
        assert_eq!(exists, [true, true, true, false, false, false, false]);
        assert_eq!(retention.list()[0].losses, notes[..2]);
        let starts =
            ["`uploads/` has lost 1 of its 2 files", "`large.db` is lost", "`a.db`, `uploads/` is retained"];
        assert!(
            notes.len() == 3 && notes.iter().zip(starts).all(|(note, start)| note.starts_with(start)),
            "{notes:?}"
        );
    }

    #[test]
    fn an_omitted_file_that_could_not_be_removed_stays_out_of_the_archive() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("files/uploads")).unwrap();
        for (name, bytes) in [("uploads/small", 10), ("uploads/large", 1 << 20), ("large.db", 1 << 20)] {
            fs::write(root.path().join("files").join(name), vec![1; bytes]).unwrap();
        }
        let (retention, request) = (Retention::new(root.path(), &Metrics::default()), request(root.path()));
        private_dir(&retention.folder).unwrap();
        let omitted =
            Omissions { paths: ["uploads/large", "large.db"].map(PathBuf::from).into(), files: Vec::new() };
        let mut contents = Contents { omitted, ..Contents::default() };
        retention.choose(&request, SMALL_BYTES_MAX, &mut contents);
        assert!(retention.write((&ObjectId::from_parts(1, 1), None), &request, &contents).is_ok());
        let archive = &retention.list()[0];
        assert!(archive.paths == ["uploads/"] && archive.bytes < 1 << 20, "{archive:?}");
    }

    #[test]
    fn a_smaller_second_choice_fills_its_room_and_counts_all_losses_once() {
        let root = tempfile::tempdir().unwrap();
        for number in 0..600 {
            let folder = root.path().join(format!("files/uploads/{number}"));
            fs::create_dir_all(&folder).unwrap();
            File::create(folder.join("a.jpg")).unwrap().set_len(100 << 10).unwrap();
        }
        // Nothing is free beside a disk that does not exist.
        let (request, absent, mut omitted) =
            (request(root.path()), root.path().join("absent"), Omissions::default());
        let mut trim = |bytes| trimming::trim(&request, (&absent, bytes), &mut omitted).1;
        assert!(trim(SMALL_BYTES_MAX)[0].starts_with("`uploads/` has lost 2"));
        let losses = trim(2 << 20);
        assert!(
            losses.len() == 1 && losses[0].starts_with("`uploads/` has lost 583 of its 600"),
            "{losses:?}"
        );
        assert!(trim(0)[0].starts_with("`uploads/` is lost"));
        assert!(omitted.paths.contains(Path::new("uploads")));
    }

    #[test]
    fn a_failed_archive_loses_the_unreadable_path_or_else_the_least_valuable() {
        let root = tempfile::tempdir().unwrap();
        let request = request(root.path());
        let mut paths = ["a.db", "b.db", "uploads/"].map(str::to_owned).to_vec();
        let (mut others, mut losses) = (vec![PathBuf::from("notes.txt")], Vec::new());
        let mut fail = |path: Option<&str>| {
            let error = archive::PackError { path: path.map(PathBuf::from), cause: io::Error::other("") };
            trimming::give_up(&request, error, (&mut paths, &mut others), &mut losses);
            (paths.join(" "), others.len())
        };
        assert_eq!(fail(Some("a.db")), ("b.db uploads/".to_owned(), 1));
        assert_eq!(fail(None), ("b.db uploads/".to_owned(), 0));
        assert_eq!(fail(None), ("b.db".to_owned(), 0));
    }
}
