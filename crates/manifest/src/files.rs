//! Parses `files`.

use super::error::Problems;
use super::section::Section;
use atoll_model::files::{FilePatternError, Files, PATTERNS_MAX, check_text};
use toml::de::DeValue;

/// Parses `files`; empty if the service has none.
pub(super) fn read(table: &Section<'_, '_>, problems: &mut Problems<'_>) -> Files {
    let key = table.path_of("files");
    let Some(value) = table.get("files") else { return Files::default() };
    let DeValue::Array(items) = value.get_ref() else {
        let what = "`files` is a list of files and folders, such as [\"bin/\", \"app.py\"]";
        problems.add(value.span(), &key, what);
        return Files::default();
    };
    if items.len() > PATTERNS_MAX {
        let what = format!(
            "`files` has at most {PATTERNS_MAX} entries; a folder, with `/` at its end, stands for all that is in it"
        );
        problems.add(value.span(), &key, what);
        return Files::default();
    }
    let mut files = Files::default();
    for item in items.iter() {
        let Some(text) = table.text_of("files", item, problems) else { continue };
        let taken = match text.strip_prefix('!') {
            Some("") => Err(FilePatternError::Empty),
            Some(left_out) => check_text(left_out).map(|()| files.left_out.push(left_out.to_owned())),
            None => text.parse().map(|pattern| files.listed.push(pattern)),
        };
        if let Err(error) = taken {
            problems.add(item.span(), &key, error.to_string());
        }
    }
    if files.listed.is_empty() && !files.left_out.is_empty() {
        let what =
            "`files` says only what is left out: list what travels too, such as \"./\" for the whole folder";
        problems.add(value.span(), &key, what);
    }
    files
}
