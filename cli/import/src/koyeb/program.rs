//! Where a service's program comes from, and the command that starts it.

use crate::app::{Origin, Service};
use crate::command::{of_line, of_words};
use crate::folder::join;
use crate::notes::Notes;
use crate::tree::{Fields, Node, Value};
use atoll_manifest::Build;

/// Keys of a source of programs.
const IMAGE: &[(&str, &str)] = &[
    (
        "repository",
        "`atoll deploy` takes the files of your folder, when you run it: nothing happens by a push",
    ),
    ("branch", ""),
    ("tag", ""),
    ("sha", ""),
    ("no_deploy_on_push", ""),
    ("credential_source", ""),
    ("skip_submodules", ""),
    ("image_registry_secret", ""),
    ("type", ""),
    ("target", ""),
    ("expose", ""),
];

/// Finds the command: of a git source, of an image, or beside them.
pub(super) fn command(fields: &mut Fields, service: &mut Service, notes: &mut Notes) {
    let (mut image, mut dockerfile) = (None, None);
    let mut found = None;
    let mut build_line = fields.line;
    for source in ["docker", "git", "github", "build", "run", "archive", "buildpack"] {
        let Some(node) = fields.take(source) else { continue };
        build_line = node.line;
        if node.text().is_some() {
            // `run: node server.js`
            if source == "run" && found.is_none() {
                found = Some(node);
            }
            continue;
        }
        let mut source = Fields::of(node, fields.path_of(source), notes);
        image = image.or_else(|| source.text("image"));
        let mut inner = source.table("docker", notes);
        let mut pack = source.table("buildpack", notes);
        service.has_entrypoint |= source.has("entrypoint") || inner.has("entrypoint");
        let packed = words(&mut pack);
        build_command(&mut pack, notes);
        pack.finish(IMAGE, notes);
        dockerfile = dockerfile.or_else(|| source.text("dockerfile")).or_else(|| inner.text("dockerfile"));
        found = found.or_else(|| words(&mut source)).or(packed).or_else(|| words(&mut inner));
        build_command(&mut source, notes);
        if let Some(folder) = source.text("workdir").or_else(|| source.text("context")) {
            service.set_folder(&folder.text);
        }
        inner.finish(IMAGE, notes);
        source.finish(IMAGE, notes);
    }
    if let Some(folder) = fields.text("working_directory") {
        service.set_folder(&folder.text);
    }
    image = image.or_else(|| fields.text("image"));
    dockerfile = dockerfile.or_else(|| fields.text("dockerfile"));
    service.has_entrypoint |= fields.has("entrypoint");
    if let Some(node) = found.or_else(|| words(fields)) {
        let line = node.line;
        let command = match &node.value {
            Value::Text(text) => of_line(text),
            _ => of_words(node.into_texts().iter().map(|word| word.text.as_str())),
        };
        if command.run.iter().any(|word| !word.is_empty()) {
            service.set_command(command, line);
        }
    }
    let key = fields.path.clone();
    service.origin = Some(match (image, dockerfile) {
        (Some(image), _) => (image.line, key, Origin::Image(image.text)),
        (None, Some(file)) => (file.line, key, Origin::Dockerfile(build(&service.folder, &file.text))),
        (None, None) => (build_line, key, Origin::Builder("Koyeb".to_owned())),
    });
}

/// The context is the service's folder. The Dockerfile's path may begin with that.
fn build(folder: &str, file: &str) -> Build {
    let (context, file) = (join(".", folder), join(".", file));
    let file = file.strip_prefix(&format!("{context}/")).unwrap_or(&file).to_owned();
    Build { context, dockerfile: Some(file), ..Build::default() }
}

fn build_command(fields: &mut Fields, notes: &mut Notes) {
    if let Some(build) = fields.text("build_command").filter(|build| !build.text.is_empty()) {
        let what = format!("Atoll does not build: run this before you deploy: {}", build.text);
        notes.todo(build.line, &fields.path_of("build_command"), what);
    }
}

/// A command under any of its names; with `args` after it, and `entrypoint` before it.
fn words(fields: &mut Fields) -> Option<Node> {
    let command = fields.take_any(&["run_command", "command", "start_command", "cmd"]);
    let (entrypoint, args) = (fields.take("entrypoint"), fields.take("args"));
    if entrypoint.is_none() && args.is_none() {
        return command.filter(|command| !command.is_null());
    }
    let line = command.as_ref().or(entrypoint.as_ref()).or(args.as_ref())?.line;
    let parts = [entrypoint, command, args].into_iter().flatten().flat_map(Node::into_items).collect();
    Some(Node { line, value: Value::List(parts) })
}
