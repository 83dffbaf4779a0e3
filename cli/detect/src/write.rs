//! Writes a project as a manifest, or into one that an import has made.

use crate::program::Program;
use crate::project::{Project, Service};
use atoll_manifest::Build;
use atoll_manifest::VERSION;
use atoll_model::{AppName, RegionName};
use std::collections::BTreeMap;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, Value, value};

const RUN_HINT: &str =
    "# There is no shell. The program must listen on $PORT, which is in its environment too.\n";

impl Project {
    /// The text of `atoll.toml`. The app starts in the first of the regions.
    #[must_use]
    pub fn manifest(&self, app: &AppName, regions: &[RegionName]) -> String {
        let regions = atoll_import::regions_table(regions, &regions[..1.min(regions.len())], (1, 1));
        let mut document = DocumentMut::new();
        for (at, Service { name, public, program }) in self.services.iter().enumerate() {
            let mut table = Table::new();
            describe(&mut table, program);
            if let Some(mut run) = table.key_mut("run").filter(|_| at == 0 && !program.is_worker) {
                run.leaf_decor_mut().set_prefix(RUN_HINT);
            }
            if *public {
                table.insert("public", value(true));
            }
            let services = document.entry("service").or_insert_with(implicit_table);
            services[name] = Item::Table(table);
            generate_secrets(&mut document, program);
        }
        format!("manifest = {VERSION}\napp = \"{app}\"\n\n[regions]\n{regions}\n{document}")
    }

    /// Gives the main program's build, variables and migrations to those services of an imported manifest that have no
    /// image. What the manifest says already stays.
    #[must_use]
    pub fn completed(&self, imported: &str) -> String {
        let (Ok(mut document), Some(main)) =
            (imported.parse::<DocumentMut>(), self.at_root().filter(|main| main.site.is_none()))
        else {
            return imported.to_owned();
        };
        let mut program = main.clone();
        let is_set = |name: &String| document.get("env").is_some_and(|env| env.get(name).is_some());
        program.env.retain(|name, _| !is_set(name));
        program.secrets.retain(|name, _| !is_set(name));
        let services = document.get_mut("service").and_then(Item::as_table_mut);
        let services =
            services.into_iter().flat_map(|all| all.iter_mut().filter_map(|(_, one)| one.as_table_mut()));
        let mut is_used = false;
        for table in services.filter(|table| !table.contains_key("image") && !table.contains_key("build")) {
            let mut program = program.clone();
            if is_used || table.get("port").and_then(Item::as_bool) == Some(false) {
                program = Program { port: None, ..program.without_data() };
            }
            describe(table, &program);
            is_used = true;
        }
        if is_used {
            generate_secrets(&mut document, &program);
        }
        document.to_string()
    }
}

/// Adds the keys that the table lacks.
fn describe(table: &mut Table, program: &Program) {
    let mut add = |key: &str, item: Option<Item>| {
        if let Some(item) = item.filter(|_| !table.contains_key(key)) {
            table.insert(key, item);
        }
    };
    if let Some(site) = &program.site {
        add("static", Some(value(&site.folder)));
        add("spa", site.spa.then(|| value(true)));
        return add("build", program.build.as_ref().map(build));
    }
    add("run", list(&program.run));
    add("release_command", list(&program.release_command));
    add(
        "port",
        program.is_worker.then(|| value(false)).or_else(|| program.port.map(|port| value(i64::from(port)))),
    );
    let at_path = |(name, path): (&&str, &String)| InlineTable::from_iter([("name", *name), ("path", path)]);
    let data = program.has_volume.then(|| InlineTable::from_iter([("name", "data")]));
    let volumes = Array::from_iter(data.into_iter().chain(program.volume_paths.iter().map(at_path)));
    add("volume", (!volumes.is_empty()).then(|| value(volumes)));
    match &program.build {
        Some(own) => {
            add("build", Some(build(own)));
            table.remove("files");
        }
        None => add("files", list(&program.files)),
    }
    let plain = program.env.iter().map(|(name, text)| (name, Value::from(text)));
    let secret = |name: &str| Value::from(InlineTable::from_iter([("secret", secret_name(name))]));
    for (name, setting) in plain.chain(program.secrets.keys().map(|name| (name, secret(name)))) {
        if let Some(env) = table.entry("env").or_insert_with(toml_edit::table).as_table_like_mut() {
            env.entry(name).or_insert(value(setting));
        }
    }
}

fn build(build: &Build) -> Item {
    let pairs = |all: &BTreeMap<String, String>| {
        (!all.is_empty()).then(|| value(all.iter().collect::<InlineTable>()))
    };
    let keys = [
        ("context", (build.context != ".").then(|| value(&build.context))),
        ("dockerfile", build.dockerfile.as_ref().map(value)),
        ("runtime", pairs(&build.runtime)),
        ("packages", list(&build.packages)),
        ("image", build.image.as_ref().map(value)),
        ("install", build.install.as_deref().map(script)),
        ("install_files", list(&build.install_files)),
        ("command", build.command.as_deref().map(script)),
        ("path", list(&build.path)),
        ("args", pairs(&build.args)),
    ];
    let table: Table = keys.into_iter().filter_map(|(key, item)| Some((key, item?))).collect();
    if table.iter().all(|(key, _)| key == "context") { value(&build.context) } else { Item::Table(table) }
}

fn generate_secrets(document: &mut DocumentMut, program: &Program) {
    for (variable, length) in &program.secrets {
        let keys = [("generate", Value::from(true)), ("length", Value::from(i64::from(*length)))];
        document.entry("secrets").or_insert_with(toml_edit::table)[secret_name(variable)] =
            value(InlineTable::from_iter(keys));
    }
}

fn secret_name(variable: &str) -> String {
    Vec::from_iter(variable.to_lowercase().split('_').filter(|word| !word.is_empty())).join("-")
}

fn script(text: &str) -> Item {
    if text.contains('\n') { value(format!("{text}\n")) } else { value(text) }
}

fn list(words: &[String]) -> Option<Item> {
    (!words.is_empty()).then(|| value(words.iter().collect::<Array>()))
}

fn implicit_table() -> Item {
    let mut table = Table::new();
    table.set_implicit(true);
    Item::Table(table)
}
