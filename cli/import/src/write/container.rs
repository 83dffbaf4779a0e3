//! Writes the keys that only a service in a container has.

use super::{list, quoted};
use crate::Options;
use crate::app::{Container, Service};
use crate::folder::join;
use atoll_manifest::Build;
use std::fmt::Write;

pub(super) fn keys(service: &Service, options: &Options<'_>) -> String {
    let mut text = match &service.container {
        Some(Container::Image(image)) => format!("image = {}\n", quoted(image)),
        Some(Container::Build(recipe)) => format!("build = {}\n", build(recipe, options)),
        None => return String::new(),
    };
    let settings = &service.settings;
    for (key, words) in
        [("entrypoint", &settings.entrypoint), ("args", &settings.args), ("tmpfs", &settings.tmpfs)]
    {
        if !words.is_empty() {
            let _ = writeln!(text, "{key} = {}", list(words));
        }
    }
    let texts = [
        ("user", &settings.user),
        ("working_dir", &settings.working_dir),
        ("hostname", &settings.hostname),
        ("stop_signal", &settings.stop_signal),
    ];
    for (key, value) in texts {
        if let Some(value) = value {
            let _ = writeln!(text, "{key} = {}", quoted(value));
        }
    }
    if !settings.aliases.is_empty() {
        let _ = writeln!(text, "aliases = {}", list(&Vec::from_iter(settings.aliases.iter().cloned())));
    }
    if settings.omits_port_variable {
        text += "port_variable = false\n";
    }
    if settings.read_only {
        text += "read_only = true\n";
    }
    // By default, only a writable container has one.
    if let Some(init) = settings.init.filter(|init| *init == settings.read_only) {
        let _ = writeln!(text, "init = {init}");
    }
    text
}

pub(super) fn mounts(service: &Service, table: &str, options: &Options<'_>) -> String {
    let mut text = String::new();
    for mount in &service.settings.mounts {
        let source = quoted(&join(options.folder_from_manifest, &mount.source));
        let _ = write!(text, "\n[[{table}.mount]]\nsource = {source}\npath = {}\n", quoted(&mount.path));
    }
    text
}

/// The context alone if that says everything, or else a table.
fn build(build: &Build, options: &Options<'_>) -> String {
    let context = quoted(&join(options.folder_from_manifest, &build.context));
    let dockerfile = build.dockerfile.as_ref().filter(|file| join(".", file) != "Dockerfile");
    let mut keys: Vec<String> =
        dockerfile.iter().map(|file| format!("dockerfile = {}", quoted(file))).collect();
    if !build.args.is_empty() {
        let args = build.args.iter().map(|(name, value)| (name.clone(), toml::Value::from(value.as_str())));
        keys.push(format!("args = {}", toml::Value::Table(args.collect())));
    }
    keys.extend(build.target.iter().map(|stage| format!("target = {}", quoted(stage))));
    if keys.is_empty() { context } else { format!("{{ context = {context}, {} }}", keys.join(", ")) }
}
