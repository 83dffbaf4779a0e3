//! Turns the app files of other platforms into a manifest: `fly.toml`, `koyeb.yaml`, `compose.yaml` and `Procfile`.
//!
//! It does no I/O: other files come from a [`SourceFolder`]. Each format has a reader that makes an [`app::App`] of its file. [`settle`]
//! fits that to how Atoll runs programs, and [`write`] writes it down. The result is a manifest that the parser accepts.
//! Whatever of the source has no counterpart gets a [`Note`].

mod amount;
mod app;
mod command;
mod compose;
mod dockerfile;
mod duration;
mod fly;
mod folder;
mod format;
mod koyeb;
mod names;
mod notes;
mod procfile;
mod programs;
mod secrets;
mod settle;
mod tree;
mod write;

pub use command::{Command, in_folder, literal, of_line as command_of_line, shell_line};
pub use folder::{PathKind, SourceFolder};
pub use format::Format;
pub use names::app_name;
pub use notes::{Note, SourceLocation};
pub use procfile::process as procfile_process;
pub use write::regions as regions_table;

use app::{App, Service};
use atoll_model::app::SERVICES_MAX;
use atoll_model::{AppName, RegionName};
use notes::Notes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Maximum size of a source file.
pub const SOURCE_BYTES_MAX: usize = 1024 * 1024;

/// What an import needs to know besides the source file.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// The source file's name, for comments.
    pub file: &'a str,
    /// The app's name; the source's own name if it is `None`.
    pub app: Option<&'a AppName>,
    /// The app's name if nobody gives it one.
    pub fallback_app: &'a AppName,
    /// The platform's regions; not empty. The app starts in the first one, unless the source names others of them.
    pub regions: &'a [RegionName],
    /// How the program in the folder seems to start, for a source that leaves that to a container image.
    pub guess: Option<Guess<'a>>,
    /// The source file's folder, relative to the manifest's: usually `.`.
    pub folder_from_manifest: &'a str,
    /// Set if the result is deployed as it is, without a person who edits it. Then only what can't be deployed is a
    /// [`Note::to_do`].
    pub deployed: Option<&'a DeployedApp>,
}

/// What the platform has of the app already; nothing before its first deploy.
#[derive(Debug, Clone, Default)]
pub struct DeployedApp {
    /// Whether it is deployed. Its secrets and its volumes can exist without that.
    pub has_revisions: bool,
    /// The names of its own secrets.
    pub secrets: BTreeSet<String>,
    /// The services that use each of those, if any do.
    pub secret_users: BTreeMap<String, BTreeSet<String>>,
    /// Each volume, by its service and its path.
    pub volumes: BTreeMap<(String, String), DeployedVolume>,
    /// The services that have volumes of their own.
    pub volume_owners: BTreeSet<String>,
    /// The entries of [`Import::compose_inputs`] with which its services were deployed.
    pub compose_inputs: BTreeSet<String>,
    /// The services that edges serve, each with its port.
    pub public_ports: BTreeMap<String, u16>,
}

/// A volume that has data on the platform.
#[derive(Debug, Clone)]
pub struct DeployedVolume {
    /// Its name in the manifest.
    pub name: String,
    /// Its entry of [`Import::volume_sources`], if it was deployed with one.
    pub source: Option<String>,
}

/// The values of the secrets that a manifest names, as far as the source has them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretValues {
    /// The values by the secrets' names.
    pub values: BTreeMap<String, String>,
    /// The secrets whose value has a default or a gap in the place of a variable, each with that variable.
    pub unset_variables: BTreeMap<String, String>,
}

/// Keeps the values out of logs.
impl std::fmt::Debug for SecretValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// A guess how a program starts.
#[derive(Debug, Clone, Copy)]
pub struct Guess<'a> {
    /// `run` of the manifest.
    pub run: &'a [String],
    /// Its `files`.
    pub files: &'a [String],
    /// The variables that it needs.
    pub env: &'a [(String, String)],
    /// What it is based on, such as `Node`.
    pub what: &'a str,
    /// Whether the caller adds a build to the services that have no image.
    pub is_built: bool,
}

/// `files` of a program that runs on hosts: its folder, without local secrets and what works only on this machine.
pub const PROGRAM_FILES: &[&str] = &["./", "!.env*", "!atoll.toml", "!.venv/", "!venv/", "!__pycache__/"];

/// A manifest made of another platform's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// The text of `atoll.toml`.
    pub manifest: String,
    /// The app's name.
    pub app: String,
    /// What to decide, then what was left behind.
    pub notes: Vec<Note>,
    /// The files whose settings were read besides the source, such as `.env`.
    pub other_files: Vec<String>,
    /// What the manifest's secrets are to hold.
    pub secrets: SecretValues,
    /// The services that others depend on, in the order in which to start them when they are new.
    pub start_first: Vec<String>,
    /// The volume or folder that each volume stands for, by its service and its name.
    pub volume_sources: BTreeMap<(String, String), String>,
    /// The services that await the release command of another one, each with that one.
    pub awaited_commands: BTreeMap<String, String>,
    /// Each service's [`atoll_model::ServiceSpec::compose_inputs`].
    pub compose_inputs: BTreeMap<String, BTreeSet<String>>,
}

/// Why a file can't be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ImportError {
    /// The file, if it is another one than the source.
    pub file: Option<String>,
    /// The line, from 1.
    pub line: usize,
    /// What is wrong, and what to do.
    pub what: String,
}

impl ImportError {
    pub(crate) fn new(line: usize, what: impl Into<String>) -> Self {
        Self { file: None, line, what: what.into() }
    }
}

/// Makes a manifest of the text of a source file.
///
/// # Errors
/// If the text is not of the format, is too large, or describes nothing that Atoll could run.
pub fn import(
    text: &str,
    format: Format,
    options: &Options<'_>,
    folder: &dyn SourceFolder,
) -> Result<Import, ImportError> {
    if text.len() > SOURCE_BYTES_MAX {
        return Err(ImportError::new(1, "the file is longer than 1 MiB: it is no such file"));
    }
    let mut notes = Notes::new(options.deployed.is_some());
    let (app, name) = translate(text, format, options, folder, &mut notes).map_err(|error| {
        let (file, line) = notes.locate(error.line);
        ImportError { file, line, ..error }
    })?;
    let other_files = notes.files().to_vec();
    let notes = notes.into_sorted();
    let manifest = write::manifest(&app, &name, options, &notes);
    check(&manifest)?;
    let volume_sources = app.services.iter().flat_map(|service| {
        let volumes = service.volumes.iter().filter(|volume| !volume.source.is_empty());
        volumes.map(|volume| ((service.name.clone(), volume.name.clone()), volume.source.clone()))
    });
    let volume_sources = volume_sources.collect();
    let App { secrets, start_first, services, .. } = app;
    let awaited = |service: &Service| Some((service.name.clone(), service.awaits.first()?.clone()));
    let awaited_commands = services.iter().filter_map(awaited).collect();
    let compose_inputs = services.into_iter().map(|service| (service.name, service.compose_inputs)).collect();
    Ok(Import {
        manifest,
        app: name.to_string(),
        notes,
        other_files,
        secrets,
        start_first,
        volume_sources,
        compose_inputs,
        awaited_commands,
    })
}

fn translate(
    text: &str,
    format: Format,
    options: &Options<'_>,
    folder: &dyn SourceFolder,
    notes: &mut Notes,
) -> Result<(App, AppName), ImportError> {
    let mut app: App = match format {
        Format::Fly => fly::read(text, options.file, notes)?,
        Format::Koyeb => koyeb::read(text, notes)?,
        Format::Compose => compose::read(text, options, folder, notes)?,
        Format::Procfile => procfile::read(text, notes)?,
    };
    if app.services.is_empty() {
        return Err(ImportError::new(1, format.nothing()));
    }
    limit(app.services.iter())?;
    let name = names::choose_app(options, app.name.take(), notes);
    programs::find(&mut app, options, folder, notes);
    settle::settle(&mut app, &name, options, notes);
    Ok((app, name))
}

/// Refuses more services than an app can have.
fn limit<'s>(mut services: impl Iterator<Item = &'s Service>) -> Result<(), ImportError> {
    let Some(first) = services.nth(SERVICES_MAX) else { return Ok(()) };
    let what = format!("the file has more than {SERVICES_MAX} services, and an app can't");
    Err(ImportError::new(first.line, what))
}

/// Makes sure that the parser accepts the manifest. It refuses what exceeds its limits, such as 256 variables.
fn check(manifest: &str) -> Result<(), ImportError> {
    match atoll_manifest::parse(manifest, "atoll.toml", Path::new("/")) {
        Ok(_) => Ok(()),
        Err(errors) => {
            let key = |key: &str| if key.is_empty() { String::new() } else { format!("{key}: ") };
            let why = errors.first().map(|error| key(&error.key) + &error.what).unwrap_or_default();
            Err(ImportError::new(1, format!("a manifest can't hold this app: {why}")))
        }
    }
}

#[cfg(test)]
mod tests;
