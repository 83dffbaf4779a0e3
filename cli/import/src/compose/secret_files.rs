//! `secrets` and `configs` of a service: files that Compose puts into its container.

use super::project::{Content, Project};
use super::{Draft, keys, volumes};
use crate::app::{Setting, Variable};
use crate::folder::join;
use crate::notes::Notes;
use crate::tree::{Fields, Node};
use atoll_model::variable::is_environment_name;

/// Where both Compose and Atoll put secrets.
const FOLDER: &str = "/run/secrets";

/// One entry of either list.
struct Grant {
    line: usize,
    source: String,
    /// Its path in the container.
    path: String,
}

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, project: &mut Project<'_>, notes: &mut Notes) {
    let key = fields.path_of("configs");
    for Grant { line, source, path } in grants(fields, "configs", "/", notes) {
        match project.configs.get(&source) {
            Some(Content::File(file)) => volumes::mount(draft, (line, &key), file, path, project, notes),
            _ => notes.todo(
                line,
                &key,
                format!("only files can be mounted: save the config `{source}`, and name its `file`"),
            ),
        }
    }
    for grant in grants(fields, "secrets", FOLDER, notes) {
        secret(&grant, draft, project, notes);
    }
}

fn grants(fields: &mut Fields, key: &str, folder: &str, notes: &mut Notes) -> Vec<Grant> {
    let mut all: Vec<Grant> = Vec::new();
    for item in fields.take(key).map(Node::into_items).unwrap_or_default() {
        let line = item.line;
        let (source, target) = match item.text() {
            Some(source) => (source.to_owned(), None),
            None => {
                let mut long = Fields::of(item, fields.path_of(key), notes);
                let said =
                    (long.text("source").map(|source| source.text).unwrap_or_default(), long.text("target"));
                long.finish_except("x-", keys::GRANT, notes);
                said
            }
        };
        let path = join(folder, target.as_ref().map_or(&source, |target| &target.text));
        all.retain(|earlier| earlier.path != path);
        all.push(Grant { line, source, path });
    }
    all
}

fn secret(grant: &Grant, draft: &mut Draft, project: &mut Project<'_>, notes: &mut Notes) {
    let Grant { line, source, path } = grant;
    let key = draft.key_of("secrets");
    let value = match project.secrets.get(source) {
        Some(Content::File(file)) => project.folder.read(file),
        Some(Content::Variable(name)) => project.variables.setting(name),
        _ => None,
    };
    let value = value.filter(|value| !value.is_empty());
    if value.is_none() && project.deployed.is_some_and(|app| !app.secrets.contains(source)) {
        let what = format!(
            "`{source}` has no value that is text: provide it, or set it with `atoll secrets set --app`"
        );
        notes.todo(*line, &key, what);
    }
    let marker = project.variables.secrets.named(source, value).to_string();
    // The file is named after its entry in `env`.
    let name = path.strip_prefix(FOLDER).and_then(|rest| rest.strip_prefix('/')).unwrap_or_default();
    let env = &mut draft.service.env;
    if is_environment_name(name) && env.iter().all(|variable| variable.name != name) {
        notes.lost(*line, &key, "every user can read the file");
        return env.push(Variable {
            name: name.to_owned(),
            line: *line,
            value: Setting::SecretMount(marker),
        });
    }
    let (pointer, file) = (Setting::Text(path.clone()), Setting::SecretFile(marker));
    let pointers = env.iter_mut().filter(|variable| variable.value == pointer);
    match pointers.map(|variable| variable.value = file.clone()).count() {
        0 => notes.todo(
            *line,
            &key,
            format!(
                "no secret can be at `{path}`: use a `target` in {FOLDER} that is not a variable's name too"
            ),
        ),
        _ => notes.lost(
            *line,
            &key,
            format!("the file is not at `{path}`: the variables that named it have its new path"),
        ),
    }
}
