//! Finds and loads the files of a Compose project: `.env`, overrides, and what `include` and `extends` name.

use super::variables::Variables;
use super::{dotenv, keys, merge};
use crate::folder::{is_within, join, parent};
use crate::notes::{FILE_LINES, Notes};
use crate::tree::{Entry, Fields, LocatedText, Node, Value, read_yaml};
use crate::{DeployedApp, ImportError, Options, PathKind, SourceFolder};
use std::collections::HashMap;

/// Maximum length of a chain of services that extend each other.
const CHAIN_MAX: usize = 16;
/// Maximum number of files that are loaded, with repetitions.
const LOADS_MAX: usize = 256;

pub(super) struct Project<'a> {
    pub(super) folder: &'a dyn SourceFolder,
    pub(super) deployed: Option<&'a DeployedApp>,
    pub(super) variables: Variables<'a>,
    /// The entries of `secrets` and of `configs` at the top.
    pub(super) secrets: HashMap<String, Content>,
    pub(super) configs: HashMap<String, Content>,
    /// The `name` of entries of `volumes` at the top. Keys with the same name are one volume.
    pub(super) volume_names: HashMap<String, String>,
    /// The folder that a file's paths are relative to, by its first line, unless that is the source file's folder.
    bases: HashMap<usize, String>,
    loads: usize,
}

/// Where the content of a secret or a config comes from.
#[derive(Clone)]
pub(super) enum Content {
    File(String),
    Variable(String),
    /// The file has it in place.
    Inline,
    /// Docker keeps it.
    External,
}

impl<'a> Project<'a> {
    pub(super) fn new(options: &Options<'a>, folder: &'a dyn SourceFolder) -> Self {
        let (secrets, configs, volume_names, bases) = Default::default();
        let (deployed, variables) = (options.deployed, Variables::new(folder, options.deployed));
        Self { folder, deployed, variables, secrets, configs, volume_names, bases, loads: 0 }
    }

    /// A path in some line, from the source file's folder. It identifies a volume, so each folder has one spelling.
    pub(super) fn path(&self, line: usize, path: &str) -> String {
        let path = join(self.bases.get(&(line - line % FILE_LINES)).map_or(".", String::as_str), path);
        if is_within(&path, ".") {
            return path;
        }
        self.folder.relative(&path).map_or(path, |relative| join(".", &relative))
    }

    /// Reads the source, merged with its overrides and with the files that it includes.
    pub(super) fn load(&mut self, text: &str, file: &str, notes: &mut Notes) -> Result<Node, ImportError> {
        let mut root = read_yaml(text, notes)?;
        merge::normalize(&mut root);
        self.define(".env", notes)?;
        for name in self.overrides(file.rsplit('/').next().unwrap_or(file)) {
            root = merge::merge(root, self.load_file(&name, ".", 1, notes)?);
        }
        if let Some(include) = root.remove("include") {
            root = merge::merge(self.include(include, notes)?, root);
        }
        Ok(root)
    }

    /// The files that `COMPOSE_FILE` lists after the source, or else the source's usual override.
    fn overrides(&self, file: &str) -> Vec<String> {
        let listed = self.variables.setting("COMPOSE_FILE").unwrap_or_default();
        let mut listed = listed.split(':').map(|name| join(".", name));
        if listed.next().is_some_and(|first| first == file) {
            return listed.collect();
        }
        let stem = file.strip_suffix(".yaml").or_else(|| file.strip_suffix(".yml"));
        let stem = stem.filter(|stem| ["compose", "docker-compose"].contains(stem));
        let stems = stem.iter().flat_map(|stem| [*stem, "compose", "docker-compose"]);
        let mut names = stems.flat_map(|stem| ["yaml", "yml"].map(|end| format!("{stem}.override.{end}")));
        names.find(|name| self.folder.kind(name) == PathKind::File).into_iter().collect()
    }

    /// Takes the variables of a `.env` file, if it exists. Those of earlier files win.
    fn define(&mut self, path: &str, notes: &mut Notes) -> Result<(), ImportError> {
        if self.folder.kind(path) != PathKind::File {
            return Ok(());
        }
        let text = self.text(path, 1)?;
        let assignments = dotenv::read(&text, notes.add_file(path), false, &mut self.variables, notes)?;
        for dotenv::Assignment { name, value, .. } in assignments.into_iter().rev() {
            if let Some(value) = value {
                self.variables.defined.entry(name).or_insert(value);
            }
        }
        Ok(())
    }

    /// The text of a file that some line names.
    pub(super) fn text(&mut self, path: &str, line: usize) -> Result<String, ImportError> {
        self.loads += 1;
        if self.loads > LOADS_MAX {
            return Err(ImportError::new(
                line,
                format!("more than {LOADS_MAX} files are named, or one includes itself"),
            ));
        }
        self.folder.read(path).ok_or_else(|| {
            ImportError::new(
                line,
                format!("cannot read `{path}`: it must exist, and be text of at most 1 MiB"),
            )
        })
    }

    fn load_file(
        &mut self,
        path: &str,
        base: &str,
        line: usize,
        notes: &mut Notes,
    ) -> Result<Node, ImportError> {
        let text = self.text(path, line)?;
        let offset = notes.add_file(path);
        let mut own_notes = Notes::default();
        let mut root = read_yaml(&text, &mut own_notes)
            .map_err(|error| ImportError { line: error.line + offset, ..error })?;
        own_notes.into_sorted().into_iter().for_each(|note| notes.todo(offset + 1, "---", note.what));
        root.shift(offset);
        merge::normalize(&mut root);
        self.bases.insert(offset, base.to_owned());
        Ok(root)
    }

    fn include(&mut self, mut include: Node, notes: &mut Notes) -> Result<Node, ImportError> {
        self.variables.interpolate(&mut include, "include", notes)?;
        let mut all = Node { line: include.line, value: Value::Null };
        for item in include.into_items() {
            let line = item.line;
            let (paths, env_files, base) = match item.text() {
                Some(_) => (item.into_texts(), Vec::new(), None),
                None => {
                    let mut fields = Fields::of(item, "include", notes);
                    let mut texts = |key| fields.take(key).map(Node::into_texts).unwrap_or_default();
                    let said = (texts("path"), texts("env_file"), fields.text("project_directory"));
                    fields.finish_except("x-", &[], notes);
                    said
                }
            };
            let resolved = |said: &LocatedText| self.path(line, &said.text);
            let (paths, env_files): (Vec<_>, Vec<_>) =
                (paths.iter().map(resolved).collect(), env_files.iter().map(resolved).collect());
            let Some(base) = base.as_ref().map(resolved).or_else(|| paths.first().map(|path| parent(path)))
            else {
                return Err(ImportError::new(line, "`include` names no file: add its `path`"));
            };
            let env_files = if env_files.is_empty() { vec![join(&base, ".env")] } else { env_files };
            env_files.iter().rev().try_for_each(|path| self.define(path, notes))?;
            for path in paths {
                let mut root = self.load_file(&path, &base, line, notes)?;
                // The project's name is that of the file which includes.
                root.remove("name");
                if let Some(further) = root.remove("include") {
                    root = merge::merge(self.include(further, notes)?, root);
                }
                all = merge::merge(all, root);
            }
        }
        Ok(all)
    }

    /// A service with all that it inherits by `extends`.
    pub(super) fn resolve(
        &mut self,
        services: &Node,
        service: &Entry,
        notes: &mut Notes,
    ) -> Result<Node, ImportError> {
        let key = format!("services.{}.extends", service.key);
        let (mut own, mut other_services) = (service.node.clone(), None);
        for _ in 0..CHAIN_MAX {
            let Some(mut extends) = own.remove("extends") else {
                merge::untag(&mut own);
                return Ok(own);
            };
            self.variables.interpolate(&mut extends, &key, notes)?;
            if let Some(file) = extends.get("file").and_then(Node::text) {
                let path = self.path(extends.line, file);
                let mut root = self.load_file(&path, &parent(&path), extends.line, notes)?;
                other_services = Some(root.remove("services").unwrap_or(root));
            }
            let name = extends.get("service").unwrap_or(&extends).text().unwrap_or_default();
            let Some(base) = other_services.as_ref().unwrap_or(services).get(name) else {
                return Err(ImportError::new(
                    extends.line,
                    "`extends` names a service that the file does not have",
                ));
            };
            own = merge::merge(base.clone(), own);
        }
        let name: String = service.key.escape_debug().take(60).collect();
        Err(ImportError::new(
            service.line,
            format!("`{name}` extends itself, or more than {CHAIN_MAX} services"),
        ))
    }

    /// The project's name, if it has one besides its folder's.
    pub(super) fn name(
        &mut self,
        root: &mut Fields,
        notes: &mut Notes,
    ) -> Result<Option<LocatedText>, ImportError> {
        let mut own = root.take("name");
        if let Some(text) = self.variables.setting("COMPOSE_PROJECT_NAME") {
            return Ok(Some(LocatedText { text, line: 1 }));
        }
        own.iter_mut().try_for_each(|name| self.variables.interpolate(name, "name", notes))?;
        Ok(own.and_then(|name| name.into_texts().pop()))
    }

    /// Reads the volumes, networks, secrets and configs that services can name.
    pub(super) fn read_definitions(
        &mut self,
        root: &mut Fields,
        notes: &mut Notes,
    ) -> Result<(), ImportError> {
        for kind in ["volumes", "networks", "secrets", "configs"] {
            let Some(mut all) = root.take(kind) else { continue };
            merge::untag(&mut all);
            for Entry { key: name, mut node, line } in Fields::of(all, kind, notes).into_entries() {
                let key = format!("{kind}.{name}");
                let is_inline = node.remove("content").is_some();
                self.variables.interpolate(&mut node, &key, notes)?;
                let fields = Fields::of(node, key, notes);
                match kind {
                    "volumes" => {
                        let Some(own) = keys::finish_volume(fields, notes) else { continue };
                        if self.deployed.is_some_and(|app| !app.volumes.is_empty()) {
                            let what = "a deployed volume keeps its data if only its `name` changes";
                            notes.lost(line, &format!("volumes.{name}.name"), what);
                        }
                        self.volume_names.insert(name, own);
                    }
                    "networks" => keys::finish_network(fields, notes),
                    _ => {
                        let content = self.content(fields, is_inline, notes);
                        if kind == "secrets" { &mut self.secrets } else { &mut self.configs }
                            .insert(name, content);
                    }
                }
            }
        }
        Ok(())
    }

    fn content(&self, mut fields: Fields, is_inline: bool, notes: &mut Notes) -> Content {
        let file = fields.text("file").map(|file| Content::File(self.path(file.line, &file.text)));
        let variable = fields.text("environment").map(|name| Content::Variable(name.text));
        let is_external = fields.take("external").is_some_and(|external| !external.is_off());
        fields.refuse(keys::CONTENT_ESSENTIAL, notes);
        fields.finish_except("x-", keys::CONTENT, notes);
        match (is_inline, is_external) {
            (true, _) => Content::Inline,
            (_, true) => Content::External,
            _ => variable.or(file).unwrap_or(Content::External),
        }
    }
}
