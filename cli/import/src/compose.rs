//! Reads `compose.yaml`, with the files that Compose reads beside it.
//!
//! Each service is first read on its own, into a [`Draft`]. What depends on several services follows: their addresses,
//! their secrets, and the order in which they start.

mod addresses;
mod aliases;
mod build;
mod clients;
mod commands;
mod dotenv;
mod health;
mod host_references;
mod image_volumes;
mod images;
mod keys;
mod merge;
mod order;
mod ports;
mod project;
mod redis_backup;
mod release;
mod resources;
mod restart;
mod secret_files;
mod secret_names;
mod secret_table;
mod secrets;
mod service;
mod shared_volumes;
mod strategy;
mod variables;
mod volumes;

use crate::app::{App, Service, Setting};
use crate::dockerfile::Stage;
use crate::names::{ServiceNames, choose_app};
use crate::notes::Notes;
use crate::tree::{Fields, LocatedText, Node};
use crate::{DeployedApp, ImportError, Options, SourceFolder};
use atoll_model::AppName;
use project::Project;
use std::collections::{BTreeSet, HashMap};

/// A service whose texts still have the markers of [`secret_table`], and are not yet in the manifest's syntax.
#[derive(Debug, Default)]
struct Draft {
    service: Service,
    /// Its key, such as `services.web`.
    key: String,
    /// The names by which other services reach it under Compose. The first is the service's.
    hosts: Vec<LocatedText>,
    /// Its `image`, also if that only names the result of `build`.
    image: Option<String>,
    /// The target stage of its Dockerfile.
    dockerfile: Option<Stage>,
    entrypoint: Option<Vec<String>>,
    command: Option<Vec<String>>,
    dependencies: Vec<order::Dependency>,
    /// The positions of the services whose addresses it has.
    callees: BTreeSet<usize>,
    ports: Vec<ports::Port>,
    /// Whether something shows that it speaks HTTP.
    gets_http: bool,
    /// Whether it has a database's image only for its tools.
    is_client: bool,
    /// Whether the file turns off its image's health check.
    disables_check: bool,
    /// `None` if the file names no policy.
    restart: Option<restart::RestartSetting>,
    /// Whether its old container stops before the new one starts; `None` if the file does not say.
    stops_first: Option<bool>,
    networks: BTreeSet<String>,
    /// The text of the files that it mounts.
    mounted_text: String,
    /// The text of the configuration files that its Dockerfile copies into a database's image.
    copied_text: String,
}

impl Draft {
    fn key_of(&self, key: &str) -> String {
        format!("{}.{key}", self.key)
    }

    fn name_in_source(&self) -> &str {
        self.hosts.first().map_or("", |host| &host.text)
    }

    /// The image that it runs, or from which it is built.
    fn base_image(&self) -> Option<String> {
        self.dockerfile.as_ref().map(|stage| stage.base_image.clone()).or_else(|| self.image.clone())
    }

    /// The words of its entrypoint and its command, or else those of its Dockerfile's command.
    fn effective_words(&self) -> impl Iterator<Item = &String> {
        let stage = self.dockerfile.iter().filter(|_| self.words().next().is_none());
        self.words().chain(stage.flat_map(|stage| &stage.command).flat_map(|command| &command.run))
    }

    /// A variable of the file, or else of its Dockerfile, if it is plain text.
    fn variable(&self, name: &str) -> Option<&str> {
        match self.service.env.iter().find(|variable| variable.name == name).map(|variable| &variable.value) {
            Some(Setting::Text(text)) => Some(text),
            Some(_) => None,
            None => self.dockerfile.as_ref()?.env.get(name).map(String::as_str),
        }
    }

    /// Whether Compose restarts it after it has exited with status 0.
    fn always_restarts(&self) -> bool {
        self.restart.as_ref().is_some_and(|setting| setting.policy.is_always())
    }

    /// The words of its entrypoint and its command.
    fn words(&self) -> impl Iterator<Item = &String> {
        self.entrypoint.iter().chain(&self.command).flatten()
    }
}

pub(crate) fn read(
    text: &str,
    options: &Options<'_>,
    folder: &dyn SourceFolder,
    notes: &mut Notes,
) -> Result<App, ImportError> {
    // One use shows that a variable is secret, and the others must know that when they are filled in.
    let (mut trial, mut project) = (Project::new(options, folder), Project::new(options, folder));
    if read_project(text, options, &mut trial, &mut Notes::default()).is_ok() {
        project.variables.secrets.secret_variables = trial.variables.secrets.secret_variables;
    }
    read_project(text, options, &mut project, notes)
}

fn read_project(
    text: &str,
    options: &Options<'_>,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<App, ImportError> {
    let mut root = project.load(text, options.file, notes)?;
    let Some(services) = root.remove("services").filter(|services| !services.entries().is_empty()) else {
        return Err(ImportError::new(1, "this is no compose file: it has no `services` with names"));
    };
    let mut root = Fields::of(root, "", notes);
    let said = project.name(&mut root, notes)?;
    let own_name =
        said.as_ref().map(|said| said.text.clone()).filter(|text| atoll_model::names::is_hostname(text));
    let name = choose_app(options, said, notes);
    project.variables.project_name = own_name.or_else(|| Some(name.to_string()));
    project.read_definitions(&mut root, notes)?;
    root.finish_except("x-", keys::TOP, notes);

    let mut drafts = read_services(&services, ServiceNames::new(&name), project, notes)?;
    note_name_collisions(&drafts, &name, project.deployed, notes);
    build::share(&mut drafts);
    secrets::hide(&mut drafts, &mut project.variables.secrets, notes);
    let nothing = DeployedApp::default();
    let deployed = project.deployed.filter(|app| app.has_revisions).unwrap_or(&nothing);
    secret_names::settle(&drafts, &mut project.variables.secrets, deployed);
    clients::mark(&mut drafts);
    ports::keep_served(&mut drafts, deployed, notes);
    addresses::settle(&mut drafts, notes);
    shared_volumes::settle(&mut drafts, project.deployed, notes);
    for draft in &mut drafts {
        image_volumes::add_volumes(draft, notes);
        if !draft.service.settings.read_only && ports::of_store(draft).is_none() {
            let what = "files outside its volumes are lost at each start, also after a crash or a reboot";
            notes.lost(draft.service.line, &draft.key, what);
        }
        commands::finish(draft, &project.variables.secrets, notes);
        // Control sees the command of a service, but not that of a Dockerfile.
        draft.service.is_sentinel =
            draft.words().next().is_none() && ports::is_redis(draft) && ports::starts_sentinel(draft);
        redis_backup::settle(draft, notes);
    }
    order::keep_dependencies(&mut drafts);
    let start_first = order::start_first(&drafts, notes);
    restart::settle(&mut drafts, notes);
    release::convert(&mut drafts, notes);
    strategy::settle(&mut drafts, notes);
    let secrets = secrets::finish(&mut drafts, project, &name, notes);
    Ok(App {
        name: Some(LocatedText { text: name.to_string(), line: 1 }),
        services: drafts.into_iter().map(|draft| draft.service).collect(),
        uses_service_names: true,
        bypasses_cache: true,
        secrets,
        start_first,
        ..App::default()
    })
}

fn read_services(
    services: &Node,
    mut names: ServiceNames,
    project: &mut Project<'_>,
    notes: &mut Notes,
) -> Result<Vec<Draft>, ImportError> {
    let profiles = project.variables.setting("COMPOSE_PROFILES").unwrap_or_default();
    let settings = settings_in_use(project, notes);
    let mut drafts: Vec<Draft> = Vec::new();
    for entry in services.entries() {
        let key = format!("services.{}", entry.key);
        project.variables.used.clone_from(&settings);
        let mut node = project.resolve(services, entry, notes)?;
        if let Some(mut own) = node.remove("profiles") {
            project.variables.interpolate(&mut own, &key, notes)?;
            if let Some(why) = inactive(own, &profiles) {
                notes.lost(entry.line, &key, why);
                continue;
            }
        }
        project.variables.interpolate(&mut node, &key, notes)?;
        let mut fields = Fields::of(node, key, notes);
        fields.line = entry.line;
        let Some(mut draft) = service::read(fields, &entry.key, project, notes)? else { continue };
        draft.service.name = names.make(&entry.key);
        draft.service.compose_inputs = std::mem::take(&mut project.variables.used);
        drafts.push(draft);
        // Not only at the end: with `extends`, each can be as large as the file.
        crate::limit(drafts.iter().map(|draft| &draft.service))?;
    }
    Ok(drafts)
}

/// The variables that choose the files and the services, as far as they are set. They concern every service.
fn settings_in_use(project: &mut Project<'_>, notes: &mut Notes) -> BTreeSet<String> {
    let place = variables::Place { line: 1, key: "services", takes_secrets: false };
    let is_set =
        |name: &&str| project.variables.value(name, place, notes).is_some_and(|value| !value.is_empty());
    ["COMPOSE_FILE", "COMPOSE_PROFILES"].into_iter().filter(is_set).map(str::to_owned).collect()
}

/// Refuses services with volumes whose names are the same in a manifest. Their order would decide which of them gets a
/// number, and so whose data each has. Those that are deployed already only get a warning.
fn note_name_collisions(drafts: &[Draft], app: &AppName, deployed: Option<&DeployedApp>, notes: &mut Notes) {
    let mut first_by_name = HashMap::new();
    for draft in drafts.iter().filter(|draft| !draft.service.volumes.is_empty()) {
        let plain_name = ServiceNames::new(app).make(draft.name_in_source());
        let Some(first) = first_by_name.insert(plain_name, draft.name_in_source()) else { continue };
        let what = format!(
            "its name and `{first}` are alike here, so they would get each other's data in another order"
        );
        if deployed.is_some_and(|app| app.volume_owners.contains(&draft.service.name)) {
            let what = format!("{what}: rename it to `{}`, which keeps its data", draft.service.name);
            notes.lost(draft.service.line, &draft.key, what);
        } else {
            notes.todo(draft.service.line, &draft.key, format!("{what}: rename one of them"));
        }
    }
}

/// Why Compose would not start a service with these profiles.
fn inactive(own: Node, active: &str) -> Option<String> {
    let own: Vec<String> = own.into_texts().into_iter().map(|name| name.text).collect();
    let is_own = |name: &str| name == "*" || own.iter().any(|own| own == name);
    (!own.is_empty() && !active.split(',').map(str::trim).any(is_own)).then(|| {
        format!("it is left out, as under Compose, unless `COMPOSE_PROFILES` has `{}`", own.join("` or `"))
    })
}
