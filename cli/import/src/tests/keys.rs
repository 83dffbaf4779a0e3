//! No key of a source is dropped silently.
//!
//! The two lists have each key of the Compose specification's schema (June 2026) and of flyctl's configuration (August
//! 2026), with a value in JSON. Each is set in a small app, and must change the manifest or get a note of its own. A key
//! after which nothing differs for the app has the reason after ` # `.

use super::*;
use serde_json::{Value, json};

const FILES: &[(&str, &str)] = &[
    ("Dockerfile", "FROM a"),
    ("other/Dockerfile", "FROM a"),
    ("Other", "FROM a"),
    ("a.txt", "a"),
    ("a.env", "A='1'"),
    ("b.env", "B=1"),
    ("a.yaml", "services: { more: { image: 'more:${B:-2}', volumes: ['./a.txt:/a:ro'] } }"),
    ("b.yaml", "services: { more: { image: other }, db: { user: other } }"),
    ("$VARIABLE", "b"),
];

/// What a key's table needs besides the key, by the beginning of its path.
fn compose_context(key: &str) -> Value {
    let mut app = json!({
        "services": { "web": { "build": {}, "ports": [{ "target": 80 }] }, "db": { "image": "redis" } },
    });
    let contexts = [
        ("include.", "include", json!([{ "path": "a.yaml" }])),
        (
            "services.web.volumes.",
            "services.web.volumes",
            json!([{ "type": "volume", "source": "a", "target": "/a" }]),
        ),
        ("services.web.healthcheck.", "services.web.healthcheck", json!({ "test": "check" })),
        ("services.web.env_file.", "services.web.env_file", json!([{ "path": "a.env" }, { "path": "none" }])),
        ("services.web.depends_on.", "services.web.depends_on", json!({ "db": {} })),
        ("services.web.extends.file", "services.web.extends", json!({ "service": "db" })),
        ("services.web.configs.", "services.web.configs", json!([{ "source": "a" }])),
        ("services.web.secrets.", "services.web.secrets", json!([{ "source": "a" }])),
        ("configs.", "services.web.configs", json!(["a"])),
        ("secrets.", "services.web.secrets", json!(["a"])),
    ];
    if let Some((_, path, value)) = contexts.into_iter().find(|(prefix, ..)| key.starts_with(prefix)) {
        set(&mut app, path, value);
    }
    for kind in ["configs", "secrets"] {
        app[kind] = json!({ "a": { "file": "a.txt" }, "b": { "file": "b.env" } });
    }
    app
}

fn fly_context(key: &str) -> Value {
    let mut app = json!({ "app": "a", "processes": { "app": "./a", "other": "./b" } });
    let check = json!({ "type": "http", "path": "/" });
    let service = json!({ "internal_port": 80, "ports": [{ "port": 443, "handlers": ["tls", "http"] }] });
    let contexts = [
        ("experimental.", "processes", json!({})),
        ("services.", "services", json!([service])),
        ("services.http_checks.", "services.0.http_checks", json!([{}])),
        ("http_service.", "http_service", json!({ "internal_port": 80 })),
        ("http_service.checks.", "http_service.checks", json!([{}])),
        ("services.tcp_checks.", "services.0.tcp_checks", json!([{}])),
        ("checks.", "http_service", json!({ "internal_port": 80, "processes": ["app", "other"] })),
        ("checks.", "checks", json!({ "a": check })),
        ("mounts.", "mounts", json!([{ "source": "a", "destination": "/a" }])),
        ("files.", "files", json!([{ "local_path": "a.txt", "guest_path": "/a" }])),
        ("vm.", "vm", json!([{ "size": "shared-cpu-1x" }])),
    ];
    for (_, path, value) in contexts.into_iter().filter(|(prefix, ..)| key.starts_with(prefix)) {
        set(&mut app, path, value);
    }
    app
}

/// Sets a key. A number in the path is an item of a list.
fn set(app: &mut Value, path: &str, value: Value) {
    let mut node = app;
    for part in path.split('.') {
        if part == "0" && node.is_null() {
            *node = json!([null]);
        }
        node = match part.parse::<usize>() {
            Ok(at) => &mut node[at],
            Err(_) => &mut node[part],
        };
    }
    *node = value;
}

/// The keys of a list that don't do what the list says.
fn faults(list: &str, format: Format, context: fn(&str) -> Value) -> Vec<String> {
    let result = |app: &Value| {
        let import = done_as("app.json", &app.to_string(), format, FILES, None)
            .unwrap_or_else(|why| panic!("{app}: {why}"));
        let settings: Vec<&str> = import.manifest.lines().filter(|line| !line.starts_with('#')).collect();
        let notes = import
            .notes
            .iter()
            .flat_map(|note| note.places.iter().map(|place| (place.key.clone(), note.what.clone())));
        ((settings.join("\n"), import.secrets.clone()), notes.collect::<BTreeSet<_>>())
    };
    let fault = |line: &str| {
        let (line, reason) =
            line.split_once(" # ").map_or((line, None), |(line, reason)| (line, Some(reason)));
        let (key, value) = line.split_once(" = ").unwrap_or_else(|| panic!("{line}"));
        let mut app = context(&key.replace(".0", ""));
        let (settings_before, notes_before) = result(&app);
        set(&mut app, key, serde_json::from_str(value).unwrap_or_else(|why| panic!("{line}: {why}")));
        let (settings, notes) = result(&app);
        let is_unknown =
            notes.iter().any(|(_, what)| what == tree::UNKNOWN || what.contains("not understood"));
        match (settings != settings_before || notes != notes_before, reason) {
            _ if is_unknown => Some(format!("{key}: its consequence is not named")),
            (false, None) => Some(format!("{key}: it is dropped silently")),
            (true, Some(_)) => Some(format!("{key}: it has an effect, although the list denies that")),
            _ => None,
        }
    };
    list.lines().filter_map(fault).collect()
}

#[test]
fn each_key_of_compose_is_translated_or_told() {
    let faults = faults(include_str!("compose_keys.txt"), Format::Compose, compose_context);
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn each_key_of_fly_is_translated_or_told() {
    let faults = faults(include_str!("fly_keys.txt"), Format::Fly, fly_context);
    assert!(faults.is_empty(), "{faults:#?}");
}
