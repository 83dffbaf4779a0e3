//! Reads the tables of `docs/reference/manifest.md`.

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
