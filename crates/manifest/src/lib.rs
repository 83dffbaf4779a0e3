//! Parses the manifest `atoll.toml` into a checked [`Manifest`], and compiles that for the API.
//!
//! Every error has the file, line, column and key. Unknown keys are
//! errors: nothing is ignored silently. The caller must check whether regions and programs exist;
//! [`Manifest::region_error`] and [`Manifest::run_error`] give such errors the same form.

mod advertise;
mod balance;
mod build;
mod cache;
mod catalog;
mod check;
mod database;
mod egress;
mod env;
mod error;
mod expand;
mod external;
mod files;
mod host;
mod image;
mod keys;
mod limits;
mod listener;
mod mesh;
mod port_name;
mod protection;
mod release;
mod route;
mod scaling;
mod secrets;
mod section;
mod service;
mod telemetry;
mod tls;
mod traffic;

pub use build::Build;
pub use database::{DatabaseEngine, DatabasePrograms, DatabaseTemplate, VERSION_LABEL};
pub use error::{ManifestError, PROBLEMS_MAX, Position};
pub use expand::{VariableError, variables_of};
pub use route::RouteFile;

use atoll_model::app::{
    CompiledApp, INSTANCES_MAX, LABEL_BYTES_MAX, REGIONS_MAX, SERVICES_MAX, SPEC_BYTES_MAX, joined_label,
};
use atoll_model::cache::HostSpec;
use atoll_model::files::Files;
use atoll_model::names::{AppName, RegionName, SecretName, ServiceName};
use atoll_model::route::{RouteSpec, shadowed};
use atoll_model::secret::GeneratedSecret;
use atoll_model::spec::{Scale, ServiceSpec};
use atoll_model::traffic::TrafficSpec;
use error::{Problems, Source};
use section::Section;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};

/// The newest version of the format, which new manifests get.
pub const VERSION: u8 = 2;
/// Maximum size of a manifest, in bytes.
pub const MANIFEST_BYTES_MAX: usize = 1024 * 1024;

/// A manifest that passed all checks that need only its text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The version of its format, which chooses defaults.
    pub version: u8,
    /// The app's name.
    pub app: AppName,
    /// The services, with the app's defaults, regions and environment filled in.
    pub services: BTreeMap<ServiceName, ServiceSpec>,
    /// The files that hosts unpack as a service's working directory, for services with `files`. The deploying client
    /// packs them and sets [`ServiceSpec::bundle`].
    pub files: BTreeMap<ServiceName, Files>,
    /// How services are built. The deploying client has them built, and sets [`ServiceSpec::bundle`] of their services.
    pub builds: BTreeMap<ServiceName, Build>,
    /// The folder of each service with `static`. The deploying client packs it and sets [`ServiceSpec::bundle`].
    pub sites: BTreeMap<ServiceName, String>,
    /// The settings of the app's domains.
    pub hosts: Vec<HostSpec>,
    /// The secrets that control generates for the app.
    pub generated_secrets: BTreeMap<SecretName, GeneratedSecret>,
    /// The files whose content belongs into routes. The deploying client reads them.
    pub route_files: Vec<RouteFile>,
    /// The file's name, as errors show it.
    pub file: String,
    /// The file's folder, absolute.
    pub folder: PathBuf,
    file_positions: BTreeMap<ServiceName, Position>,
    region_positions: BTreeMap<RegionName, (String, Position)>,
    run_positions: BTreeMap<ServiceName, Position>,
    variable_positions: BTreeMap<String, Position>,
    host_positions: Vec<Position>,
    route_positions: Vec<Vec<Position>>,
}

/// Parses a manifest. `file_name` appears in errors. `base_dir` is the absolute path of the file's folder, and becomes
/// each service's working directory.
///
/// # Errors
/// All faults in the order of the file, at most [`PROBLEMS_MAX`].
pub fn parse(text: &str, file_name: &str, base_dir: &Path) -> Result<Manifest, Vec<ManifestError>> {
    let mut problems = Problems::new(Source::new(text, file_name));
    if text.len() > MANIFEST_BYTES_MAX {
        problems.add(0..0, "", format!("the file has {} bytes; a manifest has at most 1 MiB", text.len()));
        return Err(problems.into_errors());
    }
    if let Some(at) = text.find('\0') {
        problems.add(at..at, "", "the file holds a NUL byte; a manifest is text");
        return Err(problems.into_errors());
    }
    let root = match DeTable::parse(text) {
        Ok(root) => root,
        Err(error) => {
            let span = error.span().unwrap_or(0..0);
            let why = pasted_character(text, span.start).unwrap_or_else(|| error.message().trim().to_owned());
            problems.add(span, "", format!("not valid TOML: {why}"));
            return Err(problems.into_errors());
        }
    };
    let databases = database::read(&Section::root(root.get_ref()), &mut problems);
    if !problems.is_empty() {
        // A database without its template would have further errors, which lead nowhere.
        return Err(problems.into_errors());
    }
    let mut root = root.into_inner();
    database::expand(&mut root, &databases, &mut problems);
    let manifest = read_root(&Section::root(&root), base_dir, &mut problems);
    match manifest {
        Some(manifest) if problems.is_empty() => {
            #[cfg(test)]
            reference::schema_tests::assert_accepted(text);
            Ok(manifest)
        }
        _ => Err(problems.into_errors()),
    }
}

/// Names a character in the line of a syntax error that looks like another one, as web pages and word processors put
/// them in.
fn pasted_character(text: &str, at: usize) -> Option<String> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text.get(start..)?.lines().next()?;
    let outside_strings = line.split('"').step_by(2).flat_map(str::chars);
    outside_strings.take_while(|char| *char != '#').find_map(|char| {
        let (name, fix) = match char {
            '\u{200b}' | '\u{feff}' => ("an invisible character", "remove it"),
            '“' | '”' | '„' | '‘' | '’' => ("a typographic quote", "write `\"`"),
            _ if char.is_whitespace() && !char.is_ascii() => {
                ("a no-break or wide space", "write a plain one")
            }
            _ => return None,
        };
        Some(format!("the line has {name} (U+{:04X}): {fix}", u32::from(char)))
    })
}

fn read_root(root: &Section<'_, '_>, base_dir: &Path, problems: &mut Problems<'_>) -> Option<Manifest> {
    root.check_keys(keys::app::ROOT.names, problems);
    let version = read_version(root, problems);
    let app = read_app(root, problems);
    let defaults = service::Defaults {
        version,
        working_dir: working_dir(base_dir, problems),
        env: root.table("env", problems).map(|env| env::read(&env, true, problems)).unwrap_or_default(),
        regions: BTreeMap::new(),
        names_regions: root
            .get("regions")
            .is_some_and(|regions| regions.get_ref().as_table().is_none_or(|table| !table.is_empty())),
        without_port: Vec::new(),
        traffic: TrafficSpec::default(),
        telemetry: telemetry::read(root, problems),
    };
    let mut region_positions = BTreeMap::new();
    let regions = match root.table("regions", problems) {
        Some(section) => read_regions(&section, 1, &mut region_positions, problems),
        None => BTreeMap::new(),
    };
    let traffic = traffic::read(root, &regions, problems);
    let defaults = service::Defaults { regions, traffic, ..defaults };

    let section = root.table("service", problems);
    if section.as_ref().is_none_or(|s| s.is_empty()) && root.is_absent_or_table("service") {
        problems.add(
            root.end(),
            "service",
            "an app needs at least one service: add `[service.web]` with `run = [\"./web\"]`",
        );
    }
    let mut services = BTreeMap::new();
    let (mut files, mut file_positions) = (BTreeMap::new(), BTreeMap::new());
    let (mut run_positions, mut builds, mut sites) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut variable_positions = env::positions(root, problems);
    if let Some(section) = section {
        if section.len() > SERVICES_MAX {
            problems.add(section.span(), "service", format!("an app has at most {SERVICES_MAX} services"));
            return None;
        }
        let siblings: Vec<&str> = section.keys().collect();
        let has_none = |name: &&str| {
            let table = section.get(name).and_then(|service| service.get_ref().as_table());
            let get = |key| table.and_then(|table| table.get(key)).map(|value| value.get_ref());
            matches!(get("port"), Some(DeValue::Boolean(false))) || get("schedule").is_some()
        };
        let without_port = siblings.iter().filter(|name| has_none(name)).map(|name| (*name).to_owned());
        let defaults = service::Defaults { without_port: without_port.collect(), ..defaults };
        for (key, at) in section.keys_with_spans() {
            let Some(name) = read_name::<ServiceName>(key, at.clone(), &section.path_of(key), problems)
            else {
                continue;
            };
            let Some(table) = section.table(key, problems) else {
                continue;
            };
            if let Some(app) = &app {
                check_label(app, &name, at, &table, problems);
            }
            if let Some(build) = build::read(&table, problems) {
                builds.insert(name.clone(), build);
            }
            sites.extend(service::site::read_folder(&table, problems).map(|folder| (name.clone(), folder)));
            variable_positions.extend(env::positions(&table, problems));
            let is_container = image::is_container(&table);
            let is_built = table.get("build").is_some();
            let has_source = is_built && !builds.get(&name).is_some_and(|build: &Build| build.omits_source);
            if let Some(at) = table.span_of("files").filter(|_| is_container || has_source) {
                let what = match is_container {
                    true => "the files of a container are in its image; `mount` adds others",
                    false => "its files are the result of `build`; `.atollignore` leaves files out",
                };
                problems.add(at, &table.path_of("files"), what);
            }
            let run_key = ["run", "image", "static", "build"].into_iter().find_map(|key| table.span_of(key));
            if let Some(run) = run_key {
                run_positions.insert(name.clone(), problems.position(run.start));
            }
            let patterns = files::read(&table, problems);
            let defaults = match patterns.listed.is_empty() && !is_container && !is_built {
                // `files = []`: a program of the host, for which the manifest's folder need not exist there.
                true if table.get("files").is_some() => {
                    &service::Defaults { working_dir: "/".to_owned(), ..defaults.clone() }
                }
                true => &defaults,
                // With a bundle, the location of the developer's files does not matter.
                false => &service::Defaults { working_dir: String::new(), ..defaults.clone() },
            };
            if let Some(at) = table.span_of("files").filter(|_| !patterns.listed.is_empty()) {
                file_positions.insert(name.clone(), problems.position(at.start));
                files.insert(name.clone(), patterns);
            }
            if let Some(mut spec) =
                service::read(&table, defaults, &siblings, &mut region_positions, problems)
            {
                spec.built = builds.get(&name).filter(|_| spec.site.is_none()).and_then(Build::built_files);
                check_size(&spec, &table, problems);
                services.insert(name, spec);
            }
        }
        mesh::read_allow(root, &mut services, &siblings, problems);
        listener::read(root, &mut services, &siblings, problems);
    }
    let services_table = root.get("service").and_then(|value| value.get_ref().as_table());
    let siblings: Vec<&str> = services_table
        .into_iter()
        .flat_map(|table| table.keys())
        .map(|name| name.get_ref().as_ref())
        .collect();
    let host::Hosts { specs: hosts, positions: host_positions, route_positions, files: route_files } =
        host::read(root, &siblings, problems);
    let generated_secrets = secrets::read(root, &services, problems);
    Some(Manifest {
        version,
        app: app?,
        services,
        files,
        builds,
        sites,
        hosts,
        generated_secrets,
        route_files,
        file: problems.file().to_owned(),
        folder: base_dir.to_owned(),
        file_positions,
        region_positions,
        run_positions,
        variable_positions,
        host_positions,
        route_positions,
    })
}

fn read_version(root: &Section<'_, '_>, problems: &mut Problems<'_>) -> u8 {
    let value = root.get("manifest");
    let problem = match value.map(|value| value.get_ref()) {
        None => format!("`manifest = {VERSION}` is missing: it says which version of the format this is"),
        Some(DeValue::Integer(number)) => match number.as_str().parse() {
            Ok(version @ 1..=VERSION) if number.radix() == 10 => return version,
            _ => format!(
                "this version of atoll reads manifests up to version {VERSION}, not {number}; write `manifest = {VERSION}`"
            ),
        },
        Some(other) => format!("expected a number such as {VERSION}, found {}", section::describe(other)),
    };
    problems.add(value.map_or(0..0, |value| value.span()), "manifest", problem);
    VERSION
}

fn read_app(root: &Section<'_, '_>, problems: &mut Problems<'_>) -> Option<AppName> {
    if root.get("app").is_none() {
        problems.add(0..0, "app", "`app` is missing: give the app a name, such as `app = \"shop\"`");
        return None;
    }
    let (text, at) = root.string("app", problems)?;
    read_name(&text, at, "app", problems)
}

fn read_name<N: std::str::FromStr<Err = atoll_model::names::NameError>>(
    text: &str,
    at: Range<usize>,
    key: &str,
    problems: &mut Problems<'_>,
) -> Option<N> {
    match text.parse() {
        Ok(name) => Some(name),
        Err(error) => {
            problems.add(at, key, error.to_string());
            None
        }
    }
}

fn working_dir(base_dir: &Path, problems: &mut Problems<'_>) -> String {
    match base_dir.to_str() {
        Some(text) if base_dir.is_absolute() && !text.contains('\0') => text.to_owned(),
        Some(_) => {
            problems.add(0..0, "", "the manifest's folder must be given as an absolute path");
            String::new()
        }
        None => {
            problems.add(0..0, "", "the path of the manifest's folder is not valid UTF-8; move it");
            String::new()
        }
    }
}

/// Parses `[regions]`. `least` is the smallest permitted `max`: a service can leave out a region with `max = 0`, while
/// the app simply does not list it.
fn read_regions(
    section: &Section<'_, '_>,
    least: u32,
    positions: &mut BTreeMap<RegionName, (String, Position)>,
    problems: &mut Problems<'_>,
) -> BTreeMap<RegionName, Scale> {
    let mut regions = BTreeMap::new();
    if section.len() > REGIONS_MAX {
        problems.add(section.span(), section.path(), format!("an app names at most {REGIONS_MAX} regions"));
        return regions;
    }
    for (key, at) in section.keys_with_spans() {
        let path = section.path_of(key);
        let Some(name) = read_name::<RegionName>(key, at.clone(), &path, problems) else {
            continue;
        };
        positions.entry(name.clone()).or_insert_with(|| (path, problems.position(at.start)));
        let Some(table) = section.table(key, problems) else {
            continue;
        };
        if let Some(scale) = read_scale(&table, least, problems) {
            regions.insert(name, scale);
        }
    }
    regions
}

fn read_scale(table: &Section<'_, '_>, least: u32, problems: &mut Problems<'_>) -> Option<Scale> {
    table.check_keys(keys::app::REGION.names, problems);
    if table.get("min").is_none() {
        problems.add(
            table.span(),
            table.path(),
            "`min` is missing: say how many instances run here, such as `{ min = 1 }`",
        );
        return None;
    }
    let (min, min_at) = table.integer("min", 0, INSTANCES_MAX, problems)?;
    let (max, max_at) = match table.get("max") {
        Some(_) => table.integer("max", 0, INSTANCES_MAX, problems)?,
        None => (min, min_at.clone()),
    };
    if min > max {
        problems.add(min_at, &table.path_of("min"), format!("`min` ({min}) is more than `max` ({max})"));
        return None;
    }
    if max < least {
        problems.add(
            max_at,
            &table.path_of("max"),
            "no instance could run here; leave the region out instead",
        );
        return None;
    }
    Some(Scale { min, max })
}

fn check_label(
    app: &AppName,
    service: &ServiceName,
    at: Range<usize>,
    table: &Section<'_, '_>,
    problems: &mut Problems<'_>,
) {
    let label = joined_label(app, service);
    if label.len() > LABEL_BYTES_MAX {
        problems.add(
            at,
            table.path(),
            format!(
                "the names of service and app make the host name `{label}` of {} characters; it has at most {LABEL_BYTES_MAX}, shorten one of them",
                label.len()
            ),
        );
    }
}

fn check_size(spec: &ServiceSpec, table: &Section<'_, '_>, problems: &mut Problems<'_>) {
    let bytes = spec.text_bytes();
    if bytes > SPEC_BYTES_MAX {
        let what = format!(
            "arguments, environment and labels have {} KiB together; {} KiB is the most, put what is long into a file",
            bytes.div_ceil(1024),
            SPEC_BYTES_MAX / 1024
        );
        problems.add(table.span(), table.path(), what);
    }
}

impl Manifest {
    /// Compiles the manifest for the API.
    #[must_use]
    pub fn compile(&self) -> CompiledApp {
        CompiledApp {
            app: self.app.clone(),
            services: self.services.clone(),
            hosts: self.hosts.clone(),
            generated_secrets: self.generated_secrets.clone(),
        }
    }

    /// The regions of all services, each one once.
    pub fn regions(&self) -> impl Iterator<Item = &RegionName> {
        let mut seen = std::collections::BTreeSet::new();
        self.services.values().flat_map(|spec| spec.regions.keys()).filter(move |name| seen.insert(*name))
    }

    /// The position where the file first names a region.
    #[must_use]
    pub fn span_of_region(&self, region: &RegionName) -> Option<Position> {
        self.region_positions.get(region).map(|(_, position)| *position)
    }

    /// Creates an error about a region, at the position where the file first names it.
    #[must_use]
    pub fn region_error(&self, region: &RegionName, what: impl Into<String>) -> ManifestError {
        let (key, position) = self.region_positions.get(region).cloned().unwrap_or_default();
        ManifestError { file: self.file.clone(), position, key, what: what.into() }
    }

    /// Creates an error about a service's files, at its `files`.
    #[must_use]
    pub fn files_error(&self, service: &ServiceName, what: impl Into<String>) -> ManifestError {
        let position = self.file_positions.get(service).copied().unwrap_or_default();
        let key = format!("service.{service}.files");
        ManifestError { file: self.file.clone(), position, key, what: what.into() }
    }

    /// Creates an error about a service's variable, where the service or the app sets it.
    #[must_use]
    pub fn variable_error(&self, service: &ServiceName, variable: &str, what: &str) -> Option<ManifestError> {
        let keys = [format!("service.{service}.env.{variable}"), format!("env.{variable}")];
        let (key, position) = keys.iter().find_map(|key| self.variable_positions.get_key_value(key))?;
        let (file, key) = (self.file.clone(), key.clone());
        Some(ManifestError { file, position: *position, key, what: what.to_owned() })
    }

    /// Creates an error about the domains of a `[[host]]`, numbered from 0.
    #[must_use]
    pub fn host_error(&self, number: usize, what: impl Into<String>) -> ManifestError {
        let position = self.host_positions.get(number).copied().unwrap_or_default();
        ManifestError { file: self.file.clone(), position, key: "host.domains".to_owned(), what: what.into() }
    }

    /// Creates an error about a route of a `[[host]]`, both numbered from 0.
    #[must_use]
    pub fn route_error(&self, host: usize, route: usize, what: impl Into<String>) -> ManifestError {
        let position = self.route_positions.get(host).and_then(|routes| routes.get(route)).copied();
        let (file, key) = (self.file.clone(), "host.route".to_owned());
        ManifestError { file, position: position.unwrap_or_default(), key, what: what.into() }
    }

    /// The routes that can never take a request, each with the reason.
    #[must_use]
    pub fn route_warnings(&self) -> Vec<ManifestError> {
        let of_host = |(number, host): (usize, &HostSpec)| {
            let of_route = |(route, earlier): (usize, usize)| {
                let by = host.routes.get(earlier).map(RouteSpec::shown_name).unwrap_or_default();
                let what =
                    format!("it can never take a request: route `{by}` comes first and takes all of them");
                self.route_error(number, route, what)
            };
            shadowed(&host.routes).into_iter().map(of_route).collect::<Vec<_>>()
        };
        self.hosts.iter().enumerate().flat_map(of_host).collect()
    }

    /// Creates an error about a service's program, at its `run`.
    #[must_use]
    pub fn run_error(&self, service: &ServiceName, what: impl Into<String>) -> ManifestError {
        let position = self.run_positions.get(service).copied().unwrap_or_default();
        ManifestError {
            file: self.file.clone(),
            position,
            key: format!("service.{service}.run"),
            what: what.into(),
        }
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
