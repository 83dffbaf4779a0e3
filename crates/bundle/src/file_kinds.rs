//! Tells databases and source code among a program's files by their names.

use std::fs;
use std::path::{Path, PathBuf};

const DATABASE_ENDINGS: [&str; 3] = ["db", "sqlite", "sqlite3"];
const CODE_ENDINGS: [&str; 9] = ["py", "js", "mjs", "cjs", "ts", "rb", "php", "jar", "sh"];
/// Maximum entries of a folder that are searched for code.
const SEARCHED_MAX: usize = 2_000;

/// Whether a volume's path among a program's files is a SQLite database, and no folder.
#[must_use]
pub fn is_database_file(path: &str) -> bool {
    !path.starts_with('/') && has_ending(path.as_ref(), &DATABASE_ENDINGS)
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    path.extension().is_some_and(|ending| endings.iter().any(|known| ending == *known))
}

/// The source files below a folder, relative to it. A volume there would keep deploys from changing them.
#[must_use]
pub fn code_files(folder: &Path) -> Vec<PathBuf> {
    let (mut folders, mut files, mut budget) = (vec![PathBuf::new()], Vec::new(), SEARCHED_MAX);
    while let Some(below) = folders.pop() {
        for entry in fs::read_dir(folder.join(&below)).into_iter().flatten().flatten().take(budget) {
            budget -= 1;
            let path = below.join(entry.file_name());
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(path),
                Ok(kind) if kind.is_file() && has_ending(&path, &CODE_ENDINGS) => files.push(path),
                _ => {}
            }
        }
    }
    files.sort();
    files
}
