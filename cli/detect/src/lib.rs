//! Detects from a repository's files how its programs are built and started, and writes that as a manifest.
//!
//! It does no I/O and runs nothing: files come from a [`Repository`]. A Dockerfile goes first. Otherwise the provider of
//! a language describes the build, and a Procfile, if there is one, the commands.

mod connection;
mod connection_part;
mod declarations;
mod dockerfile;
mod folder;
mod go;
mod java;
mod local_data;
mod node;
mod php;
mod port;
mod procfile;
mod program;
mod project;
mod python;
mod ruby;
mod rust;
mod schema;
mod setup_script;
mod site;
mod sources;
mod variables;
mod version;
mod warnings;
mod write;

pub use connection::ConnectionSettings;
pub use connection_part::ConnectionPart;
pub use folder::Repository;
pub use program::{Database, GeneratedFile, Program, RequiredVariable, SetupScript, Site};
pub use project::{Project, Service};
pub use schema::Schema;
pub use warnings::warnings;

use folder::Folder;
use procfile::Procfile;

type Provider = fn(&Folder<'_>) -> Option<Program>;

/// What detection looks for, in this order.
pub const LOOKED_FOR: &[&str] = &[
    "a Dockerfile or Containerfile",
    "a Procfile",
    "Python: manage.py, app.py, main.py, server.py, or a module with a Flask, FastAPI or Streamlit app",
    "Ruby: a Gemfile with bin/rails or config.ru",
    "PHP: index.php, also in public/ or web/",
    "Node: package.json with a `start` script, a main file, or a framework's `build` script",
    "Go: go.mod",
    "Rust: Cargo.toml with a binary",
    "Java: pom.xml, build.gradle or build.gradle.kts",
    "static files: index.html, also in public/, dist/, build/, out/, site/, _site/ or www/",
    "the same in each subfolder, and in those of apps/, services/ and packages/",
];
/// The languages. Node comes after those whose apps often have a package.json for their assets.
const SERVERS: &[Provider] =
    &[python::detect, ruby::detect, php::detect, node::server, go::detect, rust::detect, java::detect];
/// The providers for a folder without a server.
const FALLBACKS: &[Provider] = &[node::site, site::detect, node::dependencies];
/// Folders in which repositories keep several programs.
const GROUPS: &[&str] = &["", "apps", "services", "packages"];
/// Folders that belong to a program, and are none.
const PARTS: &[&str] = &[
    "node_modules",
    "vendor",
    "venv",
    "target",
    "dist",
    "build",
    "src",
    "lib",
    "docs",
    "test",
    "tests",
    "examples",
    "scripts",
    "templates",
];
/// Folders with a program that people see.
const FRONTS: &[&str] = &["web", "frontend", "client", "site", "www", "ui", "app"];
/// Maximum length of a service's name: it is a part of a host name, beside the app's.
const NAME_CHARS_MAX: usize = 29;
/// Maximum programs of a folder.
const PROGRAMS_MAX: usize = 16;

/// Whether the hosts can run containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerEngine {
    /// Every host of the region has one.
    Present,
    /// The user has asked for a Dockerfile.
    Required,
    /// A host of the region has none.
    Missing,
    /// No platform has said it. A Dockerfile is used, but none is generated.
    Unknown,
}

/// The repository has none of [`LOOKED_FOR`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("found nothing in this folder that says how the app starts")]
pub struct UnknownProject;

/// Finds the repository's program, or those in the folders below it.
///
/// # Errors
/// If there is none.
pub fn detect(repository: &dyn Repository, engine: ContainerEngine) -> Result<Project, UnknownProject> {
    let root = Folder::root(repository);
    let main = program(&root, engine);
    let is_at_root = main.is_some();
    let services = match main {
        Some(program) => Procfile::read(&root).services(program),
        None => services_below(&root, engine),
    };
    if services.is_empty() { Err(UnknownProject) } else { Ok(Project { services, is_at_root }) }
}

fn program(folder: &Folder<'_>, engine: ContainerEngine) -> Option<Program> {
    let of_language = of_language(folder, engine);
    let mut program = match (dockerfile::name(folder), of_language) {
        (None, program) => program,
        (Some(name), Some(program))
            if engine == ContainerEngine::Missing && dockerfile::is_replaceable(folder, name, &program) =>
        {
            Some(program.note(format!("note: {name} is not used, because a host has no container engine")))
        }
        (Some(name), program) => Some(dockerfile::detect(folder, name, program, engine)),
    }?;
    variables::add(folder, &mut program);
    Some(program)
}

fn of_language(folder: &Folder<'_>, engine: ContainerEngine) -> Option<Program> {
    let procfile = Procfile::read(folder);
    let mut found: Vec<Program> =
        SERVERS.iter().chain(FALLBACKS).filter_map(|provider| provider(folder)).collect();
    // The sort is stable: the order of the providers decides among equals.
    found.sort_by_key(|program| (!procfile.runs_language_of(program), !program.starts()));
    let program = found.into_iter().next().unwrap_or_else(|| Program::new("a program"));
    // The sandbox builds a site without pulling an image.
    let has_instances = program.site.is_none() || procfile.has_processes();
    let has_container = has_instances
        && match engine {
            ContainerEngine::Present => !program.needs_file_volume(),
            ContainerEngine::Required => true,
            ContainerEngine::Missing | ContainerEngine::Unknown => false,
        };
    let mut program = procfile.applied_to(if has_container { program.in_container() } else { program });
    program.starts().then_some(())?;
    program.setup_script = setup_script::detect(folder, &program);
    local_data::add(folder, &mut program);
    Some(program)
}

fn services_below(root: &Folder<'_>, engine: ContainerEngine) -> Vec<Service> {
    let mut found: Vec<Service> = Vec::new();
    for group in GROUPS {
        // What is in `packages` beside programs elsewhere are their libraries.
        if *group == "packages" && !found.is_empty() {
            break;
        }
        let above = root.below(group);
        for folder_name in above.names() {
            let folder = above.below(&folder_name);
            let Some(name) = service_name(&folder_name) else { continue };
            let is_part = [PARTS, GROUPS].concat().contains(&folder_name.as_str())
                // Installed Python packages.
                || (*group == "packages" && !folder.has("package.json"));
            if !is_part
                && found.len() < PROGRAMS_MAX
                && found.iter().all(|other| other.name != name)
                && let Some(program) = program(&folder, engine)
            {
                found.push(Service { name, public: true, program: program.below(folder.path()) });
            }
        }
    }
    // Beside programs, a folder with only a Dockerfile is usually a tool, and could not be deployed anyway.
    let needs_engine = |service: &Service| engine == ContainerEngine::Missing && !service.program.starts();
    if !found.iter().all(needs_engine) {
        let skipped = Vec::from_iter(found.extract_if(.., |service| needs_engine(service)));
        found[0].program.notes.extend(skipped.iter().map(|Service { name, .. }| {
            format!("warning: `{name}` is left out, because its Dockerfile needs a container engine, and a host has none")
        }));
    }
    if found.iter().any(|service| FRONTS.contains(&service.name.as_str())) {
        for service in &mut found {
            service.public = FRONTS.contains(&service.name.as_str()) || service.program.site.is_some();
        }
    }
    if found.iter().all(|service| !service.public || service.program.site.is_some()) {
        for Service { name, program, .. } in found.iter_mut().filter(|service| !service.public) {
            program.notes.push(format!(
                "warning: the site's pages can't reach `{name}`: give it `public = true`, or a `[[host.route]]` for its paths"
            ));
        }
    }
    found
}

fn service_name(text: &str) -> Option<String> {
    let name: String = atoll_import::app_name(text)?.as_str().chars().take(NAME_CHARS_MAX).collect();
    Some(name.trim_end_matches('-').to_owned())
}

#[cfg(test)]
mod tests;
