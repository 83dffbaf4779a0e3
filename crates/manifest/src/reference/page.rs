//! Writes the tables of `docs/reference/manifest.md`.

use super::{TABLES, rows};
use crate::keys::Row;
use std::path::Path;

const PAGE: &str = include_str!("../../../../docs/reference/manifest.md");
const TABLE_HEAD: &str = "| key | default | meaning |\n| --- | --- | --- |\n";

pub(super) fn section(heading: &str) -> &'static str {
    let begins = format!("\n## {heading}\n");
    let (_, rest) = PAGE.split_once(begins.as_str()).unwrap_or_else(|| panic!("no section {heading}"));
    rest.split("\n## ").next().unwrap()
}

/// A section with the table that its keys make.
fn generated(heading: &str) -> String {
    let (before, rest) = section(heading).split_once(TABLE_HEAD).unwrap();
    let after: String = rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')).collect();
    let line = |row: Row| format!("| `{}` | {} | {} |\n", row.example, row.default, row.text);
    format!("{before}{TABLE_HEAD}{}{after}", rows(heading).into_iter().map(line).collect::<String>())
}

#[test]
fn the_generated_tables_are_current() {
    let command = "UPDATE_GENERATED=1 cargo test -p atoll-manifest reference";
    let headings = TABLES.iter().map(|(table, _)| table.heading);
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        let update = |page: String, heading: &str| page.replacen(section(heading), &generated(heading), 1);
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/manifest.md");
        return std::fs::write(file, headings.fold(PAGE.to_owned(), update)).unwrap();
    }
    for heading in headings {
        assert_eq!(section(heading), generated(heading), "run `{command}`");
    }
    assert_eq!(
        PAGE.matches(TABLE_HEAD).count(),
        TABLES.len(),
        "the page has a table without keys in the code"
    );
}
