//! `volumes` and `tmpfs` of a service. Data gets a volume, and configuration is uploaded and mounted read-only.

use super::project::Project;
use super::{Draft, keys};
use crate::PathKind;
use crate::app::{Container, Mount, Volume};
use crate::folder::{is_within, join};
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};
use atoll_model::container::{ContainerSpec, FileMount};

/// Words in the paths of folders that programs write to.
const DATA: [&str; 15] = [
    "data",
    "pgdata",
    "db",
    "database",
    "storage",
    "uploads",
    "upload",
    "media",
    "attachments",
    "files",
    "logs",
    "log",
    "cache",
    "backup",
    "backups",
];
/// Folders of dependencies and compiled code. A volume would keep those of the first build.
const BUILD_OUTPUT: &[&str] = &[
    "node_modules",
    "bower_components",
    "vendor",
    "venv",
    ".venv",
    "__pycache__",
    ".bundle",
    "deps",
    "_build",
    "build",
    "dist",
    "target",
    "bin",
    "obj",
    ".next",
    ".nuxt",
    ".output",
    ".svelte-kit",
    ".angular",
    ".yarn",
    ".pnpm-store",
    ".gradle",
];
/// Folders of the host that no volume can stand for.
const SYSTEM: [&str; 9] =
    ["/dev", "/proc", "/sys", "/run", "/var/run", "/etc", "/lib", "/usr", "/var/lib/docker"];
const TMPFS_OPTIONS: &str = "a `tmpfs` takes no options: it belongs to the container's user, and is as large as the memory limit, or 1 GiB";
/// Maximum length of the text that is kept of a service's mounted files.
const MOUNTED_BYTES_MAX: usize = 1024 * 1024;

/// One entry of `volumes`.
struct Attachment {
    line: usize,
    kind: Kind,
    source: String,
    path: String,
    is_read_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Volume,
    Bind,
    Tmpfs,
    /// A part of a volume. All of it in its place could expose the rest.
    Subpath,
    Other,
}

pub(super) fn read(fields: &mut Fields, draft: &mut Draft, project: &Project<'_>, notes: &mut Notes) {
    let key = fields.path_of("volumes");
    let mut all: Vec<Attachment> = Vec::new();
    for item in fields.take("volumes").map(Node::into_items).unwrap_or_default() {
        let mut one =
            item.text().map(|text| short(text, item.line)).unwrap_or_else(|| long(item, &key, notes));
        one.path = join("/", &one.path);
        if one.kind == Kind::Bind {
            one.source = project.path(one.line, &one.source);
        }
        // An override replaces the entry with the same path.
        all.retain(|earlier| earlier.path != one.path);
        all.push(one);
    }
    let code: Vec<&Attachment> = all.iter().filter(|one| is_source_code(one, draft, project)).collect();
    for one in &all {
        match one.kind {
            _ if code.iter().any(|code| code.path == one.path) => {
                let what = "the folder of the build is not mounted: the container has the files that the Dockerfile copies";
                notes.lost(one.line, &key, what);
            }
            Kind::Volume
                if code.iter().any(|code| is_build_output(one, code))
                    && !had_volume(&one.path, draft, project) =>
            {
                let what = format!(
                    "`{}` gets no volume, so that it has each build's files: if it holds data, name the volume",
                    one.path
                );
                notes.lost(one.line, &key, what);
            }
            Kind::Volume => add_volume(draft, one, &key, project),
            Kind::Bind => bind(draft, one, &key, project, notes),
            Kind::Tmpfs => tmpfs(draft, (one.line, &key), &one.path, notes),
            Kind::Subpath => {}
            Kind::Other => notes.todo(one.line, &key, "only volumes, files and folders can be mounted"),
        }
    }
    let key = fields.path_of("tmpfs");
    for LocatedText { text, line } in fields.take("tmpfs").map(Node::into_texts).unwrap_or_default() {
        let (path, options) = text.split_once(':').unwrap_or((&text, ""));
        tmpfs(draft, (line, &key), &join("/", path), notes);
        if !options.is_empty() {
            notes.lost(line, &key, TMPFS_OPTIONS);
        }
    }
}

/// `[SOURCE:]PATH[:OPTIONS]`
fn short(text: &str, line: usize) -> Attachment {
    let (source, rest) = text.split_once(':').unwrap_or(("", text));
    let (path, options) = rest.split_once(':').unwrap_or((rest, ""));
    let kind = if source.starts_with(['.', '/', '~']) { Kind::Bind } else { Kind::Volume };
    let is_read_only = options.split(',').any(|option| option == "ro");
    Attachment { line, kind, source: source.to_owned(), path: path.to_owned(), is_read_only }
}

fn long(item: Node, key: &str, notes: &mut Notes) -> Attachment {
    let mut fields = Fields::of(item, key, notes);
    let mut text = |key: &str| fields.text(key).map(|said| said.text).unwrap_or_default();
    let (kind, source, path) = (text("type"), text("source"), text("target"));
    let kind = match kind.as_str() {
        "volume" | "" => Kind::Volume,
        "bind" => Kind::Bind,
        "tmpfs" => Kind::Tmpfs,
        _ => Kind::Other,
    };
    let (line, is_read_only) = (fields.line, fields.flag("read_only") == Some(true));
    let mut volume = fields.table("volume", notes);
    let subpath = volume.text("subpath").filter(|subpath| !subpath.text.is_empty());
    if let Some(LocatedText { line, .. }) = subpath {
        let what = "a part of a volume can't be mounted, so this mount is left out: give that folder a volume of its own";
        notes.todo(line, &volume.path_of("subpath"), what);
    }
    let kind = if subpath.is_some() { Kind::Subpath } else { kind };
    let known =
        [("nocopy", "a new volume gets the image's files at its path"), ("labels", "volumes have no labels")];
    volume.finish_except("x-", &known, notes);
    fields.refuse(&[("image", "an image can't be mounted")], notes);
    // These say how Docker shares a folder of its machine.
    let known = [("bind", ""), ("consistency", ""), ("tmpfs", TMPFS_OPTIONS)];
    fields.finish_except("x-", &known, notes);
    Attachment { line, kind, source, path, is_read_only }
}

/// Whether a build's own folder is mounted, as is usual for development.
fn is_source_code(one: &Attachment, draft: &Draft, project: &Project<'_>) -> bool {
    let Some(Container::Build(build)) = &draft.service.container else { return false };
    let is_code = one.source == build.context || one.source == join(&build.context, "src");
    one.kind == Kind::Bind && is_code && !had_volume(&one.path, draft, project)
}

/// Whether an anonymous volume only keeps the mount of the code from hiding a folder of the image.
fn is_build_output(one: &Attachment, code: &Attachment) -> bool {
    let inner = one.path.strip_prefix(&code.path).filter(|_| is_within(&one.path, &code.path));
    one.source.is_empty()
        && inner.is_some_and(|inner| inner.split('/').any(|name| BUILD_OUTPUT.contains(&name)))
}

/// Whether the deployed service has a volume there. What is in the local folder today must not take it away.
fn had_volume(path: &str, draft: &Draft, project: &Project<'_>) -> bool {
    let name = crate::names::name(draft.name_in_source(), usize::MAX).unwrap_or_default();
    project.deployed.is_some_and(|app| app.volumes.contains_key(&(name, path.to_owned())))
}

fn bind(draft: &mut Draft, one: &Attachment, key: &str, project: &Project<'_>, notes: &mut Notes) {
    let Attachment { line, source, path, is_read_only, .. } = one;
    if ["/etc/localtime", "/etc/timezone"].contains(&source.as_str()) {
        return notes.lost(*line, key, "the container does not get the host's time zone: set `TZ`");
    }
    if source.ends_with(".sock") {
        return notes.todo(*line, key, keys::DOCKER);
    }
    if source == "/" || SYSTEM.iter().any(|folder| is_within(source, folder)) {
        return notes.todo(
            *line,
            key,
            format!("containers can't see `{source}` or other files of their host"),
        );
    }
    let kind = project.folder.kind(source);
    let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
    let has_extension = |path: &str| name(path).rsplit_once('.').is_some_and(|(_, end)| end != "d");
    let is_file =
        kind == PathKind::File || kind == PathKind::Missing && has_extension(source) && has_extension(path);
    let words = |path: &str| path.split(['/', '-', '_']).any(|word| DATA.contains(&word));
    let is_script = path.contains("initdb") || name(path) == "migrations";
    let is_setting = is_within(path, "/etc") || is_script;
    let is_state = is_within(path, "/var/lib") || words(&name(source)) || words(path);
    let is_data = match kind {
        PathKind::Folder => !is_setting && is_state,
        // As a volume, it would hide the scripts that are added later.
        PathKind::EmptyFolder => !is_script,
        PathKind::File | PathKind::Missing => true,
    };
    if !is_read_only && is_file && [".db", ".sqlite", ".sqlite3"].iter().any(|end| source.ends_with(end)) {
        notes.todo(*line, key, "a single file can't be writable: mount its folder instead");
    } else if !is_read_only
        && !is_file
        && (is_data || !is_within(source, ".") || had_volume(&one.path, draft, project))
    {
        let alternative = "If it holds only code or settings, mount it with `ro`";
        if kind == PathKind::Folder && had_volume(&one.path, draft, project) {
            notes.lost(
                *line,
                key,
                format!("`{source}` is a volume, so its files here are not deployed. {alternative}"),
            );
        } else if kind == PathKind::Folder {
            let what = format!(
                "`{source}` becomes an empty volume: copy its files in with `atoll exec`. {alternative}"
            );
            notes.assumed(*line, key, what);
        }
        add_volume(draft, one, key, project);
    } else {
        mount(draft, (*line, key), source, path.clone(), project, notes);
        if !is_read_only && !is_file {
            let what = "the folder is uploaded, and read-only in the container: if the program writes there, use a named volume";
            notes.lost(*line, key, what);
        } else if !is_read_only {
            notes.lost(*line, key, "the file is uploaded, and read-only in the container");
        }
    }
}

/// Mounts a file or folder that a deploy uploads.
pub(super) fn mount(
    draft: &mut Draft,
    (line, key): (usize, &str),
    source: &str,
    path: String,
    project: &Project<'_>,
    notes: &mut Notes,
) {
    let is_taken = path == "/tmp" || atoll_model::Volume::path_fault(&path).is_some();
    let fault = match project.folder.kind(source) {
        _ if source == "." => {
            Some("the whole folder would be uploaded, with its secrets: build an image of it instead")
        }
        _ if !is_within(source, ".") || FileMount::source_fault(source).is_some() => {
            Some("only what is below this file's folder can be uploaded: move it there")
        }
        PathKind::Missing => {
            Some("it does not exist: create it, or use a named volume for files that a service writes")
        }
        _ => is_taken.then_some("nothing can be mounted at that path"),
    };
    if let Some(fault) = fault {
        return notes.todo(line, key, format!("`{source}` can't be mounted, since {fault}"));
    }
    if draft.mounted_text.len() < MOUNTED_BYTES_MAX {
        let text = project.folder.read(source).unwrap_or_default();
        let settings = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        draft.mounted_text.extend(settings.flat_map(|line| [line, "\n"]));
    }
    draft.service.settings.mounts.push(Mount { source: source.to_owned(), path });
}

fn add_volume(draft: &mut Draft, one: &Attachment, key: &str, project: &Project<'_>) {
    let Attachment { line, source, path, .. } = one;
    // The name identifies the data, so it must not depend on the deploying machine, or on the order of the entries.
    let name = if one.kind == Kind::Bind || source.is_empty() { path } else { source };
    let source = match project.volume_names.get(source) {
        _ if one.kind == Kind::Bind || source.is_empty() => source.clone(),
        Some(own_name) => format!("{}{own_name}", Volume::SOURCE_NAME),
        None => format!("{}{source}", Volume::SOURCE_KEY),
    };
    draft.service.volumes.push(Volume {
        line: *line,
        key: key.to_owned(),
        name: name.clone(),
        path: path.clone(),
        source,
        owner: None,
        is_read_only: one.is_read_only,
    });
}

fn tmpfs(draft: &mut Draft, (line, key): (usize, &str), path: &str, notes: &mut Notes) {
    let service = &mut draft.service;
    let is_taken = service.volumes.iter().any(|volume| volume.path == path);
    if ContainerSpec::tmpfs_fault(path).is_some() || is_taken || path == "/run/secrets" {
        notes.lost(
            line,
            key,
            format!("no `tmpfs` can be mounted at `{path}`; `shm_size` sets the size of `/dev/shm`"),
        );
    } else if !service.settings.tmpfs.iter().any(|known| known == path) {
        service.settings.tmpfs.push(path.to_owned());
    }
}
