//! The JSON Schema and the parser agree: on keys and choices exactly, and the schema accepts what the parser does.

use super::forms::type_name;
use super::schema::generate;
use crate::parse;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

static SCHEMA: LazyLock<Value> = LazyLock::new(generate);
const UNKNOWN: &str = "zzzzzzzzzzzz";
/// What errors quote besides the choices: the refused value, and examples of other forms.
const NO_CHOICES: &[&str] = &[UNKNOWN, "fra", "v"];

/// `parse` calls this for every manifest that it accepts in any of this crate's tests.
pub(crate) fn assert_accepted(text: &str) {
    assert!(
        is_valid(&SCHEMA, &toml::from_str(text).unwrap()),
        "the schema refuses this; see forms.rs:\n{text}"
    );
}

/// Lets the parser see a line's key with each type, which finds the forms that the schema lacks.
pub(super) fn try_other_values(text: &str, line: &str) {
    let Some((key, _)) = line.split_once(" = ") else { return };
    for value in [
        "true",
        "false",
        "2",
        "200",
        "1.5",
        "\"web\"",
        "\"auto\"",
        "\"5s\"",
        "[]",
        "[\"web\"]",
        "[200]",
        "{}",
    ] {
        let _either_way = parse(&text.replace(line, &format!("{key} = {value}")), "", Path::new("/app"));
    }
}

/// Knows the keywords that the schema uses. The system tests use a complete validator.
fn is_valid(schema: &Value, value: &Value) -> bool {
    if let Some(forms) = schema["anyOf"].as_array() {
        return forms.iter().any(|form| is_valid(form, value));
    }
    let is_type = |name: &Value| name == type_name(value) || name == "number" && value.is_number();
    let of_key = |key| schema["properties"].get(key).unwrap_or_else(|| &schema["additionalProperties"]);
    (is_type(&schema["type"]) || items(&schema["type"]).any(is_type))
        && schema["enum"].as_array().is_none_or(|values| values.contains(value))
        && items(&schema["required"]).all(|key| value.get(key.as_str().unwrap()).is_some())
        && items(value).all(|item| is_valid(&schema["items"], item))
        && value.as_object().into_iter().flatten().all(|(key, value)| is_valid(of_key(key), value))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn the_published_schema_is_current() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/atoll.schema.json");
    let text = format!("{:#}\n", *SCHEMA);
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        std::fs::write(&file, &text).unwrap();
    }
    let is_current = std::fs::read_to_string(file).unwrap() == text;
    assert!(is_current, "run `UPDATE_GENERATED=1 cargo test -p atoll-manifest schema`");
}

#[test]
fn the_schema_has_the_parser_s_keys_types_and_choices() {
    let mut differences = Vec::new();
    compare(&SCHEMA, "", &|manifest| manifest, &mut differences);
    assert!(differences.is_empty(), "{differences:#?}");
}

/// Asks the parser about one place of the schema, and those below. `manifest_with` puts a value there.
fn compare(
    schema: &Value,
    path: &str,
    manifest_with: &dyn Fn(Value) -> Value,
    differences: &mut Vec<String>,
) {
    let errors = |value| {
        let errors = parse(&toml::to_string(&manifest_with(value)).unwrap(), "", Path::new("/app")).err();
        errors.iter().flatten().map(|error| format!("{error}\n")).collect::<String>()
    };
    let mut expect =
        |holds: bool, errors: &str| differences.extend((!holds).then(|| format!("{path}: {errors}")));
    if let Some(properties) = schema["properties"].as_object() {
        let errors = errors(table_with(path, UNKNOWN, json!(1)));
        let listed =
            errors.lines().find_map(|line| line.split_once("the keys here are ")).unwrap_or_default().1;
        let known: BTreeSet<&str> = listed.split('`').skip(1).step_by(2).collect();
        expect(known == properties.keys().map(String::as_str).collect(), &errors);
    } else if schema["type"] == "string" && schema["enum"].is_array() {
        let refusal = errors(json!(UNKNOWN));
        let is_other =
            |value: &Value| errors(value.clone()) != refusal.replace(UNKNOWN, value.as_str().unwrap());
        let mut named = refusal.split('"').skip(1).step_by(2).filter(|name| !NO_CHOICES.contains(name));
        expect(
            items(&schema["enum"]).all(is_other) && named.all(|name| is_valid(schema, &json!(name))),
            &refusal,
        );
    } else {
        for value in [json!("a"), json!(1), json!(true), json!([]), json!({ UNKNOWN: "a" })] {
            let errors = if is_valid(schema, &value) { errors(value) } else { continue };
            let refusals = [", found the", ", found a", ", found true", "unknown key"];
            expect(!refusals.iter().any(|words| errors.contains(words)), &errors);
        }
    }
    for form in items(&schema["anyOf"]) {
        compare(form, path, manifest_with, differences);
    }
    if let Some(form) = schema.get("items") {
        compare(form, path, &|item| manifest_with(json!([item])), differences);
    }
    let named = schema.get("additionalProperties").filter(|form| form.is_object()).map(|form| ("fra", form));
    let keys = schema["properties"].as_object().into_iter().flatten().map(|(key, form)| (key.as_str(), form));
    for (key, form) in keys.chain(named) {
        compare(
            form,
            &format!("{path}.{key}"),
            &|value| manifest_with(table_with(path, key, value)),
            differences,
        );
    }
}

/// A table with one key, and the others without which the parser would not read it.
fn table_with(path: &str, key: &str, value: Value) -> Value {
    let mut web = json!({ "run": ["a"] });
    match key {
        "tcp" | "udp" => web["protocol"] = key.into(),
        "secrets" => web["env"] = json!({ "A": "${secret:fra}" }),
        _ => {}
    }
    let mut table = match (path, key) {
        ("", _) => {
            json!({ "manifest": 1, "app": "a", "regions": { "fra": { "min": 1 } }, "service": { "web": web } })
        }
        (".service.fra", "discover" | "tls") => json!({ "endpoints": ["a:1"] }),
        (".service.fra", "build") => json!({}),
        (".service.fra", "database") => json!({ "region": "fra" }),
        (".service.fra.database", _) => json!({ "engine": "redis", "version": "8" }),
        (".service.fra", _) => json!({ "image": "a.b/c", "volume": [{ "name": "a" }] }),
        (".service.fra.egress", _) => json!({ "to": "https://a.example" }),
        (".service.fra.image", _) => json!({ "name": "a.b/c", "user": "a" }),
        (".telemetry", _) => json!({ "endpoint": "https://a.example" }),
        (".secrets.fra", _) => json!({ "generate": true }),
        (".env.fra" | ".service.fra.env.fra", _) => json!({ "secret": "a" }),
        (".tcp" | ".udp", _) => json!({ "listen": 5000, "to": "web" }),
        (".host.limit", _) => json!({ "rate": "1/s" }),
        (".host.cache", _) => json!({ "match": { "path": "/" } }),
        (".host.tls.client", _) => json!({ "ca": "a.pem" }),
        (".host.route.sticky", _) => json!({ "by": "cookie", "name": "a" }),
        _ => json!({}),
    };
    table[key] = value;
    table
}
