//! Backups that meet a fault of the storage, or a change of their files.
#![allow(clippy::unwrap_used, reason = "tests")]

use crate::DumpState::{InOwnFolder, Skipped, Unknown};
use crate::{
    Annotations, FileName, Folder, Range, ReadBack, Repository, RepositoryFileKind, Retention, Storage,
};
use bytes::Bytes;
use rustix::io::Errno;
use std::sync::Arc;
use std::{fmt, fs, io};

/// A folder that calls a function before each write, which may refuse it. It removes no snapshot, as after a crash.
struct HookedFolder<F>(Folder, F);

impl<F> fmt::Debug for HookedFolder<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl<F: Fn(RepositoryFileKind) -> Result<(), String> + Send + Sync + 'static> Storage for HookedFolder<F> {
    fn list(&self, kind: RepositoryFileKind) -> Result<Vec<(String, u64)>, String> {
        Storage::list(&self.0, kind)
    }

    fn read(&self, file: &FileName, range: Option<Range>) -> Result<Bytes, String> {
        Storage::read(&self.0, file, range)
    }

    fn write(&self, file: &FileName, content: Bytes) -> Result<(), String> {
        self.1(file.kind()).and_then(|()| Storage::write(&self.0, file, content))
    }

    fn remove(&self, file: &FileName) -> Result<(), String> {
        match file.kind() {
            RepositoryFileKind::Snapshots => Err("the host is gone".to_owned()),
            _ => Storage::remove(&self.0, file),
        }
    }
}

fn repository(storage: impl Storage) -> Repository {
    Repository { storage: Arc::new(storage), password: "a".to_owned() }
}

#[test]
fn a_backup_that_fills_the_storage_leaves_nothing() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let back_up = |repository: &Repository, rows| {
        fs::write(data.path().join("rows"), rows).unwrap();
        repository.back_up(data.path(), &[], Retention::last(2), ReadBack::Sample)
    };
    let plain = repository(Folder::new(store.path()));
    let first = back_up(&plain, "1").unwrap();
    // A backup writes its index after its packs.
    let full = repository(HookedFolder(Folder::new(store.path()), |kind| match kind {
        RepositoryFileKind::Index => Err(io::Error::from(Errno::NOSPC).to_string()),
        _ => Ok(()),
    }));
    assert!(back_up(&full, "12").unwrap_err().is_storage_full());
    assert_eq!(plain.storage.list(RepositoryFileKind::Data).unwrap().len(), 2);
    plain.verify(&first[0].id).unwrap();
}

#[test]
fn a_backup_that_fails_its_check_is_never_listed() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    fs::write(data.path().join("rows"), "1").unwrap();
    let packs = store.path().join("data");
    let lossy = repository(HookedFolder(Folder::new(store.path()), move |kind| {
        if kind == RepositoryFileKind::Index {
            let _absent = fs::remove_dir_all(&packs);
        }
        Ok(())
    }));
    lossy.back_up(data.path(), &[], Retention::last(2), ReadBack::Sample).unwrap_err();
    assert_eq!(lossy.storage.list(RepositoryFileKind::Snapshots).unwrap(), []);
}

#[test]
fn a_further_pass_gets_a_file_that_the_first_has_missed() {
    let [data, store, restored] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    fs::create_dir(data.path().join("excluded")).unwrap();
    fs::write(data.path().join("excluded/mail"), "text").unwrap();
    fs::write(data.path().join("rows"), "1").unwrap();
    let (from, to) = (data.path().join("excluded/mail"), data.path().join("mail"));
    // The index is written after the listing, and before the pass is judged.
    let repository = repository(HookedFolder(Folder::new(store.path()), move |kind| {
        if kind == RepositoryFileKind::Index && from.exists() {
            fs::rename(&from, &to).unwrap();
        }
        Ok(())
    }));
    let kept =
        repository.back_up(data.path(), &["excluded".to_owned()], Retention::last(9), ReadBack::All).unwrap();
    assert!(matches!(&kept[..], [only] if only.warning.is_empty() && only.files == 2), "{kept:?}");
    repository.restore(&kept[0].id, restored.path()).unwrap();
    assert_eq!(fs::read_to_string(restored.path().join("mail")).unwrap(), "text");
}

#[test]
fn a_damaged_snapshot_file_is_named() {
    let [data, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let repository = repository(Folder::new(store.path()));
    let id = repository.back_up(data.path(), &[], Retention::last(1), ReadBack::All).unwrap().remove(0).id;
    fs::write(store.path().join("snapshots").join(&id), [7; 99]).unwrap();
    let text = repository.verify(&id).unwrap_err().to_string();
    assert!(text.contains(&format!("snapshots/{id}: it is damaged")), "{text}");
}

#[test]
fn the_last_backup_with_a_dump_or_with_the_data_of_a_volume_stays() {
    let [data, storage] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let repository = repository(Folder::new(storage.path()));
    let steps: [(_, &[&str], &[u64]); 6] = [
        (InOwnFolder, &[], &[0]),
        (InOwnFolder, &["a"], &[0, 1]),
        (Skipped, &["a"], &[0, 1, 2]),
        (Skipped, &["a"], &[0, 1, 3]),
        (InOwnFolder, &["b"], &[3, 4]),
        (Unknown, &[], &[5]),
    ];
    for (number, (dump, empty, expected)) in (0..).zip(steps) {
        let empty_volumes = empty.iter().map(ToString::to_string).collect();
        let annotations = Annotations { generation: Some(number), dump, empty_volumes };
        let kept = repository
            .back_up_annotated(data.path(), &annotations, &[], Retention::last(1), ReadBack::Sample, None)
            .unwrap();
        assert_eq!(Vec::from_iter(kept.iter().map(|backup| backup.generation)), expected);
        assert_eq!(Annotations::is_incomplete(&kept.last().unwrap().warning), expected.len() > 1);
    }
}
