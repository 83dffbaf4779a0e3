//! Reads the tables `tests/needs` and `tests/schedule`. They are not compiled in, because each edit would then rebuild
//! every crate's tests.

/// The repository's folder.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The rows of a table. Its last column may contain the separator.
pub(crate) fn rows(name: &str, columns: usize) -> Vec<Vec<String>> {
    let text = std::fs::read_to_string(format!("{ROOT}/tests/{name}")).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.splitn(columns, '|').map(|cell| cell.trim().to_owned()).collect()).collect()
}
