//! Generates the manifest's JSON Schema from the tables of keys. A key has the type of its example, unless
//! `forms` says more.

use super::forms::{self, list, map, table};
use super::rows;
use crate::keys::Row;
use serde_json::{Value, json};

pub(super) fn generate() -> Value {
    let mut schema = of_section("The app", "");
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "atoll.toml".into();
    schema["description"] =
        "The manifest of an app on Atoll. `atoll plan` also checks bounds, names and combinations.".into();
    schema
}

fn of_section(heading: &str, prefix: &str) -> Value {
    let mut schema = table(&[]);
    // `image`, `build` or `static` can take the place of `run`.
    let is_required = |row: &Row| row.default == "required" && row.key != "run";
    let required: Vec<&str> = rows(heading).into_iter().filter(is_required).map(|row| row.key).collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    // Of several rows for one key, the first describes it.
    for row in rows(heading).iter().rev() {
        schema["properties"][row.key] = of_row(row, &format!("{prefix}{}", row.key));
    }
    schema
}

fn of_row(row: &Row, path: &str) -> Value {
    let below = |heading: &str| of_section(&format!("`{heading}`"), &format!("{path}."));
    let example = value(row.example, row.key).filter(|_| !row.example.starts_with('['));
    let mut schema = forms::of(path, row, below).unwrap_or_else(|| match &example {
        Some(example) => type_of(example),
        None if row.example.starts_with("[[") => list(below(row.example)),
        None => below(row.example),
    });
    let default = if row.default.starts_with("required") { "It is" } else { "Default:" };
    schema["description"] = without_links(&format!("{}.\n\n{default} {}.", row.text, row.default)).into();
    if let Some(example) = example {
        schema["examples"] = json!([example]);
    }
    if let Some(default) = value(&format!("default = {}", row.default.trim_matches('`')), "default") {
        schema["default"] = default;
    }
    schema
}

fn value(line: &str, key: &str) -> Option<Value> {
    toml::from_str::<Value>(line).ok()?.get(key).cloned()
}

fn type_of(example: &Value) -> Value {
    match example {
        Value::Array(items) => list(type_of(&items[0])),
        Value::Object(entries) => map(type_of(entries.values().next().unwrap())),
        scalar => json!({ "type": forms::type_name(scalar) }),
    }
}

/// The manual's relative links lead nowhere in an editor.
fn without_links(text: &str) -> String {
    let Some((before, target)) = text.split_once("](") else { return text.to_owned() };
    let start = if before.ends_with('`') { before.rfind("[`") } else { before.rfind('[') }.unwrap();
    format!(
        "{}{}{}",
        &before[..start],
        &before[start + 1..],
        without_links(target.split_once(')').unwrap().1)
    )
}
