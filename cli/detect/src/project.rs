//! The services of a repository, and the choices that are made after detection.

use crate::folder::join;
use crate::program::{Database, GeneratedFile, Program, Sqlite};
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
            let has_driver = program.databases.iter().any(|database| *database != Database::Redis);
            program.databases.retain(|database| added.contains(database));
            if program.databases.iter().any(|database| *database != Database::Redis) {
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
    program.has_volume = sqlite == Sqlite::InVolume;
    program.notes.push(match sqlite {
        Sqlite::InVolume => format!(
            "note: `{name}` gets a new SQLite database in a volume, and migrates it when it starts; for more than one \
             instance, use `atoll add postgres`"
        ),
        Sqlite::InInstance => format!(
            "warning: what `{name}` writes to SQLite is lost when an instance is replaced: use `atoll add postgres`, or \
             keep the file with `atoll volumes add FILE`"
        ),
    });
}
