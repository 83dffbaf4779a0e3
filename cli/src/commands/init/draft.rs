//! The first manifest of the current folder, as `atoll init` and `atoll launch` write it.

use crate::api::Api;
use crate::args::{AddArgs, Database, Global, InitArgs};
use crate::commands::add;
use crate::commands::import::{self, Source};
use crate::commands::scaffold::{LocalRepository, app_of, exists, regions, write};
use crate::failure::{self, Failure, Outcome};
use crate::out;
use atoll_detect::{self as detect, ContainerEngine, Project, Schema, Service};
use atoll_import::Import;
use atoll_model::{AppName, RegionName};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(in crate::commands) const FILE: &str = "atoll.toml";
const FIX: &str = "edit the file, or remove it first; `atoll plan` shows what it would deploy";
/// Files that say how an app is deployed elsewhere. A compose file is often there only for a database.
const IMPORTED: &[&str] = &["fly.toml", "koyeb.yaml"];
const COMPOSE: &[&str] = &["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// What was found in the folder. Nothing is written before [`Self::save`].
pub(in crate::commands) struct Draft {
    args: InitArgs,
    folder: PathBuf,
    named: Option<AppName>,
    regions: Vec<RegionName>,
    engine: ContainerEngine,
    project: Project,
    /// Another platform's file, which can be imported.
    source: Option<Source>,
    /// The SQL for the app's database.
    schema: Option<Schema>,
    /// Whether the caller does the [`FirstDeploy`]. Otherwise, warnings name its steps.
    pub(in crate::commands) is_launched: bool,
    /// If not, the project is a placeholder.
    pub(in crate::commands) is_detected: bool,
}

/// The steps of a launch beyond the deploy: loading the schema, running the setup script, and adding volumes.
#[derive(Default)]
pub(in crate::commands) struct FirstDeploy {
    pub schema: Option<Schema>,
    /// The service with a setup script.
    pub with_script: Option<Service>,
    /// The services whose SQLite database needs a volume.
    pub with_sqlite: Vec<Service>,
}

impl FirstDeploy {
    /// The warnings for the case that it is not done.
    pub(in crate::commands) fn warnings(&self) -> impl Iterator<Item = String> {
        let script = self.with_script.iter().filter_map(Service::setup_warning);
        let all = script.chain(self.with_sqlite.iter().map(Service::sqlite_warning));
        self.schema.iter().map(schema_warning).chain(all.map(|text| out::harmless(&text)))
    }
}

impl Draft {
    pub(in crate::commands) async fn detect(args: &InitArgs, global: &Global) -> Outcome<Self> {
        let folder =
            std::env::current_dir().map_err(|error| failure::io("cannot find the current folder", &error))?;
        let named = args.app.as_deref().map(str::parse::<AppName>).transpose();
        let named = named.map_err(|error| Failure::usage(error.to_string()))?;
        if Path::new(FILE).exists() {
            return Err(exists(Path::new(FILE), FIX));
        }
        let regions = regions(global).await;
        let hosts = match regions.first() {
            Some(region) => add::hosts_of(region, global).await.filter(|hosts| hosts.host),
            None => None,
        };
        let engine = match hosts {
            _ if args.dockerfile => ContainerEngine::Required,
            Some(hosts) if hosts.lacks_container_engine => ContainerEngine::Missing,
            Some(_) => ContainerEngine::Present,
            None => ContainerEngine::Unknown,
        };
        detect::warnings(&LocalRepository(&folder))
            .iter()
            .for_each(|text| out::note(&format!("warning: {}", out::harmless(text))));
        let found = detect::detect(&LocalRepository(&folder), engine).ok();
        let is_detected = found.is_some();
        let project = found.unwrap_or_else(Project::placeholder);
        let has_migrations =
            project.services.iter().any(|service| !service.program.release_command.is_empty());
        let has_tables = project.databases().iter().any(|database| *database != detect::Database::Redis);
        let schema =
            (has_tables && !has_migrations).then(|| Schema::detect(&LocalRepository(&folder))).flatten();
        let mut draft = Self {
            args: args.clone(),
            folder,
            named,
            regions,
            engine,
            project,
            source: None,
            schema,
            is_launched: false,
            is_detected,
        };
        draft.source = draft.importable_source();
        draft.is_detected |= draft.source.is_some();
        Ok(draft)
    }

    /// Keeps a deployed app in its regions.
    pub(in crate::commands) fn in_regions(self, regions: Vec<RegionName>) -> Self {
        if regions.is_empty() { self } else { Self { regions, ..self } }
    }

    pub(in crate::commands) fn require_detected(&self) -> Outcome {
        if self.is_detected {
            return Ok(());
        }
        Err(Failure::usage(format!("{}; looked for:", detect::UnknownProject))
            .details(detect::LOOKED_FOR.iter().map(|sign| (*sign).to_owned()))
            .fix("add a Procfile with `web: COMMAND`, or run `atoll init` and edit atoll.toml"))
    }

    fn importable_source(&self) -> Option<Source> {
        let source = IMPORTED.iter().find_map(|name| Source::of_folder(&self.folder, name))?;
        let why = match self.import(&source) {
            _ if self.project.at_root().is_some_and(|program| program.site.is_some()) => {
                format!("{} is not imported, because the edges serve a static site", source.name)
            }
            Ok(_) => return Some(source),
            Err(why) => format!("{}; looked at the other files instead", why.what),
        };
        out::note(&why);
        None
    }

    fn import(&self, source: &Source) -> Outcome<Import> {
        source.import(self.named.as_ref(), &self.regions, &self.project, self.engine)
    }

    /// The app's name, if the platform has such an app already.
    pub(in crate::commands) async fn taken_name(&self, api: &Api) -> Outcome<Option<AppName>> {
        let import = self.source.as_ref().and_then(|source| self.import(source).ok());
        let imported =
            import.and_then(|import| atoll_manifest::parse(&import.manifest, FILE, &self.folder).ok());
        let app = imported.map_or_else(|| self.own_name(), |manifest| manifest.app);
        let is_taken = api.get_if_known(&format!("/v1/apps/{app}")).await?.is_some()
            || crate::commands::undeployed::find(api, app.as_str()).await?.is_some();
        Ok(is_taken.then_some(app))
    }

    fn own_name(&self) -> AppName {
        self.named.clone().unwrap_or_else(|| app_of(&self.folder))
    }

    /// Says what was found.
    pub(in crate::commands) fn show(&self) {
        if let Some(source) = &self.source {
            out::note(&format!("found {}", source.name));
        }
        if self.source.is_some() && self.project.at_root().is_none() {
            return;
        }
        for program in self.project.services.iter().map(|service| &service.program) {
            let runtimes =
                program.build.iter().flat_map(|build| &build.runtime).filter(|(_, version)| *version != "*");
            let runtimes: String = runtimes.map(|(name, version)| format!(" ({name} {version})")).collect();
            out::note(&out::harmless(&format!("found {}{runtimes}", program.what)));
            for (label, command) in
                [("starts with", &program.run), ("migrates with", &program.release_command)]
            {
                let words = command.strip_prefix(&["sh", "-c"].map(str::to_owned)).unwrap_or(command);
                // An imported file has commands or an image of its own.
                if self.is_detected && self.source.is_none() && !words.is_empty() {
                    out::note(&out::harmless(&format!("  {label}: {}", words.join(" "))));
                }
            }
        }
    }

    /// The databases that the app has a driver for, and no URL yet.
    pub(in crate::commands) fn databases(&self) -> BTreeSet<detect::Database> {
        let imported = self.source.as_ref().and_then(|source| self.import(source).ok());
        let imported = imported.map(|import| import.manifest).unwrap_or_default();
        let mut databases = self.project.databases();
        databases.retain(|database| {
            !self.args.no_databases && !imported.contains(Database::from(*database).variable())
        });
        databases
    }

    pub(in crate::commands) fn required_variables(&self) -> Vec<detect::RequiredVariable> {
        let all = self.project.services.iter().flat_map(|service| &service.program.required_variables);
        let mut names = BTreeSet::new();
        all.filter(|variable| names.insert(&variable.name)).cloned().collect()
    }

    /// Writes the manifest with these databases, and the files that it needs. Returns a summary for `-o json`, and
    /// what is left to a launch.
    pub(in crate::commands) async fn save(
        mut self,
        databases: &BTreeSet<detect::Database>,
        global: &Global,
    ) -> Outcome<(Value, FirstDeploy)> {
        let (app, files) = self.write_files(databases)?;
        out::note(&out::harmless(&format!("wrote {}", files.join(", "))));
        for database in databases {
            // A repeated `atoll launch` would deploy the manifest as it is, without its database.
            add::add(&self.add_args(*database), global).await.inspect_err(|_| {
                if std::fs::remove_file(FILE).is_ok() {
                    out::note(&format!(
                        "removed {FILE} again; `--no-databases` writes one without a database"
                    ));
                }
            })?;
        }
        let notes = self.tell_notes();
        let found: Vec<&str> =
            self.project.services.iter().map(|service| service.program.what.as_str()).collect();
        let databases: Vec<&str> =
            databases.iter().map(|database| Database::from(*database).title()).collect();
        let summary =
            json!({ "app": app, "found": found, "databases": databases, "files": files, "notes": notes });
        Ok((summary, self.first_deploy().0))
    }

    /// The steps that the caller takes, and those that are left to the user.
    fn first_deploy(&self) -> (FirstDeploy, FirstDeploy) {
        let is_used = self.source.is_none() || self.project.at_root().is_some();
        let mut services = self.project.services.iter().filter(|_| is_used && self.schema.is_none());
        let all = FirstDeploy {
            schema: self.schema.clone(),
            with_script: services.find(|service| service.program.setup_script.is_some()).cloned(),
            with_sqlite: self.project.with_unknown_sqlite_file().filter(|_| is_used).cloned().collect(),
        };
        match (self.is_launched, &self.source) {
            (false, _) => (FirstDeploy::default(), all),
            (true, None) => (all, FirstDeploy::default()),
            // An import has its own names of services.
            (true, Some(_)) => (
                FirstDeploy { schema: all.schema, ..FirstDeploy::default() },
                FirstDeploy { schema: None, ..all },
            ),
        }
    }

    /// Like [`Self::save`], but the caller adds the databases' services.
    pub(in crate::commands) fn write(mut self, databases: &BTreeSet<detect::Database>) -> Outcome {
        self.write_files(databases)?;
        self.tell_notes();
        Ok(())
    }

    /// Returns the app's name, and the files.
    fn write_files(&mut self, databases: &BTreeSet<detect::Database>) -> Outcome<(AppName, Vec<String>)> {
        self.project.use_databases(databases);
        if self.args.dockerfile && !self.project.eject_dockerfiles() {
            let what =
                "no Dockerfile was written: the folder has one already, a static site, or no known language";
            return Err(Failure::usage(what).fix("leave out --dockerfile"));
        }
        let import = self.source.as_ref().map(|source| self.import(source)).transpose()?;
        let app = self.own_name();
        let text = import
            .as_ref()
            .map_or_else(|| self.project.manifest(&app, &self.regions), |import| import.manifest.clone());
        let manifest = atoll_manifest::parse(&text, FILE, &self.folder).map_err(|errors| {
            Failure::usage(format!("{FILE} was not written: it would not be valid"))
                .details(errors.iter().map(|error| out::harmless(&format!("{}: {}", error.key, error.what))))
        })?;
        let mut files = self.write_generated_files()?;
        write(Path::new(FILE), &text, false, FIX)?;
        files.push(FILE.to_owned());
        Ok((manifest.app, files))
    }

    /// Shows what the user should know about the manifest. Returns the notes of the detection.
    fn tell_notes(&self) -> Vec<String> {
        if let Some((source, Ok(import))) = self.source.as_ref().map(|source| (source, self.import(source))) {
            import::tell(&source.name, &import.notes);
        }
        let notes = self.notes();
        notes.iter().for_each(|note| out::note(&out::harmless(note)));
        notes
    }

    /// Files that are there already stay as they are: they may have been edited.
    fn write_generated_files(&self) -> Outcome<Vec<String>> {
        let mut written = Vec::new();
        for file in self.project.services.iter().flat_map(|service| &service.program.generated) {
            if written.contains(&file.path) {
                continue;
            }
            if Path::new(&file.path).exists() {
                out::note(&out::harmless(&format!("{} already exists; it is used as it is", file.path)));
            } else {
                write(Path::new(&file.path), &file.text, false, FIX)?;
                written.push(file.path.clone());
            }
        }
        Ok(written)
    }

    fn add_args(&self, database: detect::Database) -> AddArgs {
        // An import has its own names of services: all of them get the URL.
        let users = self.project.services.iter().filter(|_| self.source.is_none());
        let users = users.filter(|service| service.program.databases.contains(&database));
        let clients = users.filter_map(|service| service.name.parse().ok()).collect();
        let (database, file) = (database.into(), FILE.into());
        AddArgs {
            database,
            name: None,
            region: None,
            variable: None,
            clients,
            runtime: None,
            image: None,
            file,
            has_no_other_data: true,
        }
    }

    fn notes(&self) -> Vec<String> {
        let is_used = self.source.is_none() || self.project.at_root().is_some();
        let services = self.project.services.iter().filter(|_| is_used);
        let mut notes: Vec<String> =
            services.clone().flat_map(|service| service.program.notes.clone()).collect();
        if let Some(source) = self.source.as_ref().filter(|_| services.count() > 1) {
            notes
                .push(format!("note: the processes are those of {}, not those of the Procfile", source.name));
        }
        if let Some(compose) = import::find(Path::new(""), COMPOSE) {
            let file = compose.display();
            notes.push(format!("for the services of {file} instead, run `atoll import {file} --force`"));
        }
        let (own, left) = self.first_deploy();
        notes.extend(left.warnings());
        if self.folder.join(".env").is_file() {
            let what = "note: .env is not uploaded, unless it is committed and the app has a build: `atoll env import .env` or `launch --env-file .env` sets its values; the build needs them under `build.args`";
            notes.push(what.to_owned());
        }
        let programs = || self.project.services.iter().map(|service| &service.program);
        let is_deployed = programs().any(detect::Program::deploys_sqlite_file);
        let is_new = programs().any(detect::Program::has_new_database) || !own.with_sqlite.is_empty();
        notes.extend(local_database(&self.folder).filter(|_| !is_deployed).map(|name| match is_new {
            true => format!("note: the data in {name} is not copied into the app's new database"),
            false => format!(
                "warning: what an instance writes to {name} is lost when it is replaced: keep the database in a `[[service.NAME.volume]]`"
            ),
        }));
        notes
    }
}

pub(in crate::commands) fn schema_warning(schema: &Schema) -> String {
    out::harmless(&format!(
        "warning: the tables in {} are not created: once the database runs, load them as with `atoll connect db < FILE`",
        schema.paths.join(", ")
    ))
}

/// The name of an SQLite file in the folder.
fn local_database(folder: &Path) -> Option<String> {
    let names = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_database = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "sqlite3" || end == "sqlite" || end == "db")
    };
    Some(names.filter(is_database).min()?.file_name()?.to_string_lossy().into_owned())
}

impl From<detect::Database> for Database {
    fn from(database: detect::Database) -> Self {
        match database {
            detect::Database::Postgres => Self::Postgres,
            detect::Database::Mysql => Self::Mysql,
            detect::Database::Redis => Self::Redis,
        }
    }
}

impl From<Database> for detect::Database {
    fn from(database: Database) -> Self {
        match database {
            Database::Postgres => Self::Postgres,
            Database::Mysql => Self::Mysql,
            Database::Redis => Self::Redis,
        }
    }
}
