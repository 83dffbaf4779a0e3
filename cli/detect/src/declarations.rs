//! Reads the variables of Heroku's `app.json`, and of an example of a `.env` file.

use crate::folder::Folder;
use serde_json::Value;

const EXAMPLES: &[&str] = &[
    ".env.example",
    ".env.sample",
    ".env.template",
    ".example.env",
    ".env.dist",
    ".env-example",
    ".env_example",
    ".env-sample",
    "env.example",
    "example.env",
    "sample.env",
    ".sample.env",
];

#[derive(Debug, Default)]
pub(crate) struct Declaration {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) value: String,
    /// Whether the value is meant for production. That of an example is for a developer's machine.
    pub(crate) is_default: bool,
    pub(crate) is_generated: bool,
    pub(crate) is_required: bool,
}

/// The declarations of each file that has some.
pub(crate) fn read(folder: &Folder<'_>) -> impl Iterator<Item = (&'static str, Vec<Declaration>)> {
    let manifest = folder.read_json("app.json").map(|json| ("app.json", of_app_json(&json)));
    let example = folder.first(EXAMPLES).and_then(|file| Some((file, of_example(&folder.read(file)?))));
    manifest.into_iter().chain(example)
}

pub(crate) fn names(folder: &Folder<'_>) -> impl Iterator<Item = String> {
    read(folder).flat_map(|(_, all)| all).map(|declared| declared.name)
}

fn of_app_json(json: &Value) -> Vec<Declaration> {
    let declaration = |(name, entry): (&String, &Value)| {
        let value = match if entry.is_object() { &entry["value"] } else { entry } {
            Value::String(text) => text.clone(),
            Value::Null => String::new(),
            other => other.to_string(),
        };
        Declaration {
            name: name.clone(),
            description: entry["description"].as_str().unwrap_or_default().to_owned(),
            is_default: !value.is_empty(),
            value,
            is_generated: entry["generator"] == "secret",
            is_required: entry["required"] != false,
        }
    };
    json["env"].as_object().into_iter().flatten().map(declaration).collect()
}

/// A variable of an example is required if its comment says so.
fn of_example(text: &str) -> Vec<Declaration> {
    let (mut declarations, mut comments) = (Vec::new(), Vec::new());
    for line in text.lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix('#') {
            comments.push(comment.trim_start_matches(['#', ' ']));
            continue;
        }
        if let Some((name, rest)) = line.trim_start_matches("export ").split_once('=') {
            let (value, comment) = rest.split_once(" #").unwrap_or((rest, ""));
            comments.push(comment.trim());
            let description = comments.join(" ").trim().to_owned();
            let says = |words: &str| description.to_lowercase().contains(words);
            let is_conditional =
                ["optional", "not required", "required if", "required when", "required for", "only"]
                    .into_iter()
                    .any(says);
            declarations.push(Declaration {
                name: name.trim().to_owned(),
                value: value.trim().trim_matches(['"', '\'']).to_owned(),
                is_required: says("required") && !is_conditional,
                description,
                ..Declaration::default()
            });
        }
        comments.clear();
    }
    declarations
}
