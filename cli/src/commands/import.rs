//! `atoll import`

mod folder;

use super::scaffold::LocalRepository;
use crate::args::{Global, ImportArgs, SourceFormat};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format as Output};
use atoll_detect::{ContainerEngine, Project};
use atoll_import::{DeployedApp, Format, Import, Note, Options, SOURCE_BYTES_MAX};
use atoll_model::{AppName, RegionName};
use atoll_os::text;
use folder::LocalFolder;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub(super) async fn run(args: ImportArgs, global: &Global) -> Outcome {
    let app = args.app.as_deref().map(str::parse::<AppName>).transpose();
    let app = app.map_err(|error| Failure::usage(error.to_string()))?;
    let source = read(args.source, args.format)?;
    let regions = super::scaffold::regions(global).await;
    let from_manifest = folder::between(args.file.parent().unwrap_or_else(|| Path::new("")), &source.folder);
    // A build's paths are relative to the manifest, and Compose files have their own builds.
    let project = (from_manifest == "." && source.format != Format::Compose).then(|| source.detect());
    let needs_files =
        |project: &Project| project.at_root().is_some_and(|program| !program.generated.is_empty());
    if project.as_ref().is_some_and(needs_files) {
        out::note(
            "note: this app's build is left out, because it needs further files: `atoll init` writes all of them",
        );
    }
    let project = project.filter(|project| !needs_files(project));
    let context = ImportContext {
        folder_from_manifest: &from_manifest,
        project: project.as_ref(),
        ..ImportContext::HERE
    };
    let import = source.translate(app.as_ref(), &regions, &context)?;
    let prints = args.file == Path::new("-");
    if !prints {
        let fix = "`--force` overwrites it; `--file -` only prints the new one";
        super::scaffold::write(&args.file, &import.manifest, args.force, fix)?;
    }
    match (global.output, prints) {
        (Output::Json, _) => out::json(&summary(&source, &import, &args.file, prints)),
        (Output::Table, true) => import.manifest.lines().for_each(|line| out::data(&out::written(line))),
        (Output::Table, false) => {
            let files = [std::slice::from_ref(&source.name), &import.other_files].concat().join(", ");
            out::note(&out::harmless(&format!("wrote {} from {files}", args.file.display())));
        }
    }
    if global.output == Output::Table {
        tell(&source.name, &import.notes);
    }
    Ok(())
}

/// A file of another platform.
pub(super) struct Source {
    /// As people see it: the file's name, or `standard input`.
    pub(super) name: String,
    folder: PathBuf,
    text: String,
    format: Format,
}

/// What an import is made for.
struct ImportContext<'a> {
    folder_from_manifest: &'a str,
    deployed: Option<&'a DeployedApp>,
    /// Gives its build to the services that have no image, and its command to one that has none.
    project: Option<&'a Project>,
    hides_dockerfile: bool,
}

impl ImportContext<'_> {
    const HERE: Self =
        Self { folder_from_manifest: ".", deployed: None, project: None, hides_dockerfile: false };
}

/// Reads a file, standard input, or the first file of another platform in the current folder.
fn read(file: Option<PathBuf>, format: Option<SourceFormat>) -> Outcome<Source> {
    let file = match file {
        Some(file) => file,
        None => find(Path::new(""), Format::FILES).ok_or_else(|| {
            Failure::usage("this folder has no fly.toml, koyeb.yaml, Procfile or compose.yaml")
                .fix("name the file: `atoll import FILE`; `atoll init` writes a manifest without one")
        })?,
    };
    let is_stdin = file == Path::new("-");
    let text = match is_stdin {
        true => text::read(std::io::stdin().lock(), SOURCE_BYTES_MAX as u64),
        false => text::read_file(&file, SOURCE_BYTES_MAX as u64),
    };
    let name = if is_stdin { "standard input".to_owned() } else { file.display().to_string() };
    let text = text.map_err(|error| failure::io(format!("cannot read {name}"), &error))?;
    let format = format.map(Format::from).or_else(|| Format::detect(&file.to_string_lossy(), &text));
    let format = format.ok_or_else(|| {
        Failure::usage(format!("{name} is of no format that can be imported"))
            .fix("if it is one, name it: `--format fly`, `koyeb`, `compose` or `procfile`")
    })?;
    let folder = file.parent().map(Path::to_owned).unwrap_or_default();
    Ok(Source { name, folder, text, format })
}

/// The first of some files that a folder has.
pub(super) fn find(folder: &Path, names: &[&str]) -> Option<PathBuf> {
    names.iter().map(|name| folder.join(name)).find(|path| path.is_file())
}

impl Source {
    /// A file in a folder, if it can be read.
    pub(super) fn of_folder(folder: &Path, name: &str) -> Option<Self> {
        let text = text::read_file(&folder.join(name), SOURCE_BYTES_MAX as u64).ok()?;
        let format = Format::detect(name, &text)?;
        Some(Self { name: name.to_owned(), folder: folder.to_owned(), text, format })
    }

    /// A file that is to be deployed directly.
    pub(super) fn compose(file: &Path) -> Outcome<Self> {
        let source = read(Some(file.to_owned()), Some(SourceFormat::Compose))?;
        match Format::detect(&source.name, &source.text) {
            None | Some(Format::Compose) => Ok(source),
            Some(_) => {
                Err(Failure::usage(format!("{} is neither a manifest nor a Compose file", source.name))
                    .fix(format!("write a manifest with `atoll import {}`", source.name)))
            }
        }
    }

    /// The file's folder, absolute.
    pub(super) fn here(&self) -> PathBuf {
        folder::absolute(&self.folder)
    }

    /// What the file's folder has, apart from a Dockerfile, which the import finds itself.
    fn detect(&self) -> Project {
        let found = atoll_detect::detect(&LocalRepository(&self.here()), ContainerEngine::Missing);
        let mut project = found.unwrap_or_else(|_| Project::placeholder());
        project.use_databases(&project.databases());
        project
    }

    /// Makes a manifest for the file's own folder, in which `project` was detected.
    pub(super) fn import(
        &self,
        app: Option<&AppName>,
        regions: &[RegionName],
        project: &Project,
        engine: ContainerEngine,
    ) -> Outcome<Import> {
        // A program with a command is the language's, which detection has preferred to the Dockerfile.
        let hides_dockerfile = engine == ContainerEngine::Missing
            && project.at_root().is_some_and(|program| !program.run.is_empty());
        self.translate(
            app,
            regions,
            &ImportContext { project: Some(project), hides_dockerfile, ..ImportContext::HERE },
        )
    }

    /// Makes a manifest that is deployed without being saved.
    pub(super) fn for_deploy(&self, regions: &[RegionName], deployed: &DeployedApp) -> Outcome<Import> {
        self.translate(None, regions, &ImportContext { deployed: Some(deployed), ..ImportContext::HERE })
    }

    fn translate(
        &self,
        app: Option<&AppName>,
        regions: &[RegionName],
        context: &ImportContext<'_>,
    ) -> Outcome<Import> {
        let here = self.here();
        let fallback_app = super::scaffold::app_of(&here);
        let program = context.project.and_then(Project::at_root).filter(|program| !program.run.is_empty());
        let options = Options {
            file: &self.name,
            app,
            fallback_app: &fallback_app,
            regions,
            guess: program.map(|program| atoll_import::Guess {
                run: &program.run,
                files: &program.files,
                env: &[],
                what: &program.what,
                is_built: program.build.is_some(),
            }),
            folder_from_manifest: context.folder_from_manifest,
            deployed: context.deployed,
        };
        let folder = LocalFolder { path: &here, hides_dockerfile: context.hides_dockerfile };
        let mut import =
            atoll_import::import(&self.text, self.format, &options, &folder).map_err(|error| {
                let place = format!("{}:{}", error.file.as_ref().unwrap_or(&self.name), error.line);
                Failure::usage(format!("cannot import {}: {}", self.name, out::harmless(&error.what)))
                    .place(out::harmless(&place))
            })?;
        if let Some(project) = context.project {
            import.manifest = project.completed(&import.manifest);
        }
        Ok(import)
    }
}

/// Tells what to do and what was left behind.
pub(super) fn tell(source: &str, notes: &[Note]) {
    let (to_do, lost): (Vec<&Note>, Vec<&Note>) = notes.iter().partition(|note| note.to_do);
    for (heading, notes) in [("\nto do before you deploy:", to_do), ("\nleft behind:", lost)] {
        if notes.is_empty() {
            continue;
        }
        out::note(heading);
        for note in notes {
            out::note(&format!("  {}", line(source, note)));
        }
    }
}

/// A note with its place.
pub(super) fn line(source: &str, note: &Note) -> String {
    let file = if note.begins_in_source() { format!("{source}:") } else { String::new() };
    out::harmless(&format!("{file}{}: {}: {}", note.lines(), note.keys(), note.what))
}

fn summary(source: &Source, import: &Import, file: &Path, prints: bool) -> Value {
    let note = |note: &Note| {
        let place = |place: &atoll_import::SourceLocation| json!({ "file": place.file.as_ref().unwrap_or(&source.name), "line": place.line, "key": place.key });
        let places: Vec<Value> = note.places.iter().map(place).collect();
        json!({ "to_do": note.to_do, "places": places, "what": note.what })
    };
    let notes: Vec<Value> = import.notes.iter().map(note).collect();
    let mut summary = json!({ "source": source.name, "app": import.app, "notes": notes });
    match prints {
        true => summary["manifest"] = json!(import.manifest),
        false => summary["file"] = json!(file.display().to_string()),
    }
    summary
}

impl From<SourceFormat> for Format {
    fn from(format: SourceFormat) -> Self {
        match format {
            SourceFormat::Fly => Self::Fly,
            SourceFormat::Koyeb => Self::Koyeb,
            SourceFormat::Compose => Self::Compose,
            SourceFormat::Procfile => Self::Procfile,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn imported(source: &Source, engine: ContainerEngine) -> Outcome<Import> {
        source.import(None, &["fra".parse().expect("it is a name")], &source.detect(), engine)
    }

    #[test]
    fn a_file_of_the_folder_becomes_a_manifest() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("fly.toml", "app = \"shop\"\n[http_service]\ninternal_port = 8080\n");
        write("index.js", "");
        write("package.json", "{}");
        let source = Source::of_folder(folder.path(), "fly.toml").unwrap();
        let import = imported(&source, ContainerEngine::Unknown).unwrap();
        assert!(import.manifest.contains("run = [\"node\", \"index.js\"]"), "{}", import.manifest);
        write("Dockerfile", "FROM node\nCMD [\"node\", \"index.js\"]\n");
        let import = imported(&source, ContainerEngine::Unknown).unwrap();
        assert!(
            import.manifest.contains("build = \".\"") && !import.manifest.contains("run ="),
            "{}",
            import.manifest
        );
        write("package.json", r#"{ "dependencies": { "express": "5" } }"#);
        let manifest = imported(&source, ContainerEngine::Missing).unwrap().manifest;
        assert!(manifest.contains("npm install") && !manifest.contains("files = [\"./"), "{manifest}");
        write("fly.toml", "app = ");
        let why = imported(&Source::of_folder(folder.path(), "fly.toml").unwrap(), ContainerEngine::Unknown)
            .unwrap_err();
        assert_eq!(why.place.as_deref(), Some("fly.toml:1"));
    }
}
