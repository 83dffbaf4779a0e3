//! Gives detection the files of a folder on this machine.

use atoll_detect::Repository;
use atoll_os::text;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Maximum size of a file that is read. Lock files are the largest.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The only folder that detection and imports may read in this process.
static CONFINEMENT: OnceLock<PathBuf> = OnceLock::new();

/// At control, a path in a repository's files must not lead to control's own. `folder` is canonical.
pub(in crate::commands) fn confine_to(folder: &Path) {
    CONFINEMENT.get_or_init(|| folder.to_owned());
}

pub(in crate::commands) fn is_confined() -> bool {
    CONFINEMENT.get().is_some()
}

pub(in crate::commands) fn is_readable(path: &Path) -> bool {
    CONFINEMENT.get().is_none_or(|folder| path.canonicalize().is_ok_and(|path| path.starts_with(folder)))
}

pub(in crate::commands) struct LocalRepository<'a>(pub(in crate::commands) &'a Path);

impl LocalRepository<'_> {
    fn path(&self, path: &str) -> Option<PathBuf> {
        Some(self.0.join(path)).filter(|path| is_readable(path))
    }
}

impl Repository for LocalRepository<'_> {
    fn read(&self, path: &str) -> Option<String> {
        let file = self.path(path).filter(|file| file.is_file())?;
        text::read_file(&file, FILE_BYTES_MAX).ok()
    }

    fn exists(&self, path: &str) -> bool {
        self.path(path).is_some_and(|path| path.exists())
    }

    fn names(&self, path: &str) -> Vec<String> {
        let entries =
            self.path(path).and_then(|path| std::fs::read_dir(path).ok()).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }
}
