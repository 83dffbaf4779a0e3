//! Reads `fly.toml`.

mod listener;
mod machine;

use crate::ImportError;
use crate::app::{App, Origin, Service, Setting, Variable};
use crate::command::{of_line, of_words};
use crate::duration::parse_ms;
use crate::notes::Notes;
use crate::secrets::is_secret;
use crate::tree::{Entry, Fields, LocatedText, Node, Value, read_toml, read_yaml};
use atoll_manifest::Build;
use atoll_model::RestartPolicy;
use listener::Listener;

/// Keys at the top without a counterpart, and why. An empty reason: Atoll does so anyway.
const TOP: &[(&str, &str)] = &[
    ("console_command", "there is no console command: pass it to `atoll exec` or `atoll run`"),
    ("swap_size_mb", "instances get no swap of their own"),
    ("metrics", "edges measure requests (`atoll top`); let your own Prometheus read the program's metrics"),
    ("host_dedication_id", "the operator decides which hosts a region has"),
    ("machine_checks", listener::MACHINE_CHECKS),
];
const CONTAINERS: &str = "an instance is one container: write a service for each of the machine's containers";
/// Keys at the top without which the app would not work.
const ESSENTIAL: &[(&str, &str)] = &[
    (
        "statics",
        "edges serve no files of an image: the program must respond at these paths, and edges can cache that",
    ),
    ("machine_config", CONTAINERS),
    ("container", CONTAINERS),
];

pub(crate) fn read(text: &str, file: &str, notes: &mut Notes) -> Result<App, ImportError> {
    let is_yaml = [".json", ".yaml", ".yml"].iter().any(|end| file.to_lowercase().ends_with(end));
    let root = if is_yaml { read_yaml(text, notes)? } else { read_toml(text)? };
    let mut root = Fields::of(root, "", notes);
    let known = [
        "app",
        "primary_region",
        "http_service",
        "services",
        "processes",
        "build",
        "env",
        "deploy",
        "mounts",
    ];
    if !known.iter().any(|key| root.has(key)) {
        return Err(ImportError::new(
            1,
            "this is no fly.toml: it has neither `app` nor `http_service` nor `services`",
        ));
    }
    let mut app = App { name: root.text("app"), ..App::default() };
    app.regions.extend(root.text("primary_region"));
    app.env = env(root.table("env", notes));
    app.services = processes(&mut root, notes);
    // What names no process group applies to `app`, or to the first group by name.
    let names = app
        .services
        .iter()
        .enumerate()
        .map(|(at, service)| (service.name != "app", service.name.clone(), at));
    let default = names.min().map_or(0, |(.., at)| at);
    listeners(&mut root, &mut app.services, default, notes);
    checks(&mut root, &mut app.services, default, notes);
    stopping(&mut root, &mut app.services, notes);
    deploy(root.table("deploy", notes), &mut app.services, default, notes);
    machine::mounts(&mut root, &mut app.services, default, notes);
    machine::files(&mut root, &mut app.services, notes);
    restarts(&mut root, &mut app.services, notes);
    machine::sizes(&mut root, &mut app.services, notes);
    build(root.take("build"), &mut app.services, notes);
    if let [service] = app.services.as_mut_slice()
        && service.name == "app"
    {
        service.name = "web".to_owned();
    }
    root.refuse(ESSENTIAL, notes);
    root.finish(TOP, notes);
    Ok(app)
}

pub(crate) fn env(fields: Fields) -> Vec<Variable> {
    let variable = |entry: Entry| {
        let text = entry.node.text().unwrap_or_default().to_owned();
        Variable { name: entry.key, line: entry.line, value: Setting::Text(text) }
    };
    fields.into_entries().into_iter().map(variable).collect()
}

/// The process groups; one if the file names none.
fn processes(root: &mut Fields, notes: &mut Notes) -> Vec<Service> {
    let mut experimental = root.table("experimental", notes);
    let mut words = |key: &str| experimental.take(key).map(Node::into_texts).unwrap_or_default();
    let (exec, entrypoint, cmd) = (words("exec"), words("entrypoint"), words("cmd"));
    let command = |words: &[LocatedText]| of_words(words.iter().map(|word| word.text.as_str()));
    let own_entrypoint = command(&entrypoint);
    let has_entrypoint = !(exec.is_empty() && entrypoint.is_empty());
    let overrides_processes = !exec.is_empty();
    let image_command = if exec.is_empty() { [entrypoint, cmd].concat() } else { exec };
    let store = "Atoll provides no Consul or etcd for apps: run one as a service";
    let attached = "secrets of attached apps are not set: name them under `[env]`";
    let essential = [
        ("enable_consul", store),
        ("enable_etcd", store),
        ("machine_config", CONTAINERS),
        ("attached", attached),
    ];
    experimental.refuse(&essential, notes);
    experimental.finish(
        &[("auto_rollback", ""), ("lazy_load_images", "hosts pull an image before they start it")],
        notes,
    );
    let mut services = Vec::new();
    for entry in root.table("processes", notes).into_entries() {
        let mut service = Service::new(&entry.key, entry.line);
        if let Some(command) = entry.node.text().filter(|command| !command.trim().is_empty()) {
            let mut command = of_line(command);
            command.run.splice(..0, own_entrypoint.run.clone());
            service.set_command(command, entry.line);
            service.has_entrypoint = !own_entrypoint.run.is_empty();
        }
        if service.run.is_empty() || overrides_processes {
            service.set_command(command(&image_command), entry.line);
            service.has_entrypoint = has_entrypoint;
        }
        services.push(service);
    }
    if services.is_empty() {
        let mut service = Service::new("app", image_command.first().map_or(root.line, |word| word.line));
        service.set_command(command(&image_command), service.line);
        service.has_entrypoint = has_entrypoint;
        services.push(service);
    }
    services.iter_mut().for_each(|service| service.keeps_entrypoint = true);
    services
}

/// Applies `http_service` and each of `services` to the process groups that they name.
fn listeners(root: &mut Fields, services: &mut [Service], default: usize, notes: &mut Notes) {
    let mut all = Vec::new();
    if root.has("http_service") {
        all.push(Listener::of_http(root.table("http_service", notes), notes));
    }
    for fields in root.tables("services", notes) {
        all.push(Listener::of_service(fields, notes));
    }
    // The main port is the one that edges send requests to.
    all.sort_by_key(|listener| !listener.speaks_http());
    for listener in all {
        let groups = groups(&listener.processes, services, default);
        if groups.is_empty() {
            notes.todo(
                listener.line,
                &listener.path,
                "it names no process of `[processes]`, so nothing listens",
            );
        }
        for at in groups {
            listener.apply(&mut services[at], notes);
        }
    }
}

/// The services of some process groups.
fn groups(names: &[String], services: &[Service], default: usize) -> Vec<usize> {
    if names.is_empty() {
        return vec![default];
    }
    (0..services.len()).filter(|at| names.contains(&services[*at].name)).collect()
}

/// `[checks.NAME]`
fn checks(root: &mut Fields, services: &mut [Service], default: usize, notes: &mut Notes) {
    let table = root.table("checks", notes);
    let path = table.path.clone();
    for entry in table.into_entries() {
        let mut fields = Fields::of(entry.node, format!("{path}.{}", entry.key), notes);
        let names = names(&mut fields);
        let port = fields.text("port");
        let check = listener::check(fields, None, entry.line, notes);
        for at in groups(&names, services, default) {
            let service = &mut services[at];
            match &port {
                Some(port) if service.port.as_ref().is_some_and(|own| *own != port.text) => {
                    let what = "it asks another port than the one for requests, and was left out";
                    notes.lost(port.line, &format!("checks.{}", entry.key), what);
                }
                _ => service.checks.push(check.clone()),
            }
        }
    }
}

pub(super) fn names(fields: &mut Fields) -> Vec<String> {
    fields
        .take("processes")
        .map(Node::into_texts)
        .unwrap_or_default()
        .into_iter()
        .map(|name| name.text)
        .collect()
}

fn stopping(root: &mut Fields, services: &mut [Service], notes: &mut Notes) {
    let timeout_ms = root.parsed("kill_timeout", notes, |text| parse_ms(text, 1_000));
    let signal = root.parsed("kill_signal", notes, crate::names::signal);
    for service in services {
        service.stop_timeout_ms = timeout_ms;
        service.settings.stop_signal.clone_from(&signal);
    }
}

/// `[[restart]]`
fn restarts(root: &mut Fields, services: &mut [Service], notes: &mut Notes) {
    for mut restart in root.tables("restart", notes) {
        let (names, line) = (names(&mut restart), restart.line);
        let policy = restart.parsed("policy", notes, RestartPolicy::from_name).unwrap_or_default();
        for service in services.iter_mut().filter(|service| names.is_empty() || names.contains(&service.name))
        {
            if !service.listens {
                service.restart = policy;
            } else if !policy.is_always() {
                notes.lost(line, &restart.path_of("policy"), "a service that listens is always restarted");
            }
        }
        restart.finish(&[("retries", "the number of restarts has no limit")], notes);
    }
}

fn deploy(mut deploy: Fields, services: &mut [Service], default: usize, notes: &mut Notes) {
    if let Some(command) = deploy.text("release_command").filter(|command| !command.text.trim().is_empty())
        && let Some(service) = services.get_mut(default)
    {
        service.set_release_command(of_line(&command.text));
    }
    if let Some(strategy) = deploy.text("strategy") {
        let known = match strategy.text.as_str() {
            "bluegreen" => Some("bluegreen"),
            "immediate" => Some("immediate"),
            // Both replace instances one by one, once the first new one is healthy, as Atoll does by default.
            "rolling" | "canary" => None,
            _ => {
                notes.lost(strategy.line, "deploy.strategy", "Atoll replaces instances one by one instead");
                None
            }
        };
        services.iter_mut().for_each(|service| service.strategy = known);
    }
    let known = [
        ("release_command_timeout", "a release command is stopped after an hour"),
        (
            "wait_timeout",
            "a deploy waits a minute for an instance to be healthy, or the `grace` of its check",
        ),
        ("release_command_vm", "a release command has the limits of its service"),
        ("seed_command", "it is not run: run it after the first deploy, with `atoll run`"),
        ("max_unavailable", "a deploy replaces one instance at a time"),
    ];
    deploy.finish(&known, notes);
}

/// Says where the programs come from: an image, by default that of the folder's Dockerfile.
fn build(build: Option<Node>, services: &mut [Service], notes: &mut Notes) {
    let line = build.as_ref().map_or(1, |node| node.line);
    let mut build = Fields::of(build.unwrap_or(Node { line, value: Value::Null }), "build", notes);
    let mut text = |key: &str| build.text(key).map(|said| said.text);
    let (image, builder, target) = (text("image"), text("builder"), text("build-target"));
    // Fly looks for an absolute path below the app's folder too.
    let dockerfile = text("dockerfile").map(|path| path.trim_start_matches('/').to_owned());
    let builder = builder.or_else(|| text("builtin"));
    let mut args = std::collections::BTreeMap::new();
    for Variable { name, line, value } in env(build.table("args", notes)) {
        match value {
            Setting::Text(value) if !is_secret(&name, &value) => _ = args.insert(name, value),
            _ => notes.todo(line, &format!("build.args.{name}"), crate::secrets::BUILD_ARGUMENT),
        }
    }
    let origin = match (image, builder) {
        (Some(image), _) => Origin::Image(image),
        (None, Some(builder)) => Origin::Builder(format!("`{builder}`")),
        (None, None) => Origin::Dockerfile(Build {
            context: ".".to_owned(),
            dockerfile,
            args,
            target,
            ..Build::default()
        }),
    };
    for service in services {
        service.origin = Some((line, "build".to_owned(), origin.clone()));
    }
    let buildpacks = "Atoll builds without buildpacks or their settings";
    let compression = "the container engine decides how layers are compressed";
    let ignore =
        "a build reads only `.dockerignore`: copy the patterns there, or these files can get into the image";
    build.refuse(&[("compose", "import that Compose file instead"), ("ignorefile", ignore)], notes);
    let known = [
        ("buildpacks", buildpacks),
        ("settings", buildpacks),
        ("builtin", buildpacks),
        ("compression", compression),
        ("compression_level", compression),
    ];
    build.finish(&known, notes);
}
