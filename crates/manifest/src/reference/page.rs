//! Reads the tables of `docs/reference/manifest.md`.

use atoll_model::spec::key::ServiceKey;
use atoll_model::spec::keys;
use std::path::Path;

/// The heading of the table that is generated from the keys of a service.
pub(super) const SERVICE: &str = "`[service.NAME]`";
const PAGE: &str = include_str!("../../../../docs/reference/manifest.md");

/// What a row of a table shows: an example, and what holds without it.
pub(super) struct Row {
    pub key: String,
    pub example: String,
    pub default: String,
    pub meaning: String,
}

pub(super) fn section(heading: &str) -> &'static str {
    let begins = format!("\n## {heading}\n");
    let (_, rest) = PAGE.split_once(begins.as_str()).unwrap_or_else(|| panic!("no section {heading}"));
    rest.split("\n## ").next().unwrap()
}

pub(super) fn rows(heading: &str) -> Vec<Row> {
    if heading == SERVICE {
        let row = |key: &ServiceKey| Row {
            key: key.name.to_owned(),
            example: key.example.to_owned(),
            default: key.default.to_owned(),
            meaning: key.text.to_owned(),
        };
        return keys::OF_TABLE.iter().map(row).collect();
    }
    let lines = section(heading).lines().filter(|line| line.starts_with("| `"));
    let row = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        assert_eq!(cells.len(), 3, "{line}");
        let example = cells[0].trim_matches('`');
        let name = example.split(" = ").next().unwrap().trim_matches(['[', ']']);
        // `[[service.NAME.check]]` is the key `check` of its service.
        let key = if heading == "The app" { name.split('.').next() } else { name.rsplit('.').next() };
        Row {
            key: key.unwrap().to_owned(),
            example: example.to_owned(),
            default: cells[1].to_owned(),
            meaning: cells[2].to_owned(),
        }
    };
    lines.map(row).collect()
}

#[test]
fn the_generated_table_of_service_keys_is_current() {
    let command = "UPDATE_GENERATED=1 cargo test -p atoll-manifest reference";
    let line = |row: Row| format!("| `{}` | {} | {} |\n", row.example, row.default, row.meaning);
    let lines: String = rows(SERVICE).into_iter().map(line).collect();
    let table = format!(
        "\n<!-- This table is generated from crates/model/src/spec/keys.rs. Don't edit. -->\n\n\
         | key | default | meaning |\n| --- | --- | --- |\n{lines}"
    );
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/manifest.md");
        return std::fs::write(file, PAGE.replacen(section(SERVICE), &table, 1)).unwrap();
    }
    assert_eq!(section(SERVICE), table, "run `{command}`");
}
