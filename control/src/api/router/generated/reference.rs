//! The manual's page about the API.

use super::{description, is_required, items, members, referenced, types};
use serde_json::Value;

const INTRODUCTION: &str = "\
<!-- Generated from /v1/openapi.json by `UPDATE_GENERATED=1 cargo test -p atoll-control generated`. Don't edit. -->

# API

Control serves this REST API under `/v1`, and its OpenAPI 3.1 document at `/v1/openapi.json`.

    curl -H \"Authorization: Bearer $ATOLL_TOKEN\" https://control.example.com:7400/v1/apps

- **Authentication.** Requests carry a bearer token, which acts for one organization. Objects of other organizations
  are not found.
- **Roles.** Each operation needs at least the role `read`, `deploy`, `admin` or `operator`. A role includes those before
  it, and only tokens of the organization `default` can have `operator`. Operations for `anyone` need no token.
- **Errors** are `application/problem+json` (RFC 9457) with a stable `code`: see [Problem](#problem). An unknown query
  parameter gives 400. The OpenAPI document lists each operation's error statuses.
- **Retries.** Every method except `GET` accepts an `Idempotency-Key` header. For 24 hours, the same request with the
  same key and token gets the first response again.
- **Read, change, write.** `PUT /v1/apps/{app}` takes back what `GET` returns. Change `spec.SERVICE.spec` or `hosts`; the
  other fields are read-only. With the `ETag` in `If-Match`, it gives 412 if somebody has changed the app meanwhile. A
  preview stays a preview, and a canary goes on; a change to the canary's service gives 409.
- **Request ids.** Responses carry the request's `X-Request-Id`, or a new one.
";

pub(super) fn page(document: &Value) -> String {
    let operations: Vec<(String, &Value)> = members(&document["paths"])
        .flat_map(|(path, item)| {
            members(item)
                .map(move |(method, operation)| (format!("{} {path}", method.to_uppercase()), operation))
        })
        .collect();
    let mut page =
        format!("{INTRODUCTION}\n## Operations\n\n| operation | role | summary |\n| --- | --- | --- |\n");
    for (title, operation) in &operations {
        let anchor: String = title.to_lowercase().replace(' ', "-").replace(['/', '{', '}', '.'], "");
        let (role, summary) = (text(&operation["x-atoll-role"]), text(&operation["summary"]));
        page += &row(&[&format!("[`{title}`](#{anchor})"), &role, &summary]);
    }
    page.extend(operations.iter().map(|(title, operation)| operation_section(title, operation)));
    page += "\n## Schemas\n\nFields in **bold** are required. Fields that end in `_ms` are milliseconds.\n";
    page.extend(members(&document["components"]["schemas"]).map(schema_section));
    page
}

fn operation_section(title: &str, operation: &Value) -> String {
    let mut section = format!("\n### `{title}`\n\n");
    for paragraph in [text(&operation["summary"]), description(operation)] {
        section += &if paragraph.is_empty() { paragraph } else { format!("{}\n\n", prose(&paragraph)) };
    }
    section += &format!("- Role: `{}`\n", text(&operation["x-atoll-role"]));
    for parameter in items(&operation["parameters"]).filter(|one| one["name"] != "Idempotency-Key") {
        let (name, place) = (text(&parameter["name"]), text(&parameter["in"]));
        let required = if parameter["required"] == true && place != "path" { ", required" } else { "" };
        let kind = type_of(&parameter["schema"]);
        section += &format!("- `{name}` ({place}, {kind}{required}){}\n", explained(parameter));
    }
    if operation["requestBody"].is_object() {
        section += &format!("- Request body: {}\n", body(&operation["requestBody"]));
    }
    for (status, response) in members(&operation["responses"]).filter(|(status, _)| status.as_str() < "400") {
        let is_phrase = ["OK", "Created", "Accepted"].contains(&description(response).as_str());
        let explanation = if is_phrase { String::new() } else { explained(response) };
        section += &format!("- Response {status}: {}{explanation}\n", body(response));
    }
    section
}

fn body(of: &Value) -> String {
    let content = members(&of["content"]).map(|(media, content)| match media.as_str() {
        "application/json" => type_of(&content["schema"]),
        _ if content["x-event-data"].is_object() => {
            format!("`{media}` of {}", type_of(&content["x-event-data"]))
        }
        _ => format!("`{media}`"),
    });
    content.reduce(|all, one| format!("{all} or {one}")).unwrap_or_else(|| "no body".to_owned())
}

fn schema_section((name, schema): (&String, &Value)) -> String {
    let mut section = format!("\n### {name}\n");
    if schema["description"].is_string() {
        section += &format!("\n{}\n", prose(&description(schema)));
    }
    section + &structure(schema)
}

/// Describes a schema as a table of fields, a list of alternatives, or a type.
fn structure(schema: &Value) -> String {
    if schema["allOf"].is_array() {
        let part = |part: &Value| match referenced(part) {
            Some(_) => format!("\nHas the fields of {}.\n", type_of(part)),
            None => structure(part),
        };
        items(&schema["allOf"]).map(part).collect()
    } else if schema["oneOf"].is_array() {
        items(&schema["oneOf"]).map(|variant| format!("\nOne alternative:\n{}", structure(variant))).collect()
    } else if schema["properties"].is_object() {
        let field = |(name, field): (&String, &Value)| {
            let bold = if is_required(schema, name) { "**" } else { "" };
            row(&[&format!("{bold}`{name}`{bold}"), &type_of(field), &description(field)])
        };
        let rows: String = members(&schema["properties"]).map(field).collect();
        format!("\n| field | type | description |\n| --- | --- | --- |\n{rows}")
    } else {
        format!("\nType: {}\n", type_of(schema))
    }
}

fn type_of(schema: &Value) -> String {
    if let Some(name) = referenced(schema) {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    let of_kind = |kind: &str| match kind {
        "array" => format!("array of {}", type_of(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        other => other.to_owned(),
    };
    let alternatives: Vec<String> = if schema["enum"].is_array() {
        items(&schema["enum"]).map(|value| format!("`{}`", text(value))).collect()
    } else {
        items(&schema["oneOf"]).map(type_of).chain(types(schema).into_iter().map(of_kind)).collect()
    };
    if alternatives.is_empty() { "any".to_owned() } else { alternatives.join(" or ") }
}

fn explained(of: &Value) -> String {
    Some(description(of))
        .filter(|text| !text.is_empty())
        .map(|text| format!(": {}", prose(&text)))
        .unwrap_or_default()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().replace('\n', " ")
}

/// Escapes what Markdown would take for an HTML tag outside of code.
fn prose(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let escaped =
        parts.map(|(index, part)| if index % 2 == 0 { part.replace('<', "&lt;") } else { part.to_owned() });
    escaped.collect::<Vec<_>>().join("`")
}

fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| prose(cell).replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}
