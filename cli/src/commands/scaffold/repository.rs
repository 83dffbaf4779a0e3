//! Gives detection the files of a folder on this machine.

use atoll_detect::Repository;
use atoll_os::text;
use std::path::Path;

/// Maximum size of a file that is read. Lock files are the largest.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

pub(in crate::commands) struct LocalRepository<'a>(pub(in crate::commands) &'a Path);

impl Repository for LocalRepository<'_> {
    fn read(&self, path: &str) -> Option<String> {
        let file = Some(self.0.join(path)).filter(|file| file.is_file())?;
        text::read_file(&file, FILE_BYTES_MAX).ok()
    }

    fn exists(&self, path: &str) -> bool {
        self.0.join(path).exists()
    }

    fn names(&self, path: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.0.join(path)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }
}
