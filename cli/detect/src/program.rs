//! What a provider finds out about a program.

use crate::folder::join;
use atoll_import::{PROGRAM_FILES, in_folder, literal};
use atoll_manifest::Build;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(crate) const BROWSER_NOTE: &str =
    "warning: the app needs a browser, which this build does not provide: use a Dockerfile that installs one";

pub(crate) const MONGODB_NOTE: &str = "next: the app has a driver for MongoDB, which `atoll add` does not provide: add a \
    service with its image and a volume, or set the URL of a hosted one with `atoll env set`";

/// The volume for a SQLite database among a program's files.
pub(crate) const DATABASE_VOLUME: &str = "database";

const LIBRARY_PATH: &str = "LD_LIBRARY_PATH";

/// Where the providers' servers listen outside a container.
pub(crate) const LOOPBACK: &str = "127.0.0.1";

/// How a program is built and started. Commands have the syntax of a manifest's `run`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Program {
    /// What was found, for the user.
    pub what: String,
    /// Empty for a site, and for an image that has its own command.
    pub run: Vec<String>,
    /// Set if the edges serve its files.
    pub site: Option<Site>,
    /// `None`: its [`Self::files`] are uploaded as they are.
    pub build: Option<Build>,
    /// `files` of the manifest, if there is no build.
    pub files: Vec<String>,
    /// `env` of the manifest.
    pub env: BTreeMap<String, String>,
    /// The variables that need a generated secret, and its length.
    pub secrets: BTreeMap<String, u8>,
    /// The variables whose values only the user knows.
    pub required_variables: Vec<RequiredVariable>,
    /// The databases for which it has a driver.
    pub databases: BTreeSet<Database>,
    /// `release_command` of the manifest.
    pub release_command: Vec<String>,
    /// The setup script that creates its tables, if it has no migrations.
    pub setup_script: Option<SetupScript>,
    /// What the user should know.
    pub notes: Vec<String>,
    /// Files that it needs in the repository.
    pub generated: Vec<GeneratedFile>,
    /// The port, if it does not listen on `$PORT`.
    pub(crate) port: Option<u16>,
    pub(crate) is_worker: bool,
    /// Set if it uses SQLite unless it is given another database.
    pub(crate) sqlite: Option<Sqlite>,
    /// The SQLite database among its deployed files.
    pub(crate) sqlite_file: Option<String>,
    /// Whether its service has the volume `data`.
    pub(crate) has_volume: bool,
    /// The names of its other volumes, and their paths among its files.
    pub(crate) volume_paths: BTreeMap<&'static str, String>,
    /// The runtime's name and version, and the image that has it.
    pub(crate) runtime: Option<Runtime>,
    /// Steps that add to the runtime's image what a host is expected to have.
    pub(crate) image_setup: Vec<&'static str>,
    /// Whether it is built from the repository's root, as a member of a workspace is.
    pub(crate) builds_at_root: bool,
}

/// A variable whose value only the user knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredVariable {
    /// A valid name for a variable of the app.
    pub name: String,
    /// The file that requires it.
    pub source: &'static str,
    /// Its description in that file; empty if there is none.
    pub description: String,
}

impl fmt::Display for RequiredVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, source, description } = self;
        let separator = if description.is_empty() { "" } else { ": " };
        write!(f, "{source} requires {name}{separator}{description}")
    }
}

/// A command for an empty database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetupScript {
    /// The file that it runs, relative to the program's folder.
    pub path: String,
    /// A line for a shell in the instance.
    pub command: String,
    /// Whether the repository may name a database elsewhere, whose tables it would then drop.
    pub may_reach_other_database: bool,
    /// Whether it may create accounts, whose passwords every reader of the repository knows.
    pub has_accounts: bool,
}

/// A static site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// The folder whose files the edges serve.
    pub folder: String,
    /// Whether it is a single-page app.
    pub spa: bool,
}

/// A file to write beside the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratedFile {
    /// Relative to the repository's root.
    pub path: String,
    /// The whole file, ready to write.
    pub text: String,
}

/// A database server that a program uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Database {
    /// What `atoll add postgres` provides.
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
    /// What `atoll add redis` provides.
    Redis,
}

/// Where a program's SQLite file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sqlite {
    /// In `$VOLUME_DATA`, if that is set.
    InVolume,
    /// Among the instance's files.
    InInstance,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Runtime {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) image: String,
}

impl Program {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), files: owned(PROGRAM_FILES), ..Self::default() }
    }

    pub(crate) fn run(mut self, run: &[&str]) -> Self {
        self.run = owned(run);
        self
    }

    pub(crate) fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    pub(crate) fn variable(mut self, name: &str, value: &str) -> Self {
        self.env.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Sets the runtime. A version is checked by a build, even if that has nothing else to do.
    pub(crate) fn runtime(mut self, name: &'static str, version: &str, image: String) -> Self {
        if version != "*" || self.build.is_some() {
            self.build_mut().runtime.insert(name.to_owned(), version.to_owned());
        }
        self.runtime = Some(Runtime { name, version: version.to_owned(), image });
        self
    }

    pub(crate) fn build_mut(&mut self) -> &mut Build {
        let runtime = self.runtime.iter().map(|runtime| (runtime.name.to_owned(), runtime.version.clone()));
        self.build.get_or_insert_with(|| Build {
            context: ".".to_owned(),
            runtime: runtime.collect(),
            ..Build::default()
        })
    }

    /// Gives the build a compiler and these packages. What it compiles looks for them in the build's folder, unless the
    /// instance has a search path.
    pub(crate) fn compiled_against(mut self, libraries: &[&str]) -> Self {
        self.build_mut().packages = owned(&[&["c-compiler", "pkg-config"], libraries].concat());
        self.variable(LIBRARY_PATH, ".atoll-runtime/lib")
    }

    /// Adds a line to the build's `command`.
    pub(crate) fn build_step(mut self, step: &str) -> Self {
        let command = &mut self.build_mut().command;
        *command = Some(command.take().map_or_else(|| step.to_owned(), |before| format!("{before}\n{step}")));
        self
    }

    /// Notes the databases of which `uses` knows a driver.
    pub(crate) fn drivers(mut self, drivers: &[(Database, &[&str])], uses: impl Fn(&str) -> bool) -> Self {
        let used = drivers.iter().filter(|(_, names)| names.iter().any(|name| uses(name)));
        self.databases.extend(used.map(|(database, _)| database));
        // Both would be DATABASE_URL.
        if self.databases.contains(&Database::Postgres) {
            self.databases.remove(&Database::Mysql);
        }
        self
    }

    pub(crate) fn starts(&self) -> bool {
        !self.run.is_empty() || self.site.is_some()
    }

    pub(crate) fn has_sql_server(&self) -> bool {
        self.databases.iter().any(|database| *database != Database::Redis)
    }

    /// Whether it writes a SQLite database among its files, at a path that only its host can find.
    pub(crate) fn has_unknown_sqlite_file(&self) -> bool {
        self.uses_own_sqlite() && self.sqlite_file.is_none() && !self.is_worker
    }

    /// Whether its database is a server or in a volume, and starts empty.
    #[must_use]
    pub fn has_new_database(&self) -> bool {
        self.sqlite == Some(Sqlite::InVolume) || self.has_sql_server()
    }

    /// Whether its SQLite database is in a volume, and starts with the deployed file.
    #[must_use]
    pub fn deploys_sqlite_file(&self) -> bool {
        self.volume_paths.contains_key(DATABASE_VOLUME)
    }

    fn uses_own_sqlite(&self) -> bool {
        self.sqlite == Some(Sqlite::InInstance) && !self.has_sql_server()
    }

    /// Whether it should run in the sandbox, where a single file can be a volume. The platform provides these runtimes
    /// with all that their usual packages need.
    pub(crate) fn needs_file_volume(&self) -> bool {
        self.uses_own_sqlite()
            && self.runtime.as_ref().is_some_and(|runtime| ["python", "node"].contains(&runtime.name))
    }

    pub(crate) fn has_generated_settings(&self) -> bool {
        self.env.contains_key("DJANGO_SETTINGS_MODULE")
    }

    /// The same program, without what only one service may have.
    pub(crate) fn without_data(self) -> Self {
        let (release_command, volume_paths) = (Vec::new(), BTreeMap::new());
        Self { release_command, setup_script: None, has_volume: false, volume_paths, ..self }
    }

    /// The same program, built and run in its runtime's image.
    pub(crate) fn in_container(mut self) -> Self {
        let Some(image) = self.runtime.as_ref().map(|runtime| runtime.image.clone()) else { return self };
        self.build_mut().image = Some(image);
        // The image has its own libraries, and gets further runtimes from `image_setup`.
        self.build_mut().packages.clear();
        self.env.remove(LIBRARY_PATH);
        let own = self.runtime.as_ref().map(|runtime| runtime.name);
        self.build_mut().runtime.retain(|name, _| Some(name.as_str()) == own);
        if !self.image_setup.is_empty() {
            let setup = self.image_setup.join("\n");
            let install = &mut self.build_mut().install;
            *install = Some(install.take().map_or_else(|| setup.clone(), |rest| format!("{setup}\n{rest}")));
        }
        for word in self.run.iter_mut().chain(self.env.values_mut()) {
            *word = word.replace(LOOPBACK, "0.0.0.0");
        }
        self
    }

    /// The same program, in a manifest that is above its folder.
    pub(crate) fn below(mut self, folder: &str) -> Self {
        self.what = format!("{} in {folder}/", self.what);
        for file in &mut self.generated {
            file.path = join(folder, &file.path);
        }
        if let Some(build) = self.build.as_mut().filter(|_| !self.builds_at_root) {
            build.context = folder.to_owned();
            return self;
        }
        for command in [&mut self.run, &mut self.release_command].into_iter().filter(|run| !run.is_empty()) {
            *command = in_folder(command, folder);
        }
        for path in self.volume_paths.values_mut().chain(&mut self.sqlite_file) {
            *path = join(folder, path);
        }
        if let Some(script) = &mut self.setup_script {
            script.command.insert_str(0, &format!("cd ./{} && ", quoted(folder)));
        }
        if let Some(site) = &mut self.site {
            site.folder = join(folder, &site.folder);
        }
        for entry in self.files.iter_mut().filter(|entry| !entry.starts_with('!')) {
            *entry = format!("{folder}/{}", entry.trim_start_matches("./"));
        }
        self
    }
}

pub(crate) fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// Quotes text from the repository for a build's shell.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_./@".contains(char);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The word of `run` for a program that a build has put into `bin`.
pub(crate) fn built_program(name: &str) -> String {
    format!("./bin/{}", literal(name))
}
