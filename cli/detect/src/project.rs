//! The services of a repository, and the choices that are made after detection.

use crate::folder::join;
use crate::program::{DATABASE_VOLUME, Database, GeneratedFile, Program, Sqlite, quoted};
use atoll_import::shell_line;
use atoll_manifest::Build;
use std::collections::BTreeSet;

/// What an image must not have of a working copy.
const DOCKERIGNORE: &str = ".git\n.env*\n.venv\nvenv\nnode_modules\ntarget\n**/__pycache__\natoll.toml\n";

/// What a repository has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Project {
    /// Not empty. The first one is the main one.
    pub services: Vec<Service>,
    /// Whether the main program was found in the root, and not in a folder below it.
    pub(crate) is_at_root: bool,
}

/// A program, as a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Its name in the manifest.
    pub name: String,
    /// Whether the edges serve it.
    pub public: bool,
    /// What it runs.
    pub program: Program,
}

impl Service {
    /// The command with which the user runs its setup script.
    #[must_use]
    pub fn setup_command(&self) -> Option<String> {
        let script = self.program.setup_script.as_ref()?;
        Some(format!("atoll exec {} -- sh -c {}", self.name, quoted(&script.command)))
    }

    /// The warning for a setup script that has not run.
    #[must_use]
    pub fn setup_warning(&self) -> Option<String> {
        let (path, command) = (&self.program.setup_script.as_ref()?.path, self.setup_command()?);
        Some(format!(
            "warning: {path} creates the app's tables, and is not run. It may drop existing ones; for an empty database, run \
             `{command}`"
        ))
    }

    /// The warning for a service of [`Project::with_unknown_sqlite_file`].
    #[must_use]
    pub fn sqlite_warning(&self) -> String {
        format!(
            "warning: what `{}` writes to SQLite is lost when an instance is replaced: use `atoll add postgres`, or keep the \
             file with `atoll volumes add FILE`",
            self.name
        )
    }
}

impl Project {
    /// A service whose command the user has to fill in.
    #[must_use]
    pub fn placeholder() -> Self {
        let program = Program::new("nothing that says how your program starts")
            .run(&["./server", "--listen", "127.0.0.1:$PORT"])
            .note("next: set `run` in atoll.toml to the command that starts your program");
        Self { services: vec![Service { name: "web".to_owned(), public: true, program }], is_at_root: false }
    }

    /// The program in the repository's root, if that has one.
    #[must_use]
    pub fn at_root(&self) -> Option<&Program> {
        self.services.first().filter(|_| self.is_at_root).map(|service| &service.program)
    }

    /// The databases for which a service has a driver. Of PostgreSQL and MySQL, it is one.
    #[must_use]
    pub fn databases(&self) -> BTreeSet<Database> {
        let mut all: BTreeSet<Database> =
            self.services.iter().flat_map(|service| service.program.databases.iter().copied()).collect();
        if all.contains(&Database::Postgres) {
            all.remove(&Database::Mysql);
        }
        all
    }

    /// Fits the services to the databases that the app gets. Those that are left with SQLite migrate it when they
    /// start, because a release command has other files than the instances.
    pub fn use_databases(&mut self, added: &BTreeSet<Database>) {
        for Service { name, program, .. } in &mut self.services {
            let has_driver = program.has_sql_server();
            program.databases.retain(|database| added.contains(database));
            let needs_tables =
                program.has_sql_server() || (program.sqlite.is_some() && program.sqlite_file.is_none());
            program.setup_script.take_if(|_| !needs_tables);
            if program.has_sql_server() {
                if program.sqlite == Some(Sqlite::InInstance) && !program.is_worker {
                    program.notes.push(format!(
                        "warning: `{name}` can use SQLite too, whose data is lost with an instance: check that it reads DATABASE_URL"
                    ));
                }
                continue;
            }
            match program.sqlite {
                Some(_) if program.is_worker => program.notes.push(format!(
                    "warning: `{name}` does not share the SQLite file of the web service: use `atoll add postgres`"
                )),
                Some(sqlite) => use_sqlite(name, program, sqlite),
                None if has_driver && !program.is_worker => program.notes.push(format!(
                    "next: give `{name}` the URL of its database in `env`, or run `atoll add`"
                )),
                None => {}
            }
        }
    }

    /// The services whose SQLite database has no volume, once [`Self::use_databases`] has run.
    pub fn with_unknown_sqlite_file(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().filter(|service| service.program.has_unknown_sqlite_file())
    }

    /// Replaces the commands of each build by a Dockerfile among the generated files. Returns whether there was any.
    pub fn eject_dockerfiles(&mut self) -> bool {
        let mut written: Vec<(String, String)> = Vec::new();
        for Service { name, program, .. } in &mut self.services {
            let Some(build) = program.build.as_mut().filter(|_| program.site.is_none()) else { continue };
            let Some(text) = build.dockerfile() else { continue };
            let folder = if build.context == "." { "" } else { build.context.as_str() };
            // The members of a workspace have one context, and each its own commands.
            let is_taken = written.iter().any(|(other, own)| other == folder && *own != text);
            let dockerfile = is_taken.then(|| format!("Dockerfile.{name}"));
            let path = join(folder, dockerfile.as_deref().unwrap_or("Dockerfile"));
            program.generated.push(GeneratedFile { path, text: text.clone() });
            program
                .generated
                .push(GeneratedFile { path: join(folder, ".dockerignore"), text: DOCKERIGNORE.into() });
            written.push((folder.to_owned(), text));
            let (context, args) = (build.context.clone(), build.args.clone());
            *build = Build { context, dockerfile, args, ..Build::default() };
        }
        !written.is_empty()
    }
}

fn use_sqlite(name: &str, program: &mut Program, sqlite: Sqlite) {
    let migration = std::mem::take(&mut program.release_command);
    let migrates = program.run.iter().any(|word| word.contains("migrate") || word.contains("db upgrade"));
    if !migration.is_empty() && !migrates {
        let is_script = matches!(&program.run[..], [shell, flag, _] if shell == "sh" && flag == "-c");
        let exec = if is_script { "" } else { "exec " };
        let line = format!("{} && {exec}{}", shell_line(&migration), shell_line(&program.run));
        program.run = vec!["sh".to_owned(), "-c".to_owned(), line];
    }
    let has_image = program.build.as_ref().is_some_and(|build| build.image.is_some());
    program.sqlite_file.take_if(|_| has_image);
    match (sqlite, &program.sqlite_file) {
        (Sqlite::InVolume, _) => {
            program.has_volume = true;
            program.notes.push(format!(
                "note: `{name}` gets a new SQLite database in a volume, and migrates it when it starts; for more than one \
                 instance, use `atoll add postgres`"
            ));
        }
        (Sqlite::InInstance, Some(path)) => {
            program.notes.push(format!(
                "note: a volume keeps the database of `{name}`. It starts with the data in {path}, its accounts too; later \
                 deploys of that file have no effect"
            ));
            program.volume_paths.insert(DATABASE_VOLUME, path.clone());
        }
        (Sqlite::InInstance, None) => {}
    }
}
