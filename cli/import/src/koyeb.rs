//! Reads `koyeb.yaml`: definitions of services as in Koyeb's API.
//!
//! The API defines the fields of a service, but not the file around them. People write it in several ways, so this
//! reader knows the spellings that they use.

mod program;
mod settings;

use crate::ImportError;
use crate::app::{App, Protocol, Service, Volume};
use crate::notes::Notes;
use crate::tree::{Entry, Fields, LocatedText, Node, Value, read_yaml};
use program::command;
use settings::{checks, env, scale};

const SERVICE: &[&str] = &[
    "services",
    "service",
    "definition",
    "spec",
    "docker",
    "git",
    "github",
    "ports",
    "type",
    "image",
    "run",
];
/// Keys without a counterpart, and why. An empty reason: Atoll does so anyway.
const KEYS: &[(&str, &str)] = &[
    ("version", ""),
    ("apiVersion", ""),
    ("kind", ""),
    ("metadata", ""),
    ("project", ""),
    ("lang", ""),
    ("skip_cache", ""),
    ("strategy", "a deploy replaces instances one by one; `[service.NAME.release]` has other ways"),
    ("config_files", "name the files under the service's `files`"),
    ("file_mounts", "name the files under the service's `files`"),
    (
        "proxy_ports",
        "add `[[tcp]]` if clients of the edges are to reach it: until then, only services can, by `calls`",
    ),
    ("database", "run databases outside the platform"),
    ("instance_types", SIZES),
    ("instance_type", SIZES),
    ("resources", SIZES),
    ("domains", "add your own domains to the app with `atoll domains add`"),
];

const SIZES: &str = "a container may use what its host has: `[service.NAME.resources]` limits that";

pub(crate) fn read(text: &str, notes: &mut Notes) -> Result<App, ImportError> {
    let mut root = Fields::of(read_yaml(text, notes)?, "", notes);
    if !SERVICE.iter().any(|key| root.has(key)) {
        return Err(ImportError::new(
            1,
            "this is no koyeb.yaml: it has neither `services` nor the fields of one",
        ));
    }
    let mut app = App { name: app_name(&mut root, notes), ..App::default() };
    let name = root.text("name");
    match root.take_any(&["services", "service", "definition", "spec"]) {
        Some(listed) => {
            app.env = env(&mut root, notes);
            services(listed, &mut app, notes);
            if let Some(node) = root.take("routes") {
                routes(node, app.services.first_mut(), notes);
            }
            root.finish(KEYS, notes);
        }
        None => service(root, name.as_ref().map(|name| name.text.as_str()), &mut app, notes),
    }
    app.name = app.name.or(name);
    if let [service] = app.services.as_mut_slice()
        && service.public
        && service.name != "web"
    {
        // The only public service answers for the app, whose name it may have lent.
        let name = std::mem::replace(&mut service.name, "web".to_owned());
        app.name = app.name.take().or(Some(LocatedText { text: name, line: service.line }));
    }
    Ok(app)
}

/// `app: shop` or `app: { name: shop }`.
fn app_name(root: &mut Fields, notes: &mut Notes) -> Option<LocatedText> {
    match root.text("app") {
        Some(name) => Some(name),
        None => root.table("app", notes).text("name"),
    }
}

/// Services in a list, as a map by their names, or a single one.
fn services(listed: Node, app: &mut App, notes: &mut Notes) {
    match listed.value {
        Value::Map(entries) if entries.iter().all(is_named_service) => {
            for Entry { key, line, node } in entries {
                let fields = Fields::of(Node { line, ..node }, format!("services.{key}"), notes);
                service(fields, Some(&key), app, notes);
            }
        }
        value => {
            for item in (Node { value, ..listed }).into_items() {
                service(Fields::of(item, "services", notes), None, app, notes);
            }
        }
    }
}

/// Whether an entry of `services` is a name with its definition, not a field of a definition.
fn is_named_service(entry: &Entry) -> bool {
    const FIELDS: &[&str] = &[
        "docker",
        "git",
        "github",
        "build",
        "run",
        "env",
        "scaling",
        "scalings",
        "autoscaling",
        "healthcheck",
        "health_check",
        "resources",
    ];
    matches!(entry.node.value, Value::Map(_)) && !FIELDS.contains(&entry.key.as_str())
}

fn service(mut fields: Fields, name: Option<&str>, app: &mut App, notes: &mut Notes) {
    let said = fields.text("name").map(|name| name.text);
    let mut service = Service::new(said.as_deref().or(name).unwrap_or("web"), fields.line);
    let kind = fields.text("type").map_or_else(|| "web".to_owned(), |kind| kind.text.to_lowercase());
    if kind == "database" || fields.has("database") {
        notes.todo(
            fields.line,
            &fields.path,
            "run databases outside the platform, and give their address to the services",
        );
        app.left_out.push(service.name);
        return;
    }
    service.listens = kind != "worker";
    service.public = service.listens;
    service.env = env(&mut fields, notes);
    command(&mut fields, &mut service, notes);
    ports(&mut fields, &mut service, notes);
    if let Some(node) = fields.take("routes") {
        routes(node, Some(&mut service), notes);
    }
    if let Some(regions) = fields.take_any(&["regions", "region"]) {
        let new =
            regions.into_texts().into_iter().filter(|new| app.regions.iter().all(|old| old.text != new.text));
        let new: Vec<_> = new.collect();
        app.regions.extend(new);
    }
    scale(&mut fields, &mut service, notes);
    checks(&mut fields, &mut service, notes);
    for mut volume in fields.tables("volumes", notes) {
        let mut text = |key: &str| volume.text(key).map(|said| said.text);
        let (name, id, path) = (text("name"), text("id"), text("path").unwrap_or_default());
        let name = name.or_else(|| id.filter(|id| !is_uuid(id))).unwrap_or_default();
        service.volumes.push(Volume {
            line: volume.line,
            key: volume.path.clone(),
            name,
            path,
            ..Volume::default()
        });
        volume.finish(&[("id", ""), ("scopes", ""), ("replica_index", "")], notes);
    }
    fields.finish(KEYS, notes);
    app.services.push(service);
}

/// Whether a volume's id is one that Koyeb made, and says nothing to people.
fn is_uuid(id: &str) -> bool {
    id.len() == 36 && id.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-')
}

fn ports(fields: &mut Fields, service: &mut Service, notes: &mut Notes) {
    let path = fields.path_of("ports");
    let items = fields.take_any(&["ports", "port", "expose"]).map(Node::into_items).unwrap_or_default();
    for (at, item) in items.into_iter().enumerate() {
        let line = item.line;
        let (port, protocol) = match item.text() {
            Some(text) => (Some(text.to_owned()), None),
            None => {
                let mut port = Fields::of(item, path.clone(), notes);
                let _covered = port.take_any(&["public", "path", "name"]);
                (
                    port.text("port").map(|port| port.text),
                    port.text("protocol").map(|protocol| protocol.text.to_lowercase()),
                )
            }
        };
        if at > 0 {
            notes.lost(
                line,
                &path,
                "a service has one port in Atoll: run what listens on the other one as a service of its own",
            );
            continue;
        }
        service.listens = true;
        service.port = port;
        service.protocol = match protocol.as_deref() {
            Some("http2") => Protocol::Http2,
            Some("tcp") => Protocol::Tcp,
            _ => Protocol::Http,
        };
        service.public &= service.protocol != Protocol::Tcp;
    }
}

/// Paths at which the app's domain leads to a service.
fn routes(node: Node, service: Option<&mut Service>, notes: &mut Notes) {
    let Some(service) = service else { return };
    for item in node.into_items() {
        let mut route = Fields::of(item, "routes", notes);
        let path = route.text("path");
        route.finish(&[("port", "")], notes);
        service.paths.extend(path.map(|path| path.text).filter(|path| path.starts_with('/')));
    }
}
