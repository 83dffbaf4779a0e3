//! Lists the files of a backup. Unlike the library's walk, this one enters no excluded folder, and has typed errors.

use ignore::{Error, Walk, WalkBuilder};
use std::io;
use std::iter::successors;
use std::path::{Path, PathBuf};

/// Some paths and all below them, sorted.
pub(super) fn walk(paths: &[PathBuf], excluded: &[PathBuf]) -> Option<Walk> {
    let ((first, others), excluded) = (paths.split_first()?, excluded.to_vec());
    let mut builder = WalkBuilder::new(first);
    for path in others {
        builder.add(path);
    }
    builder.standard_filters(false).sort_by_file_path(Path::cmp);
    Some(builder.filter_entry(move |entry| !is_below(entry.path(), &excluded)).build())
}

pub(super) fn is_below(path: &Path, folders: &[PathBuf]) -> bool {
    folders.iter().any(|folder| path.starts_with(folder))
}

/// The path that an error of a walk is about.
pub(super) fn path_of(error: &Error) -> Option<&Path> {
    if let Error::WithPath { path, .. } = error { Some(path) } else { None }
}

/// Whether an error, or one of its causes, says that a listed file or its folder is no longer there.
pub(super) fn is_gone(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = successors(Some(error), |cause| (*cause).source());
    causes
        .filter_map(|cause| {
            cause.downcast_ref::<io::Error>().or_else(|| cause.downcast_ref::<Error>()?.io_error())
        })
        .any(|cause| matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory))
}
